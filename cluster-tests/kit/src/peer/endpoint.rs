//! The sans-IO core of a user agent: datagrams, orders and the time go in, datagrams come out.
//!
//! A message affects only the call that its tags and branch identify. Any other message is recorded
//! in the ledger as a stray, and a stray request other than ACK is rejected.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;

use bytes::Bytes;
use tokio::time::Instant;

use super::callee::UaCallee;
use super::caller::UaCaller;
use super::ids::Ids;
use super::ledger::{Anomaly, Entry, Kind, Ledger, Stray, UaRole, Way};
use super::message::{Draft, UaMessage, UaMethod, UaStartLine};
use super::plan::{CalleeScript, CallerPlan, Order, Trigger};
use super::session::reply_address;
use super::syntax;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UaDatagram {
    pub to: SocketAddr,
    pub bytes: Bytes,
}

/// The calls of one agent.
#[derive(Debug)]
pub struct Endpoint {
    local: SocketAddr,
    ids: Ids,
    calls: Vec<UaCall>,
    by_tag: HashMap<String, usize>,
    by_branch: HashMap<String, usize>,
    by_call_id: HashMap<String, usize>,
    scripts: Vec<(String, CalleeScript)>,
    early_triggers: HashMap<String, Vec<Trigger>>,
    timers: BTreeSet<(Instant, usize)>,
    out: VecDeque<UaDatagram>,
}

#[derive(Debug)]
struct UaCall {
    machine: UaMachine,
    call_id: String,
    invite_cseq: u32,
    armed: Option<Instant>,
}

#[derive(Debug)]
enum UaMachine {
    Caller(Box<UaCaller>),
    Callee(Box<UaCallee>),
}

/// The state that a call may modify while handling an input.
#[derive(Debug)]
pub(super) struct Cx<'a> {
    pub(super) now: Instant,
    pub(super) local: SocketAddr,
    pub(super) entry: &'a mut Entry,
    pub(super) ids: &'a mut Ids,
    out: &'a mut VecDeque<UaDatagram>,
}

impl Cx<'_> {
    /// Sends a message and records it.
    pub(super) fn send(&mut self, to: SocketAddr, bytes: &Bytes, kind: Kind, repeat: bool) {
        self.entry.record(self.now, Way::Sent, kind, repeat);
        self.out.push_back(UaDatagram { to, bytes: bytes.clone() });
    }

    /// Records a received message.
    pub(super) fn record_received(&mut self, kind: Kind, repeat: bool) {
        self.entry.record(self.now, Way::Received, kind, repeat);
    }

    /// Records an anomaly.
    pub(super) fn anomaly(&mut self, anomaly: Anomaly) {
        self.entry.anomalies.push(anomaly);
    }
}

impl Endpoint {
    /// Creates an endpoint. Incoming calls ring and are answered immediately unless a script
    /// applies. Each endpoint in a test needs its own seed.
    #[must_use]
    pub fn new(local: SocketAddr, seed: u64) -> Self {
        Self {
            local,
            ids: Ids::new(seed),
            calls: Vec::new(),
            by_tag: HashMap::new(),
            by_branch: HashMap::new(),
            by_call_id: HashMap::new(),
            scripts: vec![(String::new(), CalleeScript::answer_after_ms(0))],
            early_triggers: HashMap::new(),
            timers: BTreeSet::new(),
            out: VecDeque::new(),
        }
    }

    /// Executes an order.
    pub fn order(&mut self, now: Instant, ledger: &mut Ledger, order: Order) {
        match order {
            Order::Place(plan) => self.place(now, ledger, plan),
            Order::Script(prefix, script) => {
                self.scripts.retain(|(other, _)| *other != prefix);
                self.scripts.push((prefix, script));
            }
            Order::Trigger(number, trigger) => {
                let known: Vec<usize> = (0..self.calls.len())
                    .filter(|place| ledger.entry(*place).is_some_and(|e| e.number == number))
                    .collect();
                for place in &known {
                    self.with(now, ledger, *place, |machine, cx| machine.trigger(cx, trigger));
                }
                if known.is_empty() {
                    self.early_triggers.entry(number).or_default().push(trigger);
                }
            }
        }
    }

