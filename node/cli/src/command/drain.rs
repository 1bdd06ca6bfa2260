//! `holdline node drain ID` and `holdline node undrain ID`.

use holdline_api as api;

use crate::error::CliError;
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

pub(crate) fn run(
    target: &ClusterTarget,
    id: u64,
    draining: bool,
    wait: WaitArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let mut node =
        client.fetch(if draining { api::drain_node(id) } else { api::undrain_node(id) })?;
    wait.until(|| {
        let members = client.fetch(api::cluster_health())?.members;
        let Some(now) = members.into_iter().find(|node| node.id == id) else {
            return Ok(Some(format!("node {id} is not a member")));
        };
        node = now;
        let owned = node.slots_owned;
        let is_done = if draining { owned == 0 } else { owned >= node.slots_preferred };
        Ok((!is_done).then(|| format!("node {id} owns {owned} slots")))
    })?;
    if target.is_json() {
        output.line(&serde_json::json!(node).to_string())?;
        return Ok(());
    }
    let line = if wait.is_set() {
        format!(
            "node {id} {}",
            if draining { "is drained and can be stopped" } else { "is back in service" }
        )
    } else if draining {
        let (slots, calls) = (node.slots_owned, node.calls);
        format!(
            "draining node {id}: moving {slots} slots with {calls} calls; follow with: holdline status --watch"
        )
    } else {
        format!(
            "node {id} is returning to service; its {} preferred slots will fail back to it",
            node.slots_preferred
        )
    };
    output.line(&line)?;
    Ok(())
}
