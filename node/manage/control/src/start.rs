//! Creates the components of the control plane, and starts its background tasks.

use std::path::PathBuf;
use std::sync::Arc;

use holdline_cluster::forward::Forwarder;
use holdline_cluster::gossip::Gossip;
use holdline_cluster::ownership::PlanOptions;
use holdline_delivery::{Cursors, Outbox, Queues};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::switch_handle::SwitchHandle;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_storage::{DataDir, StateError};
use holdline_transport::Tls;
use holdline_trust::{ClusterKeyring, Revocations};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::watch;

use crate::access::AccessStore;
use crate::active_config::{self, ConfigLoader};
use crate::audit_trail::AuditTrail;
use crate::calls::Calls;
use crate::cdr_purge::CdrPurger;
use crate::components::Control;
use crate::configuration::{Configuration, Validator};
use crate::decks::Decks;
use crate::diagnostics::{Diagnostics, HostChecks, TestCalls};
use crate::formats;
use crate::health::alarms::{Reporter, Reviewer};
use crate::health::monitor::{
    ClusterMonitor, FailbackWatch, Listeners, LoadHistory, MemberChanges, NodeMonitor, TrunkMonitor,
};
use crate::health::rules::readiness::Readiness;
use crate::health::service::HealthMonitor;
use crate::join_tokens::JoinTokens;
use crate::key_rotation::KeyRotation;
use crate::leader::cdrs::{self, CdrMaintenance};
use crate::leader::{self, LeaderLoop};
use crate::membership::Membership;
use crate::peers::Peers;
use crate::raft_timing::RaftTiming;
use crate::services::Services;
use crate::tenants::Tenants;
use crate::trunks::Trunks;
use crate::{followers, initial_config, query_handlers, round_trips};

/// The components that the control plane is built on.
#[derive(Debug)]
pub struct ControlParts {
    pub replica: Replica,
    pub services: Services,
    pub switch: Arc<dyn SwitchHandle>,
    pub outbox: Outbox,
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
) -> Result<Arc<Control>, StateError> {
    let ControlParts { replica, services, switch, gossip, .. } = parts;
    let raft = &replica.raft;
    let NodeRuntime { clock, tasks, .. } = runtime;
    runtime.spawn(active_config::run(
        tasks.clone(),
        raft.clone(),
        Arc::clone(&services.protection),
        services.ports.clone(),
        loader,
        active,
    ));
    runtime.spawn(followers::revocations(parts.revocations.clone(), raft.state(), clock.clone()));
    runtime.spawn(followers::raft_pulse(raft.clone(), services.pulses.add("Raft")));
    let forwarder = parts.forwarder.clone();
    runtime.spawn(followers::forwarding_peers(forwarder, raft.leadership(), raft.detours()));
    let data_dir = Arc::clone(&parts.data_dir);
    let protection = Arc::clone(&services.protection);
    runtime.spawn(formats::follow(runtime.clone(), raft.state(), data_dir, protection));
    let timing = parts.timing.clone();
    runtime.spawn(round_trips::run(runtime.clone(), raft.clone(), gossip.broadcast(), timing));
    runtime.spawn(clock.clone().persist(runtime.config.node.data_dir.clone(), tasks.clone()));
    let me = runtime.config.node.id;
    runtime.spawn(crate::takeover_events::run(me, raft.clone(), clock.clone(), tasks.clone()));
    runtime.spawn(leader::replica_checks::run(replica.clone(), parts.forwarder.clone()));
    let rejected_moves = start_leader_tasks(runtime, parts);
    let control = Arc::new(components(runtime, parts, rejected_moves)?);
    runtime.spawn(leader::recordings::run(leader::recordings::RecordingMaintenance {
        replica: replica.clone(),
        active: services.config.clone(),
        recordings: services.recordings.clone(),
        undeleted: Arc::clone(&control.health.undeleted),
    }));
    let findings = Arc::clone(&control.health.recording_copies);
    runtime.spawn(control.membership.recordings.clone().run(findings));
    let findings = Arc::clone(&control.health.contested);
    runtime.spawn(crate::contested_addresses::run(replica.clone(), services.clone(), findings));
    runtime.spawn(crate::bans::run(replica.clone(), Arc::clone(&services.protection)));
    runtime.spawn(cdrs::run(CdrMaintenance {
        raft: raft.clone(),
        state: replica.state.clone(),
        clock: clock.clone(),
        tasks: tasks.clone(),
        purger: Arc::clone(&control.purger),
    }));
    runtime.spawn(Arc::clone(&control.purger).run());
    let load = Arc::clone(&control.load);
    runtime.spawn(followers::load(
        Arc::clone(gossip),
        raft.clone(),
        services.clone(),
        Arc::clone(switch),
        load,
        clock.clone(),
    ));
    query_handlers::serve(runtime, &parts.forwarder, &control, parts.outbox.clone());
    let configuration = Arc::clone(&control.configuration);
    runtime.spawn(initial_config::run(runtime.clone(), replica.clone(), configuration));
    Ok(control)
}

