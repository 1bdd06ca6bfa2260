//! The cursors of sinks and consumers, with their state and lag. Sinks are added, changed and removed
//! like the other resources of the configuration.

use std::sync::Arc;

use holdline_api::kind::{AlreadyExists, BadRequest, CdrsHeld, NotFound};
use holdline_api::{
    CdrConsumerBody, CdrConsumerView, CdrConsumersView, CdrFilterView, CommitQuery, Problem,
    SeekQuery, SinkApi, SinkState, SinkType, SinkView, SinksView, YesQuery, time,
};
use holdline_config::{Destination, required_tenants};
use holdline_control::{ClusterApiError, Control, Peers};
use holdline_delivery::{Cursors, DeliveryState};
use holdline_model::{
    CdrCursor, CdrFilter, CursorChange, CursorKind, CursorStart, Name, Rejection, Target, limits,
};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::CdrQuery;
use tokio::sync::watch;

use super::cdr::newest_cdrs;
use super::tenant::KnownTenants;
use crate::dispatch::Context;
use crate::{Caller, params};

pub(super) struct Sinks {
    replica: Replica,
    cursors: Cursors,
    peers: Peers,
    tenants: KnownTenants,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

impl SinkApi<Context> for Sinks {
    async fn list_sinks(&self, _: &Context) -> Result<SinksView, Problem> {
        Ok(SinksView { items: self.sinks().await })
    }

    async fn get_sink(&self, _: &Context, name: String) -> Result<SinkView, Problem> {
        let found = self.sinks().await.into_iter().find(|sink| sink.name.as_str() == name);
        found.ok_or_else(|| unknown(CursorKind::Sink, &name))
    }

