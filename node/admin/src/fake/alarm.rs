//! Alarms, using the real state machine over in-memory maps.

use async_trait::async_trait;
use holdline_apply::testing::MapState;
use holdline_apply::{LogPosition, apply};
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmReview, AlarmTable, Silence};
use holdline_model::{Command, Reply, State as _};
use parking_lot::Mutex;

use super::{Fake, START};
use crate::alarm::{AlarmKind, NodeReport, NodeVitals, Observation};
use crate::cluster_api::{AlarmApi, ClusterApi as _, ClusterApiError, ClusterStatus, LocalStatus};
use crate::health::{self, HealthVerdict};

/// The replicated state of alarms.
#[derive(Debug, Default)]
pub struct FakeAlarms(Mutex<MapState>);

impl FakeAlarms {
    /// Adds active alarm 1, ended alarm 2, a receiver, and silence 1.
    pub(super) fn populate(&self) {
        let begin = vec![
            AlarmKind::TrunkDown.finding(
                "backup",
                "trunk backup gets no calls",
                "contact the carrier",
            ),
            AlarmKind::NodeDown.finding("node-3", "node 3 is down", "start it"),
        ];
        let (end, receivers) = (vec![begin[1].key.clone()], ["pager".into()].into());
        let first = AlarmReview { at: START, receivers, ..AlarmReview::default() };
        self.apply(AlarmCommand::Review(AlarmReview { begin, ..first.clone() }));
        self.apply(AlarmCommand::Review(AlarmReview { revision: 1, end, ..first }));
        let (matcher, until) = (AlarmKind::Flood.matcher(None), START.plus_ms(86_400_000));
        self.apply(AlarmCommand::Silence(Silence { matcher, until, ..Silence::default() }));
    }

    pub fn apply(&self, command: AlarmCommand) -> Reply {
        let (at, command) = (LogPosition { index: 1, position: 0 }, Command::Alarm(command.into()));
        apply(&mut *self.0.lock(), at, &command, &mut Vec::new()).unwrap()
    }

    pub fn table(&self) -> AlarmTable {
        self.0.lock().keyed(&[]).unwrap().unwrap_or_default()
    }

    /// Returns the events after sequence number `after`.
    pub fn events(&self, after: u64) -> Vec<AlarmEvent> {
        let all = self.0.lock().scan_keyed(&(after + 1).to_be_bytes(), usize::MAX);
        all.unwrap().into_iter().map(|(_, event)| event).collect()
    }
}

#[async_trait]
impl AlarmApi for Fake {
    async fn alarms(&self) -> Result<AlarmTable, ClusterApiError> {
        Ok(self.alarms.table())
    }

    async fn alarm_events(
        &self,
        before: u64,
        limit: usize,
    ) -> Result<Vec<AlarmEvent>, ClusterApiError> {
        let newest_first = self.alarms.events(0).into_iter().rev();
        Ok(newest_first.filter(|event| event.seq < before).take(limit).collect())
    }

    fn quick_status(&self) -> ClusterStatus {
        super::cluster_status()
    }

    fn alarm_report(&self) -> Option<NodeReport> {
        None
    }

    async fn health(&self) -> Result<HealthVerdict, ClusterApiError> {
        let (cluster, table, vitals) =
            (self.cluster().await?, self.alarms.table(), NodeVitals::default());
        let alive = cluster.members.iter().filter(|member| member.alive);
        let reports = alive.map(|member| {
            let local = LocalStatus { node: member.node, ..self.local() };
            (member.node, NodeReport::new((&cluster, &local), &vitals, &[], &table))
        });
        let reports = reports.collect();
        let seen = Observation::of_cluster(&cluster, &reports, &table);
        Ok(health::verdict(&cluster, &reports, &seen, &table))
    }

    async fn change_alarms(&self, command: AlarmCommand) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        self.alarms.apply(command).entry().unwrap().map_err(ClusterApiError::Rejected)
    }
}
