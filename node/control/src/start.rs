//! Starts the background tasks of the control plane and builds the backend of the admin API.

use std::sync::Arc;

use holdline_cluster::forward::Forwarder;
use holdline_cluster::gossip::Gossip;
use holdline_cluster::ownership::PlanOptions;
use holdline_raft::RaftHandle;
use holdline_storage::{DataDir, StateError};
use holdline_switch::Switch;
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::runtime::NodeRuntime;
use holdline_transport::Tls;
use holdline_trust::{ClusterKeyring, Revocations};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::watch;

use crate::active_config::{self, ConfigLoader};
use crate::admin_backend::api::{NodeApi, NodeHandles};
use crate::admin_backend::diagnostics::Diagnostics;
use crate::admin_backend::member_changes::MemberChanges;
use crate::audit_trail::AuditTrail;
use crate::key_rotation::KeyRotation;
use crate::leader::cdrs::{self, CdrMaintenance};
use crate::leader::{self, LeaderLoop, formats};
use crate::raft_timing::RaftTiming;
use crate::{followers, initial_config, query_handlers, round_trips};

/// The components that the control plane is built on.
#[derive(Debug)]
pub struct ControlParts {
    pub raft: RaftHandle,
    pub switch: Switch,
    pub forwarder: Forwarder,
    pub gossip: Arc<Gossip>,
    pub data_dir: Arc<DataDir>,
    pub keyring: ClusterKeyring,
    pub revocations: Revocations,
    pub timing: RaftTiming,
    /// This node's SIP certificates.
    pub sip_tls: Tls,
    pub metrics: PrometheusHandle,
    /// Becomes true when a graceful shutdown begins.
    pub stopping: watch::Receiver<bool>,
}

/// Starts every task except the alarms, which need the admin server's certificate. `loader` has
/// loaded the version in `active`, which the switch watches.
///
/// # Errors
/// Fails if the audit spool cannot be read.
pub fn start(
    runtime: &NodeRuntime,
    parts: &ControlParts,
    loader: ConfigLoader,
    active: watch::Sender<Arc<ActiveConfig>>,
) -> Result<Arc<NodeApi>, StateError> {
    let ControlParts { raft, switch, gossip, .. } = parts;
    let NodeRuntime { clock, tasks, .. } = runtime;
    runtime.spawn(active_config::run(tasks.clone(), raft.clone(), switch.clone(), loader, active));
    runtime.spawn(followers::load(Arc::clone(gossip), raft.clone(), switch.clone()));
    runtime.spawn(followers::revocations(parts.revocations.clone(), raft.state(), clock.clone()));
    runtime.spawn(followers::raft_pulse(raft.clone(), switch.pulses.add("Raft")));
    let forwarder = parts.forwarder.clone();
    runtime.spawn(followers::forwarding_peers(forwarder, raft.leadership(), raft.detours()));
    let (data_dir, protection) = (Arc::clone(&parts.data_dir), Arc::clone(&switch.protection));
    runtime.spawn(formats::follow(runtime.clone(), raft.state(), data_dir, protection));
    let timing = parts.timing.clone();
    runtime.spawn(round_trips::run(runtime.clone(), raft.clone(), gossip.broadcast(), timing));
    runtime.spawn(clock.clone().persist(runtime.config.node.data_dir.clone(), tasks.clone()));
    let me = runtime.config.node.id;
    runtime.spawn(crate::suspended_calls::run(me, raft.state(), switch.shards.clone()));
    runtime.spawn(crate::takeover_events::run(me, raft.clone(), clock.clone(), tasks.clone()));
    let rejected_moves = start_leader_tasks(runtime, parts);
    let api = Arc::new(backend(runtime, parts, rejected_moves)?);
    query_handlers::serve(&api);
    crate::sinks::start(runtime, &api);
    crate::webhooks::start(runtime, &api);
    runtime.spawn(initial_config::run(runtime.clone(), Arc::clone(&api)));
    Ok(api)
}

/// Returns a channel that carries the reason why slot moves are rejected while this node leads.
fn start_leader_tasks(
    runtime: &NodeRuntime,
    parts: &ControlParts,
) -> watch::Receiver<Option<String>> {
    let NodeRuntime { config, clock, tasks, .. } = runtime;
    let (publish, rejected_moves) = watch::channel(None);
    let leader_loop = LeaderLoop {
        me: config.node.id,
        config: Arc::clone(config),
        plan: PlanOptions { failback_delay: config.cluster.failback_delay },
        raft: parts.raft.clone(),
        state: parts.raft.state(),
        view: parts.gossip.view(),
        clock: clock.clone(),
        tasks: tasks.clone(),
    };
    runtime.spawn(leader::run(leader_loop, publish));
    runtime.spawn(cdrs::run(CdrMaintenance {
        raft: parts.raft.clone(),
        state: parts.raft.state(),
        clock: clock.clone(),
        tasks: tasks.clone(),
    }));
    rejected_moves
}

fn backend(
    runtime: &NodeRuntime,
    parts: &ControlParts,
    rejected_moves: watch::Receiver<Option<String>>,
) -> Result<NodeApi, StateError> {
    let ControlParts { raft, switch, gossip, .. } = parts;
    let NodeRuntime { config, clock, tasks, .. } = runtime;
    let forwarder = &parts.forwarder;
    let handles = NodeHandles {
        audit: AuditTrail::start(runtime, raft)?,
        me: config.node.id,
        pop: config.node.pop.clone(),
        cluster: config.cluster.name.as_str().into(),
        min_free_bytes: config.storage.min_free_bytes,
        raft: raft.clone(),
        state: raft.state(),
        clock: clock.clone(),
        forwarder: forwarder.clone(),
        tasks: tasks.clone(),
        shards: switch.shards.clone(),
        traces: Arc::clone(&switch.traces),
        keys: KeyRotation::start(runtime, parts.keyring.clone(), raft, forwarder),
        auth_tokens: switch.auth_tokens.clone(),
        diagnostics: Diagnostics::new(parts.metrics.clone()),
        outbox: crate::outbox::Outbox::default(),
        alarm_report: watch::Sender::default(),
        data_dir: Arc::clone(&parts.data_dir),
        fill: switch.fill.clone(),
        progress: switch.progress.clone(),
        stopping: parts.stopping.clone(),
        rejected_moves,
        view: gossip.view(),
        trunk_view: switch.trunks.clone(),
        config: switch.config.clone(),
        node_config: Arc::clone(config),
        locator: switch.locator.clone(),
        readiness: Arc::default(),
        pulses: switch.pulses.clone(),
        names_looked_up: Arc::clone(&switch.names_looked_up),
        protection: Arc::clone(&switch.protection),
        push: Arc::clone(&switch.push),
        applications: Arc::clone(&switch.applications),
        media: Arc::clone(&switch.media),
        gossiped: gossip.broadcast().remote(),
        changes: MemberChanges::default(),
        number_changes: tokio::sync::Mutex::default(),
        stats: Arc::clone(&switch.stats),
        timing: parts.timing.clone(),
        table: switch.table().clone(),
        ports: switch.ports().clone(),
        sip_tls: parts.sip_tls.clone(),
    };
    Ok(NodeApi { handles: Box::new(handles) })
}
