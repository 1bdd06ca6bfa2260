//! The sites of a cluster: which node is where, the delays between them, and which addresses the
//! network lets a node use.

use holdline_check::{Condition, Incident, Site};
use holdline_model::AddressScope;

use crate::rng::SimRng;

/// The placement of the nodes. They are assigned to the sites in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pub nodes: usize,
    pub sites: usize,
    /// How far the network lets a node's SIP address move.
    pub scope: AddressScope,
}

impl Layout {
    /// Returns a single LAN with virtual IPs.
    #[must_use]
    pub const fn lan(nodes: usize) -> Self {
        Self { nodes, sites: 1, scope: AddressScope::Pop }
    }

    /// Returns the site of a node.
    #[must_use]
    pub const fn site_of(&self, node: usize) -> usize {
        node % self.sites
    }

    /// Returns the nodes in the same site as `node`, including itself.
    #[must_use]
    pub fn site_with(&self, node: usize) -> Vec<usize> {
        (0..self.nodes).filter(|other| self.site_of(*other) == self.site_of(node)).collect()
    }

    /// Returns whether `node` can receive at, and send from, the address of the node `home`.
    #[must_use]
    pub const fn can_hold(&self, node: usize, home: usize) -> bool {
        match self.scope {
            AddressScope::Node => node == home,
            AddressScope::Pop => self.site_of(node) == self.site_of(home),
            AddressScope::Cluster => true,
        }
    }

    /// Returns whether every node can hold every address, so that none is ever lost.
    #[must_use]
    pub fn is_one_scope(&self) -> bool {
        (0..self.nodes).all(|node| self.can_hold(node, 0))
    }

    /// Returns the one-way delay between two hosts, or `None` if they are on the same LAN. Any host
    /// but a node is a user agent. The first three sites have the round trips of `jepsen sites`.
    #[must_use]
    pub fn delay_ms(&self, from: usize, to: usize) -> Option<u64> {
        if from.max(to) >= self.nodes {
            return (self.sites > 1).then_some(10);
        }
        let from = self.site_of(from);
        let to = self.site_of(to);
        (from != to).then(|| [75, 35, 45][(from + to) % 3])
    }
}

/// What happens to the sites in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum SiteFault {
    /// One of the others, chosen by the seed.
    Any,
    /// A site loses power.
    Power,
    /// A site loses power, and then its successor does, while it moves the calls. Needs five nodes.
    PowerTwice,
    /// A site is cut off from the others, but not from the user agents.
    Isolate,
    /// A site is cut off from everything for one to eight seconds.
    ShortCut,
    /// The path between two sites is down.
    Path,
    /// Each node in turn is drained and restarted.
    RollingRestart,
}

impl SiteFault {
    /// Chooses what the arguments leave open.
    #[must_use]
    pub fn plan(self, seed: u64, nodes: usize, rng: &mut SimRng) -> (Self, Layout) {
        use AddressScope::{Cluster, Node, Pop};
        use clap::ValueEnum as _;
        let all = &Self::value_variants()[1..];
        let fault = if self == Self::Any { all[seed as usize % all.len()] } else { self };
        let (nodes, sites) = if fault == Self::PowerTwice { (5, 5) } else { (nodes, 3) };
        let scope = rng.pick(&[Node, Node, Pop, Pop, Pop, Cluster]).unwrap_or(Pop);
        (fault, Layout { nodes, sites, scope })
    }
}

/// The cluster is back to normal this long after a fault has been healed.
const RETURN_MS: u64 = 4_000;

/// Returns an incident that lasts from `from` to `until`, which may be `u64::MAX`.
#[must_use]
pub const fn incident(condition: Condition, site: Option<Site>, from: u64, until: u64) -> Incident {
    Incident {
        condition,
        site,
        address: None,
        from,
        until,
        recovered: until.saturating_add(RETURN_MS),
    }
}
