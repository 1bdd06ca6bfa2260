//! Active and ended alarms and alerts, acknowledgements and silences.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use holdline_api::kind::{BadRequest, ChangeRejected, NotFound};
use holdline_api::{
    AcknowledgeQuery, AlarmApi, AlarmKind, AlarmReceiverView, AlarmSeverity, AlarmView, AlarmsView,
    AlertQuery, AlertView, PageView, PagingQuery, Problem, SilenceQuery, SilenceView,
};
use holdline_control::health::rules::{NodeReport, Observation, RESTORE_QUORUM};
use holdline_control::{ClusterMonitor, Control};
use holdline_model::alarm::{
    Alarm, AlarmCommand, AlarmEvent, AlarmMatcher, AlarmScope, AlarmStep, AlarmTable, OperatorNote,
    Silence,
};
use holdline_model::{Command, Name};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use tokio::sync::watch;

use crate::dispatch::Context;
use crate::{Caller, params};

pub(super) struct Alarms {
    replica: Replica,
    cluster: Arc<ClusterMonitor>,
    own_report: watch::Receiver<Option<NodeReport>>,
}

impl AlarmApi<Context> for Alarms {
    async fn list_alarms(&self, _: &Context) -> Result<AlarmsView, Problem> {
        let is_current = self.replica.linearize().await.is_ok();
        let table = self.replica.singleton::<AlarmTable>().await?;
        let mut items = Vec::new();
        let mut warning = None;
        if !is_current {
            let cause = format!("node {} cannot reach a leader with a quorum", self.replica.node);
            items = self.uncommitted(&table, &cause);
            warning = Some(format!(
                "{cause}: alarms with an id may be out of date, and no notifications were sent for the others"
            ));
        }
        let view = |alarm: &Alarm| AlarmView::new(alarm, table.silenced_until(&alarm.finding.key));
        items.extend(table.active.iter().rev().map(view));
        items.sort_by_key(|alarm| Reverse(alarm.severity == AlarmSeverity::Critical));
        let silences = table.silences.iter().map(|(id, silence)| SilenceView::new(*id, silence));
        let receivers = table.platform.receivers.iter().map(|(name, of_alarms)| {
            let of_alerts = table.customers.receivers.get(name).cloned().unwrap_or_default();
            AlarmReceiverView {
                name: name.clone(),
                pending: table.platform.pending(of_alarms) + table.customers.pending(&of_alerts),
                dropped: of_alarms.dropped + of_alerts.dropped,
            }
        });
        Ok(AlarmsView {
            items,
            next: None,
            warning,
            silences: silences.collect(),
            receivers: receivers.collect(),
        })
    }

    async fn list_ended_alarms(
        &self,
        _: &Context,
        query: PagingQuery,
    ) -> Result<PageView<AlarmView>, Problem> {
        self.ended(AlarmScope::Platform, query, |alarm| AlarmView::new(alarm, None)).await
    }

    async fn list_alerts(
        &self,
        Context { caller, .. }: &Context,
        query: AlertQuery,
    ) -> Result<PageView<AlertView>, Problem> {
        check_kind("alert", query.kind.as_deref(), AlarmKind::of_alerts())?;
        let limit = params::limit(query.limit)?;
        let filter = AlertFilter {
            tenant: caller.resolve_tenant(query.tenant.map(Name::from))?,
            kind: query.kind,
            is_restricted: caller.tenant.is_some(),
        };
        let cursor = query.cursor;
        let (alerts, next) =
            self.replica.read(move |state| filter.page(state, cursor, limit)).await?;
        let table = self.replica.singleton::<AlarmTable>().await?;
        let view = |alert: &Alarm| AlertView::new(alert, table.silenced_until(&alert.finding.key));
        Ok(PageView { items: alerts.iter().map(view).collect(), next })
    }

    async fn list_ended_alerts(
        &self,
        _: &Context,
        query: PagingQuery,
    ) -> Result<PageView<AlertView>, Problem> {
        self.ended(AlarmScope::Customers, query, |alert| AlertView::new(alert, None)).await
    }

