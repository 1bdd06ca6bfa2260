//! Runs the same calls, kills and checkers against three Kamailio nodes (the Debian package) that
//! replicate dialogs over DMQ.
//!
//! The comparison favors Kamailio in two ways. The harness itself moves the virtual IP
//! [`MOVE_AFTER`] the kill and flushes every host's ARP entry, which is faster and more reliable
//! than keepalived. Kamailio also writes no CDRs here, so a call survives if the caller's and
//! callee's ledgers are complete.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdline_cluster_tests::cluster::{SIP_PORT, Site};
use holdline_cluster_tests::ua::Agent;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::plan::{RATE, commit, now};
use super::target_calls::{Half, TargetCalls};
use super::{END_LIMIT, FRESH, Progress, WARM_UP, background};
use crate::fact::{Effect, Heal, Inject, Run};
use crate::history::{History, Recorder};
use crate::workload::{Calls, Ingress, Kind};
use crate::world::{Agents, INTERFACE, Lan, NODES, Network, has};

/// The delay between a kill and the move of the virtual IP.
const MOVE_AFTER: Duration = Duration::from_millis(300);
/// Downtime of a killed node.
const DEAD: Duration = Duration::from_secs(4);
/// Time for a started node to rejoin. DMQ pings only once a minute, but announces a new node
/// immediately.
const BACK: Duration = Duration::from_secs(3);
/// The Kamailio configuration template.
const CONFIG: &str = include_str!("../../peers/kamailio.cfg");

/// The reason why Kamailio cannot run on this machine.
#[derive(Debug, thiserror::Error)]
pub enum PeerMissing {
    #[error("kamailio is not installed: apt-get install kamailio kamailio-extra-modules")]
    NotInstalled,
    #[error("requires root and network namespaces")]
    NoHosts,
}

/// The Kamailio nodes. They are killed on drop.
struct Nodes {
    // Declared first, so that the processes are dropped before their namespaces.
    children: Vec<Option<Child>>,
    dir: tempfile::TempDir,
    site: Site,
    lan: Lan,
}

/// Kills a random node `kills` times, each time with calls in every phase.
///
/// # Errors
/// Returns [`PeerMissing`] if Kamailio cannot run here, or the error that aborted the run.
pub async fn run_peer(
    network: Network,
    kills: u64,
    seed: u64,
    progress: Progress<'_>,
) -> anyhow::Result<History> {
    if !has("kamailio") {
        return Err(PeerMissing::NotInstalled.into());
    }
    let Network::Lan(lan) = network else { return Err(PeerMissing::NoHosts.into()) };
    let recorder = Recorder::default();
    recorder.fact("run", "run", &fact(kills, seed));
    let mut nodes = Nodes::start(lan)?;
    let agents = Arc::new(Agents::new(
        Agent::start(nodes.site.caller(), seed.wrapping_mul(2))?,
        Agent::start(nodes.site.callee(), seed.wrapping_mul(2).wrapping_add(1))?,
    ));
    let calls = Arc::new(Calls::new(agents, recorder.clone()).await?);
    let mut rng = SplitMix64::seed_from_u64(seed);
    let mut tasks = JoinSet::new();
    let watched = Arc::clone(&calls);
    tasks.spawn(async move { watched.watch().await });
    tokio::time::sleep(BACK).await;
    let addresses: Vec<_> = (1..=NODES)
        .map(|node| Ingress { node, address: nodes.site.node(node, SIP_PORT) })
        .collect();
    let mut traffic = JoinSet::new();
    traffic.spawn(background(Arc::clone(&calls), addresses.clone(), RATE, false, rng.fork()));
    tokio::time::sleep(WARM_UP).await;
    for id in 1..=kills {
        let node = rng.random_range(1..=NODES);
        progress(&format!("fault {id} of {kills}: kill (kamailio {node})"));
        nodes.run_fault(id, node, &calls, &recorder, &mut rng).await?;
        tokio::time::sleep(DEAD / 3).await;
    }
    traffic.abort_all();
    for via in addresses {
        calls.place(Kind::FRESH, via, FRESH / 3, None).await?;
    }
    let deadline = Instant::now() + END_LIMIT;
    while calls.still_open() > 0 && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    calls.give_up();
    calls.record_ledgers();
    Ok(recorder.history())
}

fn fact(kills: u64, seed: u64) -> Run {
    Run {
        system: "kamailio".into(),
        workloads: vec!["calls".into()],
        planned: (0..kills).map(|_| "kill-random".to_owned()).collect(),
        phases: Kind::PHASES.iter().map(|kind| kind.phase.to_owned()).collect(),
        seed,
        command: format!("cargo run --bin jepsen -- peer --kills {kills} --seed {seed}"),
        commit: commit(),
        started: now(),
        world: "lan".into(),
        transport: "udp".into(),
        nodes: NODES,
        ..Run::default()
    }
}

impl Nodes {
    fn start(lan: Lan) -> anyhow::Result<Self> {
        let (network, control) = Lan::networks();
        let site = Site::made(network, control);
        let dir = tempfile::Builder::new().prefix("jepsen-kamailio-").tempdir()?;
        let children = (0..NODES).map(|_| None).collect();
        let mut nodes = Self { children, dir, site, lan };
        for id in 1..=NODES {
            let host = Lan::host_name(id);
            let namespace = nodes.lan.namespace(&host);
            // Each node binds all virtual IPs, including those that its host does not have yet.
            let allow = "sysctl -q -w net.ipv4.ip_nonlocal_bind=1";
            crate::world::run(&format!("ip netns exec {namespace} {allow}"))?;
            nodes.lan.ip(&host, &nodes.address("add", id))?;
            nodes.launch(id)?;
        }
        Ok(nodes)
    }

