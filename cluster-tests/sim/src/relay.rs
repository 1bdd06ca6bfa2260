//! A model of a node's media relay, which the production supervisor drives.
//!
//! It has no packets. Each worker keeps the sessions that it is sent, reports a latch at the address
//! in each peer's SDP, the quality of each leg and the digits of a caller in a menu, and crashes at the
//! end of a fixed lifetime.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroUsize;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use holdline_model::CallId;
use holdline_model::media::{Endpoint, Latch, MediaQuality, MediaReport, Observed, Session};
use holdline_relay::protocol::{FromRelay, RelayStatus, ToRelay};
use holdline_runtime::NodeRuntime;
use holdline_supervisor::{Relay, RelayLink};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::faults::Mutant;
use crate::menus::Menus;

const WORKERS: NonZeroUsize = NonZeroUsize::new(2).expect("it is not zero");
/// The capacity of each channel.
const QUEUE: usize = 4_096;
/// A worker crashes after this many seconds, which is too rarely to delay its restart.
const LIFETIME_S: u32 = 12;
const PACKETS_PER_SECOND: u64 = 50;
/// How often a worker looks for digits.
const KEYPAD_POLL: Duration = Duration::from_millis(100);
/// A new session still gets a digit that is this old, so a worker's restart loses none and may repeat one.
const DIGIT_LASTS_MS: u64 = 400;

/// The relay of one incarnation of a node.
#[derive(Debug)]
pub struct SimRelay {
    mutant: Option<Mutant>,
    menus: Arc<Menus>,
    /// Every run of a worker. One that has ended can no longer be upgraded.
    runs: Mutex<Vec<Weak<Mutex<Worker>>>>,
    /// Whether the node has been ready. Until then it need not know which addresses it holds.
    pub(crate) was_ready: AtomicBool,
}

impl SimRelay {
    #[must_use]
    pub fn new(mutant: Option<Mutant>, menus: Arc<Menus>) -> Self {
        Self { mutant, menus, runs: Mutex::default(), was_ready: AtomicBool::new(false) }
    }

    /// Returns the sessions of all running workers.
    #[must_use]
    pub fn sessions(&self) -> Vec<Session> {
        let mut sessions = Vec::new();
        for worker in self.runs.lock().iter().filter_map(Weak::upgrade) {
            sessions.extend(worker.lock().sessions.values().cloned());
        }
        sessions
    }
}

impl Relay for SimRelay {
    fn workers(&self) -> NonZeroUsize {
        WORKERS
    }

    fn connect(&self, runtime: &NodeRuntime, _worker: usize) -> io::Result<RelayLink> {
        let worker = Arc::new(Mutex::new(Worker {
            mutant: self.mutant,
            menus: Arc::clone(&self.menus),
            sessions: BTreeMap::new(),
            listened_until: BTreeMap::new(),
        }));
        self.runs.lock().push(Arc::downgrade(&worker));
        let (commands, to_worker) = mpsc::channel(QUEUE);
        let (from_worker, events) = mpsc::channel(QUEUE);
        runtime.spawn(run(worker, to_worker, from_worker).map(drop));
        Ok(RelayLink { commands, events })
    }
}

/// Runs a worker until it crashes. Returns `None` if the node drops the link first.
async fn run(
    worker: Arc<Mutex<Worker>>,
    mut commands: mpsc::Receiver<ToRelay>,
    events: mpsc::Sender<FromRelay>,
) -> Option<()> {
    for _ in 0..LIFETIME_S {
        let heartbeat = Instant::now() + Duration::from_secs(1);
        while Instant::now() < heartbeat {
            let poll_at = heartbeat.min(Instant::now() + KEYPAD_POLL);
            while let Ok(command) = timeout_at(poll_at, commands.recv()).await {
                let latches = worker.lock().handle(command?);
                send(&events, latches).await?;
            }
            let digits = worker.lock().digits();
            send(&events, digits).await?;
        }
        let periodic = worker.lock().heartbeat();
        send(&events, periodic).await?;
    }
    Some(())
}

