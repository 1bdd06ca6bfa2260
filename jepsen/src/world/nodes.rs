//! Starts and supervises the cluster and the two user agents.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdline_api::{ClusterHealthView, show_protection};
use holdline_cluster_tests::cluster::{
    Admin, Cluster, ClusterOptions, FakeClocks, SIP_PORT, SipTransport, Site, Volume, unsettled,
};
use holdline_cluster_tests::ua::Agent;
use tokio::time::Instant;

use super::agents::{self, Agents};
use super::command::run;
use super::encryption::{encrypt_storage, listen_on_tls};
use super::fsync_shim;
use super::lan::{CONTROL, INTERFACE, Lan, NETWORK, Rule};
use super::network::{FAKETIME, Needs, Network};
use crate::history::Recorder;

/// The cluster size, unless the nodes are sites.
pub const NODES: u64 = 3;
/// Polling interval for the cluster's health.
const POLL: Duration = Duration::from_millis(50);
/// The size of a node's dedicated file system: enough for a run, but quick to fill.
const DISK_BYTES: u64 = 256 << 20;
/// Time limit for the cluster to become ready.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for overload control to end after its cause. It normally takes 3 s.
const CALM_LIMIT: Duration = Duration::from_secs(15);
/// The suffix of [`Converge::missing`] for a drained node.
pub const DRAINED: &str = "is drained";
/// The suffix of [`Converge::missing`] for a node that had to be started.
const STARTED: &str = "was started";
/// Maximum restarts while waiting for convergence.
const STARTS: u32 = 12;
/// The admin API token. It is not a secret: the nodes are reachable only inside the test's
/// namespaces.
const TOKEN: &str = "jepsen-0123456789-jepsen-0123456789";
/// The maximum call duration under [`Needs::ShortCalls`].
pub const SHORT_CALLS_MS: u64 = 3000;
/// The offset between two hosts' monotonic clocks, in seconds.
const CLOCK_OFFSET_S: u64 = 100_000;

/// The node settings under [`Needs::LongRun`].
const LONG_RUN_STORAGE: [(&str, u64); 5] = [
    ("reject_percent", 100),
    ("reserve_bytes", 0),
    ("trace_bytes", 4 << 20),
    ("rocksdb.block_cache_bytes", 8 << 20),
    ("rocksdb.write_buffer_bytes", 32 << 20),
];
/// Relayed calls may be silent, the lasting calls have interim records, and the phones stay registered.
/// The retention is set from the start, because a shorter one would take effect only after a day.
const LONG_RUN_CONFIG: &str = "
[retention]
cdrs = '900s'

[sip]
media_timeout_s = 0
interim_interval_ms = 5000

[registrar]
max_expires_s = 86400
";

/// A cluster, its user agents, and the means to inject faults.
#[derive(Debug)]
pub struct World {
    pub cluster: Cluster,
    pub agents: Arc<Agents>,
    pub recorder: Recorder,
    /// The library that intercepts `fsync`, if a fault needs it.
    fsync_shim: Option<PathBuf>,
    /// Each node's dedicated file system, if a fault needs one.
    disks: BTreeMap<u64, Volume>,
    /// Each node's fake clocks, if a fault needs them.
    pub clocks: BTreeMap<u64, FakeClocks>,
    /// The number of rounds of a soak that have been checked.
    pub round: u64,
    /// The ID of the last CDR of those rounds. The observers read only later ones.
    pub last_cdr: Option<String>,
    // Declared last, so that the namespaces are dropped after the processes.
    network: Network,
}

/// The cluster does not serve although no fault is active. Unlike other errors of a run, this one
/// is a failure of the switch.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Stuck(pub String);

/// The result of waiting for convergence.
#[derive(Clone, Debug)]
pub struct Converge {
    /// Whether the cluster converged in time.
    pub ok: bool,
    pub took: Duration,
    /// The condition that was still unmet; empty on success.
    pub missing: String,
}