/// Starts the tasks of the alarms. `certificates` lists the certificates in use other than those for SIP. With
/// `watches_stalls`, the node reports its stalls, its CPU throttling and its CPU usage.
pub fn start_alarms(
    runtime: &NodeRuntime,
    control: &Control,
    certificates: Vec<(PathBuf, Tls)>,
    watches_stalls: bool,
) {
    let reporter = Reporter {
        replica: control.replica.clone(),
        services: control.services.clone(),
        switch: Arc::clone(&control.switch),
        node: Arc::clone(&control.node),
        cluster: Arc::clone(&control.cluster),
        trunks: Arc::clone(&control.trunks.monitor),
        listeners: Arc::clone(&control.listeners),
        certificates,
        watches_stalls,
    };
    runtime.spawn(reporter.run(control.alarm_report.clone()));
    let reviewer = Reviewer {
        replica: control.replica.clone(),
        config: control.services.config.clone(),
        health: Arc::clone(&control.health),
    };
    runtime.spawn(reviewer.run());
    runtime.spawn(
        Arc::clone(&control.load).run(Arc::clone(&control.services.protection), watches_stalls),
    );
    runtime.spawn(Arc::clone(&control.health).export_metrics());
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
        active: parts.services.config.clone(),
        plan: PlanOptions { failback_delay: config.cluster.failback_delay },
        raft: parts.replica.raft.clone(),
        state: parts.replica.state.clone(),
        view: parts.gossip.view(),
        progress: parts.switch.progress(),
        clock: clock.clone(),
        tasks: tasks.clone(),
    };
    runtime.spawn(leader::run(leader_loop, publish));
    rejected_moves
}

fn components(
    runtime: &NodeRuntime,
    parts: &ControlParts,
    rejected_moves: watch::Receiver<Option<String>>,
) -> Result<Control, StateError> {
    let ControlParts { replica, services, switch, forwarder, .. } = parts;
    let changes = MemberChanges::default();
    let cluster = Arc::new(cluster_monitor(runtime, parts, rejected_moves, changes.clone()));
    let peers = Peers {
        raft: replica.raft.clone(),
        forwarder: forwarder.clone(),
        cluster: Arc::clone(&cluster),
    };
    let listeners = Arc::new(listeners(parts));
    let trunks = Arc::new(trunks(parts, peers.clone()));
    let decks = Decks { replica: replica.clone(), config: services.config.clone() };
    let tenants = Arc::new(tenants(runtime, parts, peers.clone()));
    let access = AccessStore { replica: replica.clone() };
    let audit = AuditTrail::start(runtime, &replica.raft)?;
    let keys = KeyRotation::start(runtime, parts.keyring.clone(), &replica.raft, forwarder);
    Ok(Control {
        replica: replica.clone(),
        node_file: Arc::clone(&runtime.config),
        services: services.clone(),
        switch: Arc::clone(switch),
        data_dir: Arc::clone(&parts.data_dir),
        gossiped: parts.gossip.broadcast().remote(),
        stopping: parts.stopping.clone(),
        number_changes: Arc::default(),
        alarm_report: watch::Sender::default(),
        load: Arc::new(LoadHistory::new(replica.clock.clone(), parts.gossip.view())),
        node: Arc::new(node_monitor(runtime, parts, Arc::clone(&listeners))),
        health: Arc::new(health_monitor(parts, Arc::clone(&cluster))),
        configuration: Arc::new(configuration(runtime, parts, Arc::clone(&tenants), decks.clone())),
        membership: Membership {
            replica: replica.clone(),
            changes,
            recordings: crate::recording_copies::RecordingCopies {
                replica: replica.clone(),
                recordings: services.recordings.clone(),
            },
        },
        calls: Arc::new(Calls {
            replica: replica.clone(),
            access: access.clone(),
            forwarder: forwarder.clone(),
            table: services.table.clone(),
            switch: Arc::clone(switch),
        }),
        diagnostics: Arc::new(diagnostics(runtime, parts, &listeners, &trunks)),
        join_tokens: Arc::new(JoinTokens {
            replica: replica.clone(),
            node_file: Arc::clone(&runtime.config),
            access: access.clone(),
            audit: Arc::clone(&audit),
            keys: keys.clone(),
            cluster: Arc::clone(&cluster),
        }),
        purger: Arc::new(CdrPurger {
            replica: replica.clone(),
            obstacle: parking_lot::Mutex::default(),
        }),
        cursors: Cursors::new(replica.clone()),
        queues: Queues::new(replica.clone()),
        cluster,
        listeners,
        trunks,
        tenants,
        decks,
        peers,
        access,
        audit,
        keys,
    })
}

