//! The replicated state in memory. Consensus is assumed to work, and `holdline_apply` applies each
//! command.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use holdline_apply::memory::MapState;
use holdline_apply::{Action, LogPosition, apply, expire_tombstones};
use holdline_call::{Directory, Input, Unreadable};
use holdline_limit::{Tenants, UserIndex};
use holdline_model::limit::{Borrow, ClassConfig, LimitAction, Match, Rate, Tokens};
use holdline_model::media::MediaState;
use holdline_model::number::{NumberEdit, NumberTable, NumberTarget, PageId};
use holdline_model::{
    Aor, Binding, CallId, CallRecord, ClusterId, Command, Flow, FormCluster, IdentifierKey,
    Incarnation, LocationRecord, Millis, Name, NodeId, NodeRole, NodeUp, PutUser, Reply, SlotId,
    SlotMove, TransferReason, TransferSlots, UserRecord,
};
use holdline_model::{RegistrationId, TrunkRegistration};
use holdline_sip::digest::{ha1, qualified_logins};
use parking_lot::Mutex;

/// The key with which the cluster is formed.
pub const IDENTIFIER_KEY: IdentifierKey = IdentifierKey::new([7; 16]);

/// The state of a whole cluster. It dereferences to the tables.
#[derive(Debug)]
pub struct Consensus {
    tables: MapState,
    /// The actions of the applied commands, until they are taken.
    pub actions: Vec<Action>,
    index: u64,
    replica: Arc<Mutex<Replica>>,
}

/// The part of the tables that engines read.
#[derive(Debug, Default)]
struct Replica {
    is_behind: bool,
    tenants: Tenants,
    users: BTreeMap<Aor, UserRecord>,
    locations: BTreeMap<Aor, LocationRecord>,
    calls: BTreeMap<CallId, CallRecord>,
    index: UserIndex,
    numbers: Arc<NumberTable>,
    registrations: Vec<TrunkRegistration>,
    /// The media state of the calls that are relayed.
    media: BTreeMap<CallId, MediaState>,
}

impl Consensus {
    /// Forms a cluster with one node per SIP address, numbered from 1. The slots are dealt to the
    /// nodes in turn.
    #[must_use]
    pub fn new(at: Millis, addresses: &[SocketAddr], slots: u16) -> Self {
        let tables = MapState::default();
        let replica = Arc::default();
        let mut this = Self { tables, actions: Vec::new(), index: 0, replica };
        for (node, address) in (1..).map(NodeId).zip(addresses.iter().copied()) {
            this.apply(&Command::NodeUp(Box::new(NodeUp {
                node,
                incarnation: Incarnation(node.0),
                pop: "pop".into(),
                sip: vec![address],
                rpc: address.into(),
                admin: address,
                version: "test".to_owned(),
                at,
                listeners: Vec::new(),
                address_scope: holdline_model::AddressScope::Pop,
                gossip: address,
                role: NodeRole::Full,
            })));
        }
        let members = this.tables.nodes.keys().copied().collect();
        let identifier_key = IDENTIFIER_KEY;
        let cluster = ClusterId(1);
        this.apply(&Command::FormCluster(FormCluster {
            identifier_key,
            cluster,
            slots,
            members,
            at,
        }));
        this
    }

    /// Commits and applies a command.
    pub fn apply(&mut self, command: &Command) -> Reply {
        self.index += 1;
        let position = LogPosition { index: self.index, position: 0 };
        let Ok(reply) = apply(&mut self.tables, position, command, &mut self.actions);
        self.replicate();
        reply
    }

    /// Removes the tombstones that have expired by `now`, as an entry with that time does.
    pub fn expire(&mut self, now: Millis) {
        let Ok(_) = expire_tombstones(&mut self.tables, now);
        self.replicate();
    }

