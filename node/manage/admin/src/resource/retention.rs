//! How long CDRs are kept, their purging, and the CDRs that the cluster has lost.
//!
//! A read continues beyond a lost range, so that one loss does not stop billing for good. It names
//! the range, also after an operator has accepted the loss, until retention has passed it.

use std::sync::Arc;

use holdline_api::kind::{CdrsHeld, Unavailable};
use holdline_api::{
    AcceptedLossView, CdrRetentionView, ConfigChangedView, ConfigQuery, LossQuery, LostCdrsView,
    Problem, PurgeProgressView, PurgeQuery, PurgedView, Reply, RetentionApi, YesQuery, time,
};
use holdline_config::{NewConfig, format_retention};
use holdline_control::{CdrPurger, ClusterApiError, Configuration, Control, Peers, PurgeBy};
use holdline_model::{
    CdrCommand, CdrCutoff, CdrId, CdrRange, CdrRetention, Command, LostCdrs, Millis, Rejection,
    counted,
};
use holdline_runtime::{Replica, ReplicaError};
use serde_json::Value;

use crate::config_change::{ChangeRequest, section};
use crate::dispatch::Context;
use crate::params;

pub(super) struct Retention {
    replica: Replica,
    configuration: Arc<Configuration>,
    purger: Arc<CdrPurger>,
    peers: Peers,
}

impl RetentionApi<Context> for Retention {
    async fn get_cdr_retention(&self, _: &Context) -> Result<CdrRetentionView, Problem> {
        Ok(self.view())
    }

