//! `RemoveNode`: removes a node permanently. Its successor becomes the preferred owner of its
//! slots, and so inherits its virtual IPs. The ID stays in the roster and is never reused.

use holdline_model::{
    MemberState, NodeId, NodeRecord, Rejection, Removal, RemoveNode, Reply, RosterEntry, State,
};

use crate::transfer_slots::assert_slots;
use crate::{Action, ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    remove: RemoveNode,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut cluster) = state.cluster()? else { return Ok(Err(Rejection::NotFormed)) };
    let node = remove.node;
    let record = state.node(node)?;
    if record.is_none() && cluster.roster.entry(node).is_none() {
        return Ok(Err(Rejection::UnknownNode { node }));
    }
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
            return Ok(Err(Rejection::OutOfBounds { what: "successor".to_owned() }));
        }
        None => {}
    }
    for slot in slots.iter_mut().filter(|slot| slot.preferred_owner == node) {
        if let Some(successor) = remove.successor {
            slot.preferred_owner = successor;
            state.put_slot(slot)?;
        }
    }
    cluster.roster.put(entry(cluster.roster.entry(node), record.as_ref(), remove));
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

fn entry(
    known: Option<&RosterEntry>,
    record: Option<&NodeRecord>,
    remove: RemoveNode,
) -> RosterEntry {
    let RemoveNode { node, at, .. } = remove;
    let member_state = MemberState::Removed;
    match (known, record) {
        (Some(known), _) => RosterEntry { state: member_state, at, ..known.clone() },
        (None, Some(record)) => RosterEntry {
            node,
            state: member_state,
            rpc: record.rpc,
            pop: record.pop.clone(),
            role: record.role,
            manual_promotion: false,
            at,
        },
        (None, None) => unknown(node, remove),
    }
}

fn unknown(node: NodeId, remove: RemoveNode) -> RosterEntry {
    RosterEntry {
        node,
        state: MemberState::Removed,
        rpc: std::net::SocketAddr::from(([0, 0, 0, 0], 0)),
        pop: holdline_model::Name::default(),
        role: holdline_model::NodeRole::Full,
        manual_promotion: false,
        at: remove.at,
    }
}