    async fn seek_sink(
        &self,
        context: &Context,
        name: String,
        query: SeekQuery,
    ) -> Result<SinkView, Problem> {
        let to = start("to", &query.to)?;
        let cursor = find_cursor(&self.replica, CursorKind::Sink, &name)?;
        let from = cursor.position;
        let effect = match to {
            CursorStart::Oldest => format!("sends all retained CDRs to sink \"{name}\" again"),
            CursorStart::After(id) if id <= from => {
                format!("sends the CDRs after {id} to sink \"{name}\" again")
            }
            CursorStart::After(id) => {
                format!("skips the CDRs after {from} up to and including {id} for sink \"{name}\"")
            }
            CursorStart::Now => format!("skips all CDRs after {from} so far for sink \"{name}\""),
        };
        if !query.yes {
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        self.cursors.change(cursor.name, CursorChange::Seek(to)).await.map_err(to_problem)?;
        tracing::warn!(
            event = "sink.cursor_moved", sink = %name, effect,
            "an administrator moved a sink's cursor"
        );
        context.caller.audit([effect]);
        self.get_sink(context, name).await
    }

    async fn replay_quarantine(
        &self,
        context: &Context,
        name: String,
    ) -> Result<SinkView, Problem> {
        let cursor = find_cursor(&self.replica, CursorKind::Sink, &name)?;
        let effect = format!("sends {} again", quarantined(&cursor));
        self.cursors.change(cursor.name, CursorChange::Replay).await?;
        context.caller.audit([effect]);
        self.get_sink(context, name).await
    }

    async fn discard_quarantine(
        &self,
        context: &Context,
        name: String,
        query: YesQuery,
    ) -> Result<SinkView, Problem> {
        let cursor = find_cursor(&self.replica, CursorKind::Sink, &name)?;
        let effect = format!("gives up the delivery of {}", quarantined(&cursor));
        if !query.yes {
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        self.cursors.change(cursor.name, CursorChange::Discard).await?;
        context.caller.audit([effect]);
        self.get_sink(context, name).await
    }

    async fn list_cdr_consumers(&self, _: &Context) -> Result<CdrConsumersView, Problem> {
        let mut items = Vec::new();
        let cursors = self.replica.state.cdr_retention().cursors;
        for cursor in cursors {
            if cursor.kind == CursorKind::Consumer {
                items.push(self.consumer(&cursor).await);
            }
        }
        Ok(CdrConsumersView { items })
    }

    async fn get_cdr_consumer(
        &self,
        _: &Context,
        name: String,
    ) -> Result<CdrConsumerView, Problem> {
        let cursor = find_cursor(&self.replica, CursorKind::Consumer, &name)?;
        Ok(self.consumer(&cursor).await)
    }

    async fn create_cdr_consumer(
        &self,
        context: &Context,
        name: String,
        body: CdrConsumerBody,
    ) -> Result<CdrConsumerView, Problem> {
        let filter = body.filter.parse().map_err(|error| {
            BadRequest::problem(format!("invalid consumer: {error}"), CdrConsumerBody::NEXT_STEP)
        })?;
        check_form(&name, &filter)?;
        self.check_references(&context.caller, &filter).await?;
        let start = start("start", body.start.as_deref().unwrap_or("oldest"))?;
        let change = CursorChange::Create { filter, start };
        self.cursors.change(name.as_str().into(), change).await.map_err(to_problem)?;
        let effect = format!("created consumer \"{name}\" for {}", body.filter.summary());
        context.caller.audit([effect]);
        self.get_cdr_consumer(context, name).await
    }

    async fn commit_cdr_consumer(
        &self,
        _: &Context,
        name: String,
        query: CommitQuery,
    ) -> Result<(), Problem> {
        let change = CursorChange::Commit {
            from: params::parse("from", &query.from, "4711.0")?,
            to: params::parse("to", &query.to, "4790.0")?,
            run: query.run.unwrap_or(0),
        };
        let cursor = find_cursor(&self.replica, CursorKind::Consumer, &name)?;
        self.cursors.change(cursor.name, change).await.map_err(to_problem)?;
        Ok(())
    }

    async fn remove_cdr_consumer(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: YesQuery,
    ) -> Result<(), Problem> {
        let cursor = find_cursor(&self.replica, CursorKind::Consumer, &name)?;
        let position = cursor.position;
        if !query.yes {
            let effect = format!(
                "removes consumer \"{name}\": CDRs after {position} can then be purged before it has read them"
            );
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        self.cursors.change(cursor.name, CursorChange::Remove).await?;
        caller.audit([format!("removed consumer \"{name}\" at CDR {position}")]);
        tracing::info!(event = "cdr.consumer_removed", consumer = %name, "CDR consumer removed");
        Ok(())
    }
}

impl Sinks {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            cursors: control.cursors.clone(),
            peers: control.peers.clone(),
            tenants: KnownTenants::new(control),
            config: control.services.config.clone(),
        }
    }

    /// Returns the configured sinks, with the state that the leader reports.
    async fn sinks(&self) -> Vec<SinkView> {
        let leader = self.replica.raft.status().leader;
        let mut states = self.peers.sink_states(leader).await;
        let configured = self.config.borrow().shared.sinks.clone();
        let retention = self.replica.state.cdr_retention();
        let mut views = Vec::new();
        for sink in configured {
            let Some(cursor) = retention.cursor(CursorKind::Sink, &sink.name) else { continue };
            let unread = self.cursors.unread(cursor, SinkView::MAX_PENDING).await.ok();
            let lag = unread.as_ref().map(|cdrs| self.cursors.lag(cdrs));
            let (state, error) = match states.remove(&sink.name) {
                Some(DeliveryState::Failing(error)) => (SinkState::Failing, Some(error)),
                _ if lag > Some(sink.interval + sink.max_lag) => (SinkState::Lagging, None),
                Some(DeliveryState::Working) => (SinkState::Ok, None),
                Some(DeliveryState::Starting) | None => (SinkState::Starting, None),
            };
            views.push(SinkView {
                name: sink.name,
                kind: match sink.destination {
                    Destination::Postgres(_) => SinkType::Postgres,
                    Destination::S3(_) => SinkType::S3,
                    Destination::Https(_) => SinkType::Https,
                    Destination::Kafka(_) => SinkType::Kafka,
                },
                state,
                lag_s: lag.map(|lag| lag.as_secs()),
                pending: unread.map(|cdrs| cdrs.len() as u64),
                cursor: cursor.position,
                committed_at: time::format(cursor.at),
                destination: sink.location,
                filter: CdrFilterView::from(&sink.filter),
                node: leader,
                error,
                missed_before: cursor.missed_before,
                quarantined: cursor.quarantine.ids().collect(),
                rejection: Some(cursor.quarantine.reason.clone()).filter(|text| !text.is_empty()),
            });
        }
        views
    }

    async fn consumer(&self, cursor: &CdrCursor) -> CdrConsumerView {
        // A node that is still fetching CDRs can nevertheless show and move the cursor.
        let newest = newest_cdrs(&self.replica, &[CdrQuery::default()], None, 1).await.ok();
        let unread = self.cursors.unread(cursor, 1).await.ok();
        CdrConsumerView {
            name: cursor.name.clone(),
            cursor: cursor.position,
            committed_at: time::format(cursor.at),
            newest: newest.and_then(|page| Some(page.items.first()?.id)),
            lag_s: unread.map(|cdrs| self.cursors.lag(&cdrs).as_secs()),
            restored: cursor.epoch.max(cursor.position.index) < self.replica.raft.first_index(),
            filter: CdrFilterView::from(&cursor.filter),
        }
    }

    /// Rejects a filter that a slip would leave matching nothing, because the cursor would then pass
    /// the CDRs that were meant.
    async fn check_references(&self, caller: &Caller, filter: &CdrFilter) -> Result<(), Problem> {
        let active = Arc::clone(&self.config.borrow());
        let exists =
            |name: &Name| name.as_str() == Target::USERS || active.tenants.trunk(name).is_some();
        if let Some(name) = filter.trunks.iter().find(|name| !exists(name)) {
            let detail = format!("trunk \"{name}\" does not exist");
            return Err(BadRequest::problem(detail, "see holdline trunk list"));
        }
        for tenant in required_tenants(filter) {
            self.tenants.check(caller, &tenant).await?;
        }
        Ok(())
    }
}

/// Returns the cursor of a sink or consumer.
pub(super) fn find_cursor(
    replica: &Replica,
    kind: CursorKind,
    name: &str,
) -> Result<CdrCursor, Problem> {
    replica.state.cdr_retention().cursor(kind, name).cloned().ok_or_else(|| unknown(kind, name))
}

fn quarantined(cursor: &CdrCursor) -> String {
    let ids: Vec<_> = cursor.quarantine.ids().collect();
    let ids = if ids.is_empty() { "none".to_owned() } else { ids.join(", ") };
    format!("the quarantined CDRs of sink \"{}\" ({ids})", cursor.name)
}

/// Checks the syntax of a new consumer's names, and the size of its filter.
fn check_form(name: &str, filter: &CdrFilter) -> Result<(), Problem> {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.len() <= limits::MAX_NAME_BYTES
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
    };
    let names = filter.tenants.iter().chain(&filter.exclude_tenants).chain(&filter.trunks);
    if let Some(name) = names.map(Name::as_str).chain([name]).find(|name| !is_name(name)) {
        let detail = format!("\"{}\" is not a valid name", params::shortened(name));
        return Err(BadRequest::problem(detail, "use 1 to 64 of the characters a-z A-Z 0-9 . _ -"));
    }
    if !filter.is_bounded() {
        let next_step = format!("use at most {} values in each list", CdrFilter::MAX_VALUES);
        return Err(BadRequest::problem("the filter is too long", next_step));
    }
    Ok(())
}

fn start(parameter: &str, text: &str) -> Result<CursorStart, Problem> {
    Ok(match text {
        "oldest" => CursorStart::Oldest,
        "now" => CursorStart::Now,
        id => CursorStart::After(params::parse(parameter, id, "oldest, now or 4711.0")?),
    })
}

fn unknown(kind: CursorKind, name: &str) -> Problem {
    let next_step = match kind {
        CursorKind::Consumer => {
            "see holdline cdr consumer list, or create it with holdline cdr consumer create"
        }
        CursorKind::Sink | CursorKind::RemovedSink => "see holdline sink list",
    };
    let detail = format!("{} \"{}\" does not exist", kind.as_str(), params::shortened(name));
    NotFound::problem(detail, next_step)
}

fn to_problem(error: ReplicaError) -> Problem {
    let detail = error.to_string();
    match error {
        ReplicaError::Rejected(Rejection::CursorExists { .. }) => {
            AlreadyExists::problem(detail, "use it as it is, or remove it first")
        }
        ReplicaError::Rejected(Rejection::CursorMoved { .. }) => CdrsHeld::problem(
            detail,
            "another client uses this consumer: discard what you have read, and continue from there",
        ),
        ReplicaError::Rejected(_) => CdrsHeld::problem(detail, "check the ids and the name"),
        other => other.into(),
    }
}