    fn address(&self, action: &str, id: u64) -> String {
        format!("address {action} {}/32 dev {INTERFACE}", self.site.node(id, SIP_PORT).ip())
    }

    fn config(&self, id: u64) -> anyhow::Result<PathBuf> {
        let mut text = CONFIG.to_owned();
        let first = if id == 1 { 2 } else { 1 };
        for index in 1..=NODES {
            let ip = self.site.node(index, SIP_PORT).ip().to_string();
            text = text.replace(&format!("VIP{index}"), &ip);
        }
        for (word, ip) in [
            ("OWN", self.site.node(id, 0).ip()),
            ("FIRST", self.site.node(first, 0).ip()),
            ("UAS", self.site.callee().ip()),
        ] {
            let ip = ip.to_string();
            let replaced = |line: &str| {
                let comment = line.trim_start().starts_with('#');
                if comment { line.to_owned() } else { line.replace(word, &ip) }
            };
            text = text.lines().map(replaced).collect::<Vec<_>>().join("\n");
        }
        let path = self.dir.path().join(format!("kamailio-{id}.cfg"));
        std::fs::write(&path, text + "\n")?;
        Ok(path)
    }

    fn launch(&mut self, id: u64) -> anyhow::Result<()> {
        let config = self.config(id)?;
        let run = self.dir.path().join(format!("run-{id}"));
        std::fs::create_dir_all(&run)?;
        let log = std::fs::File::options().create(true).append(true).open(run.join("log"))?;
        let wrapper = self.lan.wrapper(id);
        let (executable, args) = wrapper.split_first().context("the wrapper command is empty")?;
        let child = Command::new(executable)
            .args(args)
            .args(["kamailio", "-DD", "-f"])
            .arg(config)
            .arg("-Y")
            .arg(&run)
            .arg("-P")
            .arg(run.join("pid"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .context("kamailio")?;
        let index = usize::try_from(id - 1)?;
        *self.children.get_mut(index).context("no such node")? = Some(child);
        Ok(())
    }

    /// Kills all processes of a node and returns their ids.
    fn kill(&mut self, id: u64) -> anyhow::Result<Vec<u32>> {
        let index = usize::try_from(id - 1)?;
        let Some(mut child) = self.children.get_mut(index).and_then(Option::take) else {
            anyhow::bail!("kamailio {id} is not running");
        };
        let family = family(child.id());
        for pid in &family {
            if let Some(pid) = i32::try_from(*pid).ok().and_then(rustix::process::Pid::from_raw) {
                // The process may already have exited.
                let _gone = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
        child.wait()?;
        Ok(family)
    }

    async fn run_fault(
        &mut self,
        id: u64,
        node: u64,
        calls: &Calls,
        recorder: &Recorder,
        rng: &mut SplitMix64,
    ) -> anyhow::Result<()> {
        let successor = node % NODES + 1;
        let via = Ingress { node, address: self.site.node(node, SIP_PORT) };
        let mut target_calls = TargetCalls::set_up(calls, id, via).await?;
        target_calls.send_racing(Half::Before).await?;
        tokio::time::sleep(Duration::from_micros(rng.random_range(0..=6000))).await;
        let inject = Inject { id, fault: "kill-random".into(), targets: vec![node], leader: None };
        recorder.fact("nemesis", "inject", &inject);
        let killed = self.kill(node)?;
        target_calls.send_racing(Half::After).await?;
        // A zombie has an empty command line (proc(5)).
        let command = |pid: &u32| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut gone = false;
        for _ in 0..50 {
            gone = killed.iter().all(|pid| command(pid).is_empty());
            if gone {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let evidence =
            format!("{} processes killed; the virtual IP moves to node {successor}", killed.len());
        recorder.fact("nemesis", "effect", &Effect { id, took_effect: gone, evidence });
        tokio::time::sleep(MOVE_AFTER).await;
        self.move_address(node, node, successor)?;
        target_calls.proceed().await?;
        tokio::time::sleep(DEAD).await;
        recorder.fact("nemesis", "heal", &Heal { id });
        self.launch(node)?;
        tokio::time::sleep(BACK).await;
        self.move_address(node, successor, node)?;
        recorder.fact("nemesis", "healed", &Heal { id });
        target_calls.finish().await?;
        Ok(())
    }

    /// Moves the virtual IP of node `of` between hosts.
    fn move_address(&self, of: u64, from: u64, to: u64) -> anyhow::Result<()> {
        let ip = self.site.node(of, SIP_PORT).ip();
        self.lan.ip(&Lan::host_name(from), &self.address("del", of))?;
        self.lan.ip(&Lan::host_name(to), &self.address("add", of))?;
        for host in (1..=NODES).map(Lan::host_name).chain(["client".to_owned()]) {
            self.lan.ip(&host, &format!("neigh flush to {ip}"))?;
        }
        Ok(())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for id in 1..=NODES {
            // This fails only for a node that has already stopped.
            let _ended = self.kill(id);
        }
    }
}

/// Returns the ids of a process and its descendants.
fn family(parent: u32) -> Vec<u32> {
    let mut all = vec![parent];
    let mut next = 0;
    while let Some(pid) = all.get(next).copied() {
        next += 1;
        let path = format!("/proc/{pid}/task/{pid}/children");
        let children = std::fs::read_to_string(path).unwrap_or_default();
        all.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
    }
    all
}
