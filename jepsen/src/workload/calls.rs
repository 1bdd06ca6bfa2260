//! The call workload: one user agent calls another, and each call is recorded as an operation.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdline_cluster_tests::ua::{
    Agent, AgentError, CalleeScript, CallerPlan, Entry, InDialog, Ledger, Order, PlannedRequest,
    Trigger, UaMethod, UaRole, When,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::fact::CallFact;
use crate::history::{OpType, Recorder, record_ledger};
use crate::world::{Agents, PHONE_PREFIX, World};

/// Time after which a call's outcome is recorded as unknown. It exceeds the longest fault plus the
/// SIP timeouts.
const CALL_TIMEOUT: Duration = Duration::from_secs(150);
/// Time limit for a call over a new connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// Polling interval for completed calls.
const POLL: Duration = Duration::from_millis(50);

/// A node through which calls are placed, and its SIP address.
#[derive(Clone, Copy, Debug)]
pub struct Ingress {
    pub node: u64,
    pub address: SocketAddr,
}

impl Ingress {
    #[must_use]
    pub fn of(world: &World, node: u64) -> Self {
        Self { node, address: world.cluster.sip(node) }
    }
}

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
    parties: Parties,
}

/// The user agents of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Parties {
    /// The main caller and callee.
    Trunks,
    /// The caller on TCP, if the main caller is not, and the main callee.
    TcpCaller,
    /// The main caller, and the phone that has registered at the called node.
    Phone,
}

const fn reinvite(after_ms: u64) -> PlannedRequest {
    let method = UaMethod::Invite;
    let cancel = When::OnTrigger;
    PlannedRequest { after_ms, method, has_offer: true, digit: None, cancel, headers: &[] }
}

/// The re-INVITEs of a lasting call. They come early, because a party does not hang up before it
/// has sent them all. The caller's is the last, so that its BYE crosses none. It follows more than
/// the 3 s of silence after which the switch keeps a call idle.
const CALLER_REINVITES: InDialog =
    InDialog { requests: &[reinvite(2_500), reinvite(6_500)], ..InDialog::ACCEPTS };
const CALLEE_REINVITES: InDialog = InDialog { requests: &[reinvite(1_000)], ..InDialog::ACCEPTS };

const fn answer_and_reinvite() -> CalleeScript {
    CalleeScript { in_dialog: Some(CALLEE_REINVITES), ..CalleeScript::answer_after_ms(300) }
}

/// Returns the RTP port of both parties in a call to the phone at `node`.
pub(super) const fn audio_port(node: u64) -> u16 {
    20_000 + 2 * node as u16
}

const fn answer_movable(after_ms: u64) -> CalleeScript {
    CalleeScript { in_dialog: Some(InDialog::ACCEPTS), ..CalleeScript::answer_after_ms(after_ms) }
}

