//! The call workload: one user agent calls another, and each call is recorded as an operation.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdline_cluster_tests::ua::{
    AgentError, CalleeScript, CallerPlan, InDialog, Ledger, Order, Trigger, UaRole, When,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::fact::CallFact;
use crate::history::kind_text;
use crate::history::{EntryRecord, OpType, Recorder, StrayRecord, ledger_fact_name};
use crate::world::Agents;

/// Time after which a call's outcome is recorded as unknown. It exceeds the longest fault plus the
/// SIP timeouts.
const CALL_TIMEOUT: Duration = Duration::from_secs(150);
/// Polling interval for completed calls.
const POLL: Duration = Duration::from_millis(50);

/// A call scenario.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The call's phase when the fault is injected.
    pub phase: &'static str,
    /// The number prefix that selects the callee's script.
    prefix: &'static str,
    script: fn() -> CalleeScript,
    hang_up: When,
    cancel: When,
    expect: &'static str,
    in_dialog: Option<InDialog>,
}

const fn answer_movable(after_ms: u64) -> CalleeScript {
    CalleeScript { in_dialog: Some(InDialog::ACCEPTS), ..CalleeScript::answer_after_ms(after_ms) }
}

impl Kind {
    const fn new(phase: &'static str, prefix: &'static str, script: fn() -> CalleeScript) -> Self {
        let (hang_up, cancel) = (When::OnTrigger, When::OnTrigger);
        Self { phase, prefix, script, hang_up, cancel, expect: "answered", in_dialog: None }
    }

    /// Answered, then hung up by the caller.
    pub const SHORT: Self = Self {
        hang_up: When::ms(700),
        ..Self::new("background", "101", || CalleeScript::answer_after_ms(50))
    };
    /// Answered, then hung up by the callee.
    pub const CALLEE_ENDS: Self = Self::new("background", "11", || CalleeScript {
        hang_up: When::ms(900),
        ..CalleeScript::answer_after_ms(80)
    });
    /// Canceled while ringing.
    pub const CANCELED: Self = Self {
        cancel: When::ms(250),
        expect: "canceled",
        ..Self::new("background", "12", CalleeScript::ring_only)
    };
    /// Answered after early media.
    pub const EARLY_MEDIA: Self = Self {
        hang_up: When::ms(400),
        ..Self::new("background", "13", || CalleeScript {
            early_media: true,
            ..CalleeScript::answer_after_ms(150)
        })
    };
    /// The INVITE races with the fault.
    pub const INVITE: Self = Self::new("INVITE", "14", || CalleeScript::answer_after_ms(50));
    /// Rings until the runner answers it.
    pub const RINGING: Self = Self::new("ringing", "15", CalleeScript::ring_only);
    /// Stays active until the runner hangs up.
    pub const ANSWERED: Self = Self::new("answered", "16", || CalleeScript::answer_after_ms(10));
    /// The BYE races with the fault.
    pub const BYE: Self = Self::new("BYE", "17", || CalleeScript::answer_after_ms(10));
    /// The CANCEL races with the fault.
    pub const CANCEL: Self =
        Self { expect: "canceled", ..Self::new("CANCEL", "18", CalleeScript::ring_only) };
    /// Placed after the last fault is healed.
    pub const FRESH: Self = Self {
        hang_up: When::ms(200),
        ..Self::new(crate::checker::FRESH, "19", || CalleeScript::answer_after_ms(20))
    };

    /// Stays active until the switch ends it at the maximum call duration.
    pub const EXPIRING: Self =
        Self::new(crate::checker::EXPIRING, "100", || CalleeScript::answer_after_ms(10));

    /// Between sites: stays active until after its site is lost.
    pub const SITE_ESTABLISHED: Self = Self::movable("established", "30", || answer_movable(10));
    /// Between sites: hung up just after its site is lost.
    pub const SITE_GAP: Self = Self::movable("gap", "31", || answer_movable(10));
    /// Between sites: rings until the runner answers it.
    pub const SITE_RINGING: Self = Self::movable("ringing", "32", || CalleeScript {
        in_dialog: Some(InDialog::ACCEPTS),
        ..CalleeScript::ring_only()
    });
    /// Between sites: background traffic.
    pub const SITE_NEW: Self =
        Self { hang_up: When::ms(1000), ..Self::movable("new", "33", || answer_movable(700)) };

