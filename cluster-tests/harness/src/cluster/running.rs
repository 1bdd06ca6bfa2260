//! A cluster of node processes in a temporary directory.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{CdrView, ClientError, ClusterHealthView};
use tempfile::TempDir;
use tokio::time::Instant;

use super::admin::{Admin, unsettled};
use super::binary::{BinaryMissing, holdline_binary};
use super::config::{
    ADMIN_PORT, CERTS, ClusterOptions, Joiner, SIP_PORT, SipTransport, TOKEN_FILE,
};
use super::node::{NodeProcess, NodeProcessError};
use super::site::{Site, SiteTaken};
use crate::ua::{Over, UaCertificates};

/// Polling interval for conditions.
const POLL: Duration = Duration::from_millis(50);
/// Timeout for a cluster to become ready.
const START_LIMIT: Duration = Duration::from_secs(30);
/// Number of log lines printed per node after a failure.
const TAIL_LINES: usize = 40;

/// A cluster of node processes, which are killed on drop.
#[derive(Debug)]
pub struct Cluster {
    site: Site,
    program: PathBuf,
    nodes: BTreeMap<u64, NodeProcess>,
    dir: Option<TempDir>,
    token: Option<String>,
    passed: bool,
    options: ClusterOptions,
}

#[derive(thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    Binary(#[from] BinaryMissing),
    #[error(transparent)]
    Site(#[from] SiteTaken),
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Node(#[from] NodeProcessError),
    #[error(transparent)]
    Admin(#[from] ClientError),
    /// A node exited unexpectedly.
    #[error("node {id} exited unexpectedly ({status}); end of its log:\n{tail}")]
    Died { id: u64, status: std::process::ExitStatus, tail: String },
    #[error("no such node is running")]
    NoNode,
    #[error("timed out after {limit:?} waiting for: {what}; last seen: {seen}")]
    Late { what: String, limit: Duration, seen: String },
}

debug_as_display!(ClusterError);

impl Cluster {
    /// Claims unused addresses and writes the configuration files, without starting any node.
    pub fn prepare(options: &ClusterOptions) -> Result<Self, ClusterError> {
        Self::prepare_at(Site::claim(options.nodes)?, options)
    }

    /// Like [`Cluster::prepare`], with the given addresses.
    pub fn prepare_at(site: Site, options: &ClusterOptions) -> Result<Self, ClusterError> {
        let program = holdline_binary()?;
        let file = |path: &Path, cause| ClusterError::File { path: path.to_owned(), cause };
        let dir = tempfile::Builder::new().prefix("holdline-").tempdir();
        let dir = dir.map_err(|cause| file(&std::env::temp_dir(), cause))?;
        if options.has_tls() {
            let made = UaCertificates::make(dir.path(), &site.addresses());
            made.map_err(|cause| file(dir.path(), cause))?;
        }
        if options.node_tls {
            let ca_dir = dir.path().join(CERTS);
            certs(&program, &["init", "--cluster", &options.name], &ca_dir)
                .map_err(|cause| file(&ca_dir, cause))?;
            for id in 1..=u64::from(options.nodes) {
                certs(&program, &["issue", &id.to_string()], &ca_dir)
                    .map_err(|cause| file(&ca_dir, cause))?;
            }
        }
        let mut nodes = BTreeMap::new();
        for id in 1..=u64::from(options.nodes) {
            let node = options.node(id, dir.path());
            let text = options.toml(&site, id, &node.data_dir, None);
            write_secret(&node.config, &text).map_err(|cause| file(&node.config, cause))?;
            nodes.insert(id, node);
        }
        let token = options.admin_token.clone();
        if let Some(token) = &token {
            let path = dir.path().join(TOKEN_FILE);
            write_secret(&path, token).map_err(|cause| file(&path, cause))?;
        }
        let options = options.clone();
        let cluster = Self { site, program, nodes, dir: Some(dir), token, passed: false, options };
        cluster.seed("")?;
        Ok(cluster)
    }

    /// Returns the cluster configuration that the options describe.
    #[must_use]
    pub fn initial_config(&self) -> String {
        self.options.cluster_toml(&self.site)
    }

    /// Writes `cluster.toml`, which a new cluster commits as version 1: the initial configuration followed by `more`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn seed(&self, more: &str) -> Result<(), ClusterError> {
        let path = self.dir().join(super::config::CLUSTER_FILE);
        let written = write_secret(&path, &(self.initial_config() + more));
        written.map_err(|cause| ClusterError::File { path, cause })
    }

    /// Starts a joining node on the addresses of node `place`, without waiting. The node gets that
    /// ID only if it is the next unused one.
    pub fn join(&mut self, place: u64, joiner: &Joiner) -> Result<(), ClusterError> {
        self.prepare_join(place, joiner)?;
        let node = self.nodes.get_mut(&place).ok_or(ClusterError::NoNode)?;
        Ok(node.start(&self.program)?)
    }

    /// Writes the configuration of a joining node without starting it.
    pub fn prepare_join(&mut self, place: u64, joiner: &Joiner) -> Result<(), ClusterError> {
        let node = self.options.node(place, self.dir());
        let text = self.options.toml(&self.site, place, &node.data_dir, Some(joiner));
        let file = |cause| ClusterError::File { path: node.config.clone(), cause };
        write_secret(&node.config, &text).map_err(file)?;
        self.nodes.insert(place, node);
        Ok(())
    }

    /// Stops tracking a node that has exited.
    pub fn forget(&mut self, id: u64) {
        self.nodes.remove(&id);
    }

    /// Returns the user agent settings for `transport`.
    pub fn over(&self, transport: SipTransport) -> Result<Over, ClusterError> {
        Ok(match transport {
            SipTransport::Udp => Over::Udp,
            SipTransport::Tcp => Over::Tcp,
            SipTransport::Tls => {
                let path = self.dir.as_ref().map_or_else(PathBuf::new, |f| f.path().to_owned());
                let read = UaCertificates::read(&path);
                Over::Tls(read.map_err(|cause| ClusterError::File { path, cause })?)
            }
        })
    }

    /// Starts a cluster and waits up to 30 s until it is ready.
    pub async fn start(options: &ClusterOptions) -> Result<Self, ClusterError> {
        let mut cluster = Self::prepare(options)?;
        cluster.start_all().await?;
        Ok(cluster)
    }

    /// Starts all nodes that are not running, then waits as [`Cluster::wait_healthy`] does.
    pub async fn start_all(&mut self) -> Result<(), ClusterError> {
        for node in self.nodes.values_mut().filter(|node| !node.started()) {
            node.start(&self.program)?;
        }
        self.wait_healthy(START_LIMIT).await
    }

    /// Returns the path of the binary under test.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Replaces the binary of the CLI, and of the nodes that start later without one of their own.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    #[must_use]
    pub const fn site(&self) -> &Site {
        &self.site
    }

    /// Returns the directory of the configuration, data and logs.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.as_ref().map_or(Path::new(""), TempDir::path)
    }

    pub fn node(&mut self, id: u64) -> Result<&mut NodeProcess, ClusterError> {
        self.nodes.get_mut(&id).ok_or(ClusterError::NoNode)
    }

    pub fn nodes(&self) -> impl Iterator<Item = &NodeProcess> {
        self.nodes.values()
    }

    /// Returns the SIP address whose preferred owner is node `id`.
    #[must_use]
    pub fn sip(&self, id: u64) -> SocketAddr {
        self.site.node(id, SIP_PORT)
    }

    /// Returns a CLI command that connects to the running nodes.
    /// It confirms destructive actions.
    #[must_use]
    pub fn operator(&self, args: &[&str]) -> Command {
        let mut command = self.unconfirmed(args);
        command.args((!args.contains(&"--yes")).then_some("--yes"));
        command
    }

    /// Like [`Cluster::operator`], but without `--yes`.
    #[must_use]
    pub fn unconfirmed(&self, args: &[&str]) -> Command {
        let urls: Vec<String> = self.running().map(|id| self.admin(id).url().to_owned()).collect();
        let mut command = self.command();
        command.args(args).args(["--url", &urls.join(",")]);
        command
    }

    /// Returns a command for the binary, with the shared admin token and CA in its environment.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.envs(self.token.as_ref().map(|token| ("HOLDLINE_TOKEN", token)));
        command.envs(self.running().find_map(|id| Some(("HOLDLINE_CA_FILE", self.ca_file(id)?))));
        // The user who runs the tests may be logged in to a production cluster.
        command.env("HOLDLINE_CONTEXTS", self.dir().join("contexts.toml"));
        command
    }

    #[must_use]
    pub fn admin(&self, id: u64) -> Admin {
        let address = self.site.node(id, ADMIN_PORT);
        let admin = match self.ca_file(id) {
            Some(ca_file) => Admin::over_https(address, ca_file),
            None => Admin::new(address),
        };
        match &self.token {
            Some(token) => admin.with_token(token),
            None => match self.nodes.get(&id) {
                Some(node) => admin.with_token_file(&node.data_dir.join(TOKEN_FILE)),
                None => admin,
            },
        }
    }

    /// Returns the CA file of a node's admin API if it is not on loopback and therefore uses HTTPS.
    fn ca_file(&self, id: u64) -> Option<PathBuf> {
        let node =
            self.nodes.get(&id).filter(|_| !self.site.node(id, ADMIN_PORT).ip().is_loopback())?;
        Some(node.data_dir.join("admin-ca.pem"))
    }

    /// Returns a client for the first running node.
    pub fn any_admin(&self) -> Result<Admin, ClusterError> {
        let running = self.nodes.values().find(|node| node.started());
        running.map(|node| self.admin(node.id)).ok_or(ClusterError::NoNode)
    }

    /// Starts a stopped node without waiting for it.
    pub fn restart(&mut self, id: u64) -> Result<(), ClusterError> {
        let node = self.nodes.get_mut(&id).ok_or(ClusterError::NoNode)?;
        Ok(node.start(&self.program)?)
    }

    /// Crashes a node, so that the others get an exit notice. See [`NodeProcess::kill`].
    pub fn kill(&mut self, id: u64) -> Result<Instant, ClusterError> {
        Ok(self.node(id)?.kill()?)
    }

    /// Ends a node without an exit notice. See [`NodeProcess::power_off`].
    pub fn power_off(&mut self, id: u64) -> Result<Instant, ClusterError> {
        Ok(self.node(id)?.power_off()?)
    }

    /// Kills a node and empties its data directory, which may be a mount point.
    pub fn wipe(&mut self, id: u64) -> Result<(), ClusterError> {
        let node = self.node(id)?;
        if node.started() {
            node.kill()?;
        }
        let path = node.data_dir.clone();
        let remove = |entry: io::Result<std::fs::DirEntry>| match entry?.path() {
            path if path.is_dir() => std::fs::remove_dir_all(path),
            path => std::fs::remove_file(path),
        };
        let emptied = std::fs::read_dir(&path).and_then(|mut all| all.try_for_each(remove));
        emptied.map_err(|cause| ClusterError::File { path, cause })
    }

    /// Waits up to 10 s until all running nodes agree on a running leader, and returns its ID.
    pub async fn leader(&mut self) -> Result<u64, ClusterError> {
        let limit = Duration::from_secs(10);
        let mut leader = None;
        let running = self.running().collect::<Vec<_>>();
        self.wait(limit, "all running nodes agree on a leader", |all| {
            leader = all.first().and_then(|health| health.leader);
            leader.is_some_and(|id| running.contains(&id))
                && all.iter().all(|health| health.leader == leader)
        })
        .await?;
        leader.ok_or(ClusterError::NoNode)
    }

    /// Waits until all running nodes are ready and healthy and every slot is on its preferred
    /// owner.
    pub async fn wait_healthy(&mut self, limit: Duration) -> Result<(), ClusterError> {
        let deadline = Instant::now() + limit;
        self.wait(
            limit,
            "the cluster is healthy and every slot is on its preferred owner",
            |all| {
                let has_failed_back = |health: &ClusterHealthView| {
                    unsettled(health).is_none()
                        && health.members.iter().all(|m| m.slots_owned == m.slots_preferred)
                        && health.members.iter().any(|m| m.slots_owned > 0)
                };
                all.iter().all(has_failed_back)
            },
        )
        .await?;
        let mut waiting: Vec<u64> = self.running().collect();
        loop {
            let mut still = Vec::new();
            for id in waiting {
                if !self.admin(id).ready().await {
                    still.push(id);
                }
            }
            if still.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let what = "nodes ready".to_owned();
                let seen = format!("nodes {still:?} are not");
                return Err(ClusterError::Late { what, limit, seen });
            }
            waiting = still;
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until the health reports of all running nodes satisfy `met`. Fails if a node exits.
    /// Initializes the cluster if no running node belongs to one.
    pub async fn wait(
        &mut self,
        limit: Duration,
        what: &str,
        mut met: impl FnMut(&[ClusterHealthView]) -> bool,
    ) -> Result<(), ClusterError> {
        let deadline = Instant::now() + limit;
        loop {
            self.check_alive()?;
            let mut all = Vec::new();
            let mut seen = String::new();
            for id in self.running() {
                match self.admin(id).health().await {
                    Ok(health) => all.push(health),
                    Err(error) => seen = format!("node {id}: {error}"),
                }
            }
            if seen.is_empty() && !all.is_empty() {
                if all.iter().all(|health| health.cluster_id.is_none()) {
                    seen = self
                        .try_init(&all)
                        .await
                        .err()
                        .map(|error| error.to_string())
                        .unwrap_or_default();
                } else if met(&all) {
                    return Ok(());
                }
            }
            if Instant::now() >= deadline {
                let seen = if seen.is_empty() { format!("{all:?}") } else { seen };
                return Err(ClusterError::Late { what: what.to_owned(), limit, seen });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until the running nodes respond, and initializes the cluster unless one of them
    /// belongs to one. The other `wait` methods do this too.
    pub async fn init(&mut self) -> Result<(), ClusterError> {
        self.wait(START_LIMIT, "the cluster is initialized", |_| true).await
    }

    /// Sends the request to the restored node if there is one, and otherwise to the last node.
    /// `all` holds the health of the running nodes.
    async fn try_init(&self, all: &[ClusterHealthView]) -> Result<(), ClusterError> {
        let founder = self.running().zip(all).max_by_key(|(_, health)| health.applied_index);
        let (founder, _) = founder.ok_or(ClusterError::NoNode)?;
        Ok(self.admin(founder).init(all.len() < self.nodes.len()).await?)
    }

    /// Waits until the first running node has at least `count` CDRs, and returns them.
    pub async fn wait_cdrs(
        &self,
        count: usize,
        limit: Duration,
    ) -> Result<Vec<CdrView>, ClusterError> {
        let deadline = Instant::now() + limit;
        loop {
            let cdrs = self.any_admin()?.cdrs().await?;
            if cdrs.len() >= count {
                return Ok(cdrs);
            }
            if Instant::now() >= deadline {
                let what = format!("{count} CDRs");
                let seen = format!("{} CDRs", cdrs.len());
                return Err(ClusterError::Late { what, limit, seen });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Fails if a node has exited unexpectedly.
    pub fn check_alive(&mut self) -> Result<(), ClusterError> {
        for node in self.nodes.values_mut() {
            if let Some(status) = node.exited() {
                let tail = node.log_tail(TAIL_LINES);
                return Err(ClusterError::Died { id: node.id, status, tail });
            }
        }
        Ok(())
    }

    /// Marks the test as passed, so that the directory is removed. Fails if a node has exited
    /// unexpectedly.
    pub fn pass(mut self) -> Result<(), ClusterError> {
        self.check_alive()?;
        self.passed = true;
        Ok(())
    }

    /// Sets whether drop removes the directory and prints nothing, as after [`Cluster::pass`].
    pub const fn set_quiet(&mut self, quiet: bool) {
        self.passed = quiet;
    }

    /// Waits until every running node has applied all committed entries, by issuing a linearizable
    /// read on each. After a write, only the node that served it is known to have applied it.
    pub async fn settle(&self) -> Result<(), ClusterError> {
        for id in self.running() {
            self.admin(id).fetch(api::get_limits()).await?;
        }
        Ok(())
    }

    /// Returns the IDs of the nodes that were started and not killed.
    pub fn running(&self) -> impl Iterator<Item = u64> + use<> {
        let ids: Vec<u64> = self.nodes.values().filter(|n| n.started()).map(|n| n.id).collect();
        ids.into_iter()
    }
}

impl Cluster {
    /// Issues or replaces a node's certificate with `holdline ca issue`.
    pub fn issue(&self, id: u64) -> Result<(), ClusterError> {
        let dir = self.dir().join(CERTS);
        let issued = certs(&self.program, &["issue", &id.to_string()], &dir);
        issued.map_err(|cause| ClusterError::File { path: dir, cause })
    }
}

/// Writes a file with mode 0600.
fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut options = fs::File::options();
    let mut file = options.create(true).truncate(true).write(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}

/// Runs `holdline ca`.
fn certs(program: &Path, arguments: &[&str], dir: &Path) -> io::Result<()> {
    let mut command = std::process::Command::new(program);
    let output = command.arg("ca").args(arguments).arg("--dir").arg(dir).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.passed {
            return;
        }
        let mut err = io::stderr().lock();
        let Some(dir) = self.dir.take() else { return };
        // Write errors are ignored: there is nowhere else to report them.
        for node in self.nodes.values() {
            let tail = node.log_tail(TAIL_LINES);
            let _shown = writeln!(err, "---- end of the log of node {} ----\n{tail}", node.id);
        }
        let path = dir.keep();
        let _shown = writeln!(err, "---- configuration, data and logs: {} ----", path.display());
    }
}
