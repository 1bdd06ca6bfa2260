//! SIP TLS: this node's certificates and the expected identities of trunks.

use std::sync::Arc;
use std::time::Duration;

use holdline_config::{Config, TrunkConfig};
use holdline_routing::TrunkAddress;
use holdline_transport::{Ports, Sockets, StreamEvents, Tls, TlsError, TlsFiles};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::NodeError;
use super::machine::Machine;
use crate::active_config::ActiveConfig;
use crate::node_runner::NodeContext;
use crate::switch::tls_peers::{TlsPeer, TlsPeers, TrunkCertificates};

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

/// Loads the TLS settings of the trunks at startup.
pub(super) fn tls_peers(
    config: &Config,
    active: &ActiveConfig,
    tasks: &TaskTracker,
    halt: &CancellationToken,
) -> Result<Arc<TlsPeers>, NodeError> {
    let (trunks, ours) = (&active.shared.trunks, config.sip.tls.as_ref());
    let (certificates, errors) = trunk_certificates(trunks, ours, tasks, halt);
    if let Some(error) = errors.into_iter().next() {
        return Err(error.into());
    }
    let peers = TlsPeers::default();
    peers.replace(certificates);
    Ok(Arc::new(peers))
}

/// Loads the TLS settings of the trunks, and returns them with any load errors. `ours` is
/// `[sip.tls]`, whose CA is the default for every trunk.
pub(crate) fn trunk_certificates(
    trunks: &[TrunkConfig],
    ours: Option<&TlsFiles>,
    tasks: &TaskTracker,
    halt: &CancellationToken,
) -> (TrunkCertificates, Vec<TlsError>) {
    let (mut all, mut errors) = (TrunkCertificates::default(), Vec::new());
    let followed = halt.child_token();
    for trunk in trunks {
        let host = match trunk.next().0 {
            TrunkAddress::Socket(address) => address.ip().to_canonical().to_string(),
            TrunkAddress::Name(query) => query.host.clone(),
        };
        let identity = trunk.tls.identity.as_ref().map(|files| {
            let ca = files.ca.clone().or_else(|| ours?.ca.clone());
            let files = TlsFiles { ca, ..files.clone() };
            let tls = Tls::for_trunk(trunk.name.as_str());
            errors.extend(tls.load(&files).err());
            all.presented.push((files.certificate.clone(), tls.clone()));
            tasks.spawn(tls.clone().watch(files, CERTIFICATE_POLL_INTERVAL, followed.clone()));
            tls
        });
        let is_name = host.parse::<std::net::IpAddr>().is_err();
        let name = trunk.tls.name.clone().or_else(|| is_name.then(|| host.clone()));
        if name.is_some() || identity.is_some() {
            all.add(&host, TlsPeer { name, identity });
        }
    }
    all.followed = Some(followed.drop_guard());
    (all, errors)
}

/// How often the certificate files are checked for changes.
pub(super) const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);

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
