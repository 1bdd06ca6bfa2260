//! Calls as users place them: they arrive at random, ring, and then last for a random time.
//!
//! Only a window is measured, with the same load before and after it. Calls therefore start, end and
//! are deleted in the window at the same rate, if the warm-up is long enough.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdline_cluster_tests::ua::{
    CalleeScript, CallerPlan, Entry, Kind, Ledger, Order, UaMethod, When,
};
use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use crate::counters::Counters;
use crate::probe::Probe;
use crate::report::Sample;
use crate::system::System;

const RING_MS: u64 = 1_000;
/// The mean of the exponential talk time. One call in five outlasts 10 s, and one in thirty 20 s.
const MEAN_TALK: Duration = Duration::from_secs(6);
/// The load continues for this long after the window, until the window's last calls are answered.
const TAIL: Duration = Duration::from_secs(2);
/// Time allowed for the last calls to be answered or to end.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const INVITE: Kind = Kind::Request(UaMethod::Invite);
const ANSWER: Kind = Kind::Response(200, UaMethod::Invite);

/// The calls of one run. The same seed gives every system the same calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traffic {
    pub(crate) cps: u32,
    pub(crate) warm_up: Duration,
    pub(crate) window: Duration,
    pub(crate) seed: u64,
}

#[derive(Debug, PartialEq, Eq)]
struct PlannedCall {
    number: String,
    /// The time of the INVITE, from the start of the run.
    at: Duration,
    /// `None` if the call outlasts the run, and so is never hung up.
    talk: Option<Duration>,
}

/// What one run measured.
#[derive(Debug)]
pub(crate) struct TrafficResult {
    /// The counters at the start of the window.
    pub(crate) before: Counters,
    /// The counters at the end of the window.
    pub(crate) after: Counters,
    /// Calls placed in the window.
    pub(crate) calls: u64,
    /// For each answered call of the window, the time from INVITE to 200 that it did not spend at the
    /// callee.
    pub(crate) delays: Vec<Duration>,
    /// Calls of the whole run that were not answered, were duplicated, or did not end as planned.
    pub(crate) failed: u64,
    /// Calls of the whole run that were hung up as planned.
    pub(crate) ended: u64,
}

impl Traffic {
    /// Adds this traffic to the JSON object with a scenario's own parameters.
    pub(crate) fn parameters(&self, mut others: Value) -> Value {
        let start = self.warm_up.as_secs();
        others["cps"] = self.cps.into();
        others["window_s"] = format!("{start}..{}", start + self.window.as_secs()).into();
        others
    }

    /// Offers the calls to the ingress addresses in turn. The probe must not have placed any before.
    pub(crate) async fn run(&self, system: &System, probe: &Probe) -> Result<TrafficResult> {
        let script = CalleeScript::answer_after_ms(RING_MS);
        probe.callee.order(vec![Order::Script(String::new(), script)]).await?;
        let plan = self.plan();
        let start = Instant::now();
        let observing = async {
            sleep_until(start + self.warm_up).await;
            let before = Counters::read(system).await?;
            sleep_until(start + self.warm_up + self.window).await;
            anyhow::Ok([before, Counters::read(system).await?])
        };
        let ((), [before, after]) =
            tokio::try_join!(place(probe, &plan, &system.ingress, start), observing)?;
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while count_unsettled(probe, &plan) > 0 && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        // The last CDRs may be committed after the responses.
        sleep(POLL_INTERVAL).await;
        let result = TrafficResult::new(probe, &plan, before, after);
        ensure!(result.calls > 0, "no call was placed in the window");
        Ok(result)
    }

    /// Returns Poisson arrivals: their intervals are exponential.
    fn plan(&self) -> Vec<PlannedCall> {
        let mut rng = SplitMix64::seed_from_u64(self.seed);
        let mut exponential = |mean: Duration| {
            let uniform = (f64::from(rng.next_u32()) + 1.0) / (f64::from(u32::MAX) + 2.0);
            mean.mul_f64(-uniform.ln())
        };
        let end = self.warm_up + self.window + TAIL;
        let mut plan = Vec::new();
        let mut at = Duration::ZERO;
        loop {
            at += exponential(Duration::from_secs(1) / self.cps);
            if at >= end {
                return plan;
            }
            let talk = exponential(MEAN_TALK);
            let ends_in_time = at + Duration::from_millis(RING_MS) + talk < end;
            let number = format!("1{:06}", plan.len());
            plan.push(PlannedCall { number, at, talk: ends_in_time.then_some(talk) });
        }
    }
}

async fn place(
    probe: &Probe,
    plan: &[PlannedCall],
    ingress: &[SocketAddr],
    start: Instant,
) -> Result<()> {
    for (call, to) in plan.iter().zip(ingress.iter().cycle()) {
        sleep_until(start + call.at).await;
        let hang_up = call.talk.map_or(When::OnTrigger, When::After);
        let call = CallerPlan { hang_up, ..CallerPlan::hold(call.number.clone(), *to) };
        probe.caller.order(vec![Order::Place(call)]).await?;
    }
    Ok(())
}

