//! The virtual IPs that their holders fail to acquire. They count as lost, so that their calls move to
//! other addresses. The holder goes on trying, and the address is in service again when it succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdline_model::NodeId;

/// How long a holder may take. A command that calls a cloud's API needs a few seconds.
const LOST_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Unacquired {
    /// Since when this node has lacked each address that it should hold.
    missing: BTreeMap<SocketAddr, Instant>,
    all: BTreeSet<(NodeId, SocketAddr)>,
}

impl Unacquired {
    /// Returns each address with the node that fails to acquire it.
    pub(crate) const fn all(&self) -> &BTreeSet<(NodeId, SocketAddr)> {
        &self.all
    }

    /// Takes what this node lacks now, and what the others report. Returns whether [`Self::all`] has
    /// changed.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        me: NodeId,
        missing: &BTreeSet<SocketAddr>,
        reported: impl Iterator<Item = (NodeId, SocketAddr)>,
    ) -> bool {
        self.missing.retain(|addr, _| missing.contains(addr));
        let mut all: BTreeSet<(NodeId, SocketAddr)> = reported.collect();
        for addr in missing {
            if now >= *self.missing.entry(*addr).or_insert(now) + LOST_AFTER {
                all.insert((me, *addr));
            }
        }
        std::mem::replace(&mut self.all, all) != self.all
    }
}