    /// Handles a datagram.
    pub fn receive(
        &mut self,
        now: Instant,
        ledger: &mut Ledger,
        from: SocketAddr,
        datagram: &Bytes,
    ) {
        let message = match UaMessage::parse(datagram) {
            Ok(message) => message,
            Err(fault) => {
                let call_id = String::new();
                return ledger.stray(Stray { at: now, from, what: Err(fault), call_id });
            }
        };
        match self.index_of(&message) {
            Some(place) => self.with(now, ledger, place, |machine, cx| {
                machine.receive(cx, &message, datagram, from);
            }),
            None => self.unknown(now, ledger, from, message, datagram),
        }
    }

    /// Fires the timers that are due at `now`.
    pub fn tick(&mut self, now: Instant, ledger: &mut Ledger) {
        while let Some(&(at, place)) = self.timers.first()
            && at <= now
        {
            self.timers.pop_first();
            if let Some(call) = self.calls.get_mut(place) {
                call.armed = None;
            }
            self.with(now, ledger, place, |machine, cx| machine.tick(cx));
        }
    }

    /// When [`Endpoint::tick`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// The next datagram to be sent.
    pub fn poll(&mut self) -> Option<UaDatagram> {
        self.out.pop_front()
    }

    fn place(&mut self, now: Instant, ledger: &mut Ledger, plan: CallerPlan) {
        let (tag, call_id) = (self.ids.token(), self.ids.token());
        let place = ledger.open(Entry::new(&plan.number, UaRole::Caller, &call_id));
        let Some(entry) = ledger.entry(place) else { return };
        let (local, ids, out) = (self.local, &mut self.ids, &mut self.out);
        let mut cx = Cx { now, local, entry, ids, out };
        let machine = UaMachine::Caller(Box::new(UaCaller::place(&mut cx, plan, &tag, &call_id)));
        self.add(machine, tag, call_id, 1);
    }

    /// Returns the index of the call that a message belongs to.
    fn index_of(&self, message: &UaMessage) -> Option<usize> {
        let ours = match &message.start {
            UaStartLine::Response { .. } => message.tag("from"),
            UaStartLine::Request { .. } => message.tag("to"),
        };
        let place = match (&message.start, ours) {
            (_, Some(tag)) => self.by_tag.get(tag),
            (UaStartLine::Request { .. }, None) => self.by_branch.get(message.branch()),
            (UaStartLine::Response { .. }, None) => None,
        };
        let place = *place?;
        (self.calls.get(place)?.call_id == message.call_id()).then_some(place)
    }

    fn unknown(
        &mut self,
        now: Instant,
        ledger: &mut Ledger,
        from: SocketAddr,
        message: UaMessage,
        raw: &Bytes,
    ) {
        let method = match &message.start {
            UaStartLine::Request { method, .. } => *method,
            UaStartLine::Response { .. } => return self.stray(now, ledger, from, &message),
        };
        let new = message.tag("to").is_none();
        let status = match method {
            UaMethod::Invite if new => return self.take(now, ledger, from, message, raw),
            UaMethod::Options if new => 200,
            UaMethod::Invite | UaMethod::Bye | UaMethod::Cancel | UaMethod::Options => {
                self.stray(now, ledger, from, &message);
                481
            }
            UaMethod::Ack => return self.stray(now, ledger, from, &message),
            UaMethod::Register | UaMethod::Other => {
                self.stray(now, ledger, from, &message);
                501
            }
        };
        let bytes = Draft::response(&message, status, Some(&self.ids.token())).end(None);
        self.out.push_back(UaDatagram { to: reply_address(&message, from), bytes });
    }

