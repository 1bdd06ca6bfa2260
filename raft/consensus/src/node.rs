//! Starts a Raft node: storage, openraft, the network, the proposal writer and the lease tasks.

use std::sync::Arc;

use futures::future::BoxFuture;
use holdline_model::GroupId;
use holdline_rpc::ActiveFormat;
use holdline_storage::{LogStore, NumberFile, SnapshotStore, StateReader, StateStore};
use openraft::ConfigError;
use openraft::errors::RaftError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

use crate::applied::Publisher;
use crate::cdr_copies::CdrSurvey;
use crate::cdr_gaps::{self, GapFiller};
use crate::founding::Founding;
use crate::handle::{Eviction, Freshness, RaftHandle, RaftShared};
use crate::join::{self, Bootstrap, JoinService, Joining};
use crate::leadership::{self, Leadership, Participation, RaftObserver};
use crate::lease::{self, FailureDetector, Lease, LeaseTimes};
use crate::log_bound::bound_log;
use crate::max_lease::{self, MaxLease};
use crate::network::client::Network;
use crate::network::join_client::JoinClient;
use crate::network::paths::probe_paths;
use crate::network::peers::Peers;
use crate::options::{OptionsError, RaftOptions, RaftTuning};
use crate::placement::{self, HandoverRule, ProposalOrigins};
use crate::proposal::{EarlyCommits, ProposalCount, Proposals};
use crate::round_trips::{self, RoundTrips};
use crate::server::RaftService;
use crate::store::{Checkpoints, LogStorage, PendingSyncs, Snapshots, StateMachine, Waiters};
use crate::sync_history::SyncHistory;
use crate::types::TypeConfig;
use crate::{RaftInstance, clock, connectivity, elections, read, resign};

/// The opened on-disk stores of one group.
#[derive(Debug)]
pub struct Storage {
    /// The log and hard state.
    pub log: LogStore,
    /// The replicated state.
    pub state: StateStore,
    /// The snapshot directory.
    pub snapshots: SnapshotStore,
    /// The longest lease that may still be held, in milliseconds.
    pub lease: NumberFile,
    /// The ID of the cluster that the log belongs to.
    pub cluster_id: NumberFile,
}

/// A started Raft node.
pub struct RaftNode {
    pub handle: RaftHandle,
    /// The gRPC services. The node must serve them at its member address.
    pub routes: Routes,
}

