//! `drain` and `undrain`, of a node or of all nodes in a PoP.

use holdline_api as api;
use holdline_api::NodeView;
use holdline_api::counted;

use crate::error::CliError;
use crate::output::Console;
use crate::repeat::{NOTE_AFTER, NOTE_EVERY, WaitArgs};
use crate::target::ClusterTarget;

/// How many of the legs that a drain waits for fit in a message.
const MAX_NAMED: usize = 5;

/// Drains or undrains nodes. All requests are sent before the wait, so that slots do not move
/// between these nodes.
pub(crate) fn run(
    target: &ClusterTarget,
    ids: &[u64],
    draining: bool,
    wait: WaitArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let request = if draining { api::drain_node } else { api::undrain_node };
    let mut in_service = Vec::new();
    if draining && ids.len() > 1 {
        let members = client.fetch(api::cluster_health())?.members;
        in_service.extend(members.iter().filter(|node| !node.draining).map(|node| node.id));
    }
    let mut nodes: Vec<NodeView> = Vec::new();
    for id in ids {
        match client.fetch(request(*id)) {
            Ok(node) => nodes.push(node),
            Err(rejection) => {
                // Drain all of the nodes, or none.
                for node in nodes.iter().filter(|node| in_service.contains(&node.id)) {
                    client.send(api::undrain_node(node.id))?;
                }
                return Err(rejection.into());
            }
        }
    }
    let mut polls = 0_u32;
    wait.until(|| {
        let members = client.fetch(api::cluster_health())?.members;
        for node in &mut nodes {
            let Some(now) = members.iter().find(|member| member.id == node.id) else {
                return Ok(Some(format!("node {} is not a member", node.id)));
            };
            node.clone_from(now);
        }
        let missing = nodes.iter().find_map(|node| pending(node, draining));
        polls += 1;
        if let Some(missing) = missing.as_ref().filter(|_| polls % NOTE_EVERY == NOTE_AFTER) {
            output.note(&format!("waiting: {missing}"));
        }
        Ok(missing)
    })?;
    for node in &nodes {
        if target.is_json() {
            output.line(&serde_json::json!(node).to_string())?;
        } else {
            output.line(&summary(node, draining, wait))?;
        }
    }
    Ok(())
}

/// Describes what remains to be moved, if anything.
pub(super) fn pending(node: &NodeView, draining: bool) -> Option<String> {
    let NodeView { id, slots_owned: owned, calls_at_address: calls, .. } = *node;
    let has_moved = if draining { owned == 0 } else { owned >= node.slots_preferred };
    if !has_moved && calls == 0 {
        return Some(format!("node {id} owns {owned}", owned = counted(owned, "slot")));
    }
    let mut named: Vec<_> =
        node.legs_at_address.iter().take(MAX_NAMED).map(ToString::to_string).collect();
    if node.legs_at_address.len() > MAX_NAMED {
        named.push("and more".to_owned());
    }
    (calls > 0).then(|| {
        format!("node {id} is still used by {}: {}", counted(calls, "call"), named.join(", "))
    })
}

fn summary(node: &NodeView, draining: bool, wait: WaitArgs) -> String {
    let id = node.id;
    if wait.is_set() {
        format!(
            "node {id} {}",
            if draining { "is drained and can be stopped" } else { "is back in service" }
        )
    } else if let Some(calls) = pending(node, true).filter(|_| draining && node.slots_owned == 0) {
        format!("draining node {id}: {calls}; follow with: holdline status --watch")
    } else if draining {
        let slots = node.slots_owned;
        let calls = node.calls;
        format!(
            "draining node {id}: moving {slots} with {calls}; follow with: holdline status --watch",
            slots = counted(slots, "slot"),
            calls = counted(calls, "call")
        )
    } else {
        format!(
            "node {id} is returning to service; its {} preferred slots will fail back to it",
            node.slots_preferred
        )
    }
}
