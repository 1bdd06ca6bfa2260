//! Commands that change the members of the cluster and their records.

use holdline_limit::LimitState;
use holdline_model::{
    AdmitNode, MemberState, NodeAddress, NodeId, NodeRecord, NodeUp, Rejection, Removal,
    RemoveNode, Reply, Roster, RosterEntry, SetDraining, SetFailed, SetManualPromotion, SlotRecord,
    State, TransferReason, limits,
};

use crate::outcome::{out_of_bounds, over_limit};
use crate::slots::{assert_slots, assign_owner};
use crate::{Action, ApplyOutcome, LogPosition, outage};

/// Assigns an ID to a node that joins or is expected to join.
///
/// Invariant: no ID is assigned twice.
pub(crate) fn admit_node<S: State>(
    state: &mut S,
    admit: &AdmitNode,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut cluster) = state.cluster()? else { return Ok(Err(Rejection::NotFormed)) };
    if admit.pop.as_str().len() > limits::MAX_NAME_BYTES {
        return Ok(Err(over_limit(limits::MAX_NAME_BYTES, "bytes in the name of a PoP")));
    }
    let present = state.nodes()?.into_iter().filter(|record| record.removed.is_none());
    let present: Vec<_> = present.map(|record| (record.node, record.rpc)).collect();
    let node = match number(&cluster.roster, &present, admit) {
        Ok(node) => node,
        Err(rejection) => return Ok(Err(rejection)),
    };
    let AdmitNode { expected, ref rpc, ref pop, role, manual_promotion, at, .. } = *admit;
    let member_state = if expected { MemberState::Expected } else { MemberState::Admitted };
    let entry = RosterEntry {
        node,
        state: member_state,
        rpc: rpc.clone(),
        pop: pop.clone(),
        role,
        manual_promotion,
        at,
    };
    if !cluster.roster.put(entry) {
        return Ok(Err(over_limit(limits::MAX_ROSTER, "joined and expected nodes")));
    }
    state.put_cluster(&cluster)?;
    Ok(Ok(Reply::Node(node)))
}

/// Chooses the ID. `present` lists the nodes that have announced themselves and are not removed.
fn number(
    roster: &Roster,
    present: &[(NodeId, NodeAddress)],
    admit: &AdmitNode,
) -> Result<NodeId, Rejection> {
    if let Some((node, rpc)) = present.iter().find(|(_, rpc)| *rpc == admit.rpc) {
        return Err(Rejection::AddressTaken { rpc: rpc.clone(), node: *node });
    }
    let highest = roster.highest;
    // The address is in the roster, but its node never started: it was expected, or it is retrying.
    if let Some(known) = roster.at_address(&admit.rpc) {
        return match admit.node {
            Some(node) if node != known.node => Err(Rejection::NodeUsed { node, highest }),
            Some(_) | None => Ok(known.node),
        };
    }
    match admit.node {
        Some(node) if node <= highest => Err(Rejection::NodeUsed { node, highest }),
        Some(node) => Ok(node),
        None => highest.0.checked_add(1).map(NodeId).ok_or(out_of_bounds("node ID")),
    }
}

/// A node has started. The slots that it still owns move to a new epoch, which fences proposals
/// from its previous run.
pub(crate) fn node_up<S: LimitState>(
    state: &mut S,
    up: &NodeUp,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let known = state.node(up.node)?;
    if known.as_ref().is_some_and(|known| known.removed.is_some()) {
        return Ok(Err(Rejection::NodeRemoved { node: up.node }));
    }
    if known.as_ref().is_some_and(|known| known.incarnation == up.incarnation) {
        return Ok(Ok(Reply::Done));
    }
    let last_sip = known.iter().flat_map(|known| &known.sip);
    let abandoned = last_sip.copied().filter(|address| !up.sip.contains(address)).collect();
    let earlier = known.into_iter().flat_map(|known| known.sip.into_iter().chain(known.former_sip));
    let former_sip =
        earlier.filter(|address| !up.sip.contains(address)).take(limits::MAX_FORMER_ADDRESSES);
    if let Some(mut cluster) = state.cluster()?
        && cluster.roster.highest < up.node
    {
        cluster.roster.highest = up.node;
        state.put_cluster(&cluster)?;
    }
    state.put_node(&NodeRecord {
        node: up.node,
        incarnation: up.incarnation,
        pop: up.pop.clone(),
        sip: up.sip.clone(),
        former_sip: former_sip.collect(),
        address_scope: up.address_scope,
        rpc: up.rpc.clone(),
        admin: up.admin,
        version: up.version.clone(),
        up_at: up.at,
        draining: false,
        failed: false,
        listeners: up.listeners.clone(),
        gossip: up.gossip,
        role: up.role,
        removed: None,
    })?;
    state.limits(|table| table.node_up(up.node))?;
    actions.push(Action::NodeChanged(up.node));
    let mut owned = Vec::new();
    for mut slot in state.slots()? {
        if slot.owner == up.node {
            actions.push(assign_owner(&mut slot, up.node, TransferReason::Restart, up.at));
            state.put_slot(&slot)?;
            owned.push(slot.slot);
        }
    }
    outage::interrupted(state, owned, abandoned, None, up.at, actions)?;
    assert_slots(state)?;
    Ok(Ok(Reply::Done))
}