    async fn set_cdr_retention(
        &self,
        context: &Context,
        query: ConfigQuery,
        body: Value,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let retention = section(body, r#"{"cdrs": "365d"}"#)?;
        let sections = toml::Table::from_iter([("retention".to_owned(), retention.into())]);
        let request = ChangeRequest::new(&self.configuration, context, query);
        request.make(NewConfig::Sections(sections)).await
    }

    async fn resume_cdr_retention(
        &self,
        Context { caller, .. }: &Context,
        query: YesQuery,
    ) -> Result<CdrRetentionView, Problem> {
        let retention = self.replica.state.cdr_retention();
        if retention.is_paused && retention.configured_ms() > 0 && !query.yes {
            let older = |ms| format!("CDRs older than {}", format_retention(ms));
            let now = (retention.keep_ms > 0).then(|| format!("{} now", older(retention.keep_ms)));
            let later = retention.pending.map(|pending| {
                let due = time::format(self.replica.clock.read().offset.to_utc(pending.due));
                format!("{} from {due}", older(pending.keep_ms))
            });
            let deleted = now.into_iter().chain(later).collect::<Vec<_>>().join(", and ");
            let effect = format!("resumes purging, which permanently deletes {deleted}");
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        self.replica.committed(&Command::Cdr(CdrCommand::Resume)).await?;
        caller.audit(["resumed purging expired CDRs".to_owned()]);
        Ok(self.view())
    }

    async fn purge_cdrs(
        &self,
        Context { caller, .. }: &Context,
        query: PurgeQuery,
    ) -> Result<PurgedView, Problem> {
        let before =
            params::time_in(&params::billing_days(&self.replica)?, "before", &query.before)?;
        let cutoff = CdrCutoff::Date { before, clock: self.replica.clock.read() };
        let by = PurgeBy::Administrator { forced: query.force };
        if query.yes && !query.dry_run {
            let purged = self.purger.purge(cutoff, by).await.map_err(to_problem)?;
            caller.audit([format!("purged {purged}", purged = counted(purged, "CDR"))]);
            tracing::info!(
                event = "cdr.purge_requested",
                purged,
                forced = query.force,
                "CDRs purged by an administrator"
            );
            return Ok(PurgedView { purged });
        }
        let oldest = self.purger.purgeable(cutoff, by).await?;
        let purged = oldest.records;
        if query.dry_run || purged == 0 {
            return Ok(PurgedView { purged });
        }
        let before = time::format(before);
        let mut effect = format!(
            "permanently deletes {purged} of calls that ended before {before}",
            purged = counted(purged, "CDR")
        );
        let retention = self.replica.state.cdr_retention();
        let last = retention.slowest().map(holdline_model::CdrCursor::holds_after);
        let read = self
            .replica
            .run_low_priority(move |state| state.oldest_cdrs(cutoff, last, usize::MAX, true));
        let unread = purged.saturating_sub(read.await?.map_err(ReplicaError::from)?.records);
        if let Some(cursor) = retention.slowest().filter(|_| unread > 0) {
            let kind = cursor.kind.as_str();
            effect = format!("{effect}, of which {kind} \"{}\" has not read {unread}", cursor.name);
        }
        // Awaited CDRs cannot be counted, and may be far more than the others.
        let passed = CdrRange { from: retention.floor, to: oldest.before }.clip(&retention.awaited);
        if !passed.is_empty() {
            let ranges: Vec<_> = passed.iter().map(ToString::to_string).collect();
            effect = format!(
                "{effect}. It also gives up the awaited CDRs {}: they can then no longer be \
                 loaded from a backup",
                ranges.join(", ")
            );
        }
        Err(ClusterApiError::unconfirmed(effect).into())
    }

    async fn get_cdr_purge(&self, _: &Context) -> Result<PurgeProgressView, Problem> {
        Ok(self.peers.purge_progress().await)
    }

    async fn accept_cdr_loss(
        &self,
        Context { caller, .. }: &Context,
        query: LossQuery,
    ) -> Result<AcceptedLossView, Problem> {
        let bounds = CdrRange {
            from: params::parse("from", &query.from, "17.0")?,
            to: params::parse("to", &query.to, "4701.1")?,
        };
        let mut losses = self.replica.state.cdr_retention().lost;
        losses.retain(|loss| !loss.accepted && bounds.intersection(loss.range) == Some(loss.range));
        let awaited = self.unloaded(bounds).await?;
        if !awaited.is_empty() && !query.yes {
            let lost = losses.iter().map(|loss| &loss.range);
            let ranges: Vec<_> = awaited.iter().chain(lost).map(ToString::to_string).collect();
            let effect = format!(
                "permanently gives up the CDRs {}: they can then no longer be loaded from a \
                 backup, and sinks and consumers skip them",
                ranges.join(", ")
            );
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let backup = self.replica.state.cdr_retention().ancestors.pop();
        let at = backup.map_or(self.replica.clock.utc(), |backup| backup.at);
        for range in awaited {
            self.replica.committed(&Command::Cdr(CdrCommand::Lose { range, at })).await?;
            losses.push(LostCdrs { range, at, accepted: false });
        }
        if !losses.is_empty() && !query.yes {
            let ranges: Vec<_> = losses.iter().map(|loss| loss.range.to_string()).collect();
            let effect =
                format!("permanently clears the alarm for the lost CDRs {}", ranges.join(", "));
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        for loss in &mut losses {
            self.replica.committed(&Command::Cdr(CdrCommand::AcceptLoss(loss.range))).await?;
            loss.accepted = true;
            tracing::warn!(
                event = "cdr.loss_accepted", range = %loss.range,
                "an administrator accepted the loss of CDRs"
            );
        }
        caller.audit(losses.iter().map(|loss| format!("accepted the loss of CDRs {}", loss.range)));
        Ok(AcceptedLossView { accepted: losses.iter().map(LostCdrsView::from).collect() })
    }
}

impl Retention {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            configuration: Arc::clone(&control.configuration),
            purger: Arc::clone(&control.purger),
            peers: control.peers.clone(),
        }
    }

    /// Returns the awaited ranges within `bounds` that every member lacks. Fails if that is unknown:
    /// a member that has them would go on listing them, and an erasure would miss them.
    async fn unloaded(&self, bounds: CdrRange) -> Result<Vec<CdrRange>, Problem> {
        if self.replica.state.cdr_retention().awaited.is_empty() {
            return Ok(Vec::new());
        }
        let copies = self.replica.raft.survey_cdr_copies().await;
        let mut unloaded = copies.unloaded();
        unloaded.retain(|range| bounds.covers(*range));
        for part in &copies.awaited {
            if let Some(node) = part.unknown.first()
                && unloaded.iter().any(|range| range.covers(part.range))
            {
                return Err(Unavailable::problem(
                    format!("node {node} does not respond, and may have CDRs {}", part.range),
                    "start that node or remove it from the cluster, then repeat the command",
                ));
            }
        }
        Ok(unloaded)
    }

    fn view(&self) -> CdrRetentionView {
        let awaited = self.replica.raft.cdr_copies().unloaded();
        let retention = CdrRetention { awaited, ..self.replica.state.cdr_retention() };
        CdrRetentionView::new(&retention, self.replica.clock.read())
    }
}

/// Returns why some CDRs of calls that have ended since a time may be missing.
pub(super) async fn missing_since(
    replica: &Replica,
    from: Millis,
) -> Result<Option<String>, ReplicaError> {
    let retention = replica.state.cdr_retention();
    if !lost_between(&retention, None, None, Some(from)).is_empty() {
        return Ok(Some("some CDRs are lost: see `holdline cdr retention show`".to_owned()));
    }
    if retention.purged == 0 {
        return Ok(None);
    }
    let first = holdline_storage::CdrQuery { limit: 1, ..Default::default() };
    let oldest =
        replica.cdrs(&first).await?.items.pop().map_or(replica.clock.utc(), |cdr| cdr.ended_at);
    Ok((from < oldest)
        .then(|| format!("the CDRs before {} have been purged", time::format(oldest))))
}

/// Returns the lost ranges that may have contained CDRs between two cursors, for calls that ended
/// at or after `ended_from`.
pub(super) fn lost_between(
    retention: &CdrRetention,
    after: Option<CdrId>,
    before: Option<CdrId>,
    ended_from: Option<Millis>,
) -> Vec<LostCdrsView> {
    let from = after.map(|id| CdrId { position: id.position.saturating_add(1), ..id });
    let from = from.unwrap_or_default().max(retention.floor);
    let read = CdrRange { from, to: before.unwrap_or(CdrRange::ALL.to) };
    let overlaps = |loss: &&LostCdrs| {
        read.intersection(loss.range).is_some() && ended_from.is_none_or(|from| from <= loss.at)
    };
    retention.lost.iter().filter(overlaps).map(LostCdrsView::from).collect()
}

fn to_problem(error: ReplicaError) -> Problem {
    let detail = error.to_string();
    let next_step = match error {
        ReplicaError::Rejected(Rejection::CdrRetention { .. }) => {
            "the retention changed during the purge: repeat the request"
        }
        ReplicaError::Rejected(Rejection::CdrHeld { .. }) => {
            "let the sink or consumer catch up, remove it, or purge with force=true"
        }
        ReplicaError::Rejected(_) => "check GET /v1/cdrs/retention and retry",
        other => return other.into(),
    };
    CdrsHeld::problem(detail, next_step)
}
