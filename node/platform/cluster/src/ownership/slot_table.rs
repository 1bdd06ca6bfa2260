//! A snapshot of the replicated slot table and the nodes' addresses, indexed for the lookups that
//! every datagram needs. Cloning is cheap. The node publishes a new snapshot after each change.
//!
//! Owning a slot and holding an address are separate. A node's addresses follow its preferred slots
//! only within their [scope](holdline_model::AddressScope):
//!
//! | the slots' owner is | the addresses' own node is | holder | lost |
//! |---|---|---|---|
//! | within the scope | in any state | the slots' owner | no |
//! | outside it | in service | their own node, which forwards | no |
//! | outside it | draining or failed | their own node, as long as it runs | yes |
//! | outside it | removed | none | yes |
//! | anywhere | restarted with other addresses | none | yes |
//!
//! An address is also lost while its holder fails to acquire it.
//!
//! Invariant: the holder of an address is within its scope.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_model::{AddressScope, Epoch, Listener, NodeId, NodeRecord, SlotId, SlotRecord};

use super::slot_of;

/// The ownership of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The current owner.
    pub owner: NodeId,
    /// The epoch of the current ownership.
    pub epoch: Epoch,
    /// The preferred owner, which owns the slot in a healthy cluster.
    pub preferred_owner: NodeId,
}

/// An immutable snapshot of the slot table.
#[derive(Clone, Debug, Default)]
pub struct SlotTable {
    inner: Arc<SlotTableState>,
}

#[derive(Clone, Debug, Default)]
struct SlotTableState {
    slots: BTreeMap<SlotId, Ownership>,
    all: Vec<SlotId>,
    by_preferred_owner: BTreeMap<NodeId, Vec<SlotId>>,
    /// The slots for calls that arrive at each node's addresses. This never changes.
    by_origin: BTreeMap<NodeId, Vec<SlotId>>,
    /// The node that inherited each removed node's addresses.
    successors: BTreeMap<NodeId, NodeId>,
    /// The preferred owner of each address. Looked up for every datagram, and never iterated.
    preferred_owners: HashMap<SocketAddr, NodeId>,
    /// The first node that announced each address. It permanently determines which slots are served
    /// there.
    first_announcers: HashMap<SocketAddr, NodeId>,
    /// The holder of each address. Looked up for every forwarded message, and never iterated.
    holders: HashMap<SocketAddr, NodeId>,
    /// The addresses of each holder.
    addresses: BTreeMap<NodeId, BTreeSet<SocketAddr>>,
    /// The addresses that have no other node within their scope.
    fixed: BTreeSet<SocketAddr>,
    /// The fixed addresses of draining nodes.
    closing: BTreeSet<SocketAddr>,
    lost: BTreeSet<SocketAddr>,
    /// The lost addresses whose node still runs.
    draining: BTreeSet<SocketAddr>,
    /// The addresses that are not lost, although the owner of their slots is outside their scope.
    forwarded: BTreeSet<SocketAddr>,
    /// The lost addresses that their holder fails to acquire.
    unacquired: BTreeSet<SocketAddr>,
    listeners: BTreeMap<NodeId, Vec<Listener>>,
}

impl SlotTable {
    /// Builds the table. If two nodes announce the same address, a member wins over a removed node,
    /// and otherwise the lower ID wins. A machine that was removed and has rejoined therefore gets
    /// its address back once it has slots. A failed node also loses a host's own address to a running
    /// one, because the address has then been reassigned.
    #[must_use]
    pub fn new(slots: &[SlotRecord], nodes: &[NodeRecord]) -> Self {
        let mut inner = SlotTableState::default();
        for record in slots {
            let &SlotRecord { slot, owner, epoch, preferred_owner, origin, .. } = record;
            inner.slots.insert(slot, Ownership { owner, epoch, preferred_owner });
            inner.by_origin.entry(origin).or_default().push(slot);
        }
        for slots in inner.by_origin.values_mut() {
            slots.sort_unstable();
        }
        let removed = nodes.iter().filter_map(|node| Some((node.node, node.removed?.successor?)));
        inner.successors = removed.collect();
        for (slot, ownership) in &inner.slots {
            inner.all.push(*slot);
            inner.by_preferred_owner.entry(ownership.preferred_owner).or_default().push(*slot);
        }
        let mut nodes: Vec<_> = nodes.iter().collect();
        let has_left_host =
            |record: &NodeRecord| record.failed && record.address_scope == AddressScope::Node;
        nodes.sort_unstable_by_key(|record| {
            (record.removed.is_some(), has_left_host(record), record.node)
        });
        for record in &nodes {
            inner.listeners.insert(record.node, record.listeners.clone());
            inner.place_addresses(record, &nodes);
        }
        let former = nodes.iter().flat_map(|record| &record.former_sip);
        inner.lost.extend(former.filter(|addr| !inner.preferred_owners.contains_key(addr)));
        Self { inner: Arc::new(inner) }
    }

