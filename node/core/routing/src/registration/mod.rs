//! Registers the cluster with carriers (RFC 3261 section 10.2).
//!
//! A registration hashes to a slot, and the owner of that slot runs it. Its Contact is any SIP address
//! in service, and changes only when that address is lost. An *exchange* is a REGISTER together with
//! the requests that follow it because of challenges and 423 responses.
//!
//! [`Registrations`] is sans-IO and level-triggered: [`Registrations::reconcile`] compares the
//! configuration with the replicated records. After any doubt about a commit, it forgets its own copy
//! and continues from the record, exactly as a successor does.
//!
//! Invariant: a REGISTER is sent only after it is committed, so CSeq numbers never decrease, and a
//! successor's copy is a true retransmission.

mod request;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::hash::{fnv1a, mix};
use holdline_model::{
    Epoch, Flow, Incarnation, Millis, Name, RegistrationId, SetTrunkRegistration, SlotId,
    TrunkRegistration, limits,
};
use holdline_sip::locate::ServerAddress;
use holdline_sip::message::{HeaderName, Message, Start};
use holdline_sip::transaction::{
    NonInviteClient, NonInviteClientEvent, NonInviteClientInput, NonInviteClientOutput,
    ResponseClass, TimerConfig,
};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha20Rng;

use crate::{Listeners, Names, OurContact, Routing, Trunk, TrunkAccount, TrunkAddress};
use request::Draft;
pub use request::registration_slot;

/// The maximum number of requests in one exchange: two challenges, a 423, and stale nonces.
const MAX_ROUNDS: u8 = 6;

/// The longest Min-Expires or Retry-After that is honored, in seconds.
const MAX_DEMAND_S: u32 = 86_400;
const MAX_RETRY_AFTER_S: u32 = 3_600;

/// The pause after the first failure. It doubles with each further one, up to the maximum.
const MIN_BACKOFF_MS: u64 = 5_000;
const MAX_BACKOFF_MS: u64 = 300_000;

/// How long before its expiry a binding is refreshed, which leaves time for one timeout and a retry.
const REFRESH_LEAD_MS: u64 = 75_000;

/// After this many failures, earlier contacts are left to expire. The carrier may be rejecting
/// requests that have several.
const MAX_FAILURES_WITH_FORMER: u32 = 2;

/// The length at which a carrier's reason phrase is truncated, in characters.
const MAX_REASON_CHARS: usize = 80;

/// A SIP address of the cluster that is in service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    pub address: SocketAddr,
    pub pop: Name,
    /// The run of the node that holds the address.
    pub holder: Incarnation,
}

/// The configuration and the state of the cluster, as one node knows them.
#[derive(Clone, Debug)]
pub struct Surroundings {
    pub routing: Arc<Routing>,
    pub names: Arc<dyn Names>,
    pub listeners: Listeners,
    /// In order of preference.
    pub sites: Vec<Site>,
    /// Every slot of the cluster in order, with its epoch if this node owns it.
    pub slots: Vec<(SlotId, Option<Epoch>)>,
    pub timers: TimerConfig,
}

/// An output of [`Registrations`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistrationOutput {
    Send {
        flow: Flow,
        bytes: Bytes,
    },
    /// A command to propose. Pass its outcome to [`Registrations::decided`].
    Propose(Box<SetTrunkRegistration>),
    /// An exchange has ended.
    Ended {
        trunk: Name,
        outcome: RegistrationOutcome,
    },
}

/// The result of an exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistrationOutcome {
    Registered {
        /// `false` for a routine refresh.
        is_new: bool,
        expires_s: u32,
    },
    Failed(String),
    Unregistered,
}

/// The registrations in the slots that one node owns.
#[derive(Debug)]
pub struct Registrations {
    env: Surroundings,
    entries: BTreeMap<RegistrationId, Entry>,
    /// The trunks by account. A removed one stays until its bindings are gone, because removing them
    /// needs its credentials.
    trunks: BTreeMap<u64, Trunk>,
    rng: ChaCha20Rng,
    out: VecDeque<RegistrationOutput>,
}

#[derive(Debug)]
struct Entry {
    slot: (SlotId, Epoch),
    /// The committed record or, during [`Activity::Proposing`], the proposed one.
    record: TrunkRegistration,
    /// The parsed [`TrunkRegistration::request`].
    request: Message,
    activity: Activity,
    /// The trunk's settings have changed, which may have fixed a failure.
    is_reconfigured: bool,
}

