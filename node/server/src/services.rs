//! Starts the services that the switch and management stand on, and then the switch.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdline_cluster::forward::Forwarder;
use holdline_cluster::gossip::Gossip;
use holdline_control::Services;
use holdline_history::stats::StatsService;
use holdline_history::stats::rejected::RejectedCalls;
use holdline_history::traces::Traces;
use holdline_model::NodeUp;
use holdline_protect::ProtectionParts;
use holdline_recording::{Directory, Recordings, RecordingsParts};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::applications::{Applications, SimulatedApplication};
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::names::{self, KnownNames};
use holdline_runtime::pulse::Pulses;
use holdline_runtime::table::SharedTable;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_storage::Space;
use holdline_supervisor::{ClusterHandles, MediaParts, Recorder, TrunkAddresses, live_nodes};
use holdline_switch::{Switch, SwitchParts};
use holdline_transport::Ports;
use holdline_transport::dns::Locator;
use holdline_transport::virtual_ip::AddressMover;
use tokio::sync::watch;

use crate::keys;

/// What the services are built on.
#[derive(Debug)]
pub(crate) struct ServiceParts {
    pub(crate) replica: Replica,
    pub(crate) forwarder: Forwarder,
    pub(crate) gossip: Arc<Gossip>,
    pub(crate) ports: Ports,
    pub(crate) locator: Locator,
    pub(crate) mover: Arc<dyn AddressMover>,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    /// The entry that announces this incarnation of the node.
    pub(crate) announcement: NodeUp,
    /// The data disk, or `None` if it cannot fill up.
    pub(crate) disk: Option<Space>,
    pub(crate) media: Option<MediaParts>,
    /// Where this node stores recordings unless a bucket is configured.
    pub(crate) recordings: Arc<dyn Directory>,
    /// Set only in the simulation.
    pub(crate) application: Option<Arc<dyn SimulatedApplication>>,
}

/// Starts all tasks except the switch's dispatcher.
pub(crate) fn start(
    runtime: &NodeRuntime,
    parts: ServiceParts,
) -> Result<(Services, Arc<Recorder>, Switch), getrandom::Error> {
    let services = start_services(runtime, &parts)?;
    let ServiceParts { replica, forwarder, config, announcement, media, .. } = parts;
    let probed = media.as_ref().map(|_| config.clone());
    let recorder = Recorder::start(runtime, replica.clone(), services.recordings.clone(), probed);
    let rejected = RejectedCalls::start(runtime, replica.clone(), &announcement, config.clone());
    let (in_use, media_addresses) = watch::channel(BTreeSet::new());
    if let Some(media) = &media {
        let cluster = ClusterHandles {
            replica: replica.clone(),
            forwarder: forwarder.clone(),
            recorder: Arc::clone(&recorder),
        };
        let names = KnownNames(services.locator.clone());
        let trunks = TrunkAddresses { config: config.clone(), names };
        let health = Arc::clone(&services.media);
        holdline_supervisor::start(runtime, &cluster, &announcement, media, trunks, health, in_use);
    }
    let parts = SwitchParts {
        replica,
        forwarder,
        gossip: parts.gossip,
        ports: parts.ports,
        locator: parts.locator,
        mover: parts.mover,
        config,
        announcement,
        nonce_key: keys::nonce_key(&runtime.config.cluster.key),
        table: services.table.clone(),
        pulses: services.pulses.clone(),
        protection: Arc::clone(&services.protection),
        traces: Arc::clone(&services.traces),
        rejected,
        applications: Arc::clone(&services.applications),
        relay: media,
        media: Arc::clone(&services.media),
        media_addresses,
        recordings: services.recordings.clone(),
    };
    Ok((services, recorder, Switch::start(runtime, &parts)?))
}

fn start_services(
    runtime: &NodeRuntime,
    parts: &ServiceParts,
) -> Result<Services, getrandom::Error> {
    let ServiceParts { replica, gossip, ports, locator, config, .. } = parts;
    let active = Arc::clone(&config.borrow());
    let protection = ProtectionParts {
        replica,
        gossip,
        ports,
        active: &active,
        incarnation: parts.announcement.incarnation,
        nonce_key: keys::nonce_key(&runtime.config.cluster.key),
    };
    let protection = holdline_protect::start(runtime, protection)?;
    protection.install(&active);
    active.install(ports);
    let guard = |space| holdline_protect::guard_disk(runtime, &protection, space);
    let fill = parts.disk.clone().map(guard);
    let auth_tokens = AuthTokens::new(runtime, replica.clone());
    let applications = Applications::new(
        config.clone(),
        runtime.clock.clone(),
        auth_tokens.clone(),
        parts.application.clone(),
        runtime.config.speech.transcription.is_some(),
    );
    let names_looked_up = Arc::default();
    let looked_up = Arc::clone(&names_looked_up);
    let halt = runtime.halt.clone();
    runtime.tasks.spawn(names::follow(locator.clone(), config.clone(), looked_up, halt));
    Ok(Services {
        config: config.clone(),
        table: SharedTable::default(),
        ports: ports.clone(),
        locator: locator.clone(),
        names_looked_up,
        pulses: Pulses::default(),
        protection,
        traces: Traces::start(runtime, replica.state.clone(), config.clone(), fill.clone()),
        fill,
        stats: StatsService::start(runtime, replica.state.clone(), config.clone()),
        auth_tokens,
        applications: Arc::new(applications),
        media: Arc::default(),
        relay: parts.media.as_ref().map(|media| Arc::clone(&media.relay)),
        recordings: recordings(runtime, parts),
    })
}

fn recordings(runtime: &NodeRuntime, parts: &ServiceParts) -> Recordings {
    let active = parts.config.clone();
    let view = parts.gossip.view();
    let state = parts.replica.state.clone();
    Recordings::new(RecordingsParts {
        live: Box::new(move || live_nodes(&state, &view.borrow())),
        config: Arc::clone(&runtime.config),
        shared: Box::new(move || Arc::clone(&active.borrow().shared)),
        directory: Arc::clone(&parts.recordings),
        forwarder: parts.forwarder.clone(),
        tasks: runtime.tasks.clone(),
    })
}