    /// Counts the addresses as lost that these nodes fail to acquire. The report of a node that is no
    /// longer the holder is ignored.
    #[must_use]
    pub fn with_unacquired(mut self, reports: &BTreeSet<(NodeId, SocketAddr)>) -> Self {
        for (node, addr) in reports {
            if self.holder_of(*addr) == Some(*node) {
                let inner = Arc::make_mut(&mut self.inner);
                inner.unacquired.insert(*addr);
                inner.lost.insert(*addr);
                inner.draining.remove(addr);
                inner.forwarded.remove(addr);
            }
        }
        self
    }

    /// Returns the lost addresses that their holder fails to acquire.
    #[must_use]
    pub fn unacquired(&self) -> &BTreeSet<SocketAddr> {
        &self.inner.unacquired
    }

    /// Returns the ownership of `slot`, or `None` if there is no such slot.
    #[must_use]
    pub fn ownership(&self, slot: SlotId) -> Option<Ownership> {
        self.inner.slots.get(&slot).copied()
    }

    /// Returns all slots in order, with their ownership.
    pub fn iter(&self) -> impl Iterator<Item = (SlotId, Ownership)> + '_ {
        self.inner.slots.iter().map(|(slot, ownership)| (*slot, *ownership))
    }

    /// Returns the slots that `node` owns, in order.
    pub fn owned_by(&self, node: NodeId) -> impl Iterator<Item = (SlotId, Epoch)> + '_ {
        let owned = move |(slot, ownership): (SlotId, Ownership)| {
            (ownership.owner == node).then_some((slot, ownership.epoch))
        };
        self.iter().filter_map(owned)
    }

    /// Returns the preferred owner of `addr`, or `None` if it is not a virtual IP.
    #[must_use]
    pub fn preferred_owner_of(&self, addr: SocketAddr) -> Option<NodeId> {
        self.inner.preferred_owners.get(&addr).copied()
    }

    /// Returns the slots for calls that arrive at `addr`: those originally assigned to the first
    /// node that announced it. The address of a node that joined later serves all slots, and an
    /// unknown address serves none.
    ///
    /// Invariant: the result does not change when slots get new preferred owners, so the Call-ID
    /// alone always finds a call's slot.
    #[must_use]
    pub fn slots_at(&self, addr: SocketAddr) -> &[SlotId] {
        let Some(preferred_owner) = self.inner.first_announcers.get(&addr) else { return &[] };
        self.inner.by_origin.get(preferred_owner).unwrap_or(&self.inner.all)
    }

    /// Returns the slot of a new call with this Call-ID that arrived at `addr`.
    #[must_use]
    pub fn slot_for(&self, addr: SocketAddr, call_id: &[u8]) -> Option<SlotId> {
        slot_of(call_id, self.slots_at(addr))
    }

    /// Returns the slot of an address of record, regardless of where its REGISTER arrives. `None`
    /// before any slots exist.
    #[must_use]
    pub fn slot_of_aor(&self, aor: &str) -> Option<SlotId> {
        self.slot_of_key(aor.as_bytes())
    }

    /// Returns the slot of a key that belongs to no address. `None` before any slots exist.
    #[must_use]
    pub fn slot_of_key(&self, key: &[u8]) -> Option<SlotId> {
        slot_of(key, &self.inner.all)
    }

    /// Returns the node that holds `addr` if it is running, or `None` if no node should.
    #[must_use]
    pub fn holder_of(&self, addr: SocketAddr) -> Option<NodeId> {
        self.inner.holders.get(&addr).copied()
    }

    /// Returns the addresses that `node` should hold while it has a lease.
    #[must_use]
    pub fn addresses_of(&self, node: NodeId) -> BTreeSet<SocketAddr> {
        self.inner.addresses.get(&node).cloned().unwrap_or_default()
    }

    /// Returns the slot that `addr` follows and its epoch, or `None` if the address cannot move.
    #[must_use]
    pub fn generation_of(&self, addr: SocketAddr) -> Option<(SlotId, Epoch)> {
        let home = self.preferred_owner_of(addr).filter(|_| !self.is_fixed(addr))?;
        self.inner.followed_slot(home).map(|(slot, ownership)| (slot, ownership.epoch))
    }

    /// Returns whether no other node can take `addr` from its holder.
    #[must_use]
    pub fn is_fixed(&self, addr: SocketAddr) -> bool {
        self.inner.fixed.contains(&addr)
    }

    /// Returns the addresses that only `node` can hold. It needs no lease for them.
    #[must_use]
    pub fn fixed_addresses_of(&self, node: NodeId) -> BTreeSet<SocketAddr> {
        &self.addresses_of(node) & &self.inner.fixed
    }

    /// Returns the addresses that calls must leave, because they are out of service or about to be.
    #[must_use]
    pub fn lost(&self) -> &BTreeSet<SocketAddr> {
        &self.inner.lost
    }

    /// Returns the lost addresses that their node still forwards for, because it is only draining.
    #[must_use]
    pub fn draining(&self) -> &BTreeSet<SocketAddr> {
        &self.inner.draining
    }

    /// Returns the addresses that are not lost, but depend on a node that has lost its slots.
    #[must_use]
    pub fn forwarded(&self) -> &BTreeSet<SocketAddr> {
        &self.inner.forwarded
    }

    /// Returns the address to which `node` moves calls from lost addresses. It prefers one of its
    /// own, which no failback takes away.
    #[must_use]
    pub fn home_of(&self, node: NodeId) -> Option<SocketAddr> {
        let usable = self.inner.addresses.get(&node)?.difference(&self.inner.lost);
        usable.copied().min_by_key(|addr| self.preferred_owner_of(*addr) != Some(node))
    }

    /// Returns whether new calls at `addr` are rejected, because it is lost or will be once its
    /// node is drained.
    #[must_use]
    pub fn rejects_new_calls(&self, addr: SocketAddr) -> bool {
        self.inner.lost.contains(&addr) || self.inner.closing.contains(&addr)
    }

    /// Returns the listeners of each node, ordered by node ID.
    pub fn listeners(&self) -> impl Iterator<Item = (NodeId, &[Listener])> + '_ {
        self.inner.listeners.iter().map(|(node, listeners)| (*node, listeners.as_slice()))
    }

    /// Returns all virtual IPs that have a holder.
    #[must_use]
    pub fn addresses(&self) -> BTreeSet<SocketAddr> {
        self.inner.addresses.values().flatten().copied().collect()
    }
}