async fn send(events: &mpsc::Sender<FromRelay>, all: Vec<FromRelay>) -> Option<()> {
    for event in all {
        events.send(event).await.ok()?;
    }
    Some(())
}

#[derive(Debug)]
struct Worker {
    mutant: Option<Mutant>,
    menus: Arc<Menus>,
    sessions: BTreeMap<CallId, Session>,
    /// The simulation time until which each call's digits have been reported.
    listened_until: BTreeMap<CallId, u64>,
}

impl Worker {
    fn handle(&mut self, command: ToRelay) -> Vec<FromRelay> {
        match (command, self.mutant) {
            (ToRelay::Put(_), Some(Mutant::RelayIgnoresSessions))
            | (ToRelay::Remove(_), Some(Mutant::RelayIgnoresRemovals)) => {}
            (ToRelay::Put(session), Some(Mutant::RelayIgnoresUpdates)) => {
                self.sessions.entry(session.call).or_insert(*session);
            }
            (ToRelay::Put(session), _) => {
                let latches = latches(&session);
                self.sessions.insert(session.call, *session);
                return latches;
            }
            (ToRelay::Remove(call), _) => _ = self.sessions.remove(&call),
            (ToRelay::Reserved(_), _) => {}
        }
        Vec::new()
    }

    /// Reports the new digits. Every worker with a call's session gets them, even a former holder's.
    fn digits(&mut self) -> Vec<FromRelay> {
        let now_ms = self.menus.now_ms();
        let before = std::mem::take(&mut self.listened_until);
        let mut reports = Vec::new();
        for (call, session) in &self.sessions {
            let source = session.endpoints.iter().find(|endpoint| endpoint.reports_digits);
            let Some(source) = source else { continue };
            let since = before.get(call).copied().unwrap_or(now_ms.saturating_sub(DIGIT_LASTS_MS));
            self.listened_until.insert(*call, now_ms);
            let digits = self.menus.pressed(*call, source.leg, &(since..now_ms)).into_iter();
            reports.extend(digits.filter_map(|digit| report(session, Observed::Pressed(digit))));
        }
        reports
    }

    fn heartbeat(&self) -> Vec<FromRelay> {
        let sessions = self.sessions.len() as u32;
        let status = FromRelay::Status(RelayStatus { sessions, ..RelayStatus::default() });
        self.sessions.values().filter_map(quality).chain([status]).collect()
    }
}

/// Returns whether a session contains the latch that the model reports for an endpoint.
pub(crate) fn is_latched(session: &Session, endpoint: &Endpoint) -> bool {
    let mut latches = session.learned.endpoints.iter().filter_map(|learned| learned.latch);
    latches.any(|latch| latch.path == endpoint.path)
}

fn latches(session: &Session) -> Vec<FromRelay> {
    let is_new = |endpoint: &&Endpoint| endpoint.remote.is_some() && !is_latched(session, endpoint);
    let latched = |endpoint: &Endpoint| {
        let latch =
            Latch { path: endpoint.path, rtp: endpoint.remote, rtcp: None, shows_nat: false };
        report(session, Observed::Latched { leg: endpoint.leg, stream: endpoint.stream, latch })
    };
    session.endpoints.iter().filter(is_new).filter_map(latched).collect()
}

/// Reports no time for the last packet, because the model does not know when a peer has hung up.
fn quality(session: &Session) -> Option<FromRelay> {
    let totals = MediaQuality { packets: PACKETS_PER_SECOND, ..MediaQuality::default() };
    let legs = session.endpoints.iter().map(|endpoint| (endpoint.leg, totals)).collect();
    report(session, Observed::Quality { legs, idle_ms: None })
}

/// The relay that a call is leaving reports nothing.
fn report(session: &Session, observed: Observed) -> Option<FromRelay> {
    let is_former = session.tunnel.as_ref().is_some_and(|tunnel| tunnel.is_former);
    let report = MediaReport { call: session.call, moves: session.moves, observed };
    (!is_former).then_some(FromRelay::Report(report))
}
