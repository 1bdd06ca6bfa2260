//! `/v1/alarms` and `/v1/silences`: active and ended alarms, acknowledgements and silences.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::kind::{BadRequest, ChangeRejected, NotFound};
use holdline_api::{
    AcknowledgeQuery, AlarmReceiverView, AlarmView, AlarmsView, PageView, PagingQuery, Problem,
    SilenceQuery, SilenceView,
};
use holdline_control::ClusterApiError;
use holdline_control::health::{self, AlarmKind, Observation};
use holdline_model::alarm::{
    Alarm, AlarmCommand, AlarmMatcher, AlarmStep, AlarmTable, OperatorNote, Severity, Silence,
};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::params::{self, PathParams, QueryParams};
use crate::{AdminOptions, Caller};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct AlarmPath {
    /// The id
    #[param(value_type = u64, minimum = 1, example = 1)]
    id: String,
}

/// List active alarms, silences and receivers; works without a quorum
#[utoipa::path(
    get, path = api::list_alarms::PATH, operation_id = "listAlarms", tag = "alarms",
    responses((status = 200, description = "The alarms; check `warning`", body = AlarmsView)),
)]
pub(crate) async fn list(State(options): State<AdminOptions>) -> Result<Json<AlarmsView>, Problem> {
    let api = &options.api;
    let is_current = api.linearize().await.is_ok();
    let (table, cluster) = (api.alarms().await?, api.status_without_calls());
    let (node, mut items, mut found) = (cluster.served_by, Vec::new(), Vec::new());
    let why = if is_current {
        None
    } else {
        let cause = format!("node {node} cannot reach a leader with a quorum");
        found.push(AlarmKind::NoQuorum.finding("cluster", &cause, health::RESTORE_QUORUM));
        Some(cause)
    };
    if why.is_some() {
        let own = api.alarm_report().map(|report| (node, report)).into_iter().collect();
        found.extend(Observation::of_cluster(&cluster, &own, &table).found);
        let mut keys: BTreeSet<_> = table.active.iter().map(|it| &it.finding.key).collect();
        items.extend(found.iter().filter(|it| keys.insert(&it.key)).map(AlarmView::from));
    }
    let view = |alarm: &Alarm| AlarmView::new(alarm, table.silenced_until(&alarm.finding.key));
    items.extend(table.active.iter().rev().map(view));
    items.sort_by_key(|alarm| Reverse(alarm.severity == Severity::Critical.as_str()));
    let receivers = table.receivers.iter().map(|(name, cursor)| AlarmReceiverView {
        name: name.to_string(),
        pending: table.last_event.saturating_sub(cursor.delivered),
        dropped: cursor.dropped,
    });
    Ok(Json(AlarmsView {
        items,
        next: None,
        warning: why.map(|why| {
            format!("{why}: alarms with an id may be out of date, and no notifications were sent for the others")
        }),
        silences: table.silences.iter().map(|(id, it)| SilenceView::new(*id, it)).collect(),
        receivers: receivers.collect(),
    }))
}

/// List ended alarms, newest first
#[utoipa::path(
    get, path = api::list_ended_alarms::PATH, operation_id = "listEndedAlarms", tag = "alarms",
    params(PagingQuery),
    responses((status = 200, description = "A page", body = PageView<AlarmView>), BadRequest),
)]
pub(crate) async fn history(
    State(options): State<AdminOptions>,
    QueryParams(query): QueryParams<PagingQuery>,
) -> Result<Json<PageView<AlarmView>>, Problem> {
    let limit = params::limit(query.limit)?;
    let before = query.cursor.map_or(Ok(u64::MAX), |it| params::parse("cursor", &it, "4711"))?;
    // An ended alarm has up to three events and an active one up to two, so this many events fill a
    // page.
    let enough = 3 * (limit + 1) + 2 * AlarmTable::MAX_ACTIVE;
    let mut events = options.api.alarm_events(before, enough).await?;
    events.retain(|event| event.step == AlarmStep::Ended);
    let next = events.get(limit).map(|event| (event.seq + 1).to_string());
    let items = events.iter().take(limit).map(|event| AlarmView::new(&event.alarm, None));
    Ok(Json(PageView { items: items.collect(), next }))
}