fn count_unsettled(probe: &Probe, plan: &[PlannedCall]) -> usize {
    let caller = probe.caller.ledger();
    let callee = probe.callee.ledger();
    plan.iter().filter(|call| !call.is_as_planned(&caller, &callee)).count()
}

impl PlannedCall {
    /// Returns whether the call arrived once, and is active or has ended at both parties.
    fn is_as_planned(&self, caller: &Ledger, callee: &Ledger) -> bool {
        let Some((outbound, inbound)) = caller.call(&self.number).zip(callee.call(&self.number))
        else {
            return false;
        };
        let has_ended = outbound.received(Kind::Response(200, UaMethod::Bye)).is_some();
        let is_settled = match self.talk {
            Some(_) => has_ended && inbound.over,
            None => outbound.up() && inbound.up(),
        };
        is_settled && callee.calls(&self.number).count() == 1
    }
}

impl TrafficResult {
    fn new(probe: &Probe, plan: &[PlannedCall], before: Counters, after: Counters) -> Self {
        let caller = probe.caller.ledger();
        let callee = probe.callee.ledger();
        let window = before.at..after.at;
        let mut result = Self { before, after, calls: 0, delays: Vec::new(), failed: 0, ended: 0 };
        for call in plan {
            if call.is_as_planned(&caller, &callee) {
                result.ended += u64::from(call.talk.is_some());
            } else {
                result.failed += 1;
            }
            if let Some(outbound) = caller.call(&call.number)
                && outbound.sent(INVITE).is_some_and(|at| window.contains(&at))
            {
                result.calls += 1;
                let inbound = callee.call(&call.number);
                result.delays.extend(inbound.and_then(|inbound| added_delay(outbound, inbound)));
            }
        }
        result
    }

    /// Returns the call rate, the failures and the latency.
    pub(crate) fn summary(&self) -> Sample {
        let seconds = (self.after.at - self.before.at).as_secs_f64();
        let mut sample = Sample::default();
        sample.add("achieved", "CPS", self.calls as f64 / seconds);
        sample.add("failed", "calls", self.failed as f64);
        sample.add_latency("invite_to_200", &self.delays);
        sample
    }
}

/// Returns the time that the INVITE and its 200 took between the caller and the callee.
fn added_delay(outbound: &Entry, inbound: &Entry) -> Option<Duration> {
    let forward = inbound.received(INVITE)? - outbound.sent(INVITE)?;
    Some(forward + (outbound.received(ANSWER)? - inbound.sent(ANSWER)?))
}

#[cfg(test)]
mod tests {
    use holdline_cluster_tests::ua::{LedgerEvent, UaRole, Way};

    use super::*;

    const TRAFFIC: Traffic = Traffic {
        cps: 200,
        warm_up: Duration::from_secs(45),
        window: Duration::from_secs(15),
        seed: 1,
    };

    #[test]
    fn arrivals_are_poisson_and_follow_from_the_seed() {
        let plan = TRAFFIC.plan();
        assert!((12_000..12_800).contains(&plan.len()), "{}", plan.len());
        // Of exponential intervals, 1 - 1/e are shorter than their mean.
        let is_short = |pair: &&[PlannedCall]| pair[1].at - pair[0].at < Duration::from_millis(5);
        let percent = plan.windows(2).filter(is_short).count() * 100 / plan.len();
        assert!((61..=65).contains(&percent), "{percent}");
        assert!(plan == TRAFFIC.plan());
        assert!(plan != Traffic { seed: 2, ..TRAFFIC }.plan());
    }

    #[test]
    fn calls_end_in_the_window_as_fast_as_they_start_and_some_are_long() {
        let plan = TRAFFIC.plan();
        let window = TRAFFIC.warm_up..TRAFFIC.warm_up + TRAFFIC.window;
        let ring = Duration::from_millis(RING_MS);
        let ends = plan.iter().filter_map(|call| Some(call.at + ring + call.talk?));
        let ended = ends.filter(|end| window.contains(end)).count();
        assert!((2_800..3_200).contains(&ended), "{ended}");
        let long = plan.iter().filter(|call| call.talk > Some(Duration::from_secs(20))).count();
        assert!(long > 100, "{long}");
    }

    #[test]
    fn the_delay_excludes_the_ringing() {
        let start = Instant::now();
        let event = |ms: u64, way: Way, kind: Kind| LedgerEvent {
            at: start + Duration::from_millis(ms),
            way,
            kind,
            peer: SocketAddr::from(([127, 0, 0, 1], 5060)),
            repeat: false,
        };
        let mut outbound = Entry::new("1", UaRole::Caller, "a");
        let mut inbound = Entry::new("1", UaRole::Callee, "b");
        outbound.events = vec![event(0, Way::Sent, INVITE), event(1_007, Way::Received, ANSWER)];
        inbound.events = vec![event(3, Way::Received, INVITE), event(1_003, Way::Sent, ANSWER)];
        assert_eq!(added_delay(&outbound, &inbound), Some(Duration::from_millis(7)));
    }
}