    async fn acknowledge_alarm(
        &self,
        Context { caller, .. }: &Context,
        id: u64,
        query: AcknowledgeQuery,
    ) -> Result<(), Problem> {
        let note = self.note(caller, query.comment)?;
        self.change(AlarmCommand::Acknowledge { id, note }).await?;
        let table = self.replica.singleton::<AlarmTable>().await?;
        let Some(alarm) = table.active.iter().find(|alarm| alarm.id == id) else {
            return Err(NotFound::problem(format!("alarm {id} is not active"), SEE_LIST));
        };
        match &alarm.acknowledged {
            Some(first) if first.by != caller.name => Err(ChangeRejected::problem(
                format!("{} has already acknowledged alarm {id}", first.by),
                SEE_LIST,
            )),
            Some(_) => {
                caller.audit([format!("acknowledged alarm {id}: {}", alarm.finding.cause)]);
                Ok(())
            }
            None => Err(ReplicaError::Undecided.into()),
        }
    }

    async fn add_silence(
        &self,
        Context { caller, .. }: &Context,
        query: SilenceQuery,
    ) -> Result<SilenceView, Problem> {
        let lifetime_ms = params::lifetime_ms(query.duration_s)?;
        check_kind("alarm", query.kind.as_deref(), AlarmKind::ALL.iter().copied())?;
        let matcher = AlarmMatcher { kind: query.kind, subject: line("subject", query.subject)? };
        let note = self.note(caller, query.comment)?;
        let silence = Silence { matcher, until: note.at.plus_ms(lifetime_ms), note };
        self.change(AlarmCommand::Silence(silence.clone())).await?;
        let table = self.replica.singleton::<AlarmTable>().await?;
        let stored = table.silences.iter().find(|(_, stored)| stored.matcher == silence.matcher);
        let (id, _) = stored.ok_or(ReplicaError::Undecided)?;
        let view = SilenceView::new(*id, &silence);
        caller.changed("silence", &(), &view);
        Ok(view)
    }

    async fn remove_silence(&self, context: &Context, id: u64) -> Result<(), Problem> {
        let mut table = self.replica.singleton::<AlarmTable>().await?;
        let Some(silence) = table.silences.remove(&id) else {
            return Err(NotFound::problem(format!("silence {id} does not exist"), SEE_LIST));
        };
        self.change(AlarmCommand::Unsilence { id, at: self.replica.clock.utc() }).await?;
        context.caller.changed("silence", &SilenceView::new(id, &silence), &());
        Ok(())
    }
}

impl Alarms {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            cluster: Arc::clone(&control.cluster),
            own_report: control.alarm_report.subscribe(),
        }
    }

    /// Returns a page of a scope's history. Its events are read in bounded numbers, so the page may be
    /// short.
    async fn ended<T>(
        &self,
        scope: AlarmScope,
        query: PagingQuery,
        view: impl Fn(&Alarm) -> T,
    ) -> Result<PageView<T>, Problem> {
        let limit = params::limit(query.limit)?;
        let before =
            query.cursor.map_or(Ok(u64::MAX), |text| params::parse("cursor", &text, "4711"))?;
        // An ended alarm has up to three events and an active one up to two, so this many events fill a
        // page of the platform's.
        let enough = 3 * (limit + 1) + 2 * AlarmTable::MAX_ACTIVE;
        let key = scope.event_key(before);
        let newest =
            self.replica.read(move |state| state.scan_keyed_back::<AlarmEvent>(&key, enough));
        let mut events: Vec<_> = newest.await?.into_iter().map(|(_, event)| event).collect();
        events.retain(|event| event.scope() == scope);
        let unread = events.last().filter(|_| events.len() == enough).map(|oldest| oldest.seq);
        events.retain(|event| event.step == AlarmStep::Ended);
        let next = events.get(limit).map(|event| event.seq + 1).or(unread);
        let items = events.iter().take(limit).map(|event| view(&event.alarm));
        Ok(PageView { items: items.collect(), next: next.map(|seq| seq.to_string()) })
    }

    /// Returns the findings of a node without a quorum, except those that are active alarms.
    fn uncommitted(&self, table: &AlarmTable, cause: &str) -> Vec<AlarmView> {
        let cluster = self.cluster.status_without_calls();
        let report = self.own_report.borrow().clone();
        let reports = report.map(|report| (self.replica.node, report)).into_iter().collect();
        let mut found = vec![AlarmKind::NoQuorum.finding("cluster", cause, RESTORE_QUORUM)];
        found.extend(Observation::of_cluster(&cluster, &reports, table).found);
        let mut keys: BTreeSet<_> = table.active.iter().map(|alarm| &alarm.finding.key).collect();
        found.iter().filter(|finding| keys.insert(&finding.key)).map(AlarmView::from).collect()
    }

    async fn change(&self, command: AlarmCommand) -> Result<(), ReplicaError> {
        self.replica.committed(&Command::Alarm(Box::new(command))).await.map(drop)
    }

    fn note(&self, caller: &Caller, comment: Option<String>) -> Result<OperatorNote, Problem> {
        let comment = line("comment", comment)?.unwrap_or_default();
        Ok(OperatorNote { by: caller.name.clone(), at: self.replica.clock.utc(), comment })
    }
}

