//! Passes each disk write and SIP datagram to the invariants as it happens, and collects
//! violations.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_peer::UaMessage;
use holdline_peer::check::{CommitFirst, at_first_address};
use holdline_raft::applied_index;
use holdline_storage::{LogStore, StateReader};
use parking_lot::Mutex;

use crate::config;
use crate::disk::{DiskObserver, StateHash};
use crate::invariants::committed::Committed;
use crate::invariants::sequence::Sequence;
use crate::net::{HostId, Tap};
use crate::sites::Layout;

/// A handle to the checker. Clones share its state.
#[derive(Clone, Debug)]
pub struct Checker(Arc<Mutex<CheckerState>>);

#[derive(Debug)]
struct CheckerState {
    committed: Committed,
    commit_first: CommitFirst,
    sequence: Sequence,
    violations: Vec<String>,
    /// Whether commits are hidden from `commit_first`.
    commits_hidden: bool,
    /// The state that each node opened last.
    watched: BTreeMap<HostId, Watched>,
    /// The number of restarts from a checkpoint that lacked entries which the node had applied.
    replays: usize,
}

#[derive(Debug)]
struct Watched {
    state: StateReader,
    /// The applied mark that was checked last.
    mark: Option<Vec<u8>>,
    /// When its calls are compared next.
    compare_at_ms: u64,
}

impl CheckerState {
    /// Checks the entries that a node has applied since the last call.
    fn observe(&mut self, host: HostId) {
        let Some(watched) = self.watched.get_mut(&host) else { return };
        let Some(mark) = watched.state.applied() else { return };
        if watched.mark.as_ref() != Some(&mark) {
            watched.mark = Some(mark.clone());
            self.applied(host, &mark);
        }
    }

    fn applied(&mut self, host: HostId, mark: &[u8]) {
        match self.committed.applied(host, mark) {
            Ok(_) if self.commits_hidden => {}
            Ok(accepted) => {
                for (command, reply) in &accepted {
                    if let Some(command) = command.call() {
                        self.commit_first.commit(command, reply);
                    }
                }
            }
            Err(violation) => self.violations.push(violation),
        }
    }
}

impl Checker {
    /// Creates a checker for a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// Fails if the reference state cannot be created.
    pub fn new(nodes: usize) -> anyhow::Result<Self> {
        let state = CheckerState {
            committed: Committed::new(nodes)?,
            commit_first: CommitFirst::default(),
            sequence: Sequence::default(),
            violations: Vec::new(),
            commits_hidden: false,
            watched: BTreeMap::new(),
            replays: 0,
        };
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    /// Hides commits from the commit-first invariant, so that every message appears premature. This
    /// tests the invariant itself.
    pub fn hide_commits(&self) {
        self.0.lock().commits_hidden = true;
    }

    /// Records a violation that was detected elsewhere.
    pub fn report(&self, violation: String) {
        self.0.lock().violations.push(violation);
    }

    /// Returns the violations so far.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        self.0.lock().violations.clone()
    }

    /// Returns the reference state, at the highest index that any node has applied.
    #[must_use]
    pub fn state(&self) -> StateReader {
        self.0.lock().committed.reader()
    }

    /// Returns the charges of the tenant that pays for its calls.
    #[must_use]
    pub fn charges(&self) -> super::balance::Charges {
        self.0.lock().committed.charges.clone()
    }

    /// Returns the number of admissions that reached the log after they had expired.
    #[must_use]
    pub fn expired_admissions(&self) -> usize {
        self.0.lock().committed.expired_admissions
    }

