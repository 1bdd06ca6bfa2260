//! `AdmitNode`: assigns an ID to a node that joins or is expected to join.
//!
//! Invariant: no ID is assigned twice.

use holdline_model::{
    AdmitNode, MemberState, NodeId, Rejection, Reply, Roster, RosterEntry, State, limits,
};

use crate::ApplyOutcome;

pub(crate) fn apply<S: State>(state: &mut S, admit: &AdmitNode) -> Result<ApplyOutcome, S::Error> {
    let Some(mut cluster) = state.cluster()? else { return Ok(Err(Rejection::NotFormed)) };
    if admit.pop.as_str().len() > limits::MAX_NAME_BYTES {
        return Ok(Err(Rejection::OutOfBounds { what: "length of the PoP name".to_owned() }));
    }
    let present = state.nodes()?.into_iter().filter(|record| record.removed.is_none());
    let present: Vec<_> = present.map(|record| (record.node, record.rpc)).collect();
    let node = match number(&cluster.roster, &present, admit) {
        Ok(node) => node,
        Err(rejection) => return Ok(Err(rejection)),
    };
    let AdmitNode { expected, rpc, ref pop, role, manual_promotion, at, .. } = *admit;
    let member_state = if expected { MemberState::Expected } else { MemberState::Admitted };
    let entry = RosterEntry {
        node,
        state: member_state,
        rpc,
        pop: pop.clone(),
        role,
        manual_promotion,
        at,
    };
    if !cluster.roster.put(entry) {
        return Ok(Err(Rejection::OutOfBounds { what: "number of nodes".to_owned() }));
    }
    state.put_cluster(&cluster)?;
    Ok(Ok(Reply::Node(node)))
}

/// Chooses the ID. `present` lists the nodes that have announced themselves and are not removed.
fn number(
    roster: &Roster,
    present: &[(NodeId, std::net::SocketAddr)],
    admit: &AdmitNode,
) -> Result<NodeId, Rejection> {
    if let Some((node, rpc)) = present.iter().find(|(_, rpc)| *rpc == admit.rpc) {
        return Err(Rejection::AddressTaken { rpc: *rpc, node: *node });
    }
    let highest = roster.highest;
    // The address is in the roster, but its node never started: it was expected, or it is retrying.
    if let Some(known) = roster.at_address(admit.rpc) {
        return match admit.node {
            Some(node) if node != known.node => Err(Rejection::NodeUsed { node, highest }),
            Some(_) | None => Ok(known.node),
        };
    }
    match admit.node {
        Some(node) if node <= highest => Err(Rejection::NodeUsed { node, highest }),
        Some(node) => Ok(node),
        None => highest
            .0
            .checked_add(1)
            .map(NodeId)
            .ok_or(Rejection::OutOfBounds { what: "node ID".to_owned() }),
    }
}
