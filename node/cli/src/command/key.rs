//! `holdline key`: rotates the cluster key, and manages files of storage encryption keys
//! ([`key_file`]).

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::Client;

use crate::error::CliError;
use crate::local::key_file;
use crate::output::Console;
use crate::repeat::pause;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create a file with a new storage encryption key
    Generate {
        /// Key file to create. It must not exist
        file: PathBuf,
    },
    /// Add a new active key to a key file, or rotate the cluster key
    Rotate {
        /// Storage encryption key file. Its older keys are kept for decryption
        #[arg(required_unless_present = "cluster", conflicts_with = "cluster")]
        file: Option<PathBuf>,
        /// Rotate the key with which nodes authenticate each other. Calls are not interrupted
        #[arg(long)]
        cluster: bool,
    },
    /// Move all but the active key from a key file to FILE.old
    Prune {
        /// Storage encryption key file
        file: PathBuf,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &KeyCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let outcome = match command {
        KeyCommand::Rotate { file: None, .. } => {
            return rotate_cluster_key(&target.client()?, output);
        }
        KeyCommand::Rotate { file: Some(file), .. } => key_file::rotate(file)?,
        KeyCommand::Generate { file } => key_file::create(file)?,
        KeyCommand::Prune { file } => key_file::prune(file)?,
    };
    Ok(output.document(&outcome)?)
}

/// Rotates the cluster key, and waits until the old key is no longer accepted.
fn rotate_cluster_key(client: &Client, output: &mut Console) -> Result<(), CliError> {
    client.send(api::rotate_key())?;
    let mut last = Vec::new();
    let mut same = 0;
    loop {
        let now = client.fetch(api::show_key())?;
        if now.accepted.len() == 1 && now.pending_nodes.is_empty() {
            let active = now.active;
            output.line(&format!(
                "cluster key rotated to {active}; the old key is no longer accepted"
            ))?;
            output.line(
                "On every node, copy cluster.key from the data directory to the path in cluster.key_file, and restart the node. That re-encrypts its secrets.",
            )?;
            return Ok(());
        }
        same = if now.pending_nodes == last { same + 1 } else { 0 };
        last = now.pending_nodes;
        // A running node adopts the key within a second, so the nodes that remain must be down.
        if same == 2 && !last.is_empty() {
            let nodes: Vec<_> = last.iter().map(ToString::to_string).collect();
            output.error(&format!(
                "waiting for these nodes to adopt the new key: {}. Start them or remove them \
                 from the cluster. Both keys are accepted until then, and the rotation \
                 continues if you interrupt this command",
                nodes.join(", ")
            ));
        }
        pause(Duration::from_millis(500));
    }
}