/// Sets or clears a node's drain flag. The leader moves the slots afterwards.
pub(crate) fn set_draining<S: State>(
    state: &mut S,
    position: LogPosition,
    set: SetDraining,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut node) = state.node(set.node)? else {
        return Ok(Err(Rejection::UnknownNode { node: set.node }));
    };
    if node.draining != set.draining {
        node.draining = set.draining;
        state.put_node(&node)?;
        actions.push(Action::NodeChanged(set.node));
    }
    Ok(Ok(Reply::At(position.index)))
}

/// Sets or clears a node's failure flag, unless the node has restarted since the leader observed it.
pub(crate) fn set_failed<S: LimitState>(
    state: &mut S,
    set: SetFailed,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut node) = state.node(set.node)? else {
        return Ok(Err(Rejection::UnknownNode { node: set.node }));
    };
    if node.incarnation == set.incarnation && node.failed != set.failed {
        node.failed = set.failed;
        state.put_node(&node)?;
        actions.push(Action::NodeChanged(set.node));
        // Calls of any slot can have legs at its addresses, and at those that it held for others.
        let mut scope = state.nodes()?;
        scope.retain(|other| other.removed.is_none() && node.shares_addresses_with(other));
        let has_left = |slot: &SlotRecord| {
            slot.preferred_owner == node.node
                && scope.iter().all(|member| member.node != slot.owner)
        };
        if set.failed
            && (scope.iter().all(|member| member.failed) || state.slots()?.iter().any(has_left))
        {
            let addresses = scope
                .into_iter()
                .filter(|member| member.failed)
                .flat_map(|member| member.sip)
                .collect();
            outage::interrupted(state, Vec::new(), addresses, Some(set.since), set.at, actions)?;
        }
    }
    Ok(Ok(Reply::Done))
}

/// Sets whether a node stays a learner until an administrator promotes it.
pub(crate) fn set_manual_promotion<S: State>(
    state: &mut S,
    position: LogPosition,
    hold: SetManualPromotion,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut cluster) = state.cluster()? else { return Ok(Err(Rejection::NotFormed)) };
    let SetManualPromotion { node, manual_promotion, at } = hold;
    let Some(entry) = roster_entry(&cluster.roster, node, state.node(node)?.as_ref()) else {
        return Ok(Err(Rejection::UnknownNode { node }));
    };
    if entry.state == MemberState::Removed {
        return Ok(Err(Rejection::NodeRemoved { node }));
    }
    if !cluster.roster.put(RosterEntry { manual_promotion, at, ..entry }) {
        return Ok(Err(over_limit(limits::MAX_ROSTER, "joined and expected nodes")));
    }
    state.put_cluster(&cluster)?;
    Ok(Ok(Reply::At(position.index)))
}

/// Removes a node permanently. Its successor becomes the preferred owner of its slots, and so
/// inherits its virtual IPs. The ID stays in the roster and is never reused.
pub(crate) fn remove_node<S: State>(
    state: &mut S,
    position: LogPosition,
    remove: RemoveNode,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut cluster) = state.cluster()? else { return Ok(Err(Rejection::NotFormed)) };
    let node = remove.node;
    let record = state.node(node)?;
    let Some(entry) = roster_entry(&cluster.roster, node, record.as_ref()) else {
        return Ok(Err(Rejection::UnknownNode { node }));
    };
    let mut slots = state.slots()?;
    let owned = slots.iter().filter(|slot| slot.owner == node).count();
    if owned > 0 {
        let slots = u32::try_from(owned).unwrap_or(u32::MAX);
        return Ok(Err(Rejection::StillOwner { node, slots }));
    }
    let is_preferred_owner = slots.iter().any(|slot| slot.preferred_owner == node);
    match remove.successor {
        Some(successor) => {
            let known = state.node(successor)?;
            if successor == node || known.is_none_or(|successor| successor.removed.is_some()) {
                return Ok(Err(Rejection::UnknownNode { node: successor }));
            }
        }
        None if is_preferred_owner => {
            return Ok(Err(out_of_bounds("successor")));
        }
        None => {}
    }
    for slot in slots.iter_mut().filter(|slot| slot.preferred_owner == node) {
        if let Some(successor) = remove.successor {
            slot.preferred_owner = successor;
            state.put_slot(slot)?;
        }
    }
    cluster.roster.put(RosterEntry { state: MemberState::Removed, at: remove.at, ..entry });
    state.put_cluster(&cluster)?;
    if let Some(mut record) = record
        && record.removed.is_none()
    {
        record.removed = Some(Removal { at: remove.at, successor: remove.successor });
        record.draining = false;
        state.put_node(&record)?;
    }
    actions.push(Action::NodeChanged(node));
    assert_slots(state)?;
    Ok(Ok(Reply::At(position.index)))
}

/// Returns a node's roster entry. A founding member has none, so one is derived from its record.
fn roster_entry(roster: &Roster, node: NodeId, record: Option<&NodeRecord>) -> Option<RosterEntry> {
    roster.entry(node).cloned().or_else(|| {
        record.map(|record| RosterEntry {
            node,
            state: MemberState::Admitted,
            rpc: record.rpc.clone(),
            pop: record.pop.clone(),
            role: record.role,
            manual_promotion: false,
            at: record.up_at,
        })
    })
}
