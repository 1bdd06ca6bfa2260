//! Creates the SIP transports and the DNS locator.

use std::sync::Arc;

use holdline_control::active_config::CERTIFICATE_POLL_INTERVAL;
use holdline_runtime::{NodeRuntime, names};
use holdline_transport::dns::{Locator, Resolver};
use holdline_transport::{Datagram, Ports, StreamEvents, Tls};
use tokio::sync::mpsc;

use crate::NodeError;
use crate::machine::Machine;

/// The SIP transports. No address is bound until the node owns a slot.
pub(crate) struct SipTransports {
    pub(crate) ports: Ports,
    pub(crate) tls: Tls,
    pub(crate) datagrams: mpsc::Receiver<Vec<Datagram>>,
    /// `None` on a machine without connection-oriented transports.
    pub(crate) streams: Option<StreamEvents>,
}

/// Creates the transports. Their certificates are reloaded when the files change.
pub(crate) fn transports(
    machine: &impl Machine,
    runtime: &NodeRuntime,
) -> Result<SipTransports, NodeError> {
    let NodeRuntime { config, tasks, halt, .. } = runtime;
    let tls = Tls::default();
    if let Some(files) = &config.sip.tls {
        tls.load(files)?;
        tasks.spawn(tls.clone().watch(files.clone(), CERTIFICATE_POLL_INTERVAL, halt.clone()));
    }
    let (sockets, datagrams) = machine.sockets(tasks.clone(), halt.clone());
    let options = config.sip.connections.clone();
    let (ports, streams) = match machine.streams(options, tls.clone(), tasks.clone(), halt.clone())
    {
        Some((streams, events)) => (Ports::new(sockets, streams), Some(events)),
        None => (Ports::from(sockets), None),
    };
    Ok(SipTransports { ports, tls, datagrams, streams })
}

/// Returns a resolver for the configured name servers, or for those of the host.
pub(crate) fn resolver(machine: &impl Machine, runtime: &NodeRuntime) -> Option<Arc<dyn Resolver>> {
    // Without name servers, only the trunks that have a host name are unusable.
    machine.resolver(&runtime.config.dns.servers).unwrap_or_else(|error| {
        tracing::warn!(event = "dns.unavailable", %error, "this node cannot resolve host names");
        None
    })
}

pub(crate) fn locator(runtime: &NodeRuntime, resolver: Option<Arc<dyn Resolver>>) -> Locator {
    let NodeRuntime { config, tasks, halt, .. } = runtime;
    let capabilities = names::capabilities(&config.sip.listeners);
    let locator = &config.dns.locator;
    match resolver {
        Some(resolver) => {
            Locator::new(resolver, capabilities, locator.clone(), tasks.clone(), halt.clone())
        }
        None => Locator::without_dns(capabilities),
    }
}
