//! Lists, plays, controls and deletes recordings.
//!
//! Invariant: another tenant's recording is reported like one that does not exist.
//!
//! Invariant: audio is sent only in the body of a response, and so only after the middleware has
//! written the request to the audit log.

mod audio;

use std::cmp::Reverse;
use std::sync::Arc;

use axum::response::Response;
use holdline_api::kind::{BadRequest, CallConflict, ChangeRejected, NotFound};
use holdline_api::{
    CALL_ID, CONFERENCE_ID, DeleteRecordingQuery, PageView, PauseRecordingQuery, Problem, Raw,
    RecordBody, RecordingApi, RecordingQuery, RecordingView, Reply, StartRecordingBody,
};
use holdline_control::staging::commit_idempotent;
use holdline_control::{ClusterApiError, Control};
use holdline_model::conference::ConferenceOrder;
use holdline_model::program::{CallError, Dialect, Order};
use holdline_model::recording::{
    Manifest, RecordingChange, RecordingCommand, RecordingId, RecordingOrder, Subject,
};
use holdline_model::{Calendar, Command, Millis, Name};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_twiml::twilio::parse_call_sid;
use tokio::sync::watch;

use self::audio::Downloads;
use super::call::Calls;
use super::call_control::{rejected, validate};
use super::conference::Conferences;
use crate::call_error::CallRequestError;
use crate::dispatch::Context;
use crate::listing::invalid_cursor;
use crate::pool::Pool;
use crate::{Caller, params};

pub(crate) struct Recordings {
    replica: Replica,
    calls: Calls,
    owners: Arc<holdline_control::Calls>,
    conferences: Conferences,
    config: watch::Receiver<Arc<ActiveConfig>>,
    downloads: Downloads,
}

/// The filters and the position of a page of recordings.
#[derive(Debug, Default)]
pub(crate) struct RecordingScan {
    pub(crate) tenant: Option<Name>,
    pub(crate) subject: Option<Subject>,
    pub(crate) from: Option<Millis>,
    pub(crate) until: Option<Millis>,
    pub(crate) cursor: Option<String>,
    pub(crate) limit: usize,
}

impl RecordingApi<Context> for Recordings {
    async fn list_recordings(
        &self,
        Context { caller, .. }: &Context,
        query: RecordingQuery,
    ) -> Result<PageView<RecordingView>, Problem> {
        let (from, until) = params::time_range(
            &Calendar::default(),
            self.replica.clock.utc(),
            query.since.as_deref(),
            query.from.as_deref(),
            query.to.as_deref(),
        )?;
        let scan = RecordingScan {
            tenant: caller.resolve_tenant(query.tenant.map(Name::from))?,
            subject: subject(query.call.as_deref(), query.conference.as_deref())?,
            from,
            until,
            cursor: query.cursor,
            limit: params::limit(query.limit)?,
        };
        let PageView { items, next } = self.page(scan).await?;
        Ok(PageView { items: items.iter().map(RecordingView::from).collect(), next })
    }

    async fn show_recording(
        &self,
        context: &Context,
        id: String,
    ) -> Result<RecordingView, Problem> {
        Ok(RecordingView::from(&self.find(&context.caller, &id).await?))
    }

    async fn get_recording_audio(
        &self,
        context: &Context,
        id: String,
    ) -> Result<Reply<Raw>, Problem> {
        Ok(Reply::raw(self.audio(context, &id).await?))
    }

    async fn start_recording(
        &self,
        context: &Context,
        body: StartRecordingBody,
    ) -> Result<RecordingView, Problem> {
        let subject = subject(body.call.as_deref(), body.conference.as_deref())?;
        let subject = subject.ok_or_else(ambiguous_subject)?;
        let started =
            self.start(context, subject, &body.into(), Dialect::Json).await.map_err(problem)?;
        Ok(RecordingView::from(&started))
    }

    async fn pause_recording(
        &self,
        context: &Context,
        id: String,
        query: PauseRecordingQuery,
    ) -> Result<RecordingView, Problem> {
        let is_skipped = query.skip;
        self.change_one(context, &id, |number| RecordingOrder::Pause { number, is_skipped }).await
    }

    async fn resume_recording(
        &self,
        context: &Context,
        id: String,
    ) -> Result<RecordingView, Problem> {
        self.change_one(context, &id, |number| RecordingOrder::Resume { number }).await
    }

    async fn stop_recording(
        &self,
        context: &Context,
        id: String,
    ) -> Result<RecordingView, Problem> {
        self.change_one(context, &id, |number| RecordingOrder::Stop { number }).await
    }

