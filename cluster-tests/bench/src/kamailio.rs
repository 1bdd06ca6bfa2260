//! Runs Kamailio as the system to compare with.

use std::fs::{self, File};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use holdline_cluster_tests::cluster::{SIP_PORT, Site};
use holdline_cluster_tests::peers::PostgresServer;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::procfs;

const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the nodes to discover each other. The DMQ module offers no readiness check.
const DMQ_DISCOVERY: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Shared and private memory per node in MiB, large enough never to be the bottleneck.
const MEMORY: [&str; 4] = ["-m", "1024", "-M", "32"];
const SCHEMAS: &str = "/usr/share/kamailio/postgres";
const POSTGRES_PORT: u16 = 5433;

/// One or more Kamailio nodes, which are killed on drop.
#[derive(Debug)]
pub(crate) struct Kamailio {
    pub(crate) site: Site,
    pub(crate) directory: TempDir,
    nodes: Vec<Child>,
    /// The primary and its standby.
    databases: Option<Box<[PostgresServer; 2]>>,
}

/// Returns Kamailio's version, or an error that names the package to install.
pub(crate) fn version(needs_dmq: bool) -> Result<String> {
    let version = procfs::first_line("kamailio", &["-v"]);
    ensure!(!version.is_empty(), "Kamailio is not installed: install the package kamailio");
    ensure!(
        !needs_dmq || modules().is_some_and(|directory| directory.join("dmq.so").is_file()),
        "Kamailio's dmq module is not installed: install the package kamailio-extra-modules"
    );
    Ok(version.trim_start_matches("version: ").to_owned())
}

/// Returns the SQL that creates Kamailio's tables, or an error that names the package to install.
pub(crate) fn schema() -> Result<String> {
    let read = |name| fs::read_to_string(format!("{SCHEMAS}/{name}-create.sql"));
    let sql: Result<String, _> = ["standard", "dialog", "acc"].into_iter().map(read).collect();
    sql.context("cannot read Kamailio's schema: install the package kamailio-postgres-modules")
}

/// Finds the module directory, whose path on Debian depends on the architecture.
fn modules() -> Option<PathBuf> {
    let libraries = fs::read_dir("/usr/lib").ok()?.flatten();
    let candidates = libraries.map(|entry| entry.path().join("kamailio/modules"));
    candidates.chain(["/usr/lib/kamailio/modules".into()]).find(|path| path.is_dir())
}

impl Kamailio {
    /// Starts the nodes and waits until they respond. Several nodes replicate dialogs over DMQ.
    pub(crate) async fn start(nodes: u8, with_postgres: bool) -> Result<Self> {
        let site = Site::claim(nodes)?;
        let directory = tempfile::Builder::new().prefix("holdline-kamailio-").tempdir()?;
        let mut this = Self { site, directory, nodes: Vec::new(), databases: None };
        if with_postgres {
            let addresses = [1, 2].map(|id| this.site.node(id, POSTGRES_PORT));
            let databases = PostgresServer::start_replicated(addresses).await?;
            databases[0].query(&schema()?)?;
            this.databases = Some(Box::new(databases));
        }
        let nodes = u64::from(nodes);
        for id in 1..=nodes {
            let child = this.command(id, nodes)?.spawn().context("cannot start Kamailio")?;
            this.nodes.push(child);
        }
        for id in 1..=nodes {
            this.wait_ready(id).await?;
        }
        if nodes > 1 {
            sleep(DMQ_DISCOVERY).await;
        }
        Ok(this)
    }

