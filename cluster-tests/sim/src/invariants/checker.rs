//! Passes each disk write and SIP datagram to the invariants as it happens, and collects
//! violations.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_kit::check::{CommitFirst, at_first_address};
use holdline_kit::peer::UaMessage;
use holdline_model::Command;
use holdline_storage::StateReader;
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
        self.0.lock().committed.charges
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

    fn applied(&self, host: HostId, mark: &[u8], hash: StateHash) {
        let mut state = self.0.lock();
        let CheckerState { committed, commit_first, violations, commits_hidden, .. } = &mut *state;
        match committed.applied(host, mark, hash) {
            Ok(_) if *commits_hidden => {}
            Ok(accepted) => {
                for (command, reply) in &accepted {
                    if let Command::Call(command) = command {
                        commit_first.commit(command, reply);
                    }
                }
            }
            Err(violation) => violations.push(violation),
        }
    }
}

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
