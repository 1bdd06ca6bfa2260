//! The sans-IO core of a user agent: datagrams, orders and the time go in, datagrams come out.
//!
//! A message affects only the call that its tags and branch identify. Any other message is recorded
//! in the ledger as a stray, and a stray request other than ACK is rejected.

mod call;
mod client;
mod server;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;

use bytes::Bytes;

use self::call::{Call, Cx, Role};
pub use self::call::{Exchange, Media};
use super::dialog::{Flavor, Path};
use super::ids::Ids;
use super::ledger::{Anomaly, Entry, Kind, Ledger, Stray, UaRole};
use super::message::{Draft, UaMessage, UaMethod};
use super::plan::{CalleeScript, CallerPlan, Order, Trigger};
use super::resend::Time;
use super::syntax;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UaDatagram {
    pub to: SocketAddr,
    pub bytes: Bytes,
}

/// The calls of one agent.
#[derive(Debug)]
pub struct Endpoint<T> {
    pub path: Path,
    ids: Ids,
    calls: Vec<UaCall<T>>,
    by_tag: HashMap<String, usize>,
    by_branch: HashMap<String, usize>,
    by_call_id: HashMap<String, usize>,
    scripts: Vec<(String, CalleeScript)>,
    early_triggers: HashMap<String, Vec<Trigger>>,
    timers: BTreeSet<(T, usize)>,
    out: VecDeque<UaDatagram>,
    /// The source of the last message.
    from: SocketAddr,
}

#[derive(Debug)]
struct UaCall<T> {
    machine: Call<T>,
    call_id: String,
    armed: Option<T>,
}

impl<T: Time> Endpoint<T> {
    /// Creates an endpoint. Incoming calls ring and are answered immediately unless a script
    /// applies. Each endpoint in a test needs its own seed.
    #[must_use]
    pub fn new(local: SocketAddr, seed: u64) -> Self {
        Self::on(Path::new(Flavor::Plain, local), seed)
    }

    /// Like [`Endpoint::new`], for a peer of any flavor.
    #[must_use]
    pub fn on(path: Path, seed: u64) -> Self {
        Self {
            path,
            ids: Ids::new(seed),
            calls: Vec::new(),
            by_tag: HashMap::new(),
            by_branch: HashMap::new(),
            by_call_id: HashMap::new(),
            scripts: vec![(String::new(), CalleeScript::answer_after_ms(0))],
            early_triggers: HashMap::new(),
            timers: BTreeSet::new(),
            out: VecDeque::new(),
            from: path.source,
        }
    }

    /// Executes an order.
    pub fn order(&mut self, now: T, ledger: &mut Ledger<T>, order: Order) {
        match order {
            Order::Place(plan) => self.place(now, ledger, plan),
            Order::Script(prefix, script) => {
                self.scripts.retain(|(other, _)| *other != prefix);
                self.scripts.push((prefix, script));
            }
            Order::Forget => {
                *ledger = Ledger::default();
                self.calls.clear();
                self.by_tag.clear();
                self.by_branch.clear();
                self.by_call_id.clear();
                self.early_triggers.clear();
                self.timers.clear();
            }
            Order::Trigger(number, trigger) => {
                let known: Vec<usize> = (0..self.calls.len())
                    .filter(|index| ledger.entry(*index).is_some_and(|e| e.number == number))
                    .collect();
                for index in &known {
                    self.with(now, ledger, *index, |machine, cx| machine.trigger(cx, trigger));
                }
                if known.is_empty() {
                    self.early_triggers.entry(number).or_default().push(trigger);
                }
            }
        }
    }

    /// Handles a datagram.
    pub fn receive(&mut self, now: T, ledger: &mut Ledger<T>, from: SocketAddr, datagram: &Bytes) {
        match UaMessage::parse(datagram) {
            Ok(message) => self.receive_at(now, ledger, from, self.path.source, message),
            Err(error) => {
                ledger.stray(Stray { at: now, from, what: Err(error), call_id: String::new() });
            }
        }
    }

    /// Handles a message that arrived at `at`, one of the peer's addresses.
    pub fn receive_at(
        &mut self,
        now: T,
        ledger: &mut Ledger<T>,
        from: SocketAddr,
        at: SocketAddr,
        message: UaMessage,
    ) {
        self.from = from;
        let Some(index) = self.index_of(&message) else {
            return self.unknown(now, ledger, from, message);
        };
        self.with(now, ledger, index, |call, cx| match message.status() {
            Some(status) => call.on_response(cx, &message, status, from),
            None => call.on_request(cx, message, from, at),
        });
    }

    /// Fires the timers that are due at `now`.
    pub fn tick(&mut self, now: T, ledger: &mut Ledger<T>) {
        while let Some(&(at, index)) = self.timers.first()
            && at <= now
        {
            self.timers.pop_first();
            self.with(now, ledger, index, |machine, cx| machine.tick(cx));
        }
    }

    /// When [`Endpoint::tick`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<T> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// The next datagram to be sent.
    pub fn poll(&mut self) -> Option<UaDatagram> {
        self.out.pop_front()
    }

