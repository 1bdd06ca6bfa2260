//! The systems under test, behind one interface.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Metrics, SIP_PORT, Site};
use holdline_cluster_tests::peers::PostgresServer;
use serde::Serialize;

use crate::kamailio::{self, Kamailio};
use crate::procfs::{self, Usage};

/// Set on Ctrl-C or SIGTERM, so that a cluster that is dropped early does not print its logs.
pub(crate) static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// A system that can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum SystemKind {
    /// Three Holdline nodes; all calls arrive at one follower
    Holdline3,
    /// Three Holdline nodes; all calls arrive at the leader
    Holdline3Leader,
    /// Three Holdline nodes; calls are spread over all of them
    Holdline3Spread,
    /// One Holdline node
    Holdline1,
    /// One Kamailio with dialog tracking, without replication or persistence
    Kamailio1,
    /// Three Kamailios that replicate dialogs asynchronously over DMQ, in memory
    Kamailio3,
    /// One Kamailio that writes dialogs and accounting to PostgreSQL with a synchronous standby
    KamailioPostgres,
}

impl SystemKind {
    pub(crate) const fn is_holdline(self) -> bool {
        !matches!(self, Self::Kamailio1 | Self::Kamailio3 | Self::KamailioPostgres)
    }

    /// Returns an error if software that the system needs is not installed.
    pub(crate) fn check_installed(self) -> Result<()> {
        if !self.is_holdline() {
            kamailio::version(self == Self::Kamailio3)?;
        }
        if self == Self::KamailioPostgres {
            kamailio::schema()?;
            PostgresServer::programs()?;
        }
        Ok(())
    }
}

/// The Holdline nodes at which calls arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ingress {
    /// One follower. This is the slowest case, because every proposal is forwarded to the leader.
    Follower,
    Leader,
    /// All nodes equally.
    Spread,
}

/// A running system. Dropping it without [`System::stop`] prints Holdline's logs.
#[derive(Debug)]
pub(crate) struct System {
    servers: Servers,
    /// The addresses to which callers send INVITEs.
    pub(crate) ingress: Vec<SocketAddr>,
    /// A SIPp injection file with the numbers to call. By default, all calls go to one number.
    pub(crate) numbers: Option<PathBuf>,
}

#[derive(Debug)]
enum Servers {
    Holdline(Box<Cluster>),
    Kamailio(Kamailio),
}

impl System {
    /// Starts a system and waits until it accepts calls.
    pub(crate) async fn start(kind: SystemKind, options: &ClusterOptions) -> Result<Self> {
        let (nodes, ingress) = match kind {
            SystemKind::Holdline3 | SystemKind::Kamailio3 => (3, Ingress::Follower),
            SystemKind::Holdline3Leader => (3, Ingress::Leader),
            SystemKind::Holdline3Spread => (3, Ingress::Spread),
            SystemKind::Holdline1 | SystemKind::Kamailio1 | SystemKind::KamailioPostgres => {
                (1, Ingress::Leader)
            }
        };
        if kind.is_holdline() {
            let cluster = Cluster::prepare(&ClusterOptions { nodes, ..options.clone() })?;
            return Self::holdline(cluster, ingress).await;
        }
        let kamailio = Kamailio::start(nodes, kind == SystemKind::KamailioPostgres).await?;
        let ingress = vec![kamailio.site.node(1, SIP_PORT)];
        Ok(Self { servers: Servers::Kamailio(kamailio), ingress, numbers: None })
    }

    /// Starts the nodes of a prepared cluster.
    pub(crate) async fn holdline(mut cluster: Cluster, ingress: Ingress) -> Result<Self> {
        cluster.start_all().await?;
        let servers = Servers::Holdline(Box::new(cluster));
        let mut system = Self { servers, ingress: Vec::new(), numbers: None };
        system.set_ingress(ingress).await?;
        Ok(system)
    }

