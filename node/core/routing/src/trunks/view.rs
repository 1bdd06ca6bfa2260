//! An immutable snapshot of trunk health, published by [`super::Trunks`] to the call engines.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use holdline_model::{Millis, Name, NodeId};

use super::Reachability;

/// The health of all trunks, as seen by this node at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrunksView {
    /// Health by trunk name. A trunk that is missing is considered up.
    pub trunks: BTreeMap<Name, TrunkHealth>,
    /// Addresses that failed recently. They are tried after a trunk's other addresses.
    pub avoid: BTreeSet<SocketAddr>,
    /// The trunks that an administrator has disabled, whether or not their health is tracked.
    pub disabled: BTreeSet<Name>,
}

/// The health of one trunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrunkHealth {
    /// Whether the trunk may receive calls.
    pub state: TrunkState,
    /// The probe result.
    pub reachability: Reachability,
    /// The node that probes the trunk for this PoP. `None` if it is not probed.
    pub prober: Option<NodeId>,
    /// Smoothed time from a request to its first response, in milliseconds. `None` before any
    /// sample.
    pub latency_ms: Option<u32>,
    /// NER of this node's recent calls, in percent. `None` before the first call.
    pub quality: Option<u8>,
    /// Calls to the trunk in the whole cluster, established or being set up. The count is exact for
    /// this node, and as last gossiped for the others.
    pub calls: u64,
}

/// Whether a trunk may receive calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TrunkState {
    /// The trunk receives calls.
    #[default]
    Up,
    /// The circuit breaker is half-open: the trunk receives only trial calls.
    Recovering(TrunkTrials),
    /// The circuit breaker is open, or the trunk does not respond to probes.
    Down {
        /// Time of the next trial call. `None` if only a successful probe can bring the trunk back.
        until: Option<Millis>,
    },
    /// An administrator has disabled the trunk.
    Disabled,
    /// This node lacks something that the trunk needs, such as its certificate. Holds the cause.
    Unusable(Name),
}

impl TrunksView {
    /// Returns the health of a trunk. One that is not tracked is up or disabled, and has no statistics.
    #[must_use]
    pub fn health(&self, trunk: &str) -> TrunkHealth {
        self.trunks.get(trunk).cloned().unwrap_or_else(|| {
            let is_disabled = self.disabled.contains(trunk);
            let state = if is_disabled { TrunkState::Disabled } else { TrunkState::Up };
            TrunkHealth { state, ..TrunkHealth::default() }
        })
    }

    /// Records that an INVITE was sent to a trunk. For a recovering trunk this is a trial call.
    pub fn attempted(&self, trunk: &Name) {
        if let Some(TrunkState::Recovering(trials)) =
            self.trunks.get(trunk).map(|health| &health.state)
        {
            trials.take();
        }
    }
}

/// The remaining trial calls of a recovering trunk, shared by all call engines of a node.
#[derive(Clone, Debug)]
pub struct TrunkTrials(Arc<AtomicU32>);

impl TrunkTrials {
    /// Creates an allowance of `trials` calls.
    #[must_use]
    pub fn new(trials: u32) -> Self {
        Self(Arc::new(AtomicU32::new(trials)))
    }

    /// Returns true if a trial call remains.
    #[must_use]
    pub fn has_any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    fn take(&self) {
        let _none_left =
            self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
    }
}

/// Compares identity rather than count, so that a new allowance is published as a change.
impl PartialEq for TrunkTrials {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for TrunkTrials {}

impl TrunkState {
    /// Returns the name used in the API and in metrics.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Recovering(_) => "recovering",
            Self::Down { .. } => "down",
            Self::Disabled => "disabled",
            Self::Unusable(_) => "unusable",
        }
    }
}