#[derive(Debug)]
enum Activity {
    Idle,
    Proposing {
        is_over: bool,
    },
    Sending {
        client: NonInviteClient,
        /// Another owner may have sent the request before.
        is_recovered: bool,
    },
}

impl Surroundings {
    /// Returns the slot of a registration, if this node owns it.
    fn owned_slot(&self, id: &RegistrationId) -> Option<(SlotId, Epoch)> {
        let index = mix(fnv1a(&id.key())).checked_rem(u64::try_from(self.slots.len()).ok()?)?;
        let (slot, epoch) = self.slots.get(usize::try_from(index).ok()?)?;
        Some((*slot, (*epoch)?))
    }

    fn site(&self, address: SocketAddr) -> Option<&Site> {
        self.sites.iter().find(|site| site.address == address)
    }

    /// Returns whether the carrier can no longer reach us on a registration's flow.
    fn is_displaced(&self, record: &TrunkRegistration) -> bool {
        let is_reliable = record.flow.transport.is_reliable();
        self.site(record.flow.local).is_none_or(|site| is_reliable && site.holder != record.holder)
    }

    /// Returns the flow for an exchange. It keeps both ends of the last one, except that a failure
    /// moves on to the carrier's next server (RFC 3263 section 4.3).
    fn flow(
        &self,
        trunk: &Trunk,
        id: &RegistrationId,
        last: Option<&TrunkRegistration>,
    ) -> Option<Flow> {
        let mut servers = match trunk.next() {
            (TrunkAddress::Socket(address), transport) => {
                vec![ServerAddress { transport, address: *address }]
            }
            (TrunkAddress::Name(host), _) => {
                // The same draw every time, so that the servers are tried in turn.
                let mut roll =
                    |most: u32| (id.account % (u64::from(most) + 1)).try_into().unwrap_or(0);
                self.names.location(host)?.draw(limits::MAX_TARGETS, &mut roll)
            }
        };
        let turn = last.and_then(|last| {
            let used = (last.flow.transport, last.flow.peer);
            let at =
                servers.iter().position(|server| (server.transport, server.address) == used)?;
            Some(at + usize::from(last.failures > 0))
        });
        servers.rotate_left(turn.unwrap_or(0));
        let sites =
            self.sites.iter().filter(|site| id.pop.as_ref().is_none_or(|pop| site.pop == *pop));
        let near = last.and_then(|last| self.site(last.flow.local)).into_iter().chain(sites);
        servers.into_iter().find_map(|ServerAddress { transport, address }| {
            near.clone().find_map(|site| {
                let flow = trunk.flow(&self.listeners, site.address, transport, address)?;
                self.site(flow.local).map(|_| flow)
            })
        })
    }

    /// Returns the flow to the same server from an address that is in service.
    fn moved(&self, flow: Flow) -> Option<Flow> {
        if self.site(flow.local).is_some() {
            return Some(flow);
        }
        let address =
            |site: &Site| self.listeners.address_for(site.address, flow.transport, flow.peer, &[]);
        Some(Flow { local: self.sites.iter().find_map(address)?, ..flow })
    }

    fn contact(&self, trunk: Option<&Trunk>, flow: Flow) -> OurContact {
        self.listeners.contact(flow, trunk.and_then(|trunk| trunk.policy.local.advertise.as_ref()))
    }

    fn accounts(&self) -> impl Iterator<Item = (&Trunk, &TrunkAccount)> {
        self.routing
            .trunks()
            .iter()
            .filter_map(|trunk| Some((trunk, trunk.policy.account.as_ref()?)))
    }
}

impl Registrations {
    /// `seed` must come from the operating system's CSPRNG, because branches derive from it.
    #[must_use]
    pub fn new(env: Surroundings, seed: [u8; 32]) -> Self {
        let (entries, trunks, out) = Default::default();
        Self { env, entries, trunks, rng: ChaCha20Rng::from_seed(seed), out }
    }

    /// Replaces the routing table while there is nothing to reconcile.
    pub fn set_routing(&mut self, routing: Arc<Routing>) {
        self.env.routing = routing;
    }

