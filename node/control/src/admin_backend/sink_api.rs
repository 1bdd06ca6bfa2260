//! Admin API backend: the cursors of sinks and consumers, their lag, and the alarms about them.

use std::sync::Arc;
use std::time::Duration;

use holdline_api::{CdrConsumerView, CdrFilterView, SinkState, SinkView, time};
use holdline_config::SharedConfig;
use holdline_model::{
    Cdr, CdrCommand, CdrCursor, CdrFilter, Command, CursorChange, CursorCommand, CursorKind, Name,
};
use holdline_storage::CdrQuery;

use super::api::NodeApi;
use crate::error::ClusterApiError;
use crate::health::AlarmKind::{ConsumerStalled, ReceiverFailing, SinkFailing, SinkLagging};
use crate::health::Observation;
use crate::outbox::{DeliveryState, FeedKind, OutboxContext};
use crate::queries::GetSinkStates;

/// The sinks and consumers, as seen by a node.
#[derive(Clone, Copy, Debug)]
pub struct CursorApi<'a>(pub &'a NodeApi);

impl CursorApi<'_> {
    /// Commits a change to the cursor of a sink or consumer, and returns the log index.
    pub async fn change(self, name: Name, change: CursorChange) -> Result<u64, ClusterApiError> {
        let command = Box::new(CursorCommand { name, change, at: self.0.clock.utc() });
        self.0.committed(&Command::Cdr(CdrCommand::Cursor(command))).await
    }

    /// Returns the configured sinks, with the state that the leader reports.
    pub async fn sinks(self) -> Vec<SinkView> {
        sinks(self.0).await
    }

    /// Returns `filter` with all names that its trunks have had. A CDR keeps the name that its trunk
    /// had when the call was admitted.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn follow_renames(self, filter: &CdrFilter) -> Result<CdrFilter, ClusterApiError> {
        let trunks = self.0.state.limits(|table| table.trunks().aliases(&filter.trunks))?;
        Ok(CdrFilter { trunks, ..filter.clone() })
    }

    /// Returns a consumer's cursor, filter and lag.
    pub async fn consumer(self, cursor: &CdrCursor) -> CdrConsumerView {
        let first_index = self.0.raft.first_index();
        // A node that is still fetching CDRs can nevertheless show and move the cursor.
        let newest = self.0.cdr_search().newest_cdrs(&[CdrQuery::default()], None, 1).await.ok();
        CdrConsumerView {
            name: cursor.name.to_string(),
            cursor: cursor.position.to_string(),
            committed_at: time::format(cursor.at),
            newest: newest.and_then(|page| Some(page.items.first()?.id.to_string())),
            lag_s: self.unread(cursor, 1).await.ok().map(|cdrs| self.lag(&cdrs).as_secs()),
            restored: cursor.epoch.max(cursor.position.index) < first_index,
            filter: CdrFilterView::from(&cursor.filter),
        }
    }

    /// Returns up to `limit` of the retained CDRs after a cursor, whether or not they pass its filter.
    pub(crate) async fn unread(
        self,
        cursor: &CdrCursor,
        limit: usize,
    ) -> Result<Vec<Cdr>, ClusterApiError> {
        let purged = self.0.state.cdr_retention().last_purged();
        let after = Some(cursor.position).filter(|it| *it > purged);
        Ok(self.0.cdrs(&CdrQuery { after, limit, ..CdrQuery::default() }).await?.items)
    }

    /// Returns how long the first of these CDRs has been waiting.
    pub(crate) fn lag(self, unread: &[Cdr]) -> Duration {
        let now = self.0.clock.read().now;
        Duration::from_millis(unread.first().map_or(0, |it| now.since(it.ended_on_cluster_clock())))
    }
}

