//! Statistics of the fake cluster, computed from its CDRs and calls at the time when the last CDR
//! ended.

use async_trait::async_trait;
use holdline_limit::ActiveCall;
use holdline_model::{Name, Phase};
use holdline_stats::{
    Anomaly, Comparison, MemoryRollups, RECENT_MS, Rollups, Seizure, StatsQuery, StatsQueryError,
    StatsReader, StatsReport,
};

use super::{Fake, START};
use crate::cluster_api::{ClusterApiError, StatsApi};

impl Fake {
    fn reader<T>(&self, read: impl FnOnce(StatsReader<'_, MemoryRollups>) -> T) -> T {
        let now = self.cdrs.values().map(|cdr| cdr.ended_at).max().unwrap_or(START);
        let mut rollups = Rollups::open(MemoryRollups::default()).unwrap();
        for cdr in self.cdrs.values() {
            rollups.fold(now, cdr).unwrap();
        }
        let up = self.calls.values().filter(|call| call.phase != Phase::Finished);
        let live: Vec<_> = up.map(ActiveCall::new).flat_map(|up| Seizure::of_live(&up)).collect();
        read(StatsReader { rollups: &rollups, live: &live, now, is_behind: false })
    }
}

#[async_trait]
impl StatsApi for Fake {
    async fn stats(
        &self,
        query: StatsQuery,
    ) -> Result<Result<StatsReport, StatsQueryError>, ClusterApiError> {
        Ok(self.reader(|it| it.report(&query)).unwrap())
    }

    async fn compare_stats(
        &self,
        before_ms: u64,
        tenant: Option<Name>,
    ) -> Result<Comparison, ClusterApiError> {
        Ok(self.reader(|it| it.compare(before_ms, tenant, &[])).unwrap())
    }

    fn anomalies(&self) -> Option<Vec<Anomaly>> {
        Some(self.reader(|it| it.compare(RECENT_MS, None, &[])).unwrap().anomalies)
    }
}