    /// Starts, moves and removes registrations as needed. `stored` are all replicated records, read
    /// after the slots of `env`.
    pub fn reconcile(&mut self, now: Millis, env: Surroundings, stored: Vec<TrunkRegistration>) {
        self.env = env;
        self.entries.retain(|id, entry| self.env.owned_slot(id) == Some(entry.slot));
        let in_use: BTreeSet<u64> = stored.iter().map(|record| record.id.account).collect();
        self.trunks.retain(|account, _| in_use.contains(account));
        let mut wanted = BTreeSet::new();
        for (trunk, account) in self.env.accounts() {
            wanted.extend(self.env.sites.iter().map(|site| account.registration(&site.pop)));
            if self.trunks.get(&account.id) != Some(trunk)
                && self.trunks.insert(account.id, trunk.clone()).is_some()
            {
                let entries = self.entries.iter_mut().filter(|(id, _)| id.account == account.id);
                entries.for_each(|(_, entry)| entry.is_reconfigured = true);
            }
        }
        stored.into_iter().for_each(|record| self.adopt(now, record));
        let known: BTreeSet<RegistrationId> = self.entries.keys().cloned().collect();
        for id in wanted.union(&known) {
            let is_wanted = wanted.contains(id);
            let is_due = self.entries.get(id).is_none_or(|entry| {
                let Entry { record, activity, is_reconfigured, .. } = entry;
                match activity {
                    Activity::Proposing { .. } => false,
                    _ if self.env.is_displaced(record) => true,
                    // Only one REGISTER may be in progress (section 10.2).
                    Activity::Sending { .. } => false,
                    Activity::Idle => record.at <= now || *is_reconfigured || !is_wanted,
                }
            });
            if is_due {
                self.start_exchange(now, id, is_wanted);
            }
        }
        self.tick(now);
    }

    /// Drops everything in progress, because the node has lost its lease.
    pub fn suspend(&mut self) {
        self.entries.clear();
        self.out.clear();
    }

    /// Handles the outcome of a proposal. `is_committed` is `false` if it was rejected or is unknown.
    pub fn decided(&mut self, now: Millis, command: &SetTrunkRegistration, is_committed: bool) {
        let SetTrunkRegistration { record, is_over, .. } = command;
        let Some(entry) = self.entries.get_mut(&record.id) else { return };
        if entry.record != *record
            || !matches!(entry.activity, Activity::Proposing { is_over: proposed } if proposed == *is_over)
        {
            return;
        }
        if *is_over || !is_committed {
            self.entries.remove(&record.id);
            return;
        }
        entry.send(now, self.env.timers, false);
        self.tick(now);
    }

    /// Handles a response that has the branch of a REGISTER.
    pub fn response(&mut self, now: Millis, came: Flow, response: &Message) {
        let Some((id, entry)) = self.sending(response) else { return };
        // Only the carrier knows the branch, and it may respond from any of its addresses.
        let is_as_safe = came.transport == entry.record.flow.transport;
        let Activity::Sending { client, is_recovered } = &mut entry.activity else { return };
        match response.status().filter(|_| is_as_safe) {
            None => {}
            Some(..200) => {
                client.handle(now, NonInviteClientInput::Response(ResponseClass::Provisional));
            }
            // The carrier may take the copy for a replay of the nonce or of the CSeq number.
            Some(300..) if *is_recovered => {
                let is_wanted = entry.request.expires() != Some(0);
                self.start_exchange(now, &id, is_wanted);
            }
            Some(_) => self.final_response(now, &id, response),
        }
    }

    /// Handles a request for which no connection could be opened.
    pub fn unsent(&mut self, now: Millis, request: &Message) {
        if let Some((id, entry)) = self.sending(request) {
            let Flow { transport, peer, .. } = entry.record.flow;
            self.end_exchange(
                now,
                &id,
                Err((format!("cannot connect to {peer} over {transport}"), 0)),
            );
        }
    }

    /// Runs the transactions.
    pub fn tick(&mut self, now: Millis) {
        let mut silent = Vec::new();
        for (id, Entry { record, activity, .. }) in &mut self.entries {
            let Activity::Sending { client, .. } = activity else { continue };
            client.handle(now, NonInviteClientInput::Timer);
            while let Some(output) = client.poll() {
                match output {
                    NonInviteClientOutput::Send(bytes)
                        if self.env.site(record.flow.local).is_some() =>
                    {
                        self.out.push_back(RegistrationOutput::Send { flow: record.flow, bytes });
                    }
                    NonInviteClientOutput::Event(NonInviteClientEvent::Timeout) => {
                        silent.push((id.clone(), record.flow.peer));
                    }
                    NonInviteClientOutput::Send(_) | NonInviteClientOutput::Event(_) => {}
                }
            }
        }
        for (id, peer) in silent {
            self.end_exchange(now, &id, Err((format!("no response from {peer}"), 0)));
        }
    }

    /// Returns the next output.
    pub fn poll(&mut self) -> Option<RegistrationOutput> {
        self.out.pop_front()
    }