impl World {
    /// Starts the cluster and the user agents. The calling thread must be in the client's network
    /// namespace.
    ///
    /// # Errors
    /// Fails if setup fails or the cluster is not ready within a minute.
    pub async fn open(
        network: Network,
        needs: &[Needs],
        caller_over: SipTransport,
        seed: u64,
        recorder: Recorder,
    ) -> anyhow::Result<Self> {
        let (site, options) = match &network {
            Network::Lan(lan) if lan.is_routed() => {
                let site = Site::made(NETWORK, CONTROL).with_subnets();
                let options = site_options(&site, lan.nodes(), caller_over)?;
                (site, options)
            }
            Network::Lan(_) => {
                let site = Site::made(NETWORK, CONTROL);
                let options = ClusterOptions {
                    interface: Some(INTERFACE.into()),
                    admin_token: Some(TOKEN.into()),
                    ..options(&site, needs, caller_over)
                };
                let apart = needs.contains(&Needs::SeparateNetworks);
                (if apart { site.with_nodes_apart() } else { site }, options)
            }
            Network::Loopback { .. } => {
                let site = Site::claim(NODES.try_into()?)?;
                let options = options(&site, needs, caller_over);
                (site, options)
            }
        };
        let cluster = Cluster::prepare_at(site, &options)?;
        if needs.contains(&Needs::MoveScript) {
            let Network::Lan(lan) = &network else { anyhow::bail!("a script needs namespaces") };
            super::move_script::install(&cluster, lan)?;
        }
        if needs.contains(&Needs::LongRun) {
            encrypt_storage(&cluster)?;
            listen_on_tls(&cluster)?;
        }
        let over = cluster.over(caller_over)?;
        let callee_over = cluster.over(options.callee_over)?;
        let is_routed = matches!(&network, Network::Lan(lan) if lan.is_routed());
        let callee = if is_routed { carrier(cluster.site()) } else { cluster.site().callee() };
        let agents = Agents::new(
            Agent::start_over(over, cluster.site().caller(), seed.wrapping_mul(2))?,
            Agent::start_over(callee_over, callee, seed.wrapping_mul(2).wrapping_add(1))?,
        );
        let fsync_shim =
            needs.contains(&Needs::Shim).then(|| fsync_shim::build(cluster.dir())).transpose()?;
        let agents = Arc::new(agents);
        let disks = BTreeMap::new();
        let clocks = BTreeMap::new();
        let mut world = Self {
            cluster,
            agents,
            recorder,
            fsync_shim,
            disks,
            clocks,
            round: 0,
            last_cdr: None,
            network,
        };
        for id in world.ids() {
            world.prepare_node(id, needs).with_context(|| format!("preparing node {id}"))?;
        }
        for id in world.ids() {
            world.cluster.restart(id)?;
        }
        world.cluster.init().await?;
        let up = world.converge(START_LIMIT).await;
        anyhow::ensure!(up.ok, "the cluster is not ready after {START_LIMIT:?}: {}", up.missing);
        if needs.contains(&Needs::MoreAgents) {
            world.add_agents(caller_over, seed).await?;
        }
        Ok(world)
    }

    /// Registers the phones, and adds a caller on TCP unless the main one uses connections.
    async fn add_agents(&mut self, caller_over: SipTransport, seed: u64) -> anyhow::Result<()> {
        let phones = agents::register_phones(&self.cluster, self.lan(), seed).await;
        let agents = Arc::get_mut(&mut self.agents).context("the user agents are in use")?;
        agents.phones = phones.context("cannot register the phones")?;
        if caller_over == SipTransport::Udp {
            agents.tcp_caller = Some(agents::start_tcp_caller(self.cluster.site(), seed)?);
        }
        Ok(())
    }

    /// Sets up the wrapper command, preloaded libraries and disk that the planned faults need on a
    /// node.
    fn prepare_node(&mut self, id: u64, needs: &[Needs]) -> anyhow::Result<()> {
        let dir = self.cluster.dir().to_owned();
        let mut wrapper = self.lan().map(|lan| lan.wrapper(id)).unwrap_or_default();
        if needs.contains(&Needs::ClockOffsets) {
            let origin = (id * CLOCK_OFFSET_S).to_string();
            wrapper.extend(["unshare", "-T", "--monotonic"].map(str::to_owned));
            wrapper.push(origin);
        }
        let mut preload = Vec::new();
        let mut env = vec![("HOLDLINE_MUTANT_NODE".to_owned(), id.to_string())];
        if let Some(fsync_shim) = &self.fsync_shim {
            preload.push(fsync_shim.display().to_string());
            let control = dir.join(format!("fsync-{id}")).display().to_string();
            env.push(("JEPSEN_FSYNC_CONTROL".to_owned(), control));
        }
        if needs.contains(&Needs::Clocks) {
            let clocks = FakeClocks::make(&dir, id).context("cannot set up fake clocks")?;
            let [(_, library), file] = clocks.env();
            preload.push(library);
            env.push(file);
            self.clocks.insert(id, clocks);
        }
        if needs.contains(&Needs::FakeTime) {
            preload.push(FAKETIME.to_owned());
            let clock = dir.join(format!("clock-{id}"));
            std::fs::write(&clock, "+0\n")?;
            env.push(("FAKETIME_TIMESTAMP_FILE".to_owned(), clock.display().to_string()));
            env.push(("FAKETIME_NO_CACHE".to_owned(), "1".to_owned()));
            env.push(("FAKETIME_DONT_FAKE_MONOTONIC".to_owned(), "1".to_owned()));
        }
        if !preload.is_empty() {
            env.push(("LD_PRELOAD".to_owned(), preload.join(":")));
        }
        let node = self.cluster.node(id)?;
        node.wrapper = wrapper;
        node.env = env;
        let data_dir = node.data_dir.clone();
        if needs.contains(&Needs::Disk) {
            let disk = Volume::make(&data_dir.with_extension("img"), &data_dir, DISK_BYTES)?;
            // A new node's data directory must be empty.
            std::fs::remove_dir(data_dir.join("lost+found"))?;
            self.disks.insert(id, disk);
        }
        Ok(())
    }