async fn sinks(api: &NodeApi) -> Vec<SinkView> {
    let leader = api.raft.status().leader;
    let states = async { api.forwarder.query(leader?, &GetSinkStates()).await.ok() };
    let states = tokio::time::timeout(LEADER_WITHIN, states).await.ok().flatten();
    let mut states = states.unwrap_or_default();
    let configured = api.config.borrow().shared.sinks.clone();
    let retention = api.cdr_retention();
    let mut views = Vec::new();
    for sink in configured {
        let Some(cursor) = retention.cursor(CursorKind::Sink, &sink.name) else { continue };
        let unread = CursorApi(api).unread(cursor, MAX_COUNTED).await.ok();
        let lag = unread.as_ref().map(|cdrs| CursorApi(api).lag(cdrs));
        let (state, error) = match states.remove(&sink.name) {
            Some(DeliveryState::Failing(error)) => (SinkState::Failing, Some(error)),
            _ if lag > Some(sink.interval + sink.max_lag) => (SinkState::Lagging, None),
            Some(DeliveryState::Working) => (SinkState::Ok, None),
            Some(DeliveryState::Starting) | None => (SinkState::Starting, None),
        };
        views.push(SinkView {
            name: sink.name.to_string(),
            kind: sink.destination.type_name().to_owned(),
            destination: sink.location,
            state,
            error,
            node: leader.map(|it| it.0),
            cursor: cursor.position.to_string(),
            committed_at: time::format(cursor.at),
            pending: unread.map(|cdrs| cdrs.len() as u64),
            lag_s: lag.map(|it| it.as_secs()),
            missed_before: cursor.missed_before.map(|id| id.to_string()),
            filter: CdrFilterView::from(&sink.filter),
        });
    }
    views
}

pub(crate) fn outbox_context(api: &NodeApi) -> OutboxContext {
    OutboxContext { raft: api.raft.clone(), tasks: api.tasks.clone(), config: api.config.clone() }
}

/// Adds the leader's findings about alarm receivers, sinks and consumers.
pub(super) async fn observe(api: &NodeApi, seen: &mut Observation) {
    let active = Arc::clone(&api.config.borrow());
    observe_deliveries(api, &active.shared, seen);
    observe_cursors(api, &active.shared, seen).await;
}

fn observe_deliveries(api: &NodeApi, config: &SharedConfig, seen: &mut Observation) {
    let receivers = config.alarms.receivers.iter();
    let receivers = receivers
        .map(|it| (FeedKind::Receiver, ReceiverFailing, "notifications to receiver", &it.name));
    let sinks = config.sinks.iter();
    let sinks = sinks.map(|it| (FeedKind::Sink, SinkFailing, "CDRs to sink", &it.name));
    for (feed, alarm, what, name) in receivers.chain(sinks) {
        match api.outbox.states(feed).remove(name) {
            Some(DeliveryState::Working) => {}
            Some(DeliveryState::Failing(error)) => seen.found.push(alarm.finding(
                name,
                &format!("cannot deliver {what} {name}: {error}"),
                "check its address and credentials, and that every node can reach it; delivery is retried",
            )),
            Some(DeliveryState::Starting) | None => seen.unknown.push(alarm.matcher(Some(name))),
        }
    }
}

async fn observe_cursors(api: &NodeApi, config: &SharedConfig, seen: &mut Observation) {
    let retention = api.cdr_retention();
    for sink in &config.sinks {
        let (name, max) = (&sink.name, sink.interval + sink.max_lag);
        let Some(cursor) = retention.cursor(CursorKind::Sink, name) else { continue };
        match CursorApi(api).unread(cursor, 1).await {
            Ok(cdrs) if CursorApi(api).lag(&cdrs) <= max => {}
            Ok(_) => seen.found.push(SinkLagging.finding(
                name,
                &format!("sink {name} is more than {} s behind", max.as_secs()),
                "run `holdline sink list`; the CDRs are kept until they are delivered",
            )),
            Err(_) => seen.unknown.push(SinkLagging.matcher(Some(name))),
        }
    }
    let slowest = retention
        .cursors
        .iter()
        .filter(|it| it.kind == CursorKind::Consumer)
        .min_by_key(|it| it.position);
    if let Some((cursor, cutoff)) = slowest.zip(retention.cutoff(api.clock.read().now))
        && let Ok(cdrs) = CursorApi(api).unread(cursor, 1).await
        && cdrs.first().is_some_and(|cdr| cutoff.includes(cdr))
    {
        let name = &cursor.name;
        seen.found.push(ConsumerStalled.finding(
            name,
            &format!("expired CDRs are not purged, because consumer {name} has not committed them"),
            &format!("restart its export, or run `holdline cdr consumer remove {name}`"),
        ));
    }
}

const LEADER_WITHIN: Duration = Duration::from_millis(1_500);

/// Counting the pending CDRs reads them, so it stops here.
const MAX_COUNTED: usize = 1_000;