    fn replicate(&self) {
        if Arc::strong_count(&self.replica) > 1 {
            let mut replica = self.replica.lock();
            replica.tenants.clone_from(self.limits.tenants());
            replica.users.clone_from(&self.tables.users);
            replica.locations.clone_from(&self.tables.locations);
            replica.calls.clone_from(&self.tables.calls);
            replica.index.clone_from(self.limits.users());
            replica.registrations = self.trunk_registrations();
            let media_state = |record: &CallRecord| {
                record.media.as_ref()?;
                let key = MediaState::key(record.call);
                let Ok(state) = holdline_model::State::keyed::<MediaState>(&self.tables, &key);
                Some((record.call, state?))
            };
            replica.media = self.tables.calls.values().filter_map(media_state).collect();
        }
    }

    /// Returns the cluster's registrations with carriers.
    #[must_use]
    pub fn trunk_registrations(&self) -> Vec<TrunkRegistration> {
        let Ok(stored) = holdline_model::State::scan_keyed(&self.tables, &[], usize::MAX);
        stored.into_iter().map(|(_, record)| record).collect()
    }

    /// Moves all slots of one node to another, and returns them.
    pub fn transfer(
        &mut self,
        at: Millis,
        from: NodeId,
        to: NodeId,
        reason: TransferReason,
    ) -> Vec<SlotId> {
        let slots = self.slots_of(from);
        let moved = |slot: &SlotId| SlotMove { slot: *slot, expected: self.slots[slot].epoch, to };
        let moves = slots.iter().map(moved).collect();
        self.apply(&Command::TransferSlots(TransferSlots { moves, reason, at }));
        assert_eq!(self.slots_of(from), [], "the slots have moved");
        slots
    }

    #[must_use]
    pub fn slots_of(&self, node: NodeId) -> Vec<SlotId> {
        self.slots.values().filter(|slot| slot.owner == node).map(|slot| slot.slot).collect()
    }

    /// Returns the input that gives a slot and its calls to the current owner's engine.
    #[must_use]
    pub fn gained(&self, slot: SlotId) -> Input {
        let calls = self.calls.iter().filter(|(call, _)| call.slot == slot);
        let calls = calls.map(|(_, record)| record.into()).collect();
        let record = &self.slots[&slot];
        let reason = record.history.last().map_or(TransferReason::Formed, |span| span.reason);
        Input::Gained { slot, epoch: record.epoch, reason, calls }
    }

    /// Adds or replaces a user.
    pub fn put_user(&mut self, aor: Aor, tenant: &str, password: &str) {
        let logins = qualified_logins(aor.user(), aor.domain());
        let login_ha1 = logins.map(|login| ha1(&login, aor.domain(), password)).into();
        let ha1 = ha1(aor.user(), aor.domain(), password);
        let replace = self.users.contains_key(&aor);
        let tenant = tenant.into();
        let changed_at = Millis(0);
        let record = UserRecord { aor, tenant, ha1, login_ha1, max_bindings: None, changed_at };
        self.apply(&Command::PutUser(Box::new(PutUser { record, replace })));
    }

    /// Replaces the engines' number table with ascending rows of `number,tenant,target`. Nothing is
    /// validated, so a target need not exist.
    pub fn put_numbers(&self, rows: &str) {
        let edits = rows.lines().map(|row| {
            let [range, tenant, target] = row.trim().split(',').collect::<Vec<_>>()[..] else {
                panic!("{row} does not have three columns")
            };
            let assignment = Some((tenant, NumberTarget::parse_list(target).expect("a target")));
            NumberEdit { range: range.parse().expect("a range"), assignment }
        });
        let id = PageId { change: 0, index: 0 };
        let table = NumberTable::default().edited(&edits.collect::<Vec<_>>(), |_| id);
        self.replica.lock().numbers = Arc::new(table);
    }

    /// Registers devices with their q-values at the address `local`. Earlier ones are tried first.
    pub fn bind(&mut self, aor: Aor, local: SocketAddr, devices: &[(SocketAddr, u16)]) {
        let bindings = (0..).zip(devices).map(|(index, (device, q))| Binding {
            key: device.to_string(),
            contact: format!("sip:{}@{device}", aor.user()),
            q: *q,
            path: Vec::new(),
            instance: None,
            reg_id: None,
            push: None,
            call_id: format!("register-{index}"),
            cseq: 1,
            flow: Flow::udp(local, *device),
            at: Millis(1_000 - index),
            granted_s: 3_600,
            until: Millis(u64::MAX),
        });
        let bindings = bindings.collect();
        let location = LocationRecord { aor, bindings, requests: Vec::new(), former: Vec::new() };
        self.locations.insert(location.aor.clone(), location);
        self.replicate();
    }

