//! Creates the components of a node, each after those that it depends on.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::forward::{self, Forwarder};
use holdline_config::Config;
use holdline_control::active_config::ConfigLoader;
use holdline_control::raft_timing::RaftTiming;
use holdline_control::{Control, ControlParts, NodeMonitor};
use holdline_raft::{Lease, RaftHandle, RaftNode};
use holdline_runtime::table::SharedTable;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_storage::{DataDir, DataDirError};
use holdline_supervisor::{Recorder, Relay};
use holdline_switch::{Sources, Switch};
use holdline_transport::virtual_ip::{self, AddressMover};
use holdline_transport::{Tls, TlsFiles};
use holdline_trust::Revocations;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::context::TokioContext;

use crate::enroll::JoinState;
use crate::links::PeerLinks;
use crate::machine::Machine;
use crate::node_runner::NodeHandle;
use crate::options::{self, GROUP};
use crate::services::{self, ServiceParts};
use crate::sip::{self, SipTransports};
use crate::{NodeError, admin, contact_host, gossip, media};

/// The handles that are needed to supervise and stop a node.
#[derive(Debug)]
pub(crate) struct RunningNode {
    pub(crate) raft: RaftHandle,
    pub(crate) table: SharedTable,
    pub(crate) switch: Arc<Switch>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) revocations: Revocations,
    pub(crate) stopping: watch::Sender<bool>,
    pub(crate) handle: NodeHandle,
}

/// Creates and starts all components. Their tasks end when `runtime.halt` is cancelled.
pub(crate) async fn start<M: Machine>(
    machine: &M,
    runtime: &NodeRuntime,
    join_state: JoinState,
    timing: RaftTiming,
    metrics: &PrometheusHandle,
    relay: Option<Arc<dyn Relay>>,
    raft_threads: &Handle,
) -> Result<RunningNode, NodeError> {
    let NodeRuntime { config, tasks, halt, .. } = runtime;
    // Detect address conflicts before the data directory is touched.
    let incoming =
        TokioContext::new(machine.listen(config.cluster.rpc), raft_threads.clone()).await?;
    machine.check_sip(config)?;
    let mover = open_mover(config).await;

    let (data_dir, storage) = machine.open_storage(config, GROUP, tasks)?;
    let links = PeerLinks::new(machine, config)?;
    let raft_options = options::raft(runtime, join_state, &data_dir, links.connect.clone());
    let raft = RaftNode::start(raft_options, storage, tasks.clone(), halt.clone());
    let RaftNode { handle: raft, routes } = TokioContext::new(raft, raft_threads.clone()).await?;
    let forwarding = options::forwarding(config, links.connect_bulk(), &raft);
    let mut announcement = options::announcement(config)?;
    let (gossip, exit_notice) =
        gossip::start(machine, runtime, &raft, &announcement, &links.keyring).await?;

    let SipTransports { ports, tls, datagrams, streams } = sip::transports(machine, runtime)?;
    let resolver = sip::resolver(machine, runtime);
    contact_host::choose(&mut announcement.listeners, &tls, resolver.as_deref()).await;
    let locator = sip::locator(runtime, resolver);
    let mut loader = ConfigLoader::new(config, locator.has_dns(), raft.state());
    let active = watch::Sender::new(loader.load(None));
    let undelivered = ports.sockets().undelivered();
    let forwarder = Forwarder::new(forwarding, tasks.clone(), halt.clone());
    let replica = Replica::new(runtime, raft.clone(), forwarder.clone());
    let parts = ServiceParts {
        replica: replica.clone(),
        forwarder: forwarder.clone(),
        gossip: Arc::clone(&gossip),
        ports,
        locator,
        mover,
        config: active.subscribe(),
        announcement,
        disk: machine.space(&data_dir),
        media: media::parts(config, relay),
        recordings: machine.recordings(config),
        application: machine.simulated_application(),
    };
    let (services, recorder, switch) = services::start(runtime, parts)?;
    let switch = Arc::new(switch);
    let table = services.table.clone();

    let outbox = holdline_delivery::start(
        runtime,
        &replica,
        &services.config,
        &services.auth_tokens,
        machine.alarm_sender(),
    );
    let revocations = links.revocations();
    let stopping = watch::Sender::new(false);
    let parts = ControlParts {
        replica,
        services,
        switch: switch.clone(),
        outbox,
        forwarder,
        gossip,
        data_dir: Arc::new(data_dir),
        keyring: links.keyring.clone(),
        revocations: revocations.clone(),
        timing,
        sip_tls: tls,
        metrics: metrics.clone(),
        stopping: stopping.subscribe(),
    };
    let control = holdline_control::start(runtime, &parts, loader, active)?;

    let (service, nodes) = forward::service(&parts.forwarder);
    switch.receive(runtime, Sources { sockets: datagrams, undelivered, streams, nodes });
    let join_tokens = Arc::clone(&control.join_tokens);
    links.serve::<M>(runtime, incoming, routes.add_service(service), join_tokens, raft_threads);

    let watchdog = decline_lease_if_stalled(Arc::clone(&control.node), raft.lease());
    tasks.spawn_on(halt.clone().run_until_cancelled_owned(watchdog), raft_threads);
    let certificates = open_admin(machine, runtime, &control, &parts.sip_tls, &links).await?;
    let handle = NodeHandle { node: Arc::clone(&control.node), certificates, exit_notice };
    Ok(RunningNode { raft, table, switch, recorder, revocations, stopping, handle })
}

/// Creates the mover and releases this node's own virtual IPs, which a killed process may have left.
/// They would attract calls while the store opens, which can be slow or fail.
async fn open_mover(config: &Config) -> Arc<dyn AddressMover> {
    let sip = &config.sip;
    let mover = options::mover(&sip.virtual_ip);
    if matches!(DataDir::lock_for_reading(&config.node.data_dir), Err(DataDirError::InUse { .. })) {
        // The node is already running and needs its addresses. Opening the store reports that.
        return mover;
    }
    let listeners = sip.listeners.iter().map(|listener| &listener.addr);
    let own = listeners.chain(&sip.addresses).map(SocketAddr::ip).collect();
    virtual_ip::release_leftovers(mover.as_ref(), own).await;
    mover
}

/// Runs on Raft's threads, which would otherwise keep the lease of a node that serves no call.
async fn decline_lease_if_stalled(node: Arc<NodeMonitor>, lease: Lease) {
    loop {
        lease.set_loop_stalled(node.stalled().is_some());
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// Starts the admin server, and the alarms, which watch its certificate. Returns all certificates
/// that the node file names.
async fn open_admin(
    machine: &impl Machine,
    runtime: &NodeRuntime,
    control: &Arc<Control>,
    sip_tls: &Tls,
    links: &PeerLinks,
) -> Result<Vec<(Tls, TlsFiles)>, NodeError> {
    let config = &runtime.config;
    let of_cluster = links.certificate();
    let of_admin = match machine.started(control) {
        true => admin::start(runtime, Arc::clone(control), &links.keyring).await?,
        false => Vec::new(),
    };
    let watched = of_admin.iter().map(|(tls, files)| (files.certificate.clone(), tls.clone()));
    let watched = of_cluster.clone().into_iter().chain(watched).collect();
    holdline_control::start_alarms(runtime, control, watched, machine.watches_stalls());
    let certificates = [
        of_cluster.map(|(_, tls)| tls).zip(config.cluster.tls.clone()),
        config.sip.tls.clone().map(|files| (sip_tls.clone(), files)),
    ];
    Ok(certificates.into_iter().flatten().chain(of_admin).collect())
}