    /// Returns whether no call is retransmitting or waiting for a response.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.calls.iter().all(|call| call.machine.is_idle())
    }

    /// Returns what the peer may retransmit next: each message whose timer is running, and the last
    /// ACK of each call.
    #[must_use]
    pub fn retransmissions(&self) -> Vec<UaDatagram> {
        let mut all = Vec::new();
        for UaCall { machine, .. } in &self.calls {
            let ack = machine.clients.iter().rev().find_map(|client| client.ack.clone());
            all.extend(ack.map(|(to, bytes)| UaDatagram { to, bytes }));
            all.extend(machine.retransmissions());
        }
        all
    }

    /// Returns the transactions of the call with this index in the ledger: first those that it
    /// started, then those that it served, each in order.
    pub fn exchanges(&self, index: usize) -> impl Iterator<Item = Exchange<'_>> {
        self.calls.get(index).into_iter().flat_map(|call| call.machine.exchanges())
    }

    /// Returns the session descriptions of the call with this index in the ledger.
    #[must_use]
    pub fn media(&self, index: usize) -> Option<&Media> {
        Some(&self.calls.get(index)?.machine.media)
    }

    fn place(&mut self, now: T, ledger: &mut Ledger<T>, plan: CallerPlan) {
        let tag = self.ids.token();
        let call_id = self.ids.token();
        let entry = Entry::new(&plan.number, UaRole::Caller, &call_id);
        let index = self.add(ledger, entry, Call::new(Role::Caller(plan.clone()), tag));
        self.with(now, ledger, index, |call, cx| call.invite(cx, &plan, plan.to));
    }

    /// Returns the index of the call that a message belongs to.
    fn index_of(&self, message: &UaMessage) -> Option<usize> {
        let is_request = message.status().is_none();
        let index = match message.tag(if is_request { "to" } else { "from" }) {
            Some(tag) => self.by_tag.get(tag),
            None => self.by_branch.get(message.branch()).filter(|_| is_request),
        };
        index.copied().filter(|index| self.calls[*index].call_id == message.call_id())
    }

    fn unknown(&mut self, now: T, ledger: &mut Ledger<T>, from: SocketAddr, message: UaMessage) {
        let kind = Kind::of(&message);
        let is_new = message.tag("to").is_none();
        let status = match kind {
            Kind::Request(UaMethod::Invite) if is_new => {
                return self.take(now, ledger, from, message);
            }
            Kind::Request(UaMethod::Options) if is_new => Some(200),
            Kind::Request(UaMethod::Ack) | Kind::Response(..) => None,
            Kind::Request(
                UaMethod::Invite | UaMethod::Bye | UaMethod::Cancel | UaMethod::Options,
            ) => Some(481),
            Kind::Request(_) => Some(501),
        };
        if status != Some(200) {
            let call_id = message.call_id().to_owned();
            ledger.stray(Stray { at: now, from, what: Ok(kind), call_id });
        }
        if let Some(status) = status {
            let bytes = Draft::response(&message, status, Some(&self.ids.token())).end(None);
            self.out.push_back(UaDatagram { to: message.reply_address(from), bytes });
        }
    }

    fn take(&mut self, now: T, ledger: &mut Ledger<T>, from: SocketAddr, invite: UaMessage) {
        let tag = self.ids.token();
        if let Some(&index) = self.by_call_id.get(invite.call_id())
            && self.calls[index].machine.servers[0].request.cseq() == invite.cseq()
        {
            // A merged request (RFC 3261 section 8.2.2.2).
            return self.with(now, ledger, index, |_, cx| {
                cx.record_received(Kind::of(&invite), true);
                cx.anomaly(Anomaly::SecondInvite);
                let response = Draft::response(&invite, 482, Some(&tag)).end(None);
                let kind = Kind::Response(482, UaMethod::Invite);
                cx.send(invite.reply_address(from), &response, kind, false);
            });
        }
        let number = syntax::user(invite.uri()).unwrap_or_default().to_owned();
        let entry = Entry::new(&number, UaRole::Callee, invite.call_id());
        let index = self.add(ledger, entry, Call::new(Role::Callee(self.script(&number)), tag));
        self.by_branch.insert(invite.branch().to_owned(), index);
        self.by_call_id.insert(invite.call_id().to_owned(), index);
        self.with(now, ledger, index, |call, cx| call.on_invite(cx, invite, from));
        for trigger in self.early_triggers.remove(&number).unwrap_or_default() {
            self.with(now, ledger, index, |call, cx| call.trigger(cx, trigger));
        }
    }

    /// Returns the script with the longest matching prefix.
    fn script(&self, number: &str) -> CalleeScript {
        let fitting = self.scripts.iter().filter(|(prefix, _)| number.starts_with(prefix.as_str()));
        let longest = fitting.max_by_key(|(prefix, _)| prefix.len());
        longest.map_or(CalleeScript::answer_after_ms(0), |(_, script)| *script)
    }

    fn add(&mut self, ledger: &mut Ledger<T>, entry: Entry<T>, machine: Call<T>) -> usize {
        self.by_tag.insert(machine.tag.clone(), self.calls.len());
        self.calls.push(UaCall { machine, call_id: entry.call_id.clone(), armed: None });
        ledger.open(entry)
    }

    /// Runs `handle` on one call and re-arms its timer.
    fn with(
        &mut self,
        now: T,
        ledger: &mut Ledger<T>,
        index: usize,
        handle: impl FnOnce(&mut Call<T>, &mut Cx<'_, T>),
    ) {
        let (Some(call), Some(entry)) = (self.calls.get_mut(index), ledger.entry(index)) else {
            return;
        };
        let path = &self.path;
        let ids = &mut self.ids;
        let out = &mut self.out;
        handle(&mut call.machine, &mut Cx { now, from: self.from, path, entry, ids, out });
        let next = call.machine.deadline();
        if let Some(old) = std::mem::replace(&mut call.armed, next) {
            self.timers.remove(&(old, index));
        }
        self.timers.extend(next.map(|at| (at, index)));
    }
}