impl Kind {
    const fn new(phase: &'static str, prefix: &'static str, script: fn() -> CalleeScript) -> Self {
        let hang_up = When::OnTrigger;
        let cancel = When::OnTrigger;
        let parties = Parties::Trunks;
        Self {
            phase,
            prefix,
            script,
            hang_up,
            cancel,
            expect: "answered",
            in_dialog: None,
            parties,
        }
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

    /// Both parties send re-INVITEs, and the call stays active until the runner hangs up.
    pub(super) const LONG: Self = Self {
        in_dialog: Some(CALLER_REINVITES),
        ..Self::new("long", "1090", answer_and_reinvite)
    };
    /// The same from a caller on TCP.
    pub(super) const TCP: Self = Self { phase: "tcp", parties: Parties::TcpCaller, ..Self::LONG };
    /// A call like [`Self::LONG`] to a registered phone, which sends no re-INVITEs.
    pub(super) const PHONE: Self = Self {
        in_dialog: Some(CALLER_REINVITES),
        parties: Parties::Phone,
        ..Self::new("phone", PHONE_PREFIX, || answer_movable(300))
    };

    /// A call like [`Self::SHORT`] from the caller on TCP.
    pub const SHORT_TCP: Self = Self { phase: "tcp", parties: Parties::TcpCaller, ..Self::SHORT };
    /// Opens a connection.
    const CONNECT: Self = Self { hang_up: When::AT_ONCE, ..Self::SHORT_TCP };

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

    /// The scenarios whose scripts the main callee needs.
    const ALL: [Self; 16] = [
        Self::LONG,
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
        for (node, phone) in (1..).zip(&agents.phones) {
            let script = CalleeScript { audio_port: audio_port(node), ..(Kind::PHONE.script)() };
            phone.order(vec![Order::Script(PHONE_PREFIX.into(), script)]).await?;
        }
        Ok(Self { agents, recorder, open: Mutex::default(), placed: AtomicU64::new(0) })
    }

    /// Returns the rate of the background calls in CPS, which is `usual` unless a fault overrides it.
    #[must_use]
    pub fn background_cps(&self, usual: u64) -> u64 {
        match self.agents.surge_cps.load(Ordering::Relaxed) {
            0 => usual,
            surge => surge,
        }
    }

    /// Returns the user agent that places the calls of a scenario.
    pub(super) fn caller(&self, kind: Kind) -> &Agent {
        let on_tcp = self.agents.tcp_caller.as_ref().filter(|_| kind.parties == Parties::TcpCaller);
        on_tcp.unwrap_or(&self.agents.caller)
    }

    /// Places calls through a node and returns their numbers.
    ///
    /// # Errors
    /// Fails if the caller's user agent has stopped.
    pub async fn place(
        &self,
        kind: Kind,
        ingress: Ingress,
        count: usize,
        fault_id: Option<u64>,
    ) -> Result<Vec<String>, AgentError> {
        let Ingress { node: via, address: to } = ingress;
        let mut numbers = Vec::with_capacity(count);
        let mut orders = Vec::with_capacity(count);
        for _ in 0..count {
            let sequence = self.placed.fetch_add(1, Ordering::Relaxed);
            let number = match kind.parties {
                Parties::Phone => format!("{}{via}{sequence:06}", kind.prefix),
                Parties::Trunks | Parties::TcpCaller => format!("{}{sequence:06}", kind.prefix),
            };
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
            let mut plan =
                CallerPlan { hang_up, cancel, in_dialog, ..CallerPlan::hold(number.clone(), to) };
            if kind.parties == Parties::Phone {
                plan.audio_port = audio_port(via);
            }
            orders.push(Order::Place(plan));
            numbers.push(number);
        }
        self.caller(kind).order(orders).await?;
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

    /// Makes sure that a caller has a working connection to each address. It notices only when it
    /// sends that an earlier fault has broken one.
    ///
    /// # Errors
    /// Fails if the user agent has stopped.
    pub async fn reconnect(&self, addresses: &[Ingress]) -> Result<(), AgentError> {
        let mut numbers = Vec::new();
        for via in addresses {
            numbers.extend(self.place(Kind::CONNECT, *via, 1, None).await?);
        }
        let have_responses = |ledger: &Ledger| {
            numbers.iter().all(|number| ledger.call(number).and_then(Entry::final_status).is_some())
        };
        match self.caller(Kind::CONNECT).wait(CONNECT_LIMIT, "responses", have_responses).await {
            // The checkers report these calls.
            Err(AgentError::Late { .. }) => Ok(()),
            outcome => outcome,
        }
    }

    /// Returns whether the main caller's call got 503.
    #[must_use]
    pub fn is_rejected(&self, number: &str) -> bool {
        self.agents.caller.ledger().call(number).and_then(Entry::final_status) == Some(503)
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

    /// Completes all open calls with `info`.
    pub fn give_up(&self) {
        for open in self.open.lock().drain(..) {
            let error = Some("still open at the end of the run".to_owned());
            self.recorder.end(open.process, OpType::Info, "call", &open.call, error);
        }
    }

    /// Records both parties' ledgers, including stray messages.
    pub fn record_ledgers(&self) {
        for caller in self.agents.callers() {
            record_ledger(&self.recorder, UaRole::Caller, &caller.ledger());
        }
        for callee in self.agents.callees() {
            record_ledger(&self.recorder, UaRole::Callee, &callee.ledger());
        }
    }

    fn look(&self) {
        let callers: Vec<_> = self.agents.callers().map(Agent::ledger).collect();
        let callees: Vec<_> = self.agents.callees().map(Agent::ledger).collect();
        self.open.lock().retain(|open| match outcome(open, &callers, &callees) {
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
fn outcome(
    open: &Open,
    callers: &[MutexGuard<'_, Ledger>],
    callees: &[MutexGuard<'_, Ledger>],
) -> Option<(OpType, Option<String>)> {
    if open.since.elapsed() > CALL_TIMEOUT {
        return Some((OpType::Info, Some(format!("still open after {CALL_TIMEOUT:?}"))));
    }
    let number = &open.call.number;
    let entry = callers.iter().find_map(|ledger| ledger.call(number))?;
    let callee_over = callees.iter().all(|ledger| ledger.calls(number).all(|entry| entry.over));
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
