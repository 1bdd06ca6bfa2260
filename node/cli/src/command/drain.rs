//! `holdline node drain ID` and `holdline node undrain ID`.

use std::process::ExitCode;

use holdline_api::NodeView;

use crate::CliError;
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::repeat::WaitArgs;

pub(crate) fn run(
    target: &ClusterTarget,
    id: u64,
    draining: bool,
    wait: WaitArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let path = format!("/v1/nodes/{id}/drain");
    let response = if draining { client.post(&path)? } else { client.delete(&path)? };
    let mut node: NodeView = response.read()?;
    wait.until(|| {
        let members = super::status::health(&client)?.members;
        let Some(now) = members.into_iter().find(|node| node.id == id) else {
            return Ok(Some(format!("node {id} is not a member")));
        };
        node = now;
        let owned = node.slots_owned;
        let is_done = if draining { owned == 0 } else { owned >= node.slots_preferred };
        Ok((!is_done).then(|| format!("node {id} owns {owned} slots")))
    })?;
    if target.output == OutputFormat::Json {
        output.line(&serde_json::json!(node).to_string())?;
        return Ok(ExitCode::SUCCESS);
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
    Ok(ExitCode::SUCCESS)
}
