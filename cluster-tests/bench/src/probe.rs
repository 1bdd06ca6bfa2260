//! Places calls with the harness's user agents, to measure latency with microsecond resolution.
//!
//! SIPp reads its clock once per loop iteration (every 4 ms on a 250 Hz kernel), so it cannot
//! distinguish 0.3 ms from 3 ms. The probe's times include this machine's scheduling delays.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use holdline_cluster_tests::cluster::{Cluster, SipTransport, Site};
use holdline_cluster_tests::ua::{
    Agent, CalleeScript, CallerPlan, Entry, Kind, Ledger, Order, Over, UaMethod, UaRole, When,
};
use tokio::time::{Instant, sleep, sleep_until};

use crate::report::Sample;

const CALL_DURATION: Duration = Duration::from_millis(700);
/// Time allowed for the last calls to end.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for the previous run's user agent to release its address.
const BIND_TIMEOUT: Duration = Duration::from_secs(2);

/// A caller, and a callee that answers immediately.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) caller: Agent,
    pub(crate) callee: Agent,
}

/// The outcome of a probe's calls.
#[derive(Debug, Default)]
pub(crate) struct ProbeResult {
    pub(crate) calls: u64,
    /// Calls that were not answered, did not end, or reached the callee more than once.
    pub(crate) failed: u64,
    /// Times from INVITE to 200.
    pub(crate) answer: Vec<Duration>,
    /// Times from BYE to 200.
    bye: Vec<Duration>,
}

impl ProbeResult {
    /// Adds the times of a call from its caller's ledger, or counts it as failed.
    pub(crate) fn add(&mut self, call: &Entry, delivered_once: bool) {
        let completed = call.over && call.final_status() == Some(200);
        match (latency(call, 200, UaMethod::Invite), latency(call, 200, UaMethod::Bye)) {
            (Some(answer), Some(bye)) if completed && delivered_once => {
                self.answer.push(answer);
                self.bye.push(bye);
            }
            _ => self.failed += 1,
        }
    }

    pub(crate) fn add_latencies_to(&self, sample: &mut Sample) {
        sample.add_latency("invite_to_200", &self.answer);
        sample.add_latency("bye_to_200", &self.bye);
    }
}

impl Probe {
    /// Starts both user agents on UDP. Each probe of one system needs its own `seed`, because the
    /// system remembers the Call-IDs of finished calls.
    pub(crate) async fn udp(site: &Site, seed: u64) -> Result<Self> {
        let caller = Agent::start(site.caller(), 2 * seed)?;
        Self::new(caller, Agent::start(site.callee(), 2 * seed + 1)?).await
    }

    /// Starts both user agents on a transport for which the cluster has listeners.
    pub(crate) async fn over(
        cluster: &Cluster,
        transport: SipTransport,
        seed: u64,
    ) -> Result<Self> {
        let over = cluster.over(transport)?;
        let caller = start_agent(&over, cluster.site().caller(), 2 * seed).await?;
        Self::new(caller, start_agent(&over, cluster.site().callee(), 2 * seed + 1).await?).await
    }

    async fn new(caller: Agent, callee: Agent) -> Result<Self> {
        callee.order(vec![Order::Script(String::new(), CalleeScript::answer_after_ms(0))]).await?;
        Ok(Self { caller, callee })
    }

    /// Places calls evenly over `span`, to the addresses in turn, and waits until they have ended.
    pub(crate) async fn run(
        self,
        to: &[SocketAddr],
        cps: u32,
        span: Duration,
    ) -> Result<ProbeResult> {
        let start = Instant::now();
        let interval = Duration::from_secs(1) / cps.max(1);
        let mut result = ProbeResult::default();
        for (to, number) in to.iter().cycle().zip(1_u32..) {
            if interval * number + CALL_DURATION > span {
                break;
            }
            sleep_until(start + interval * number).await;
            let call = CallerPlan::hold(format!("1{number:06}"), *to);
            let call = CallerPlan { hang_up: When::After(CALL_DURATION), ..call };
            self.caller.order(vec![Order::Place(call)]).await?;
            result.calls += 1;
        }
        self.wait_ended(END_TIMEOUT).await;
        let caller = self.caller.ledger();
        let callee = self.callee.ledger();
        for call in caller.entries().iter().filter(|call| call.role == UaRole::Caller) {
            result.add(call, callee.calls(&call.number).count() == 1);
        }
        Ok(result)
    }

    /// Waits until all calls have ended or the timeout expires. Unfinished calls remain in the
    /// ledger, where they count as failures.
    pub(crate) async fn wait_ended(&self, timeout: Duration) {
        let ended = |ledger: &Ledger| ledger.entries().iter().all(|call| call.over);
        let _ = self.caller.wait(timeout, "all probe calls to end", ended).await;
    }
}

/// Starts a user agent, once the previous run's has released the address.
pub(crate) async fn start_agent(over: &Over, local: SocketAddr, seed: u64) -> Result<Agent> {
    let deadline = Instant::now() + BIND_TIMEOUT;
    loop {
        match Agent::start_over(over.clone(), local, seed) {
            Ok(agent) => return Ok(agent),
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Returns the time from the first transmission of a request to the response with `status`.
fn latency(call: &Entry, status: u16, method: UaMethod) -> Option<Duration> {
    Some(call.received(Kind::Response(status, method))? - call.sent(Kind::Request(method))?)
}