    /// Continues a stored registration that this node is not yet running.
    fn adopt(&mut self, now: Millis, record: TrunkRegistration) {
        let slot =
            self.env.owned_slot(&record.id).filter(|_| !self.entries.contains_key(&record.id));
        let Some((slot, Ok(request))) =
            slot.map(|slot| (slot, Message::parse(record.request.clone())))
        else {
            return;
        };
        let mut entry =
            Entry { slot, record, request, activity: Activity::Idle, is_reconfigured: false };
        entry.send(now, self.env.timers, true);
        self.entries.insert(entry.record.id.clone(), entry);
    }

    /// Returns the registration whose request in progress has the transaction of `message`.
    fn sending(&mut self, message: &Message) -> Option<(RegistrationId, &mut Entry)> {
        let branch = message.top_via().branch;
        let found = self.entries.iter_mut().find(|(_, Entry { request, activity, .. })| {
            matches!(activity, Activity::Sending { .. })
                && request.call_id() == message.call_id()
                && request.top_via().branch == branch
        });
        found.map(|(id, entry)| (id.clone(), entry))
    }

    /// Proposes the first request of an exchange, which removes the binding unless `is_wanted`. Does
    /// nothing while the carrier's name is unresolved or no address can reach it.
    fn start_exchange(&mut self, now: Millis, id: &RegistrationId, is_wanted: bool) -> Option<()> {
        self.env.owned_slot(id)?;
        let entry = self.entries.get(id);
        let last = entry.map(|entry| &entry.record);
        let mut draft = entry.map(|entry| Draft::after(&entry.request));
        if let Some((draft, last)) = draft.as_mut().zip(last)
            && (last.round == 0 && last.failures == 0 || last.failures > MAX_FAILURES_WITH_FORMER)
            && draft.contact.is_some()
        {
            draft.former.clear();
        }
        if !is_wanted {
            let mut draft = draft?;
            let flow = self.env.moved(last?.flow)?;
            draft.replace_contact(None);
            return self.propose_request(now, id, &draft, flow, 1);
        }
        let trunk = self.trunks.get(&id.account)?;
        let account = trunk.policy.account.as_ref()?;
        let flow = self.env.flow(trunk, id, last)?;
        let mut draft = draft.unwrap_or_else(|| Draft::first(account, self.rng.random()));
        draft.register(trunk, account, &self.env.contact(Some(trunk), flow));
        let configured = u32::try_from(account.expires.as_secs()).unwrap_or(MAX_DEMAND_S);
        draft.expires_s = configured.max(last.map_or(0, |last| last.min_expires_s));
        self.propose_request(now, id, &draft, flow, 1)
    }

    fn propose_request(
        &mut self,
        now: Millis,
        id: &RegistrationId,
        draft: &Draft,
        flow: Flow,
        round: u8,
    ) -> Option<()> {
        let slot = self.env.owned_slot(id)?;
        let holder = self.env.site(flow.local)?.holder;
        let trunk = self.trunks.get(&id.account);
        let entry = self.entries.get(id);
        let credentials = trunk.and_then(|trunk| trunk.policy.credentials.as_ref());
        let bytes =
            draft.build(&self.env.contact(trunk, flow), slot.0, self.rng.random(), credentials);
        let request = Message::parse(bytes.clone()).ok()?;
        let last = entry.map(|entry| &entry.record);
        let record = TrunkRegistration {
            id: id.clone(),
            trunk: trunk.map(|trunk| &trunk.name).or(last.map(|last| &last.trunk))?.clone(),
            version: last.map_or(0, |last| last.version),
            request: bytes,
            flow,
            holder,
            round,
            at: now,
            // The binding of another address is of no use.
            expires_at: last
                .filter(|last| last.flow.local == flow.local)
                .and_then(|last| last.expires_at),
            min_expires_s: last.map_or(0, |last| last.min_expires_s),
            failures: last.map_or(0, |last| last.failures),
            failure: last.and_then(|last| last.failure.clone()),
        };
        let is_reconfigured = round > 1 && entry.is_some_and(|entry| entry.is_reconfigured);
        let mut entry = Entry { slot, record, request, activity: Activity::Idle, is_reconfigured };
        self.out.push_back(entry.propose(false));
        self.entries.insert(id.clone(), entry);
        Some(())
    }

