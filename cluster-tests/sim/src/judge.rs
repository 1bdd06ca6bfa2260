//! Passes each disk write and SIP datagram to the invariants as it happens, and collects
//! violations.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_storage::StateReader;
use parking_lot::Mutex;

use crate::disk::{StateHash, Witness};
use crate::invariants::committed::Committed;
use crate::invariants::rule_one::RuleOne;
use crate::invariants::sequence::Sequence;
use crate::net::{HostId, Tap};

/// A handle to the checker. Clones share its state.
#[derive(Clone, Debug)]
pub struct Judge(Arc<Mutex<JudgeState>>);

#[derive(Debug)]
struct JudgeState {
    committed: Committed,
    rule_one: RuleOne,
    sequence: Sequence,
    faults: Vec<String>,
    /// Whether commits are hidden from `rule_one`.
    late: bool,
}

impl Judge {
    /// Creates a checker for a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// Fails if the reference state cannot be created.
    pub fn new(nodes: usize) -> anyhow::Result<Self> {
        let state = JudgeState {
            committed: Committed::new(nodes)?,
            rule_one: RuleOne::default(),
            sequence: Sequence::default(),
            faults: Vec::new(),
            late: false,
        };
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    /// Hides commits from the commit-first invariant, so that every message appears premature. This
    /// tests the invariant itself.
    pub fn learn_late(&self) {
        self.0.lock().late = true;
    }

    /// Records a violation that was detected elsewhere.
    pub fn fault(&self, fault: String) {
        self.0.lock().faults.push(fault);
    }

    /// Returns the violations so far.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        self.0.lock().faults.clone()
    }

    /// Returns the reference state, at the highest index that any node has applied.
    #[must_use]
    pub fn state(&self) -> StateReader {
        self.0.lock().committed.reader()
    }

    /// Returns the highest index that any node has applied.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.0.lock().committed.index()
    }
}

impl Witness for Judge {
    fn durable(&self, host: HostId, index: u64, entry: &Bytes) {
        self.0.lock().committed.durable(host, index, entry);
    }

    fn gone(&self, host: HostId, from: u64, to: u64, purged: bool) {
        let mut state = self.0.lock();
        let fault = state.committed.gone(host, from, to, purged);
        state.faults.extend(fault);
    }

    fn applied(&self, host: HostId, mark: &[u8], hash: StateHash) {
        let mut state = self.0.lock();
        let JudgeState { committed, rule_one, faults, late, .. } = &mut *state;
        match committed.applied(host, mark, hash) {
            Ok(_) if *late => {}
            Ok(accepted) => accepted.iter().for_each(|(command, _)| rule_one.commit(command)),
            Err(fault) => faults.push(fault),
        }
    }
}

/// Attaches the checker to the network.
#[derive(Debug)]
pub struct OnTheWire(pub Judge);

impl Tap for OnTheWire {
    fn sent(&mut self, at_us: u64, host: HostId, _from: SocketAddr, to: SocketAddr, bytes: &Bytes) {
        let mut state = self.0.0.lock();
        let found = state.rule_one.sent(bytes).into_iter().chain(state.sequence.sent(to, bytes));
        let ms = at_us / 1000;
        let found: Vec<_> =
            found.map(|fault| format!("{ms} ms: {host} to {to}: {fault}")).collect();
        state.faults.extend(found);
    }
}