    /// Returns the highest index that any node has applied.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.0.lock().committed.index()
    }

    /// Returns the index of the last entry that is durable on a node.
    #[must_use]
    pub fn last_durable(&self, host: HostId) -> Option<u64> {
        self.0.lock().committed.last_durable(host)
    }

    /// Returns the number of voters, or `None` during a membership change.
    #[must_use]
    pub fn voters(&self) -> Option<usize> {
        match self.0.lock().committed.voters.as_slice() {
            [voters] => Some(voters.len()),
            _ => None,
        }
    }

    /// Returns the number of restarts that began at a checkpoint and had to replay entries.
    #[must_use]
    pub fn replays(&self) -> usize {
        self.0.lock().replays
    }

    /// Compares the calls in the memory of each node with the reference: as soon as it has caught up
    /// after its start, and periodically from then on.
    pub fn compare_calls(&self, now_ms: u64) {
        let mut state = self.0.lock();
        let CheckerState { committed, watched, violations, .. } = &mut *state;
        for (host, node) in watched.iter_mut().filter(|(_, node)| node.compare_at_ms <= now_ms) {
            if node.mark.is_some() && node.mark == committed.reader().applied() {
                node.compare_at_ms = now_ms + COMPARE_EVERY_MS;
                violations.extend(committed.compare_calls(*host, &node.state));
            }
        }
    }

    /// Drops the nodes' states and logs, whose disks refer to this checker.
    pub fn forget_nodes(&self) {
        let mut state = self.0.lock();
        state.watched.clear();
        state.committed.logs.clear();
    }
}

impl DiskObserver for Checker {
    fn durable(&self, host: HostId, index: u64, entry: &Bytes) {
        self.0.lock().committed.durable(host, index, entry);
    }

    fn removed(&self, host: HostId, from: u64, to: u64, purged: bool) {
        let mut state = self.0.lock();
        let violation = state.committed.removed(host, from, to, purged);
        state.violations.extend(violation);
    }

    fn stored(&self, host: HostId, mark: &[u8], hash: StateHash) {
        let mut state = self.0.lock();
        state.applied(host, mark);
        let violation = state.committed.compare_tables(host, mark, hash);
        state.violations.extend(violation);
    }

    fn published_early(&self, host: HostId) {
        let violation =
            format!("committed: {host} published a snapshot before it had flushed its checkpoint");
        self.0.lock().violations.push(violation);
    }

    fn opened(&self, host: HostId, state: StateReader, log: LogStore) {
        let index = |state: &StateReader| applied_index(&state.applied()?).ok();
        let checkpoint = index(&state);
        let mut checker = self.0.lock();
        checker.committed.logs.insert(host, log);
        let before = checker.watched.insert(host, Watched { state, mark: None, compare_at_ms: 0 });
        let applied = before.and_then(|before| index(&before.state));
        checker.replays += usize::from(checkpoint.is_some() && checkpoint < applied);
    }

    fn observe(&self, host: HostId) {
        self.0.lock().observe(host);
    }
}

/// The interval at which the calls of a node are compared.
const COMPARE_EVERY_MS: u64 = 500;

/// Attaches the checker to the network.
#[derive(Debug)]
pub struct WireTap {
    pub checker: Checker,
    pub layout: Layout,
}

impl WireTap {
    fn out_of_scope(&self, host: HostId, what: &str, address: SocketAddr) -> Option<String> {
        let can_hold =
            config::sip_node(address).is_some_and(|node| self.layout.can_hold(host.0, node));
        (!can_hold).then(|| format!("scope: {what} {address}, which it cannot hold"))
    }
}

impl Tap for WireTap {
    fn bound(&mut self, at_us: u64, host: HostId, address: SocketAddr) {
        if let Some(violation) = self.out_of_scope(host, "bound", address) {
            self.checker.report(format!("{} ms: {host}: {violation}", at_us / 1000));
        }
    }

    fn sent(&mut self, at_us: u64, host: HostId, from: SocketAddr, to: SocketAddr, bytes: &Bytes) {
        let foreign = self.out_of_scope(host, "sent from", from);
        let mut state = self.checker.0.lock();
        state.observe(host);
        let found = match UaMessage::parse(bytes) {
            Ok(mut message) => {
                if !self.layout.is_one_scope() {
                    let all: Vec<_> = (0..self.layout.nodes).map(config::sip_address).collect();
                    message = at_first_address(&message, &all);
                }
                let early = state
                    .commit_first
                    .sent(&message)
                    .map(|violation| format!("commit first: {violation}: {}", message.brief()));
                [foreign, early, state.sequence.sent(to, &message)]
            }
            Err(error) => [foreign, Some(format!("sent a malformed message: {error}")), None],
        };
        let found = found.into_iter().flatten();
        let ms = at_us / 1000;
        let found: Vec<_> =
            found.map(|violation| format!("{ms} ms: {host} to {to}: {violation}")).collect();
        state.violations.extend(found);
    }
}
