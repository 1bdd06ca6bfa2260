//! Finds the inbound trunks whose calls are being rejected, for the alarm `calls_rejected`.

use std::collections::BTreeMap;
use std::fmt;

use crate::Dimension::{Tenant, TrunkIn};
use crate::{Ratio, RejectedCalls, Resolution, RollupStore, StatsQuery, StatsReader, Subject};

/// The rejected calls of one inbound trunk in the last five minutes. `Display` formats it as one
/// sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedShare {
    /// The rejected calls, and all calls.
    pub share: Ratio,
    /// The tenant, the trunk and the most frequent reason.
    pub mostly: RejectedCalls,
    /// The number of tenants that had any calls in that time.
    pub active_tenants: usize,
}

impl<S: RollupStore> StatsReader<'_, S> {
    /// Returns the number of tenants that had calls in the last five minutes.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn active_tenants(&self) -> Result<usize, S::Error> {
        let last_ms = WINDOW_MINUTES * Resolution::Minute.ms();
        let query =
            StatsQuery { last_ms, by: vec![Tenant], limit: usize::MAX, ..StatsQuery::default() };
        Ok(self.sums(&query, &[])?.rows.len())
    }

    /// Returns the trunks that had calls rejected in this minute or the last, most calls first.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn rejected_shares(&self) -> Result<Vec<RejectedShare>, S::Error> {
        let query = StatsQuery {
            last_ms: WINDOW_MINUTES * Resolution::Minute.ms(),
            by: vec![TrunkIn, Tenant],
            step: Some(Resolution::Minute),
            limit: usize::MAX,
            ..StatsQuery::default()
        };
        let mut set = self.sums(&query, &[])?;
        let active_tenants = self.active_tenants()?;
        set.rows.retain(|_, row| row.stats.tally.rejected > 0);
        self.add_series(&mut set)?;
        let mut shares = BTreeMap::new();
        // The loss of the quorum has its own alarm, and is over when its rejections are committed.
        for calls in
            set.rejections().into_iter().filter(|calls| calls.reason.as_str() != "no_quorum")
        {
            let subject = Subject::default()
                .with(Tenant, Some(calls.tenant.clone()))
                .with(TrunkIn, Some(calls.trunk_in.clone()));
            let Some(row) = set.rows.get(&subject) else { continue };
            if row.series.iter().rev().take(2).any(|(_, point)| point.tally.rejected > 0) {
                let tally = &row.stats.tally;
                let count = calls.count;
                let share = Ratio { part: 0, whole: tally.attempts() + tally.pending };
                let known = shares.entry(subject).or_insert(RejectedShare {
                    share,
                    mostly: calls,
                    active_tenants,
                });
                known.share.part += count;
                known.share.whole = known.share.whole.max(known.share.part);
            }
        }
        let mut shares: Vec<_> = shares.into_values().collect();
        shares.sort_by_key(|rejected| std::cmp::Reverse(rejected.share.part));
        Ok(shares)
    }
}

impl fmt::Display for RejectedShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ratio { part, whole } = self.share;
        let RejectedCalls { tenant, trunk_in, reason, status, count } = &self.mostly;
        write!(
            f,
            "{part} of {} of tenant {tenant} from {trunk_in} were rejected in the last \
             {WINDOW_MINUTES} minutes, {count} of them with {status} ({reason})",
            holdline_model::counted(whole, "call")
        )
    }
}

const WINDOW_MINUTES: u64 = 5;