    /// Appends tables to the cluster configuration, and allows applications at the callee's address.
    ///
    /// # Errors
    /// Fails if the cluster rejects the configuration.
    pub async fn configure_applications(&self, tables: &str) -> anyhow::Result<()> {
        let admin = self.cluster.admin(1);
        let mut text = admin.fetch(holdline_api::get_config()).await?.text;
        if !text.contains("[call_api]") {
            let ip = self.cluster.site().callee().ip();
            text += &format!("\n[call_api]\nallow_networks = [\"{ip}/32\"]\n");
        }
        admin.set_config(&format!("{text}\n{tables}"), None).await?;
        Ok(())
    }

    /// Returns the hosts, or `None` on loopback addresses.
    #[must_use]
    pub const fn lan(&self) -> Option<&Lan> {
        match &self.network {
            Network::Lan(lan) => Some(lan),
            Network::Loopback { .. } => None,
        }
    }

    /// Returns the hosts.
    ///
    /// # Errors
    /// Fails on loopback addresses, where the plan excludes faults that need hosts.
    pub fn hosts(&self) -> anyhow::Result<&Lan> {
        self.lan().context("this run has no network namespaces")
    }

    /// Returns the node's dedicated file system.
    ///
    /// # Errors
    /// Fails unless a planned fault has [`Needs::Disk`].
    pub fn disk(&self, id: u64) -> anyhow::Result<&Volume> {
        self.disks.get(&id).context("the node has no dedicated file system")
    }