impl SlotTableState {
    /// Assigns the addresses of `home` to their holder, except those that already have one.
    fn place_addresses(&mut self, home: &NodeRecord, nodes: &[&NodeRecord]) {
        let is_member = home.removed.is_none();
        let is_peer = |other: &&NodeRecord| other.node != home.node && other.removed.is_none();
        let mut peers = nodes.iter().copied().filter(is_peer);
        let is_fixed = is_member && !peers.any(|peer| home.shares_addresses_with(peer));
        let owner = self.followed_slot(home.node).map(|(_, ownership)| ownership.owner);
        let is_in_scope = |owner: &NodeId| {
            nodes.iter().any(|other| other.node == *owner && home.shares_addresses_with(other))
        };
        let follower = owner.filter(is_in_scope);
        // A movable address of a node that has just joined may still be held for a removed node.
        let stays = is_fixed || (is_member && owner.is_some());
        let holder = follower.or(stays.then_some(home.node));
        let is_lost = follower.is_none() && (!is_member || home.failed || home.draining);
        let is_forwarded = owner.is_some() && follower.is_none() && !is_lost;
        for addr in home.sip.iter().copied() {
            let first = self.first_announcers.entry(addr).or_insert(home.node);
            *first = home.node.min(*first);
            self.preferred_owners.entry(addr).or_insert(home.node);
            if self.holders.contains_key(&addr) {
                continue;
            }
            if let Some(holder) = holder {
                self.preferred_owners.insert(addr, home.node);
                self.holders.insert(addr, holder);
                self.addresses.entry(holder).or_default().insert(addr);
                self.lost.remove(&addr);
            }
            self.lost.extend(is_lost.then_some(addr));
            self.draining.extend((is_lost && holder.is_some() && !home.failed).then_some(addr));
            self.forwarded.extend(is_forwarded.then_some(addr));
            self.fixed.extend(is_fixed.then_some(addr));
            self.closing.extend((is_fixed && home.draining).then_some(addr));
        }
    }