    fn command(&self, id: u64, nodes: u64) -> Result<Command> {
        let directory = self.directory.path();
        let log = File::create(directory.join(format!("{id}.log")))?;
        let modules = modules().context("cannot find Kamailio's module directory")?;
        let config = Path::new(env!("CARGO_MANIFEST_DIR")).join("kamailio.cfg");
        let sip = |id| self.site.node(id, SIP_PORT);
        let uri = |name: &str, address: SocketAddr| format!("{name}=\"sip:{address}\"");
        let mut command = Command::new("kamailio");
        command.arg("-f").arg(config).args(["-DD", "-E"]).args(MEMORY);
        command.arg("-L").arg(format!("{}/", modules.display()));
        command.arg("-l").arg(format!("udp:{}", sip(id)));
        command.arg("-P").arg(directory.join(format!("{id}.pid"))).arg("-Y").arg(directory);
        command.args(["-A", &uri("UASADDR", self.site.callee())]);
        if nodes > 1 {
            command.args(["-A", "WITH_DMQ", "-A", &uri("DMQADDR", sip(id))]);
            command.args(["-A", &uri("DMQPEER", sip(id % nodes + 1))]);
        }
        if self.databases.is_some() {
            let primary = self.site.node(1, POSTGRES_PORT);
            command.args(["-A", &format!("DBURL=\"postgres://holdline@{primary}/postgres\"")]);
        }
        command.stdin(Stdio::null()).stderr(log.try_clone()?).stdout(log);
        // A separate process group identifies its workers, and keeps Ctrl-C from reaching them.
        command.process_group(0);
        Ok(command)
    }

    /// Returns the process IDs of each node, and then of each database server.
    pub(crate) fn pids(&self) -> Vec<Vec<u32>> {
        let nodes = self.nodes.iter().map(|node| procfs::process_group(node.id()));
        let databases = self.databases.as_deref().into_iter().flatten();
        nodes.chain(databases.filter_map(PostgresServer::pid).map(procfs::with_children)).collect()
    }

    /// Returns how many calls have had a dialog row, and have both accounting rows on the standby.
    /// Fails if the standby is not synchronous.
    pub(crate) fn stored_calls(&self) -> Result<Option<u64>> {
        let Some([primary, standby]) = self.databases.as_deref() else { return Ok(None) };
        primary.check_synchronous()?;
        // A dialog's row is deleted when it ends, so only the sequence shows that it existed.
        let dialogs: u64 =
            primary.query("SELECT last_value FROM dialog_id_seq")?.concat().parse()?;
        let rows: u64 = standby.query("SELECT count(*) FROM acc")?.concat().parse()?;
        Ok(Some(dialogs.min(rows / 2)))
    }

    /// Returns an error, with the end of the log, if a node has exited.
    pub(crate) fn check_alive(&mut self) -> Result<()> {
        for (node, id) in self.nodes.iter_mut().zip(1..) {
            if let Some(status) = node.try_wait()? {
                let log = fs::read_to_string(self.directory.path().join(format!("{id}.log")))?;
                let lines: Vec<&str> = log.lines().collect();
                let tail = lines[lines.len().saturating_sub(15)..].join("\n");
                bail!("Kamailio node {id} exited ({status}); its log ends with:\n{tail}");
            }
        }
        Ok(())
    }

    /// Sends OPTIONS to a node until it responds.
    async fn wait_ready(&mut self, id: u64) -> Result<()> {
        let to = self.site.node(id, SIP_PORT);
        let socket = UdpSocket::bind(self.site.address(130, 0))?;
        socket.set_nonblocking(true)?;
        let local = socket.local_addr()?;
        let options = format!(
            "OPTIONS sip:{to} SIP/2.0\r\nVia: SIP/2.0/UDP {local};branch=z9hG4bKready{id}\r\n\
             From: <sip:bench@{local}>;tag=1\r\nTo: <sip:{to}>\r\nCall-ID: ready{id}@bench\r\n\
             CSeq: 1 OPTIONS\r\nMax-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
        );
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            self.check_alive()?;
            // Sending may fail until the node listens.
            let _ = socket.send_to(options.as_bytes(), to);
            sleep(POLL_INTERVAL).await;
            if socket.recv(&mut [0; 2048]).is_ok() {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "Kamailio node {id} does not respond on {to}");
        }
    }
}

impl Drop for Kamailio {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // Both calls fail only if the node has already exited.
            let _ = kill_process_group(Pid::from_child(node), Signal::KILL);
            let _ = node.wait();
        }
    }
}
