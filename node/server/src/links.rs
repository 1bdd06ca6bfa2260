//! Connections between nodes: mutual TLS, with certificates that are configured or derived from the
//! cluster key.

use std::future::ready;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::channel::mpsc;
use holdline_config::{Config, name_hash};
use holdline_control::JoinTokens;
use holdline_rpc::Connect;
use holdline_runtime::NodeRuntime;
use holdline_transport::{Tls, TlsFiles};
use holdline_trust::{
    ClusterKeyring, ConnectionInspector, JoinEndpoint, JoinHandler, NodeTls, Revocations, name,
    secure,
};
use tokio::runtime::Handle;
use tonic::service::Routes;
use tracing::error;

use crate::machine::Machine;
use crate::{NodeError, names, rpc};

/// The keys and certificates for connections to and from other nodes.
#[derive(Debug)]
pub(crate) struct PeerLinks {
    pub(crate) keyring: ClusterKeyring,
    pub(crate) connect: Connect,
    /// The TLS state and its certificate files, if configured. `None` in the simulation.
    trust: Option<(NodeTls, Option<TlsFiles>)>,
}

impl PeerLinks {
    /// Loads the configured certificate, which must name this node, or derives one from the cluster
    /// key.
    pub(crate) fn new<M: Machine>(machine: &M, config: &Config) -> Result<Self, NodeError> {
        let keyring = ClusterKeyring::open(&config.node.data_dir, config.cluster.key)?;
        if let Some(connect) = machine.simulated_links() {
            return Ok(Self { keyring, connect, trust: None });
        }
        let names = names::resolver(machine, config)?;
        let cluster = name_hash(&config.cluster.name);
        let Some(files) = &config.cluster.tls else {
            let trust = NodeTls::new(None, Tls::for_port("cluster"));
            let renewed = trust.clone();
            let node = config.node.id;
            keyring.subscribe(move |ring| {
                if let Err(error) = renewed.renew(ring, cluster, node) {
                    error!(
                        event = "key.certificate_failed", %error,
                        "cannot derive a certificate from the cluster key"
                    );
                }
            });
            return Ok(Self {
                keyring,
                connect: trust.connect().with_names(names),
                trust: Some((trust, None)),
            });
        };
        let trust = NodeTls::new(Some(cluster), Tls::for_port("cluster"));
        trust.tls.load(files).map_err(NodeError::ClusterTls)?;
        let expected = name::CertificateName { cluster, node: config.node.id };
        if name::of_file(&files.certificate) != Some(expected) {
            return Err(NodeError::WrongCertificate {
                path: files.certificate.clone(),
                node: config.node.id,
                cluster: config.cluster.name.clone(),
            });
        }
        Ok(Self {
            keyring,
            connect: trust.connect().with_names(names),
            trust: Some((trust, Some(files.clone()))),
        })
    }

    /// Returns the connector for forwarded messages, audio and queries, which grow with the load.
    pub(crate) fn connect_bulk(&self) -> Connect {
        let Some((trust, _)) = &self.trust else { return self.connect.clone() };
        trust.connect_bulk().with_names(self.connect.names().clone())
    }

    /// Returns the configured cluster certificate and its path, if any.
    pub(crate) fn certificate(&self) -> Option<(PathBuf, Tls)> {
        let (trust, files) = self.trust.as_ref()?;
        Some((files.as_ref()?.certificate.clone(), trust.tls.clone()))
    }

    /// Returns the revocation list, which closes connections to removed nodes.
    pub(crate) fn revocations(&self) -> Revocations {
        self.trust.as_ref().map(|(trust, _)| trust.revocations.clone()).unwrap_or_default()
    }

    /// Serves RPCs to peers that present a certificate of this cluster, and the cluster key to
    /// those that present a join token. The server runs on `threads`, but serves the connections of
    /// [`Self::connect_bulk`] on the caller's runtime.
    pub(crate) fn serve<M: Machine>(
        &self,
        runtime: &NodeRuntime,
        incoming: M::Incoming,
        routes: Routes,
        join_tokens: Arc<JoinTokens>,
        threads: &Handle,
    ) {
        let NodeRuntime { tasks, halt, .. } = runtime;
        let Some((mut trust, files)) = self.trust.clone() else {
            return rpc::serve(incoming, routes, tasks, threads, halt.clone());
        };
        if let Some(files) = files {
            tasks.spawn(trust.tls.clone().watch(files, CERTIFICATE_POLL_INTERVAL, halt.clone()));
        }
        let respond: Arc<JoinHandler> = Arc::new(move |request, peer| {
            let join_tokens = Arc::clone(&join_tokens);
            Box::pin(async move { join_tokens.respond(&request, peer).await })
        });
        trust.joins = Some(JoinEndpoint { keys: self.keyring.watch(), respond });
        let inspector = ConnectionInspector { peer_of: M::peer_of, permit_of: M::permit_of };
        let (mut to_bulk, bulk) = mpsc::channel(rpc::QUOTA.total);
        let others = secure(incoming, trust, inspector).filter_map(move |accepted| {
            if !accepted.as_ref().is_ok_and(|connection| connection.is_bulk) {
                return ready(Some(accepted));
            }
            // The queue has room for every connection, so this fails only while the node stops.
            let _is_stopping = to_bulk.try_send(accepted);
            ready(None)
        });
        rpc::serve(Box::pin(others), routes.clone(), tasks, threads, halt.clone());
        rpc::serve(bulk, routes, tasks, &Handle::current(), halt.clone());
    }
}

/// How often the certificate files are checked for changes.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(2);