/// Acknowledge an alarm; it stays active until its cause is resolved
#[utoipa::path(
    post, path = api::acknowledge_alarm::PATH, operation_id = "acknowledgeAlarm", tag = "alarms",
    params(AlarmPath, AcknowledgeQuery),
    responses(
        (status = 204, description = "Acknowledged"),
        BadRequest, NotFound, ChangeRejected,
    ),
)]
pub(crate) async fn acknowledge(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<AlarmPath>,
    QueryParams(query): QueryParams<AcknowledgeQuery>,
) -> Result<StatusCode, Problem> {
    let (id, note) = (params::parse("id", &path.id, "7")?, note(&options, &caller, query.comment)?);
    options.api.change_alarms(AlarmCommand::Acknowledge { id, note }).await?;
    let table = options.api.alarms().await?;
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
            Ok(StatusCode::NO_CONTENT)
        }
        None => Err(ClusterApiError::Undecided.into()),
    }
}

/// Suppress notifications for matching alarms; replaces a silence with the same kind and subject
#[utoipa::path(
    post, path = api::add_silence::PATH, operation_id = "addSilence", tag = "alarms",
    params(SilenceQuery),
    responses(
        (status = 201, description = "The silence", body = SilenceView),
        BadRequest, ChangeRejected,
    ),
)]
pub(crate) async fn silence(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<SilenceQuery>,
) -> Result<(StatusCode, Json<SilenceView>), Problem> {
    let duration_s = query.duration_s.unwrap_or(3_600);
    if !(1..=MAX_S).contains(&duration_s) {
        let detail = format!("duration_s {duration_s} is out of range");
        return Err(BadRequest::problem(detail, format!("use 1 to {MAX_S} seconds")));
    }
    if let Some(word) = query.kind.as_deref().filter(|it| AlarmKind::from_name(it).is_none()) {
        let known: Vec<_> = AlarmKind::ALL.iter().map(|kind| kind.as_str()).collect();
        let detail = format!("unknown alarm kind {:?}", params::shortened(word));
        return Err(BadRequest::problem(detail, format!("use one of {}", known.join(", "))));
    }
    let matcher = AlarmMatcher { kind: query.kind, subject: line("subject", query.subject)? };
    let note = note(&options, &caller, query.comment)?;
    let silence = Silence { matcher, until: note.at.plus_ms(duration_s * 1_000), note };
    options.api.change_alarms(AlarmCommand::Silence(silence.clone())).await?;
    let table = options.api.alarms().await?;
    let kept = table.silences.iter().find(|(_, it)| it.matcher == silence.matcher);
    let view = SilenceView::new(*kept.ok_or(ClusterApiError::Undecided)?.0, &silence);
    caller.changed("silence", &(), &view);
    Ok((StatusCode::CREATED, Json(view)))
}

/// Remove a silence; notifications are sent for alarms that started during it and are still active
#[utoipa::path(
    delete, path = api::remove_silence::PATH, operation_id = "removeSilence", tag = "alarms",
    params(AlarmPath),
    responses((status = 204, description = "Ended"), BadRequest, NotFound),
)]
pub(crate) async fn unsilence(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<AlarmPath>,
) -> Result<StatusCode, Problem> {
    let id: u64 = params::parse("id", &path.id, "7")?;
    let Some(silence) = options.api.alarms().await?.silences.remove(&id) else {
        return Err(NotFound::problem(format!("silence {id} does not exist"), SEE_LIST));
    };
    options.api.change_alarms(AlarmCommand::Unsilence { id, at: options.api.now() }).await?;
    caller.changed("silence", &SilenceView::new(id, &silence), &());
    Ok(StatusCode::NO_CONTENT)
}

fn note(
    options: &AdminOptions,
    caller: &Caller,
    comment: Option<String>,
) -> Result<OperatorNote, Problem> {
    let comment = line("comment", comment)?.unwrap_or_default();
    Ok(OperatorNote { by: caller.name.clone(), at: options.api.now(), comment })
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

/// The longest silence: one year.
const MAX_S: u64 = 366 * 86_400;