    async fn delete_recording(
        &self,
        Context { caller, .. }: &Context,
        id: String,
        query: DeleteRecordingQuery,
    ) -> Result<(), Problem> {
        let manifest = self.find(caller, &id).await?;
        if manifest.stopped_at.is_none() {
            let next_step = format!("stop it first: holdline recording stop {id}");
            return Err(CallConflict::problem("the recording is in progress", next_step));
        }
        if !query.yes {
            let effect = format!("permanently deletes recording {id} and its transcript");
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        Ok(self.delete(caller, &manifest).await?)
    }
}

/// The Twilio-compatible API also uses these methods.
impl Recordings {
    pub(crate) fn new(control: &Control, downloads: Pool) -> Self {
        Self {
            replica: control.replica.clone(),
            calls: Calls::new(control),
            owners: Arc::clone(&control.calls),
            conferences: Conferences::new(control),
            config: control.services.config.clone(),
            downloads: Downloads::new(control, downloads),
        }
    }

    /// Returns the recording with an ID, if the caller may see it.
    pub(crate) async fn find(&self, caller: &Caller, id: &str) -> Result<Manifest, Problem> {
        let id: RecordingId = id.parse().map_err(|_| not_found())?;
        let found = self.replica.read(move |state| state.recording(id)).await?;
        found.filter(|manifest| caller.can_see(&manifest.recording.tenant)).ok_or_else(not_found)
    }

    /// Returns a page of recordings, newest first.
    pub(crate) async fn page(&self, scan: RecordingScan) -> Result<PageView<Manifest>, Problem> {
        let RecordingScan { tenant, subject, from, until, cursor, limit } = scan;
        let after = cursor.as_deref().map(position).transpose()?;
        let (items, next) = if let Some(subject) = subject {
            let mut items = self.replica.read(move |state| state.recordings_of(subject)).await?;
            let place = |manifest: &Manifest| (manifest.created_at, manifest.id);
            items.retain(|manifest| {
                tenant.as_ref().is_none_or(|tenant| manifest.recording.tenant == *tenant)
                    && from.is_none_or(|from| manifest.created_at >= from)
                    && until.is_none_or(|until| manifest.created_at < until)
                    && after.is_none_or(|after| place(manifest) < after)
            });
            items.sort_by_key(|manifest| Reverse(place(manifest)));
            let has_more = items.len() > limit;
            items.truncate(limit);
            let next = items.last().map(place).filter(|_| has_more);
            (items, next)
        } else {
            let query = holdline_storage::RecordingQuery { tenant, from, until, after, limit };
            let page = self.replica.read(move |state| state.recordings(&query)).await?;
            (page.items, page.next)
        };
        Ok(PageView { items, next: next.map(|(at, id)| format!("{}-{id}", at.0)) })
    }

    /// Returns the response with a recording's WAV file, or with the part that the request selects.
    pub(crate) async fn audio(&self, context: &Context, id: &str) -> Result<Response, Problem> {
        let manifest = self.find(&context.caller, id).await?;
        self.downloads.respond(context, manifest).await
    }

    /// Starts a recording for the tenant that controls a call or owns a conference.
    pub(crate) async fn start(
        &self,
        context: &Context,
        subject: Subject,
        body: &RecordBody,
        dialect: Dialect,
    ) -> Result<Manifest, CallRequestError> {
        let caller = &context.caller;
        let config = Arc::clone(&self.config.borrow());
        let (tenant, settings) = match subject {
            Subject::Call(call) => {
                (self.calls.controlled(caller, call).await?.1, validate::recording(&config, body)?)
            }
            Subject::Conference(id) => {
                let tenant = self.conferences.get(caller, id).await?.tenant;
                (tenant, validate::conference_recording(&config, body)?)
            }
        };
        let owner = tenant.clone();
        if !self.replica.read(move |state| state.may_record(&owner)).await? {
            return Err(over_quota().into());
        }
        let order = RecordingOrder::Start { dialect, settings: Box::new(settings) };
        let number = self.order(context, subject, tenant, order).await?;
        let id = RecordingId { subject, number: number.ok_or_else(not_found)? };
        caller.audit([format!("started recording {id}")]);
        Ok(self.replica.read(move |state| state.recording(id)).await?.ok_or_else(over_quota)?)
    }