    /// Returns `lan` or `loopback`.
    #[must_use]
    pub const fn network(&self) -> &'static str {
        self.network.word()
    }

    /// Returns the node ids.
    pub fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        1..=self.lan().map_or(NODES, Lan::nodes)
    }

    /// Returns the node ids, starting at `first` and wrapping around.
    pub fn ids_from(&self, first: u64) -> impl Iterator<Item = u64> + use<> {
        self.ids().filter(move |id| *id >= first).chain(1..first)
    }

    /// Returns an admin API client for each node.
    #[must_use]
    pub fn admins(&self) -> Vec<(u64, Admin)> {
        self.ids().map(|id| (id, self.cluster.admin(id))).collect()
    }

    /// Returns the leader according to the node with the highest term.
    ///
    /// # Errors
    /// Fails if there is no leader within 20 s.
    pub async fn leader(&self) -> anyhow::Result<u64> {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let mut newest: Option<ClusterHealthView> = None;
            for (_, admin) in self.admins() {
                let Ok(health) = admin.health().await else { continue };
                if newest.as_ref().is_none_or(|known| known.term < health.term) {
                    newest = Some(health);
                }
            }
            if let Some(leader) = newest.and_then(|health| health.leader) {
                return Ok(leader);
            }
            anyhow::ensure!(
                Instant::now() < deadline,
                Stuck("no leader was elected within 20 s".into())
            );
            tokio::time::sleep(POLL).await;
        }
    }

    /// Restarts stopped nodes, and waits until all nodes are healthy and ready and own their
    /// preferred slots.
    pub async fn converge(&mut self, limit: Duration) -> Converge {
        self.converge_unless_drained(limit, limit).await
    }

    /// Like [`Self::converge`], but returns after `drain_limit` if a node is drained.
    pub async fn converge_unless_drained(
        &mut self,
        limit: Duration,
        drain_limit: Duration,
    ) -> Converge {
        let start = Instant::now();
        let mut starts = 0;
        loop {
            let missing = match self.missing().await {
                Ok(missing) => missing,
                Err(error) => format!("{error:#}"),
            };
            let took = start.elapsed();
            starts += u32::from(missing.ends_with(STARTED));
            // Stop early if a node is crash-looping, or is drained and needs the caller to undrain
            // it.
            let drained = missing.ends_with(DRAINED) && took >= drain_limit;
            if missing.is_empty() || took >= limit || starts > STARTS || drained {
                return Converge { ok: missing.is_empty(), took, missing };
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits a limited time until no node's overload control is active. If one still is, the
    /// checkers report the calls that it rejects.
    pub async fn wait_until_admitting(&self) {
        let deadline = Instant::now() + CALM_LIMIT;
        for (_, admin) in self.admins() {
            while admin
                .fetch(show_protection())
                .await
                .is_ok_and(|protection| protection.overload.limited)
                && Instant::now() < deadline
            {
                tokio::time::sleep(POLL * 4).await;
            }
        }
    }

    /// Restarts a stopped node, and waits for the cluster to converge.
    ///
    /// # Errors
    /// [`Stuck`] if it does not converge within `limit`.
    pub async fn recover(&mut self, id: u64, limit: Duration) -> anyhow::Result<()> {
        self.cluster.restart(id)?;
        let back = self.converge(limit).await;
        anyhow::ensure!(back.ok, Stuck(format!("node {id} did not recover: {}", back.missing)));
        Ok(())
    }

    /// Restarts the nodes that have exited, and returns the last of them.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub async fn start_dead(&mut self) -> anyhow::Result<Option<u64>> {
        let mut last = None;
        for id in self.ids() {
            self.reap(id).await?;
            if !self.cluster.node(id)?.started() {
                self.cluster.restart(id)?;
                last = Some(id);
            }
        }
        Ok(last)
    }

    /// Describes the first unmet condition for convergence; empty if there is none.
    async fn missing(&mut self) -> anyhow::Result<String> {
        if let Some(id) = self.start_dead().await? {
            return Ok(format!("node {id} {STARTED}"));
        }
        for (id, admin) in self.admins() {
            let health = match admin.health().await {
                Ok(health) => health,
                Err(error) => return Ok(format!("node {id}: {error}")),
            };
            if let Some(drained) = health.members.iter().find(|member| member.draining) {
                return Ok(format!("node {} {DRAINED}", drained.id));
            }
            if let Some(reason) = unsettled(&health) {
                return Ok(format!("node {id} reports \"{}\"", reason.detail));
            }
            if let Some(away) = health.members.iter().find(|m| m.slots_owned != m.slots_preferred) {
                let detail = format!("node {} owns {} slots", away.id, away.slots_owned);
                return Ok(format!(
                    "node {id} reports that {detail} but is the preferred owner of {}",
                    away.slots_preferred
                ));
            }
            if !admin.ready().await {
                return Ok(format!("node {id} is not ready"));
            }
        }
        Ok(String::new())
    }

    /// Reaps the node's process if it has exited, and returns whether it had.
    ///
    /// # Errors
    /// Fails if there is no such node.
    pub async fn reap(&mut self, id: u64) -> anyhow::Result<bool> {
        let node = self.cluster.node(id)?;
        if node.exited().is_none() {
            return Ok(false);
        }
        node.wait_exit(Duration::from_secs(1)).await?;
        Ok(true)
    }

    /// Crashes the node unless it has already exited, for example on an I/O error.
    ///
    /// # Errors
    /// Fails if there is no such node.
    pub async fn ensure_dead(&mut self, id: u64) -> anyhow::Result<()> {
        self.reap(id).await?;
        if self.cluster.node(id)?.started() {
            self.cluster.kill(id)?;
        }
        Ok(())
    }

    /// Cuts the power of some hosts. Unlike a crash, this sends no exit notice, and on a LAN no
    /// reset or ICMP error either. The hosts' unsynced writes are lost.
    ///
    /// # Errors
    /// Fails unless a planned fault has [`Needs::Disk`].
    pub async fn power_off(&mut self, ids: &[u64]) -> anyhow::Result<()> {
        // A running node would exit on the first I/O error, and its monitor would report that.
        let mut running = Vec::new();
        for &id in ids {
            self.reap(id).await?;
            if self.cluster.node(id)?.started() {
                self.cluster.node(id)?.stall().await?;
                running.push(id);
            }
        }
        for &id in ids {
            if let Some(lan) = self.lan() {
                lan.separate(&Lan::host_name(id), &lan.others(id, true))?;
            }
            self.disk(id)?.cut_power()?;
        }
        for id in running {
            self.cluster.power_off(id)?;
        }
        Ok(())
    }

    /// Restores the disks and the network of the hosts that lost power, without starting their
    /// nodes.
    ///
    /// # Errors
    /// Fails if a disk cannot be mounted.
    pub fn power_on(&self, ids: &[u64]) -> anyhow::Result<()> {
        for &id in ids {
            self.disk(id)?.restore_power()?;
        }
        Ok(self.lan().map_or(Ok(()), |lan| lan.clear(Rule::Cut))?)
    }

    /// Copies the data directory of a dead or paused node, for [`World::restore_data`].
    ///
    /// # Errors
    /// Fails if the files cannot be copied.
    pub fn save_data(&mut self, id: u64) -> anyhow::Result<()> {
        let (data, copy) = self.data_and_copy(id)?;
        run(&format!("cp -a {} {}", data.display(), copy.display()))?;
        Ok(())
    }

    /// Kills the node, and replaces the content of its data directory with the saved copy.
    ///
    /// # Errors
    /// Fails if there is no copy, or it cannot be written back.
    pub fn restore_data(&mut self, id: u64) -> anyhow::Result<()> {
        let (data, copy) = self.data_and_copy(id)?;
        self.cluster.wipe(id)?;
        run(&format!("cp -a {}/. {}", copy.display(), data.display()))?;
        // The copy replaces synced files, and a later fault may cut the power.
        run(&format!("sync -f {}", data.display()))?;
        Ok(std::fs::remove_dir_all(copy)?)
    }

    fn data_and_copy(&mut self, id: u64) -> anyhow::Result<(PathBuf, PathBuf)> {
        let copy = self.cluster.dir().join(format!("saved-{id}"));
        Ok((self.cluster.node(id)?.data_dir.clone(), copy))
    }
}

/// Returns the node options. Snapshots are frequent, so that a node needs one to catch up after
/// downtime. That makes checkpoints frequent too: one is due every second or two.
fn options(site: &Site, needs: &[Needs], caller_over: SipTransport) -> ClusterOptions {
    let has_more_agents = needs.contains(&Needs::MoreAgents);
    let short = needs.contains(&Needs::ShortCalls);
    let is_long = needs.contains(&Needs::LongRun);
    let raft: &[(&str, u64)] = if is_long {
        &[("snapshot_threshold", 20_000), ("trailing_logs", 5_000)]
    } else if needs.contains(&Needs::SlowBackfill) {
        &[("snapshot_threshold", 60), ("trailing_logs", 20), ("cdr_fetch_bytes_per_s", 5_000)]
    } else if needs.contains(&Needs::CpuQuota) {
        // Their cost grows with the calls, and would take a large part of a quota.
        &[]
    } else {
        &[("snapshot_threshold", 400), ("trailing_logs", 50)]
    };
    let owned = |(key, value): &(&str, u64)| ((*key).to_owned(), *value);
    let mut more =
        if has_more_agents { agents::config(site, NODES, is_long) } else { String::new() };
    more.extend(is_long.then_some(LONG_RUN_CONFIG));
    ClusterOptions {
        raft: raft.iter().map(owned).collect(),
        storage: LONG_RUN_STORAGE.iter().filter(|_| is_long).map(owned).collect(),
        caller_over,
        relays_media: needs.contains(&Needs::Relay),
        max_call_duration_ms: short.then_some(SHORT_CALLS_MS),
        address_scope: needs.contains(&Needs::FixedAddresses).then_some("node"),
        tcp: has_more_agents && caller_over == SipTransport::Udp,
        more,
        ..ClusterOptions::default()
    }
}

/// Returns the callee's address when the nodes are sites.
fn carrier(site: &Site) -> SocketAddr {
    site.address(105, SIP_PORT)
}

/// Returns the options for one node per PoP with a fixed address, and the shipped timers. Numbers
/// that start with 3 go to a carrier that each site probes, so a site whose probes fail rejects calls.
fn site_options(site: &Site, nodes: u64, over: SipTransport) -> anyhow::Result<ClusterOptions> {
    let address = carrier(site);
    let transport = over.param();
    let more = format!(
        r#"
[probe]
interval_ms = 1000
suspect_interval_ms = 500
timeout_ms = 1500

[[trunk]]
name = "carrier"
address = "{address}"
transport = "{transport}"
probe = true

[[trunk_group]]
name = "carriers"
when_down = "reject"
members = [{{ trunk = "carrier" }}]

[[route]]
prefix = "3"
group = "carriers"
"#
    );
    Ok(ClusterOptions {
        nodes: nodes.try_into()?,
        pops: (1..=nodes).map(|id| format!("site-{id}")).collect(),
        failback_delay_ms: 10_000,
        // With netlink, nothing but its scope keeps a node from sending from another site's address.
        interface: Some(INTERFACE.into()),
        admin_token: Some(TOKEN.into()),
        caller_over: over,
        callee_over: over,
        more,
        ..ClusterOptions::default()
    })
}