    /// Returns a scenario whose parties accept a re-INVITE.
    const fn movable(
        phase: &'static str,
        prefix: &'static str,
        script: fn() -> CalleeScript,
    ) -> Self {
        Self { in_dialog: Some(InDialog::ACCEPTS), ..Self::new(phase, prefix, script) }
    }

    const ALL: [Self; 15] = [
        Self::SITE_ESTABLISHED,
        Self::SITE_GAP,
        Self::SITE_RINGING,
        Self::SITE_NEW,
        Self::SHORT,
        Self::CALLEE_ENDS,
        Self::CANCELED,
        Self::EARLY_MEDIA,
        Self::INVITE,
        Self::RINGING,
        Self::ANSWERED,
        Self::BYE,
        Self::CANCEL,
        Self::FRESH,
        Self::EXPIRING,
    ];

    /// The scenarios that every fault targets.
    pub const PHASES: [Self; 5] =
        [Self::INVITE, Self::RINGING, Self::ANSWERED, Self::BYE, Self::CANCEL];
    /// The scenarios of the background traffic.
    pub const BACKGROUND: [Self; 4] =
        [Self::SHORT, Self::CALLEE_ENDS, Self::CANCELED, Self::EARLY_MEDIA];
}

/// All calls of a run.
#[derive(Debug)]
pub struct Calls {
    agents: Arc<Agents>,
    recorder: Recorder,
    open: Mutex<Vec<Open>>,
    placed: AtomicU64,
}

#[derive(Debug)]
struct Open {
    process: u64,
    call: CallFact,
    since: Instant,
}

impl Calls {
    /// Installs the callee's script for each scenario.
    ///
    /// # Errors
    /// Fails if the callee's user agent has stopped.
    pub async fn new(agents: Arc<Agents>, recorder: Recorder) -> Result<Self, AgentError> {
        let script = |kind: &Kind| Order::Script(kind.prefix.into(), (kind.script)());
        agents.callee.order(Kind::ALL.iter().map(script).collect()).await?;
        Ok(Self { agents, recorder, open: Mutex::default(), placed: AtomicU64::new(0) })
    }

    /// Places calls through a node and returns their numbers.
    ///
    /// # Errors
    /// Fails if the caller's user agent has stopped.
    pub async fn place(
        &self,
        kind: Kind,
        (via, to): (u64, SocketAddr),
        count: usize,
        fault_id: Option<u64>,
    ) -> Result<Vec<String>, AgentError> {
        let mut numbers = Vec::with_capacity(count);
        let mut orders = Vec::with_capacity(count);
        for _ in 0..count {
            let sequence = self.placed.fetch_add(1, Ordering::Relaxed);
            let number = format!("{}{sequence:06}", kind.prefix);
            let call = CallFact {
                number: number.clone(),
                phase: kind.phase.into(),
                via,
                expect: kind.expect.into(),
                fault_id,
            };
            // Each call is a separate Jepsen process with one operation.
            let process = CALLS_FROM + sequence;
            self.recorder.invoke(process, "call", &call);
            self.open.lock().push(Open { process, call, since: Instant::now() });
            let Kind { hang_up, cancel, in_dialog, .. } = kind;
            let plan =
                CallerPlan { hang_up, cancel, in_dialog, ..CallerPlan::hold(number.clone(), to) };
            orders.push(Order::Place(plan));
            numbers.push(number);
        }
        self.agents.caller.order(orders).await?;
        Ok(numbers)
    }

    /// Sends a command to the caller of each call.
    ///
    /// # Errors
    /// Fails if the user agent has stopped.
    pub async fn trigger_caller(
        &self,
        numbers: &[String],
        trigger: Trigger,
    ) -> Result<(), AgentError> {
        self.agents.caller.order(orders(numbers, trigger)).await
    }

    /// Sends a command to the callee of each call.
    ///
    /// # Errors
    /// Fails if the user agent has stopped.
    pub async fn trigger_callee(
        &self,
        numbers: &[String],
        trigger: Trigger,
    ) -> Result<(), AgentError> {
        self.agents.callee.order(orders(numbers, trigger)).await
    }