fn cluster_monitor(
    runtime: &NodeRuntime,
    parts: &ControlParts,
    rejected_moves: watch::Receiver<Option<String>>,
    changes: MemberChanges,
) -> ClusterMonitor {
    ClusterMonitor {
        name: runtime.config.cluster.name.as_str().into(),
        replica: parts.replica.clone(),
        view: parts.gossip.view(),
        gossiped: parts.gossip.broadcast().remote(),
        rejected_moves,
        timing: parts.timing.clone(),
        changes,
    }
}

fn node_monitor(
    runtime: &NodeRuntime,
    parts: &ControlParts,
    listeners: Arc<Listeners>,
) -> NodeMonitor {
    let services = &parts.services;
    NodeMonitor {
        replica: parts.replica.clone(),
        config: services.config.clone(),
        view: parts.gossip.view(),
        progress: parts.switch.progress(),
        listeners,
        names_looked_up: Arc::clone(&services.names_looked_up),
        data_dir: Arc::clone(&parts.data_dir),
        min_free_bytes: runtime.config.storage.min_free_bytes,
        fill: services.fill.clone(),
        stopping: parts.stopping.clone(),
        pulses: services.pulses.clone(),
        readiness: Readiness::default(),
        apply: Default::default(),
        failback: FailbackWatch::new(runtime.config.cluster.failback_delay),
    }
}

fn listeners(parts: &ControlParts) -> Listeners {
    Listeners {
        table: parts.services.table.clone(),
        ports: parts.services.ports.clone(),
        sip_tls: parts.sip_tls.clone(),
        config: parts.services.config.clone(),
    }
}

fn trunks(parts: &ControlParts, peers: Peers) -> Trunks {
    let monitor = TrunkMonitor {
        replica: parts.replica.clone(),
        config: parts.services.config.clone(),
        view: parts.switch.trunks(),
        locator: parts.services.locator.clone(),
    };
    Trunks { replica: parts.replica.clone(), monitor: Arc::new(monitor), peers }
}

fn health_monitor(parts: &ControlParts, cluster: Arc<ClusterMonitor>) -> HealthMonitor {
    HealthMonitor {
        replica: parts.replica.clone(),
        config: parts.services.config.clone(),
        forwarder: parts.forwarder.clone(),
        cluster,
        outbox: parts.outbox.clone(),
        cursors: Cursors::new(parts.replica.clone()),
        queues: Queues::new(parts.replica.clone()),
        customers: parking_lot::Mutex::default(),
        undeleted: Arc::default(),
        recording_copies: Arc::default(),
        contested: Arc::default(),
    }
}

fn tenants(runtime: &NodeRuntime, parts: &ControlParts, peers: Peers) -> Tenants {
    Tenants {
        replica: parts.replica.clone(),
        node_file: Arc::clone(&runtime.config),
        config: parts.services.config.clone(),
        peers,
        has_dns: parts.services.locator.has_dns(),
        committing: tokio::sync::Mutex::default(),
        pace: parking_lot::Mutex::default(),
    }
}

fn configuration(
    runtime: &NodeRuntime,
    parts: &ControlParts,
    tenants: Arc<Tenants>,
    decks: Decks,
) -> Configuration {
    let validator = Validator {
        peers: tenants.peers.clone(),
        node_file: Arc::clone(&runtime.config),
        config: parts.services.config.clone(),
        has_dns: parts.services.locator.has_dns(),
        tasks: runtime.tasks.clone(),
    };
    Configuration {
        replica: parts.replica.clone(),
        node_file: Arc::clone(&runtime.config),
        config: parts.services.config.clone(),
        forwarder: parts.forwarder.clone(),
        validator,
        tenants,
        decks,
    }
}

fn diagnostics(
    runtime: &NodeRuntime,
    parts: &ControlParts,
    listeners: &Arc<Listeners>,
    trunks: &Arc<Trunks>,
) -> Diagnostics {
    let ControlParts { replica, services, switch, .. } = parts;
    let host_checks = HostChecks {
        replica: replica.clone(),
        node_file: Arc::clone(&runtime.config),
        config: services.config.clone(),
        table: services.table.clone(),
        listeners: Arc::clone(listeners),
        trunks: Arc::clone(trunks),
        keyring: parts.keyring.clone(),
        reading: Arc::default(),
        last: tokio::sync::Mutex::default(),
    };
    Diagnostics {
        me: replica.node,
        raft: replica.raft.clone(),
        forwarder: parts.forwarder.clone(),
        metrics: parts.metrics.clone(),
        host_checks,
        test_calls: TestCalls::new(replica.clone(), services, Arc::clone(switch)),
    }
}
