//! The replicated state that a configuration plan is checked against.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdline_admin::cluster_api::{ClusterApiError, Dependents, PlanContext};
use holdline_config::Config;
use holdline_deck::RateTable;
use holdline_model::access::ApiToken;
use holdline_model::deck::RatesId;
use holdline_model::{CdrCutoff, Millis, Name, Rejection};
use holdline_storage::StateReader;
use holdline_switch::rate_cache::{RateCache, RatesError};

/// Reads the local replica.
pub(crate) struct ReplicaContext {
    pub(crate) config: Arc<Config>,
    pub(crate) state: StateReader,
    pub(crate) rates: Arc<RateCache>,
    /// The cluster clock, from which the age of a CDR is measured.
    pub(crate) now: Millis,
    pub(crate) utc: Millis,
}

impl PlanContext for ReplicaContext {
    fn pop(&self) -> Name {
        self.config.node.pop.clone()
    }

    fn pops(&self) -> BTreeSet<Name> {
        let configured = self.config.cluster.members.iter().map(|member| member.pop.clone());
        self.state.nodes().into_iter().map(|node| node.pop).chain(configured).collect()
    }

    fn dependents(&self) -> Result<Dependents, ClusterApiError> {
        let (mut dependents, mut after) = (Dependents::default(), None);
        for (_, token) in self.state.scan_keyed::<ApiToken>(&[], ApiToken::MAX_COUNT)? {
            dependents.add_token(&token);
        }
        loop {
            let page = self.state.users(after.as_ref(), USERS_PER_READ)?;
            page.users.iter().for_each(|user| dependents.add_user(user));
            after = page.next;
            if after.is_none() {
                return Ok(dependents);
            }
        }
    }

    fn utc_now(&self) -> Millis {
        self.utc
    }

    fn rates(&self, id: RatesId) -> Result<Arc<RateTable>, ClusterApiError> {
        self.rates.table(id).map_err(rates_error)
    }

    fn cdrs_older_than(&self, age_ms: u64, limit: usize) -> Result<usize, ClusterApiError> {
        let cutoff = CdrCutoff::Expired(Millis(self.now.0.saturating_sub(age_ms)));
        Ok(self.state.oldest_cdrs(cutoff, None, limit, true)?.records as usize)
    }
}

const USERS_PER_READ: usize = 1_000;

/// Converts a failure to load a rate table. A corrupt table counts as not stored.
pub(crate) fn rates_error(error: RatesError) -> ClusterApiError {
    match error {
        RatesError::Missing(id) | RatesError::Corrupt(id, _) => {
            ClusterApiError::Rejected(Rejection::UnknownRates(id))
        }
        RatesError::State(error) => error.into(),
    }
}