    /// Returns whether, in the caller's ledger, all of `ringing` have rung and all of `up` are
    /// established.
    #[must_use]
    pub fn ready(&self, ringing: &[String], up: &[String]) -> bool {
        let caller = self.agents.caller.ledger();
        let rings = |number: &String| caller.call(number).is_some_and(|entry| entry.rang());
        let is_up = |number: &String| caller.call(number).is_some_and(|entry| entry.up());
        ringing.iter().all(rings) && up.iter().all(is_up)
    }

    /// Cancels the calls whose caller still waits for ringing before it cancels. A 180 is not
    /// retransmitted, so a fault can lose it.
    ///
    /// # Errors
    /// Fails if the caller's user agent has stopped.
    pub async fn cancel_unrung(&self) -> Result<(), AgentError> {
        let numbers: Vec<String> = {
            let caller = self.agents.caller.ledger();
            let is_unrung = |open: &&Open| {
                open.call.expect == Kind::CANCELED.expect
                    && open.since.elapsed() > std::time::Duration::from_secs(2)
                    && caller.call(&open.call.number).is_some_and(|entry| !entry.rang())
            };
            self.open.lock().iter().filter(is_unrung).map(|open| open.call.number.clone()).collect()
        };
        self.trigger_caller(&numbers, Trigger::Cancel).await
    }

    /// Records call completions until dropped.
    pub async fn watch(&self) {
        loop {
            self.look();
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the number of calls that have not ended.
    #[must_use]
    pub fn still_open(&self) -> usize {
        self.look();
        self.open.lock().len()
    }

    /// Completes all open calls with `:info`.
    pub fn give_up(&self) {
        for open in self.open.lock().drain(..) {
            let error = Some("still open at the end of the run".to_owned());
            self.recorder.end(open.process, OpType::Info, "call", &open.call, error);
        }
    }

    /// Records both parties' ledgers, including stray messages.
    pub fn record_ledgers(&self) {
        for (role, side, ledger) in [
            (UaRole::Caller, "caller", self.agents.caller.ledger()),
            (UaRole::Callee, "callee", self.agents.callee.ledger()),
        ] {
            for entry in ledger.entries() {
                let record = EntryRecord::new(entry, &self.recorder);
                self.recorder.fact(side, ledger_fact_name(role), &record);
            }
            for stray in ledger.strays() {
                let kind = match &stray.what {
                    Ok(kind) => kind_text(*kind),
                    Err(fault) => format!("{fault:?}"),
                };
                let (at, call_id) = (self.recorder.nanos(stray.at), stray.call_id.clone());
                let record = StrayRecord { side: side.into(), at, kind, call_id };
                self.recorder.fact(side, "stray", &record);
            }
        }
    }

    fn look(&self) {
        let caller = self.agents.caller.ledger();
        let callee = self.agents.callee.ledger();
        self.open.lock().retain(|open| match outcome(open, &caller, &callee) {
            Some((ty, error)) => {
                self.recorder.end(open.process, ty, "call", &open.call, error);
                false
            }
            None => true,
        });
    }
}

/// The first process number for calls. Lower numbers are admin API clients.
const CALLS_FROM: u64 = 1000;

fn orders(numbers: &[String], trigger: Trigger) -> Vec<Order> {
    numbers.iter().map(|number| Order::Trigger(number.clone(), trigger)).collect()
}

/// Returns the completion of a call, or `None` while it is open.
fn outcome(open: &Open, caller: &Ledger, callee: &Ledger) -> Option<(OpType, Option<String>)> {
    if open.since.elapsed() > CALL_TIMEOUT {
        return Some((OpType::Info, Some(format!("still open after {CALL_TIMEOUT:?}"))));
    }
    let entry = caller.call(&open.call.number)?;
    let callee_over = callee.calls(&open.call.number).all(|entry| entry.over);
    if !entry.over || !callee_over {
        return None;
    }
    let expected = if open.call.expect == "canceled" { 487 } else { 200 };
    match entry.final_status() {
        Some(status) if status == expected => Some((OpType::Ok, None)),
        // A rejected call was definitely not established.
        Some(status) if status >= 300 => Some((OpType::Fail, Some(format!("status {status}")))),
        Some(status) => Some((OpType::Info, Some(format!("status {status}")))),
        None => Some((OpType::Info, Some("no final response".into()))),
    }
}
