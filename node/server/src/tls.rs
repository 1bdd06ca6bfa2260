//! SIP TLS: this node's certificates.

use holdline_config::Config;
use holdline_control::active_config::CERTIFICATE_POLL_INTERVAL;
use holdline_switch::context::NodeContext;
use holdline_transport::{Ports, Sockets, StreamEvents, Tls};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::NodeError;
use crate::machine::Machine;

/// Loads this node's SIP certificates and reloads them when their files change.
pub(crate) fn tls(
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

/// Creates the SIP ports, and returns them with the event stream of their connections.
pub(crate) fn ports<M: Machine>(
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