    /// Makes all bindings of `aor` flows of one device.
    pub fn join_flows(&mut self, aor: &Aor) {
        for binding in
            self.locations.get_mut(aor).into_iter().flat_map(|location| &mut location.bindings)
        {
            binding.instance = Some("<urn:uuid:1>".to_owned());
        }
        self.replicate();
    }

    /// Returns an engine's view of the users, bindings and calls.
    #[must_use]
    pub fn directory(&self, key: IdentifierKey) -> Arc<dyn Directory> {
        let directory = Arc::new(View(Arc::clone(&self.replica), key));
        self.replicate();
        directory
    }

    /// Makes the engines' view report that it has applied no entry, or all of them.
    pub fn set_behind(&self, is_behind: bool) {
        self.replica.lock().is_behind = is_behind;
    }
}

impl Deref for Consensus {
    type Target = MapState;

    fn deref(&self) -> &MapState {
        &self.tables
    }
}

impl DerefMut for Consensus {
    fn deref_mut(&mut self) -> &mut MapState {
        &mut self.tables
    }
}

#[derive(Debug)]
struct View(Arc<Mutex<Replica>>, IdentifierKey);

impl Directory for View {
    fn applied(&self) -> u64 {
        if self.0.lock().is_behind { 0 } else { u64::MAX }
    }

    fn has_tenant(&self, tenant: &holdline_model::Name) -> bool {
        self.0.lock().tenants.has(tenant)
    }

    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, Unreadable> {
        let replica = self.0.lock();
        Ok(replica.users.get(aor).filter(|user| replica.tenants.has(&user.tenant)).cloned())
    }

    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, Unreadable> {
        Ok(self.0.lock().locations.get(aor).cloned())
    }

    fn call(&self, call: CallId) -> Result<Option<CallRecord>, Unreadable> {
        Ok(self.0.lock().calls.get(&call).cloned())
    }

    fn calls_of(&self, user: &Aor) -> Result<Vec<CallRecord>, Unreadable> {
        let replica = self.0.lock();
        Ok(replica.index.calls_of(user).map(|call| replica.calls[&call].clone()).collect())
    }

    fn calls_to(&self, party: &str, caller: &str) -> Vec<CallRecord> {
        let replica = self.0.lock();
        replica.index.calls_to(party, caller).map(|call| replica.calls[&call].clone()).collect()
    }

    fn domain_at(&self, address: IpAddr) -> Option<Name> {
        self.0.lock().index.domain_at(address)
    }

    fn media_state(&self, call: CallId) -> Option<MediaState> {
        self.0.lock().media.get(&call).cloned()
    }

    fn numbers(&self) -> Arc<NumberTable> {
        Arc::clone(&self.0.lock().numbers)
    }

    fn trunk_registration(&self, id: &RegistrationId) -> Option<TrunkRegistration> {
        self.0.lock().registrations.iter().find(|registration| registration.id == *id).cloned()
    }

    fn identifier_key(&self) -> Option<IdentifierKey> {
        Some(self.1)
    }
}

/// Returns a limit class that allows 1 CPS with a burst of 1, and rejects the rest.
#[must_use]
pub fn one_cps_class() -> ClassConfig {
    ClassConfig {
        name: "all".into(),
        parent: None,
        matches: Match::default(),
        assured: Rate::per_second(1),
        burst: Tokens::ONE,
        ceiling: None,
        ceiling_burst: None,
        debt: Tokens(0),
        borrow: Borrow::Parent,
        priority: 0,
        weight: 1,
        action: LimitAction::Reject,
        status: None,
        max_wait_ms: 0,
        mark: None,
    }
}
