//! Distinguishes a CDR that a destination rejects from a destination that rejects every CDR.
//!
//! An error code cannot: a missing `NOT NULL` column or a changed API fails like one bad value. So
//! while the CDR at the cursor is rejected, the feed sends later ones as *probes*. The first that is
//! accepted shows that the destination works.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_model::{CdrId, Name};
use tokio::time::Instant;

/// The search for a later CDR that the destination accepts.
#[derive(Clone, Debug)]
pub(super) struct Stall {
    /// The rejection, for the operator.
    pub(super) error: String,
    /// The last CDR that has been considered as a probe.
    pub(super) examined: CdrId,
    /// When the CDR at the cursor is sent again.
    pub(super) retry_at: Instant,
    /// The number of rejected probes of each tenant since it was last sent.
    rejections: BTreeMap<Name, u32>,
}

impl Stall {
    /// Starts the search after a rejected CDR, or continues the `earlier` one.
    pub(super) fn new(earlier: Option<Self>, id: CdrId, error: String) -> Self {
        let examined = earlier.map_or(id, |stall| stall.examined.max(id));
        let retry_at = Instant::now() + RETRY_AFTER;
        Self { error, examined, retry_at, rejections: BTreeMap::new() }
    }

    /// Returns whether a CDR of this tenant is worth a request. Skipping the others spares a broken
    /// destination, and reaches another tenant's CDR at once behind any number of bad ones.
    pub(super) fn may_probe(&self, tenant: &Name) -> bool {
        self.rejections.get(tenant).is_none_or(|count| *count < MAX_PROBES_PER_TENANT)
    }

    pub(super) fn record_rejection(&mut self, tenant: Name) {
        *self.rejections.entry(tenant).or_default() += 1;
    }
}

const RETRY_AFTER: Duration = Duration::from_secs(5);

const MAX_PROBES_PER_TENANT: u32 = 8;
