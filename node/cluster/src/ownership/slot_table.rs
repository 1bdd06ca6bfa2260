//! A snapshot of the replicated slot table and the nodes' addresses, indexed for the lookups that
//! every datagram needs. Cloning is cheap. The node publishes a new snapshot after each change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_model::{Epoch, Listener, NodeId, NodeRecord, SlotId, SlotRecord};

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

#[derive(Debug, Default)]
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
    addresses: BTreeMap<NodeId, BTreeSet<SocketAddr>>,
    listeners: BTreeMap<NodeId, Vec<Listener>>,
}

impl SlotTable {
    /// Builds the table. If two nodes announce the same address, a member wins over a removed node,
    /// and otherwise the lower ID wins. A machine that was removed and has rejoined therefore gets
    /// its address back once it has slots.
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
        nodes.sort_unstable_by_key(|record| (record.removed.is_some(), record.node));
        let mut held = BTreeSet::new();
        for record in nodes {
            let node = record.node;
            inner.listeners.insert(node, record.listeners.clone());
            for addr in &record.sip {
                let first = inner.first_announcers.entry(*addr).or_insert(node);
                *first = node.min(*first);
                inner.preferred_owners.entry(*addr).or_insert(node);
                let Some(holder) = inner.holder_for(node) else { continue };
                if held.insert(*addr) {
                    inner.preferred_owners.insert(*addr, node);
                    inner.addresses.entry(holder).or_default().insert(*addr);
                }
            }
        }
        let table = Self { inner: Arc::new(inner) };
        debug_assert!(
            table.inner.addresses.iter().all(|(holder, addresses)| {
                addresses.iter().all(|addr| table.holder_of(*addr) == Some(*holder))
            }),
            "a node would bind an address that belongs to another node: {table:?}"
        );
        table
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
        slot_of(aor.as_bytes(), &self.inner.all)
    }

    /// Returns the node that should currently hold `addr`, or `None` if no node should.
    #[must_use]
    pub fn holder_of(&self, addr: SocketAddr) -> Option<NodeId> {
        self.preferred_owner_of(addr)
            .and_then(|preferred_owner| self.inner.holder_for(preferred_owner))
    }

    /// Returns the virtual IPs that `node` should currently hold: those of every preferred owner
    /// whose slots it owns.
    #[must_use]
    pub fn addresses_of(&self, node: NodeId) -> BTreeSet<SocketAddr> {
        self.inner.addresses.get(&node).cloned().unwrap_or_default()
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
    /// Returns the holder of a node's addresses, which is the owner of its lowest preferred slot.
    ///
    /// The slots of one preferred owner move together. If they are briefly split, there is still
    /// exactly one holder, which forwards the datagrams of the other slots. A removed node's
    /// addresses follow those of its successor. A node without preferred slots, such as one that
    /// has just joined, has no holder.
    fn holder_for(&self, preferred_owner: NodeId) -> Option<NodeId> {
        let mut preferred_owner = preferred_owner;
        // Each step leads to a node that was removed later, so the chain ends. The bound guards
        // against a corrupt table.
        for _ in 0..=self.successors.len() {
            let Some(successor) = self.successors.get(&preferred_owner) else { break };
            preferred_owner = *successor;
        }
        let first =
            self.by_preferred_owner.get(&preferred_owner).and_then(|slots| slots.first())?;
        self.slots.get(first).map(|ownership| ownership.owner)
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::{Incarnation, Millis, Name, NodeRole, Removal};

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
            rpc: addr("127.0.0.1:1"),
            admin: addr("127.0.0.1:2"),
            version: String::new(),
            up_at: Millis(0),
            draining: false,
            listeners: Vec::new(),
            gossip: addr("127.0.0.1:3"),
            role: NodeRole::Full,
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
        let (own, inherited) = ("127.0.0.12:5060", "127.0.0.11:5060");
        let mut old = node(2, &[own]);
        old.removed = Some(Removal { at: Millis(0), successor: Some(NodeId(1)) });
        let nodes = [node(1, &[inherited]), old, node(4, &[own])];
        let mut slots = [record(0, 1, 1, 4), record(1, 1, 1, 7)];
        slots[1].origin = NodeId(2);
        let table = SlotTable::new(&slots, &nodes);
        assert_eq!(table.holder_of(addr(own)), Some(NodeId(1)), "it has no slots yet");
        let served = table.slots_at(addr(own)).to_vec();
        (slots[1].preferred_owner, slots[1].owner) = (NodeId(4), NodeId(4));
        let table = SlotTable::new(&slots, &nodes);
        assert_eq!(table.holder_of(addr(own)), Some(NodeId(4)));
        assert_eq!(table.addresses_of(NodeId(1)), [addr(inherited)].into());
        assert_eq!(
            table.slots_at(addr(own)),
            served,
            "the address serves the same slots as before"
        );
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
        assert!(matches!(known, Some(SlotId(1 | 3))));
    }
}
