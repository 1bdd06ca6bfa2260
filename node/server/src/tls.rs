//! SIP TLS: this node's certificates.

use std::time::Duration;

use holdline_config::Config;
use holdline_transport::{Ports, Sockets, StreamEvents, Tls};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::NodeError;
use super::machine::Machine;
use crate::node_runner::NodeContext;

/// Loads this node's SIP certificates and reloads them when their files change.
pub(super) fn tls(
    config: &Config,
    tasks: &TaskTracker,
    halt: &CancellationToken,
) -> Result<Tls, NodeError> {
    let tls = Tls::default();
    if let Some(files) = &config.sip.tls {
        tls.load(files)?;
        tasks.spawn(tls.clone().watch(files.clone(), CERTIFICATE_POLL_INTERVAL, halt.clone()));
    }
    Ok(tls)
}

/// How often the certificate files are checked for changes.
pub(crate) const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Creates the SIP ports, and returns them with the event stream of their connections.
pub(super) fn ports<M: Machine>(
    machine: &M,
    context: &NodeContext,
    sockets: Sockets,
    tls: Tls,
    halt: &CancellationToken,
) -> (Ports, Option<StreamEvents>) {
    let options = context.config.sip.connections.clone();
    match machine.streams(options, tls, context.tasks.clone(), halt.clone()) {
        Some((streams, events)) => (Ports::new(sockets, streams), Some(events)),
        None => (Ports::from(sockets), None),
    }
}