    fn final_response(&mut self, now: Millis, id: &RegistrationId, response: &Message) {
        let Some(Entry { record, request, .. }) = self.entries.get_mut(id) else { return };
        let Start::Response { status, reason } = response.start() else { return };
        let mut draft = Draft::after(request);
        let min_expires_s = request::seconds(response, HeaderName::MinExpires).filter(|min| {
            status == 423 && (draft.expires_s.saturating_add(1)..=MAX_DEMAND_S).contains(min)
        });
        if let Some(min) = min_expires_s {
            draft.expires_s = min;
            record.min_expires_s = min;
        }
        let credentials =
            self.trunks.get(&id.account).and_then(|trunk| trunk.policy.credentials.as_ref());
        let may_retry = min_expires_s.is_some() || matches!(status, 401 | 407);
        let problem = match (status, request::granted_s(request, response)) {
            (..300, 0) => Some("the granted expiry is 0"),
            (..300, granted_s) => return self.end_exchange(now, id, Ok(granted_s)),
            _ if !may_retry => None,
            _ if record.round >= MAX_ROUNDS => Some("too many challenges"),
            _ => match draft.authorize(request, record.round, response, credentials) {
                Err(problem) => Some(problem),
                Ok(()) => {
                    let flow = record.flow;
                    let round = record.round + 1;
                    if self.propose_request(now, id, &draft, flow, round).is_some() {
                        return;
                    }
                    Some("no request can be built from it")
                }
            },
        };
        let reason = String::from_utf8_lossy(reason.as_ref());
        let reason: String = reason
            .chars()
            .filter(|character| !character.is_control())
            .take(MAX_REASON_CHARS)
            .collect();
        let problem = problem.map(|problem| format!(" ({problem})")).unwrap_or_default();
        let retry_after_s = request::seconds(response, HeaderName::RetryAfter).unwrap_or(0);
        self.end_exchange(now, id, Err((format!("{status} {reason}{problem}"), retry_after_s)));
    }

    /// Proposes the result of an exchange: the granted seconds, or the failure and its Retry-After.
    fn end_exchange(
        &mut self,
        now: Millis,
        id: &RegistrationId,
        result: Result<u32, (String, u32)>,
    ) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let record = &mut entry.record;
        let is_over = entry.request.expires() == Some(0);
        let outcome = match result {
            // A binding that could not be removed expires by itself.
            _ if is_over => RegistrationOutcome::Unregistered,
            Ok(expires_s) => {
                let is_new = record.failures > 0 || !record.is_registered(now);
                // The carrier's time started at some point after the request was proposed.
                let since = record.at;
                let life_ms = u64::from(expires_s) * 1_000;
                record.expires_at = Some(since.plus_ms(life_ms));
                record.at = since.plus_ms(life_ms - REFRESH_LEAD_MS.min(life_ms / 2));
                record.failures = 0;
                record.failure = None;
                RegistrationOutcome::Registered { is_new, expires_s }
            }
            Err((failure, retry_after_s)) => {
                let backoff_ms = (MIN_BACKOFF_MS << record.failures.min(16)).min(MAX_BACKOFF_MS);
                // The jitter spreads the accounts of a carrier that has come back.
                let backoff_ms = backoff_ms - self.rng.random_range(0..=backoff_ms / 5);
                let demanded_ms = u64::from(retry_after_s.min(MAX_RETRY_AFTER_S)) * 1_000;
                record.at = now.plus_ms(backoff_ms.max(demanded_ms));
                record.failures = record.failures.saturating_add(1);
                record.failure = Some(failure.clone());
                RegistrationOutcome::Failed(failure)
            }
        };
        record.round = 0;
        self.out.push_back(RegistrationOutput::Ended { trunk: record.trunk.clone(), outcome });
        self.out.push_back(entry.propose(is_over));
    }
}

impl Entry {
    /// Returns the proposal of the record as its next version.
    fn propose(&mut self, is_over: bool) -> RegistrationOutput {
        self.record.version += 1;
        self.activity = Activity::Proposing { is_over };
        let (slot, epoch) = self.slot;
        let record = self.record.clone();
        RegistrationOutput::Propose(Box::new(SetTrunkRegistration { slot, epoch, record, is_over }))
    }

    /// Acts on the committed record: starts the transaction of its request, if that has no result.
    fn send(&mut self, now: Millis, timers: TimerConfig, is_recovered: bool) {
        let TrunkRegistration { flow, request, round, .. } = &self.record;
        let client =
            || NonInviteClient::new(now, timers, flow.transport.is_reliable(), request.clone());
        self.activity = match round {
            0 => Activity::Idle,
            _ => Activity::Sending { client: client(), is_recovered },
        };
    }
}