    fn take(
        &mut self,
        now: Instant,
        ledger: &mut Ledger,
        from: SocketAddr,
        invite: UaMessage,
        raw: &Bytes,
    ) {
        let tag = self.ids.token();
        let (call_id, cseq) = (invite.call_id().to_owned(), invite.cseq().0);
        if let Some(&place) = self.by_call_id.get(&call_id)
            && self.calls.get(place).is_some_and(|call| call.invite_cseq == cseq)
        {
            return self.with(now, ledger, place, |_, cx| {
                UaCallee::second_invite(cx, &invite, from, &tag);
            });
        }
        let number = match &invite.start {
            UaStartLine::Request { uri, .. } => syntax::user(uri).unwrap_or_default().to_owned(),
            UaStartLine::Response { .. } => return,
        };
        let branch = invite.branch().to_owned();
        let script = self.script(&number);
        let place = ledger.open(Entry::new(&number, UaRole::Callee, &call_id));
        let Some(entry) = ledger.entry(place) else { return };
        let (local, ids, out) = (self.local, &mut self.ids, &mut self.out);
        let mut cx = Cx { now, local, entry, ids, out };
        let callee = UaCallee::take(&mut cx, script, invite, raw.clone(), from, tag.clone());
        self.by_branch.insert(branch, place);
        self.by_call_id.insert(call_id.clone(), place);
        self.add(UaMachine::Callee(Box::new(callee)), tag, call_id, cseq);
        for trigger in self.early_triggers.remove(&number).unwrap_or_default() {
            self.with(now, ledger, place, |machine, cx| machine.trigger(cx, trigger));
        }
    }

    /// Returns the script with the longest matching prefix.
    fn script(&self, number: &str) -> CalleeScript {
        let fitting = self.scripts.iter().filter(|(prefix, _)| number.starts_with(prefix.as_str()));
        let longest = fitting.max_by_key(|(prefix, _)| prefix.len());
        longest.map_or(CalleeScript::answer_after_ms(0), |(_, script)| *script)
    }

    fn add(&mut self, machine: UaMachine, tag: String, call_id: String, invite_cseq: u32) {
        let place = self.calls.len();
        self.by_tag.insert(tag, place);
        self.calls.push(UaCall { machine, call_id, invite_cseq, armed: None });
        self.arm(place);
    }

    /// Runs `handle` on one call and re-arms its timer.
    fn with(
        &mut self,
        now: Instant,
        ledger: &mut Ledger,
        place: usize,
        handle: impl FnOnce(&mut UaMachine, &mut Cx<'_>),
    ) {
        let (Some(call), Some(entry)) = (self.calls.get_mut(place), ledger.entry(place)) else {
            return;
        };
        let (local, ids, out) = (self.local, &mut self.ids, &mut self.out);
        handle(&mut call.machine, &mut Cx { now, local, entry, ids, out });
        self.arm(place);
    }

    fn arm(&mut self, place: usize) {
        let Some(call) = self.calls.get_mut(place) else { return };
        let next = call.machine.deadline();
        if next == call.armed {
            return;
        }
        if let Some(old) = call.armed {
            self.timers.remove(&(old, place));
        }
        call.armed = next;
        self.timers.extend(next.map(|at| (at, place)));
    }

    fn stray(&self, at: Instant, ledger: &mut Ledger, from: SocketAddr, message: &UaMessage) {
        let call_id = message.call_id().to_owned();
        ledger.stray(Stray { at, from, what: Ok(Kind::of(message)), call_id });
    }
}

impl UaMachine {
    fn receive(&mut self, cx: &mut Cx<'_>, message: &UaMessage, raw: &Bytes, from: SocketAddr) {
        match self {
            Self::Caller(call) => call.receive(cx, message, raw, from),
            Self::Callee(call) => call.receive(cx, message, raw, from),
        }
    }

    fn trigger(&mut self, cx: &mut Cx<'_>, trigger: Trigger) {
        match self {
            Self::Caller(call) => call.trigger(cx, trigger),
            Self::Callee(call) => call.trigger(cx, trigger),
        }
    }

    fn tick(&mut self, cx: &mut Cx<'_>) {
        match self {
            Self::Caller(call) => call.tick(cx),
            Self::Callee(call) => call.tick(cx),
        }
    }

    fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Caller(call) => call.deadline(),
            Self::Callee(call) => call.deadline(),
        }
    }
}

/// Returns an SDP body with the agent's address. No media is sent.
pub(super) fn sdp(local: SocketAddr, who: &str) -> String {
    let (family, ip) = (if local.is_ipv4() { "IP4" } else { "IP6" }, local.ip());
    format!(
        "v=0\r\no={who} 1 1 IN {family} {ip}\r\ns=-\r\nc=IN {family} {ip}\r\nt=0 0\r\n\
         m=audio 40000 RTP/AVP 0\r\na=rtpmap:0 PCMU/8000\r\n"
    )
}
