//! The established calls of each peer.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{CallId, Flow, Name};

use crate::controller::listing::CallPeers;
use crate::environment::peers::PeerCall;

/// Invariant: a peer without calls has no entry.
#[derive(Debug, Default)]
pub(crate) struct PeerCalls {
    calls: BTreeMap<Flow, BTreeSet<PeerCall>>,
    /// The peers that have got a call since this was last emptied, each with its trunk.
    pub(super) added: Vec<(Flow, Name)>,
}

impl PeerCalls {
    pub(crate) fn of(&self, flow: Flow) -> Option<&BTreeSet<PeerCall>> {
        self.calls.get(&flow)
    }

    pub(crate) fn insert(&mut self, call: CallId, peers: &CallPeers) {
        for (flow, trunk) in peers.ends.iter().flatten() {
            self.calls.entry(*flow).or_default().insert((peers.answered_at, call));
            self.added.push((*flow, trunk.clone()));
        }
    }

    pub(crate) fn remove(&mut self, call: CallId, peers: &CallPeers) {
        for (flow, _) in peers.ends.iter().flatten() {
            let Some(calls) = self.calls.get_mut(flow) else { continue };
            calls.remove(&(peers.answered_at, call));
            if calls.is_empty() {
                self.calls.remove(flow);
            }
        }
    }
}