    /// Selects the Holdline nodes at which later calls arrive.
    pub(crate) async fn set_ingress(&mut self, ingress: Ingress) -> Result<()> {
        let cluster = self.cluster()?;
        let leader = cluster.leader().await?;
        let nodes: Vec<u64> = match ingress {
            Ingress::Follower => {
                vec![cluster.running().find(|id| *id != leader).context("there is no follower")?]
            }
            Ingress::Leader => vec![leader],
            Ingress::Spread => cluster.running().collect(),
        };
        self.ingress = nodes.iter().map(|id| cluster.sip(*id)).collect();
        Ok(())
    }

    /// Returns the ID of the first Holdline node at which calls arrive.
    pub(crate) fn ingress_node(&mut self) -> Result<u64> {
        let address = self.ingress[0];
        let cluster = self.cluster()?;
        let id = cluster.running().find(|id| cluster.sip(*id) == address);
        id.context("the ingress node is not running")
    }

    pub(crate) fn site(&self) -> &Site {
        match &self.servers {
            Servers::Holdline(cluster) => cluster.site(),
            Servers::Kamailio(kamailio) => &kamailio.site,
        }
    }

    /// Returns the temporary directory for data and logs.
    pub(crate) fn directory(&self) -> &Path {
        match &self.servers {
            Servers::Holdline(cluster) => cluster.dir(),
            Servers::Kamailio(kamailio) => kamailio.directory.path(),
        }
    }

    pub(crate) fn cluster(&mut self) -> Result<&mut Cluster> {
        match &mut self.servers {
            Servers::Holdline(cluster) => Ok(cluster),
            Servers::Kamailio(_) => bail!("this scenario needs a Holdline cluster"),
        }
    }

    fn pids(&self) -> Vec<Vec<u32>> {
        match &self.servers {
            Servers::Holdline(cluster) => {
                cluster.nodes().map(|node| node.pid().into_iter().collect()).collect()
            }
            Servers::Kamailio(kamailio) => kamailio.pids(),
        }
    }

    /// Returns the cumulative usage of all server processes.
    pub(crate) fn usage(&self) -> Usage {
        Usage::of(&self.pids().concat())
    }

    /// Returns the cumulative usage of each node, and then of each database server.
    pub(crate) fn usage_by_node(&self) -> Vec<Usage> {
        self.pids().iter().map(|pids| Usage::of(pids)).collect()
    }

    /// Returns the memory of each node in MiB, in the order of the node IDs.
    pub(crate) fn memory_mib(&self) -> Vec<f64> {
        self.pids().iter().map(|pids| procfs::memory_mib(pids)).collect()
    }

    /// Scrapes every running node. The list is empty for Kamailio.
    pub(crate) async fn metrics(&self) -> Result<Vec<Metrics>> {
        let Servers::Holdline(cluster) = &self.servers else { return Ok(Vec::new()) };
        let mut scrapes = Vec::new();
        for id in cluster.running() {
            scrapes.push(cluster.admin(id).metrics().await?);
        }
        Ok(scrapes)
    }

    /// Returns the number of calls that Kamailio has written to PostgreSQL, if it uses it.
    pub(crate) fn stored_calls(&self) -> Result<Option<u64>> {
        let Servers::Kamailio(kamailio) = &self.servers else { return Ok(None) };
        kamailio.stored_calls()
    }

    /// Returns an error if a server process has exited unexpectedly.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        match &mut self.servers {
            Servers::Holdline(cluster) => Ok(cluster.check_alive()?),
            Servers::Kamailio(kamailio) => kamailio.check_alive(),
        }
    }

    /// Stops the system and removes its directory.
    pub(crate) fn stop(mut self) -> Result<()> {
        self.check_alive()?;
        self.suppress_logs();
        Ok(())
    }

    fn suppress_logs(&mut self) {
        if let Servers::Holdline(cluster) = &mut self.servers {
            cluster.set_quiet(true);
        }
    }
}

impl Drop for System {
    fn drop(&mut self) {
        if INTERRUPTED.load(Ordering::Relaxed) {
            self.suppress_logs();
        }
    }
}