/// Raft failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Options(#[from] OptionsError),
    #[error(
        "the state on disk belongs to Raft group {found}, but this node is configured for group {named}"
    )]
    OtherGroup { found: GroupId, named: GroupId },
    #[error("cannot read the state on disk")]
    State(#[source] Box<holdline_storage::StateError>),
    #[error("cannot read or write the lease file")]
    Lease(#[source] std::io::Error),
    #[error("cannot read or write the cluster ID")]
    ClusterId(#[source] std::io::Error),
    /// The log or the state is unreadable, or the two are inconsistent.
    #[error("cannot start Raft from the data on disk")]
    Storage(#[source] Box<RaftError<TypeConfig, ConfigError>>),
}

impl RaftNode {
    /// Starts a Raft node from the data on disk. A node without data does not participate until it
    /// has been invited to a new cluster or admitted (see `join`). Tasks run on `tasks` until `cancel` is
    /// triggered; openraft's own tasks end with [`RaftHandle::shutdown`]. All of them stay on the
    /// runtime that polls this future, which should run nothing else.
    ///
    /// # Errors
    /// See [`StartError`]. No task is running in that case.
    #[inline(never)]
    pub fn start(
        options: RaftOptions,
        storage: Storage,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed so that openraft is compiled once, in this crate, rather than in every binary that
        // awaits this future.
        Box::pin(Self::open(options, storage, tasks, cancel))
    }

    async fn open(
        options: RaftOptions,
        storage: Storage,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> Result<Self, StartError> {
        options.validate()?;
        let config = Arc::new(options.tuning.config(&options.name, options.group)?);
        let found = storage.state.group();
        let named = options.group;
        if found != named {
            return Err(StartError::OtherGroup { found, named });
        }
        let is_empty = is_empty(&storage);
        let state = Arc::new(storage.state);
        let reader = state.reader();
        let checkpoints =
            Checkpoints::new(Arc::clone(&state), options.node, &options.tuning, tasks.clone());
        let is_admitted = options.cluster.get().is_some();
        let in_state = reader.cluster().map(|record| record.cluster);
        let founding =
            Founding::open(&options, storage.cluster_id, is_empty, in_state, tasks.clone())
                .map_err(StartError::ClusterId)?;
        let max_lease = MaxLease::open(options.tuning.lease, storage.lease, clock::now())
            .map_err(StartError::Lease)?;
        let peers = Peers::new(&options, active_format(&reader), max_lease);
        let snapshots = Snapshots::new(storage.snapshots, options.group, tasks.clone());
        let applied = Publisher::default();
        let pending = PendingSyncs::default();
        let log = storage.log;
        let kept = Arc::clone(&state);
        let waiters = Waiters::new(options.node);
        let written =
            LogStorage::new(log.clone(), kept, tasks.clone(), pending.clone(), waiters.clone());
        let machine = StateMachine::new(state, snapshots.clone(), applied.clone(), waiters.clone());
        let network = Network::new(peers.clone(), snapshots.clone());
        let raft = RaftInstance::build(options.node, config, network, written, machine)
            .await
            .map_err(|error| StartError::Storage(Box::new(error)))?;
        // Do not start elections before this node participates.
        raft.runtime_config().elect(false);
        raft.run();
        let parts = RaftParts {
            raft,
            peers,
            snapshots,
            checkpoints,
            reader,
            pending,
            log,
            founding,
            tasks,
            cancel,
        };
        let (handle, routes) = parts.assemble(&options, is_admitted, applied, waiters);
        Ok(Self { handle, routes })
    }
}

/// The components from which the tasks are built.
struct RaftParts {
    raft: RaftInstance,
    peers: Peers,
    snapshots: Snapshots,
    checkpoints: Checkpoints,
    reader: holdline_storage::StateReader,
    pending: PendingSyncs,
    log: LogStore,
    founding: Founding,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl RaftParts {
    /// Starts the tasks that surround openraft.
    fn assemble(
        self,
        options: &RaftOptions,
        is_admitted: bool,
        applied: Publisher,
        waiters: Waiters,
    ) -> (RaftHandle, Routes) {
        let Self { raft, peers, reader, pending, log, founding, tasks, cancel, .. } = self;
        let tuning = &options.tuning;
        let observer = RaftObserver::new(&raft);
        let (publish, leadership) = watch::channel(Leadership::default());
        let rules = LeaseTimes::of(tuning);
        let failure_detector = FailureDetector::new(rules, peers.max_lease().clone(), clock::now());
        let early = EarlyCommits::new(
            &raft,
            waiters,
            pending.clone(),
            tuning.early_commit_wait,
            tasks.clone(),
        );
        let early = Arc::new(early);
        let lease = Lease::new(pending, rules.applies_within());
        let proposed = ProposalCount::default();
        let origins = ProposalOrigins::default();
        let participation = Participation::default();
        let (evict, evicted) = watch::channel(None);
        tasks.spawn(leadership::follow(
            observer.clone(),
            participation.clone(),
            publish,
            cancel.clone(),
        ));
        tasks.spawn(lease::renew(
            lease.clone(),
            peers.clone(),
            observer.clone(),
            failure_detector.clone(),
            leadership.clone(),
            proposed.clone(),
            cancel.clone(),
        ));
        tasks.spawn(max_lease::tidy(peers.max_lease().clone(), tasks.clone(), cancel.clone()));
        tasks.spawn(lease::watch_nodes(
            failure_detector.clone(),
            lease.clone(),
            peers.clone(),
            observer.clone(),
            leadership.clone(),
            cancel.clone(),
        ));
        let proposals = Proposals::start(
            &raft,
            &peers,
            &leadership,
            Arc::clone(&early),
            proposed.clone(),
            &tasks,
            &cancel,
        );
        let shared = RaftShared {
            cdr_survey: CdrSurvey::new(peers.clone(), observer.clone(), reader.clone()),
            raft,
            peers,
            observer,
            leadership: leadership.clone(),
            lease,
            failure_detector,
            exit_received: tokio::sync::Notify::new(),
            proposals,
            early,
            reader,
            log: log.clone(),
            applied,
            changing: tokio::sync::Mutex::default(),
            wall: options.wall.clone(),
            participation: participation.clone(),
            founding,
            evicted,
            sync_history: SyncHistory::default(),
            fresh: Freshness::default(),
            round_trips: RoundTrips::default(),
            detours: watch::Sender::default(),
            snapshots: self.snapshots,
            checkpoints: self.checkpoints,
        };
        let handle = RaftHandle { shared: Arc::new(shared) };
        let server = RaftService::new(&handle, origins.clone(), tasks.clone());
        let join_service =
            JoinService { handle: handle.clone(), participation, wall: options.wall.clone() };
        let routes =
            server.routes(join_service, &options.secret, active_format(&handle.shared.reader));
        start_monitors(&handle, &leadership, &tasks, &cancel);
        leader_affinity(tuning, &handle, proposed, origins, &tasks, &cancel);
        let join_tasks = JoinTasks { handle: handle.clone(), log, evict };
        join_tasks.start(options, is_admitted, &tasks, cancel);
        (handle, routes)
    }
}

/// Starts the leader placement task, if it is enabled.
fn leader_affinity(
    tuning: &RaftTuning,
    handle: &RaftHandle,
    proposed: ProposalCount,
    origins: ProposalOrigins,
    tasks: &TaskTracker,
    cancel: &CancellationToken,
) {
    if tuning.leader_affinity {
        let far = HandoverRule {
            above: tuning.leader_affinity_min_rtt,
            after: tuning.leader_affinity_delay,
            report_interval: tuning.lease_renew,
        };
        let handle = handle.clone();
        let cancel = cancel.clone();
        tasks.spawn(placement::leader_affinity(handle, proposed, origins, far, cancel));
    }
}

/// Starts the tasks that permit elections, measure round trips, write checkpoints, bound the log,
/// count and fetch CDRs, detect impairments, make an impaired leader step down, and track the horizon
/// and staleness.
fn start_monitors(
    handle: &RaftHandle,
    leadership: &watch::Receiver<Leadership>,
    tasks: &TaskTracker,
    cancel: &CancellationToken,
) {
    tasks.spawn(cancel.clone().run_until_cancelled_owned(elections::run(handle.clone())));
    tasks.spawn(round_trips::measure(
        handle.shared.round_trips.clone(),
        handle.shared.peers.clone(),
        leadership.clone(),
        cancel.clone(),
    ));
    let checkpoints = handle.shared.checkpoints.clone().run(handle.shared.snapshots.clone());
    tasks.spawn(cancel.clone().run_until_cancelled_owned(checkpoints));
    let bound = bound_log(handle.clone(), tasks.clone());
    tasks.spawn(cancel.clone().run_until_cancelled_owned(bound));
    let shared = Arc::clone(&handle.shared);
    let survey = async move { shared.cdr_survey.watch().await };
    tasks.spawn(cancel.clone().run_until_cancelled_owned(survey));
    let filler = GapFiller {
        handle: handle.clone(),
        peers: handle.shared.peers.clone(),
        leadership: leadership.clone(),
        tasks: tasks.clone(),
    };
    tasks.spawn(cdr_gaps::fill(filler, cancel.clone()));
    let RaftShared { peers, observer, .. } = &*handle.shared;
    tasks.spawn(peers.horizon().clone().track(observer.clone(), cancel.clone()));
    tasks.spawn(probe_paths(peers.clone(), leadership.clone(), cancel.clone()));
    let probes = connectivity::probe_members(handle.clone());
    tasks.spawn(cancel.clone().run_until_cancelled_owned(probes));
    let transfers = connectivity::avoid_broken_paths(handle.clone());
    tasks.spawn(cancel.clone().run_until_cancelled_owned(transfers));
    tasks.spawn(resign::log_impairment(handle.clone(), cancel.clone()));
    tasks.spawn(resign::resign(handle.clone(), cancel.clone()));
    tasks.spawn(read::watch_freshness(handle.clone(), leadership.clone(), cancel.clone()));
}

/// The dependencies of the tasks that decide whether this node may participate.
struct JoinTasks {
    handle: RaftHandle,
    log: LogStore,
    evict: watch::Sender<Option<Eviction>>,
}

impl JoinTasks {
    /// Starts the tasks that gain permission to participate, report this node's sync count, and
    /// detect its removal.
    fn start(
        self,
        options: &RaftOptions,
        is_admitted: bool,
        tasks: &TaskTracker,
        cancel: CancellationToken,
    ) {
        let bootstrap = self.bootstrap(options);
        tasks.spawn(async move {
            let attended = async {
                match bootstrap.handle.cluster_id().get() {
                    Some(_) if is_admitted => bootstrap.handle.participate(),
                    Some(_) => join::detect_rollback(&bootstrap).await,
                    None => join::enter(&bootstrap).await,
                }
                bootstrap.participation.opened().await;
                join::report_sync_count(&bootstrap).await;
            };
            // This is polled first, so that it sees the log before any entry is accepted.
            let elections = join::enable_elections(&bootstrap);
            let all = futures::future::join3(elections, attended, join::watch(&bootstrap));
            cancel.run_until_cancelled(all).await;
        });
    }

    fn bootstrap(&self, options: &RaftOptions) -> Bootstrap {
        let shared = &self.handle.shared;
        let connect = options.connect.clone();
        let tuning = options.tuning.clone();
        let join_client =
            JoinClient::new(&options.secret, options.cluster.clone(), connect, tuning);
        Bootstrap {
            me: options.node,
            members: options.members.clone(),
            seeds: options.seeds.clone(),
            joining: Joining {
                cluster: Some(options.name.clone()),
                node: Some(options.node),
                is_rejoin: true,
                had_store: false,
                rpc: options.member.rpc.clone(),
                pop: options.member.pop.clone(),
                role: options.member.role,
            },
            join_client,
            wall: options.wall.clone(),
            participation: shared.participation.clone(),
            handle: self.handle.clone(),
            observer: shared.observer.clone(),
            peers: shared.peers.clone(),
            log: self.log.clone(),
            evicted: self.evict.clone(),
        }
    }
}

/// Returns whether the disk holds no log, vote or state.
fn is_empty(storage: &Storage) -> bool {
    let has_log = storage.log.last_index().is_some() || storage.log.vote().is_some();
    storage.state.applied().is_none() && !has_log
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("handle", &self.handle).finish_non_exhaustive()
    }
}

/// Returns a provider of the format version of this node's state.
fn active_format(state: &StateReader) -> ActiveFormat {
    let state = state.clone();
    ActiveFormat::new(move || state.format())
}