    /// Pauses, resumes or stops recordings of a manifest's tenant and subject, and returns that
    /// manifest as it is afterwards.
    pub(crate) async fn change(
        &self,
        context: &Context,
        manifest: Manifest,
        order: RecordingOrder,
    ) -> Result<Manifest, CallRequestError> {
        let id = manifest.id;
        let done = match &order {
            RecordingOrder::Start { .. } => "started",
            RecordingOrder::Pause { .. } => "paused",
            RecordingOrder::Resume { .. } => "resumed",
            RecordingOrder::Stop { .. } => "stopped",
        };
        if manifest.stopped_at.is_some() {
            // A stop is often retried, or races with the end of the call.
            return match order {
                RecordingOrder::Stop { .. } => Ok(manifest),
                _ => Err(CallError::Conflict("the recording has stopped".to_owned()).into()),
            };
        }
        self.order(context, id.subject, manifest.recording.tenant.clone(), order).await?;
        context.caller.audit([format!("{done} recording {id}")]);
        Ok(self.replica.read(move |state| state.recording(id)).await?.unwrap_or(manifest))
    }

    pub(crate) async fn delete(
        &self,
        caller: &Caller,
        manifest: &Manifest,
    ) -> Result<(), CallRequestError> {
        if manifest.stopped_at.is_none() {
            let detail = "the recording is in progress: stop it first".to_owned();
            return Err(CallError::Conflict(detail).into());
        }
        self.commit(RecordingChange::Delete(vec![manifest.id])).await?;
        let tenant = &manifest.recording.tenant;
        caller.audit([format!("deleted recording {} of tenant {tenant}", manifest.id)]);
        Ok(())
    }

    pub(crate) async fn delete_transcript(
        &self,
        caller: &Caller,
        id: RecordingId,
    ) -> Result<(), Problem> {
        self.commit(RecordingChange::DeleteTranscript(id)).await?;
        caller.audit([format!("deleted the transcript of recording {id}")]);
        Ok(())
    }

    async fn commit(&self, change: RecordingChange) -> Result<(), Problem> {
        let command = RecordingCommand { change, at: self.replica.clock.now() };
        Ok(commit_idempotent(&self.replica, &Command::Recording(Box::new(command))).await?)
    }

    async fn change_one(
        &self,
        context: &Context,
        id: &str,
        order: impl FnOnce(Option<u16>) -> RecordingOrder + Send,
    ) -> Result<RecordingView, Problem> {
        let manifest = self.find(&context.caller, id).await?;
        let order = order(Some(manifest.id.number));
        Ok(RecordingView::from(&self.change(context, manifest, order).await.map_err(problem)?))
    }

    /// Commits an order. If it has started a recording, returns the number of that.
    async fn order(
        &self,
        context: &Context,
        subject: Subject,
        tenant: Name,
        order: RecordingOrder,
    ) -> Result<Option<u16>, CallRequestError> {
        match subject {
            Subject::Call(call) => {
                let outcome = self.owners.order(call, Order::Recording { tenant, order }).await?;
                let id = outcome.map_err(|error| rejected(&context.view, error))?;
                let record = self.replica.read(move |state| state.call(call)).await?;
                Ok(record.and_then(|record| record.recording_of_order(id)))
            }
            Subject::Conference(id) => {
                let order = ConferenceOrder::Recording(order);
                let conference = self.conferences.order(&context.caller, id, order).await?;
                Ok(Some(conference.recordings.started))
            }
        }
    }
}

fn subject(call: Option<&str>, conference: Option<&str>) -> Result<Option<Subject>, Problem> {
    Ok(match (call, conference) {
        (None, None) => None,
        (Some(call), None) => Some(Subject::Call(match parse_call_sid(call) {
            Some(call) => call,
            None => params::parse("call", call, CALL_ID.example)?,
        })),
        (None, Some(id)) => {
            Some(Subject::Conference(params::parse("conference", id, CONFERENCE_ID.example)?))
        }
        (Some(_), Some(_)) => return Err(ambiguous_subject()),
    })
}

fn position(cursor: &str) -> Result<(Millis, RecordingId), Problem> {
    let parse = || {
        let (at, id) = cursor.split_once('-')?;
        Some((Millis(at.parse().ok()?), id.parse().ok()?))
    };
    parse().ok_or_else(|| invalid_cursor(cursor))
}

fn ambiguous_subject() -> Problem {
    BadRequest::problem("expected either call or conference", "pass one of them")
}

fn problem(error: CallRequestError) -> Problem {
    error.citing("docs/how-to/record-calls.md")
}

fn not_found() -> Problem {
    NotFound::problem(
        "the recording does not exist",
        "holdline recording list shows the recordings",
    )
}

fn over_quota() -> Problem {
    ChangeRejected::problem(
        "the tenant's recordings have reached their quota or the cluster's limit",
        "delete recordings, or have the operator raise recording.quota_gb",
    )
}