/// Selects open alerts.
struct AlertFilter {
    tenant: Option<Name>,
    kind: Option<String>,
    /// Whether the caller has a tenant's token.
    is_restricted: bool,
}

impl AlertFilter {
    /// Returns up to `limit` alerts from the path `cursor` on, and the path of the next.
    fn page(
        &self,
        state: &StateReader,
        cursor: Option<String>,
        limit: usize,
    ) -> Result<(Vec<Alarm>, Option<String>), StateError> {
        let prefix = self.tenant.as_ref().map(|tenant| format!("{tenant}/")).unwrap_or_default();
        let mut from = cursor.unwrap_or_default().max(prefix.clone()).into_bytes();
        let at_once = limit.max(MIN_READ_ALERTS) + 1;
        let mut items = Vec::new();
        let mut scanned = 0;
        loop {
            let records = state.scan_keyed::<Alarm>(&from, at_once)?;
            let is_last = records.len() < at_once;
            for (path, alert) in records {
                if !path.starts_with(prefix.as_bytes()) {
                    return Ok((items, None));
                }
                let key = &alert.finding.key;
                let is_wanted = self.kind.as_ref().is_none_or(|kind| *kind == key.kind)
                    && (!self.is_restricted || key.visible_to().is_some());
                // The cursor must not name an alert that the caller may not see.
                if (is_wanted && items.len() >= limit) || scanned >= MAX_SCANNED_ALERTS {
                    return Ok((items, Some(key.path())));
                }
                scanned += 1;
                items.extend(is_wanted.then_some(alert));
                from = path;
            }
            if is_last {
                return Ok((items, None));
            }
            from.push(0);
        }
    }
}

/// Rejects a kind that is not among `kinds`, and suggests the one with the most words in common.
fn check_kind(
    noun: &str,
    given: Option<&str>,
    kinds: impl Iterator<Item = AlarmKind>,
) -> Result<(), Problem> {
    let known: Vec<&str> = kinds.map(AlarmKind::as_str).collect();
    let Some(given) = given.filter(|given| !known.contains(given)) else { return Ok(()) };
    let shared_words = |name: &str| name.split('_').filter(|word| given.contains(*word)).count();
    let nearest = known.iter().copied().min_by_key(|name| Reverse(shared_words(name)));
    let all = known.join(", ");
    let next_step = match nearest.filter(|name| shared_words(name) > 0) {
        Some(name) => format!("did you mean \"{name}\"? Otherwise, use one of {all}"),
        None => format!("use one of {all}"),
    };
    let detail = format!("unknown {noun} kind {:?}", params::shortened(given));
    Err(BadRequest::problem(detail, next_step))
}

/// Validates text that will be shown in other operators' terminals.
fn line(name: &str, text: Option<String>) -> Result<Option<String>, Problem> {
    let max = AlarmTable::MAX_TEXT_BYTES;
    match text {
        Some(text) if text.len() > max || text.contains(char::is_control) => {
            let detail = format!("{name} is too long or contains control characters");
            Err(BadRequest::problem(detail, format!("use one line of up to {max} bytes")))
        }
        text => Ok(text),
    }
}

const SEE_LIST: &str = "see holdline alarm list";

const MIN_READ_ALERTS: usize = 100;

/// A search for one kind returns a short page after this many alerts.
const MAX_SCANNED_ALERTS: usize = 100_000;