    /// Returns the slot whose owner a node's addresses follow: its lowest preferred slot.
    ///
    /// The slots of one preferred owner move together. If they are briefly split, there is still
    /// exactly one holder, which forwards the datagrams of the other slots. A removed node's
    /// addresses follow those of its successor. The result is `None` for a node without preferred
    /// slots, such as one that has just joined.
    fn followed_slot(&self, preferred_owner: NodeId) -> Option<(SlotId, Ownership)> {
        let mut preferred_owner = preferred_owner;
        // Each step leads to a node that was removed later, so the chain ends. The bound guards
        // against a corrupt table.
        for _ in 0..=self.successors.len() {
            let Some(successor) = self.successors.get(&preferred_owner) else { break };
            preferred_owner = *successor;
        }
        let first =
            self.by_preferred_owner.get(&preferred_owner).and_then(|slots| slots.first())?;
        self.slots.get(first).map(|ownership| (*first, *ownership))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use holdline_model::{Incarnation, Millis, Name, Removal};

    use super::*;

    fn record(slot: u16, preferred_owner: u64, owner: u64, epoch: u64) -> SlotRecord {
        SlotRecord {
            slot: SlotId(slot),
            preferred_owner: NodeId(preferred_owner),
            owner: NodeId(owner),
            epoch: Epoch(epoch),
            history: Vec::new(),
            origin: NodeId(preferred_owner),
        }
    }

    fn addr(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn node(node: u64, sip: &[&str]) -> NodeRecord {
        NodeRecord {
            node: NodeId(node),
            incarnation: Incarnation(1),
            pop: Name::from("a"),
            sip: sip.iter().map(|text| addr(text)).collect(),
            former_sip: Vec::new(),
            rpc: addr("127.0.0.1:1").into(),
            admin: addr("127.0.0.1:2"),
            version: String::new(),
            up_at: Millis(0),
            address_scope: AddressScope::Pop,
            draining: false,
            failed: false,
            listeners: Vec::new(),
            gossip: addr("127.0.0.1:3"),
            role: holdline_model::NodeRole::Full,
            removed: None,
        }
    }

    fn table() -> SlotTable {
        let slots =
            [record(0, 1, 1, 4), record(1, 2, 1, 7), record(2, 1, 1, 4), record(3, 2, 1, 7)];
        let nodes = [
            node(2, &["127.0.0.12:5060", "[::1]:5060"]),
            node(1, &["127.0.0.11:5060"]),
            node(3, &["127.0.0.13:5060", "127.0.0.11:5060"]),
        ];
        SlotTable::new(&slots, &nodes)
    }

    #[test]
    fn the_generation_of_an_address_is_that_of_the_slot_that_it_follows() {
        let address = addr("127.0.0.12:5060");
        assert_eq!(table().generation_of(address), Some((SlotId(1), Epoch(7))));
        let alone = SlotTable::new(&[record(0, 2, 2, 1)], &[node(2, &["127.0.0.12:5060"])]);
        assert_eq!(alone.generation_of(address), None);
    }

    #[test]
    fn returns_owner_epoch_and_preferred_owner() {
        let expected = Ownership { owner: NodeId(1), epoch: Epoch(7), preferred_owner: NodeId(2) };
        assert_eq!(table().ownership(SlotId(1)), Some(expected));
        assert_eq!(table().ownership(SlotId(4)), None);
        assert_eq!(table().owned_by(NodeId(1)).count(), 4);
        assert_eq!(table().owned_by(NodeId(2)).count(), 0);
    }

    #[test]
    fn an_address_follows_the_slots_of_its_preferred_owner() {
        let table = table();
        let lost = addr("127.0.0.12:5060");
        assert_eq!(table.preferred_owner_of(lost), Some(NodeId(2)));
        assert_eq!(table.holder_of(lost), Some(NodeId(1)));
        assert_eq!(table.slots_at(lost), [SlotId(1), SlotId(3)]);
        let held = ["127.0.0.11:5060", "127.0.0.12:5060", "[::1]:5060"].map(addr);
        assert_eq!(table.addresses_of(NodeId(1)), BTreeSet::from(held));
        assert_eq!(table.addresses_of(NodeId(2)), BTreeSet::new());
    }

    #[test]
    fn the_address_of_a_later_node_serves_all_slots_once_it_has_a_preferred_slot() {
        let late = addr("127.0.0.13:5060");
        assert_eq!(table().holder_of(late), None);
        let mut slots =
            [record(0, 1, 1, 4), record(1, 2, 2, 7), record(2, 3, 3, 5), record(3, 2, 2, 7)];
        slots[2].origin = NodeId(1);
        let nodes = [1, 2, 3].map(|id| node(id, &[&format!("127.0.0.1{id}:5060")]));
        let table = SlotTable::new(&slots, &nodes);
        assert_eq!(table.holder_of(late), Some(NodeId(3)));
        assert_eq!(table.slots_at(late).len(), 4);
        // Calls that arrive at an older address still get the same slots.
        assert_eq!(table.slots_at(addr("127.0.0.11:5060")), [SlotId(0), SlotId(2)]);
    }

    #[test]
    fn addresses_of_a_removed_node_follow_the_chain_of_successors() {
        let mut slots = [record(0, 3, 3, 4), record(1, 3, 2, 7)];
        slots[0].origin = NodeId(1);
        let mut nodes = [1, 2, 3].map(|id| node(id, &[&format!("127.0.0.1{id}:5060")]));
        for (place, successor) in [(0, 2), (1, 3)] {
            nodes[place].removed =
                Some(Removal { at: Millis(1), successor: Some(NodeId(successor)) });
        }
        let table = SlotTable::new(&slots, &nodes);
        assert_eq!(table.holder_of(addr("127.0.0.11:5060")), Some(NodeId(3)));
        assert_eq!(table.slots_at(addr("127.0.0.11:5060")), [SlotId(0)]);
        assert_eq!(table.addresses_of(NodeId(3)).len(), 3);
    }

    #[test]
    fn a_rejoined_machine_gets_its_address_back_once_it_has_slots() {
        let own = "127.0.0.12:5060";
        let inherited = "127.0.0.11:5060";
        let mut old = node(2, &[own]);
        old.removed = Some(Removal { at: Millis(0), successor: Some(NodeId(1)) });
        let nodes = [node(1, &[inherited]), old, node(4, &[own])];
        let mut slots = [record(0, 1, 1, 4), record(1, 1, 1, 7)];
        slots[1].origin = NodeId(2);
        let table = SlotTable::new(&slots, &nodes);
        assert_eq!(table.holder_of(addr(own)), Some(NodeId(1)), "it has no slots yet");
        let served = table.slots_at(addr(own)).to_vec();
        slots[1].preferred_owner = NodeId(4);
        slots[1].owner = NodeId(4);
        let table = SlotTable::new(&slots, &nodes);
        assert_eq!(table.holder_of(addr(own)), Some(NodeId(4)));
        assert_eq!(table.addresses_of(NodeId(1)), [addr(inherited)].into());
        assert_eq!(
            table.slots_at(addr(own)),
            served,
            "the address serves the same slots as before"
        );
    }

    /// Returns nodes 1, 2, … with one PoP letter each.
    fn sites(pops: &str, address_scope: AddressScope) -> Vec<NodeRecord> {
        let site = |(id, pop): (u64, char)| NodeRecord {
            pop: pop.to_string().into(),
            address_scope,
            ..node(id, &[&format!("127.0.0.1{id}:5060")])
        };
        (1..).zip(pops.chars()).map(site).collect()
    }

    /// Returns the table in which `owner` has the preferred slot of node 1.
    fn owned_by(owner: u64, nodes: &[NodeRecord]) -> SlotTable {
        SlotTable::new(&[record(0, 1, owner, 2), record(1, 2, 2, 1), record(2, 3, 3, 1)], nodes)
    }

    const FIRST: &str = "127.0.0.11:5060";

    #[test]
    fn the_address_of_a_failed_node_moves_within_its_scope_and_is_lost_outside_it() {
        use AddressScope::{Cluster, Node, Pop};
        for (scope, owner, moves) in
            [(Pop, 2, true), (Pop, 3, false), (Node, 2, false), (Cluster, 3, true)]
        {
            let mut nodes = sites("aab", scope);
            nodes[0].failed = true;
            let table = owned_by(owner, &nodes);
            let successor = NodeId(owner);
            assert_eq!(table.addresses_of(successor).contains(&addr(FIRST)), moves, "{scope:?}");
            assert_eq!(table.lost().iter().eq([&addr(FIRST)]), !moves, "{scope:?}");
            assert_eq!(table.rejects_new_calls(addr(FIRST)), !moves, "{scope:?}");
            assert_eq!(table.home_of(successor), Some(addr(&format!("127.0.0.1{owner}:5060"))));
        }
    }

    #[test]
    fn a_node_that_is_back_serves_its_address_before_its_slots_return() {
        let table = owned_by(3, &sites("aab", AddressScope::Pop));
        assert_eq!(table.holder_of(addr(FIRST)), Some(NodeId(1)));
        assert!(table.lost().is_empty() && !table.rejects_new_calls(addr(FIRST)));
        assert!(table.forwarded().iter().eq([&addr(FIRST)]));
        assert!(owned_by(2, &sites("aab", AddressScope::Pop)).forwarded().is_empty());
    }

    #[test]
    fn an_address_is_fixed_if_no_other_full_member_is_within_its_scope() {
        let is_fixed = |nodes: &[NodeRecord]| owned_by(1, nodes).is_fixed(addr(FIRST));
        assert!(is_fixed(&sites("abc", AddressScope::Pop)));
        assert!(is_fixed(&sites("aaa", AddressScope::Node)));
        assert!(!is_fixed(&sites("abc", AddressScope::Cluster)));
        let mut nodes = sites("aab", AddressScope::Pop);
        nodes[1].failed = true;
        assert!(!is_fixed(&nodes), "the other node may return and take it");
        nodes[1].role = holdline_model::NodeRole::Witness;
        assert!(is_fixed(&nodes));
        let late = owned_by(1, &sites("abcd", AddressScope::Pop));
        assert_eq!(late.fixed_addresses_of(NodeId(4)).len(), 1, "it needs no slots");
    }

    #[test]
    fn a_draining_fixed_address_rejects_new_calls_and_is_lost_once_its_slots_have_moved() {
        let mut nodes = sites("abc", AddressScope::Pop);
        nodes[0].draining = true;
        let before = owned_by(1, &nodes);
        let after = owned_by(2, &nodes);
        assert!(before.rejects_new_calls(addr(FIRST)) && before.lost().is_empty());
        assert!(after.lost().contains(&addr(FIRST)));
        assert_eq!(after.holder_of(addr(FIRST)), Some(NodeId(1)), "it still forwards");
        assert_eq!(after.home_of(NodeId(1)), None);
        assert_eq!(after.draining(), after.lost());
        nodes[0].failed = true;
        let stopped = owned_by(2, &nodes);
        assert!(stopped.draining().is_empty() && stopped.lost() == after.lost());
    }

    #[test]
    fn a_former_address_is_dead_unless_another_node_now_has_it() {
        let mut nodes = sites("aaa", AddressScope::Node);
        nodes[0].former_sip = vec![addr("127.0.0.9:5060"), nodes[1].sip[0]];
        let table = owned_by(1, &nodes);
        assert!(table.lost().iter().eq([&addr("127.0.0.9:5060")]) && table.draining().is_empty());
    }

    #[test]
    fn a_host_address_that_was_reassigned_belongs_to_the_running_node() {
        let mut nodes = sites("aaa", AddressScope::Node);
        nodes[0].failed = true;
        nodes[2].sip = vec![addr(FIRST)];
        let table = owned_by(2, &nodes);
        assert!(table.holder_of(addr(FIRST)) == Some(NodeId(3)) && table.lost().is_empty());
    }

    #[test]
    fn the_fixed_address_of_a_removed_node_is_lost_until_its_machine_rejoins() {
        let mut nodes = sites("abc", AddressScope::Node);
        nodes[0].removed = Some(Removal { at: Millis(0), successor: Some(NodeId(2)) });
        let slots = [record(0, 2, 2, 2), record(1, 3, 3, 1)];
        let table = SlotTable::new(&slots, &nodes);
        assert!(table.lost().contains(&addr(FIRST)) && table.holder_of(addr(FIRST)).is_none());
        nodes.push(NodeRecord { address_scope: AddressScope::Node, ..node(4, &[FIRST]) });
        let table = SlotTable::new(&slots, &nodes);
        assert!(table.lost().is_empty() && table.holder_of(addr(FIRST)) == Some(NodeId(4)));
    }

    #[test]
    fn the_lower_node_id_wins_an_address_conflict() {
        assert_eq!(table().preferred_owner_of(addr("127.0.0.11:5060")), Some(NodeId(1)));
    }

    #[test]
    fn an_unknown_address_has_no_slots() {
        let table = table();
        let unknown = addr("192.0.2.1:5060");
        assert_eq!(table.slot_for(unknown, b"x"), None);
        assert_eq!(table.holder_of(unknown), None);
        let known = table.slot_for(addr("127.0.0.12:5060"), b"x");
        assert_matches!(known, Some(SlotId(1 | 3)));
    }
}
