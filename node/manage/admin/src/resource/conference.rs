//! Lists and controls conferences, and dials parties into them.
//!
//! Invariant: another tenant's conference is reported like one that does not exist.

use std::sync::Arc;

use holdline_api::kind::NotFound;
use holdline_api::{
    AnnouncementBody, CALL_LOCATION, CallBody, CallDetailView, CallView, ConferenceApi,
    ConferenceBody, ConferenceQuery, ConferenceState, ConferenceView, PageView, ParticipantBody,
    ParticipantChangeBody, Problem, Reply,
};
use holdline_control::Control;
use holdline_model::conference::{
    ActiveConference, Conference, ConferenceCommand, ConferenceId, ConferenceOrder,
    ConferenceSettings, ListedConference, Participant, TenantConferences,
};
use holdline_model::program::{CallError, Dialect, Instructions, Verb};
use holdline_model::{Calendar, CallId, Command, Millis, Name};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use holdline_twiml::twilio::parse_call_sid;
use tokio::sync::watch;

use super::call_control::{CallControl, validate};
use crate::call_error::{CallRequestError, one_of};
use crate::dispatch::Context;
use crate::listing::invalid_cursor;
use crate::{Caller, params};

/// The maximum number of conferences scanned for one page.
const SCAN_LIMIT: usize = 5_000;

pub(crate) struct Conferences {
    replica: Replica,
    call_control: CallControl,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

/// The filters and the position of a page of conferences.
#[derive(Debug, Default)]
pub(crate) struct ConferenceScan {
    pub(crate) tenant: Option<Name>,
    pub(crate) name: Option<String>,
    pub(crate) status: Option<ConferenceState>,
    pub(crate) from: Option<Millis>,
    pub(crate) until: Option<Millis>,
    pub(crate) cursor: Option<String>,
    pub(crate) limit: usize,
}

impl ConferenceApi<Context> for Conferences {
    async fn list_conferences(
        &self,
        Context { caller, .. }: &Context,
        query: ConferenceQuery,
    ) -> Result<PageView<ConferenceView>, Problem> {
        let (from, until) = params::time_range(
            &Calendar::default(),
            self.replica.clock.utc(),
            query.since.as_deref(),
            query.from.as_deref(),
            query.to.as_deref(),
        )?;
        let status = (query.status.as_deref())
            .map(|name| one_of("status", name, &ConferenceState::ALL, ConferenceState::as_str))
            .transpose()
            .map_err(problem)?;
        let scan = ConferenceScan {
            tenant: caller.resolve_tenant(query.tenant.map(Name::from))?,
            name: query.name,
            status,
            from,
            until,
            cursor: query.cursor,
            limit: params::limit(query.limit)?,
        };
        let PageView { items, next } = self.page(scan).await?;
        Ok(PageView { items: items.iter().map(|conference| self.view(conference)).collect(), next })
    }

    async fn show_conference(
        &self,
        context: &Context,
        id: String,
    ) -> Result<ConferenceView, Problem> {
        let mut view = self.view(&self.find(&context.caller, &id).await?);
        let with_parties = move |state: &StateReader| -> Result<ConferenceView, StateError> {
            for participant in &mut view.participants {
                if let Some(record) = state.call(participant.call)? {
                    let call = CallView::new(&record, None);
                    participant.from = Some(call.calling_party);
                    participant.to = Some(call.called_party);
                }
            }
            Ok(view)
        };
        Ok(self.replica.read(with_parties).await?)
    }

    async fn create_conference(
        &self,
        Context { caller, .. }: &Context,
        body: ConferenceBody,
    ) -> Result<ConferenceView, Problem> {
        let tenant = self.call_control.payer(caller, body.tenant.as_deref()).await?;
        let first = ParticipantBody {
            name: body.name,
            max_participants: body.max_participants,
            record: body.record,
            status_callback: body.status_callback,
            status_callback_method: body.status_callback_method,
            status_callback_events: body.status_callback_events,
            ..ParticipantBody::default()
        };
        let config = Arc::clone(&self.config.borrow());
        let settings =
            validate::join(&config, &first).map_err(problem)?.new_conference(Dialect::Json);
        let (id, is_new) = self.create(tenant, settings).await.map_err(problem)?;
        if !is_new {
            let detail = format!("the active conference {id} has this name");
            return Err(problem(CallError::Conflict(detail).into()));
        }
        caller.audit([format!("created conference {id}")]);
        Ok(self.view(&self.get(caller, id).await?))
    }

    async fn add_participant(
        &self,
        context: &Context,
        body: ParticipantBody,
    ) -> Result<Reply<CallDetailView>, Problem> {
        let call = CallBody {
            tenant: body.tenant.clone(),
            to: body.to.clone(),
            from: body.from.clone(),
            timeout_s: body.timeout_s,
            ..CallBody::default()
        };
        let (_, placed) = self.dial(context, &call, &body, Dialect::Json).await.map_err(problem)?;
        let location = format!("{}/{}", holdline_api::create_call::PATH, placed.call.id);
        Ok(Reply::new(placed).header(CALL_LOCATION, location))
    }

    async fn announce_to_conference(
        &self,
        Context { caller, .. }: &Context,
        id: String,
        body: AnnouncementBody,
    ) -> Result<ConferenceView, Problem> {
        let conference = self.find(caller, &id).await?;
        Ok(self.view(&self.announce(caller, &conference, &body).await.map_err(problem)?))
    }

    async fn end_conference(
        &self,
        Context { caller, .. }: &Context,
        id: String,
    ) -> Result<ConferenceView, Problem> {
        let conference = self.find(caller, &id).await?;
        Ok(self.view(&self.end(caller, conference.id).await?))
    }

    async fn change_participant(
        &self,
        Context { caller, .. }: &Context,
        id: String,
        participant: String,
        body: ParticipantChangeBody,
    ) -> Result<ConferenceView, Problem> {
        let conference = self.find(caller, &id).await?;
        let call = member(&conference, &participant)?.call;
        Ok(self.view(&self.change(caller, conference.id, call, &body).await.map_err(problem)?))
    }

    async fn remove_participant(
        &self,
        Context { caller, .. }: &Context,
        id: String,
        participant: String,
    ) -> Result<ConferenceView, Problem> {
        let conference = self.find(caller, &id).await?;
        let call = member(&conference, &participant)?.call;
        Ok(self.view(&self.remove(caller, conference.id, call).await?))
    }
}

/// The Twilio-compatible API also uses these methods. A change returns the conference as it is
/// afterwards.
impl Conferences {
    pub(crate) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            call_control: CallControl::new(control),
            config: control.services.config.clone(),
        }
    }

    /// Returns the conference with an ID, if the caller may see it.
    pub(crate) async fn find(&self, caller: &Caller, id: &str) -> Result<Conference, Problem> {
        let id: ConferenceId = id.parse().map_err(|_| not_found())?;
        self.get(caller, id).await
    }

    pub(super) async fn get(
        &self,
        caller: &Caller,
        id: ConferenceId,
    ) -> Result<Conference, Problem> {
        let found = self.replica.read(move |state| read(state, id)).await?;
        found.filter(|conference| caller.can_see(&conference.tenant)).ok_or_else(not_found)
    }

    /// Returns a page of conferences. It may be short or empty although `next` is set.
    pub(crate) async fn page(&self, scan: ConferenceScan) -> Result<PageView<Conference>, Problem> {
        let cursor = scan.cursor.as_deref().unwrap_or_default();
        let start = hex::decode(cursor).map_err(|_| invalid_cursor(cursor))?;
        Ok(self.replica.read(move |state| scan.page(state, start)).await?)
    }

    /// Places `call`, which joins the conference that `body` names.
    pub(crate) async fn dial(
        &self,
        context: &Context,
        call: &CallBody,
        body: &ParticipantBody,
        dialect: Dialect,
    ) -> Result<(ConferenceId, CallDetailView), CallRequestError> {
        let config = Arc::clone(&self.config.borrow());
        let mut join = validate::join(&config, body)?;
        let mut request = self.call_control.prepare(context, call, Some(&join), dialect).await?;
        let (id, _) = self.create(request.tenant.clone(), join.new_conference(dialect)).await?;
        // A party that answers after the end must not open another conference with the same name.
        join.conference = Some(id);
        request.instructions = Instructions::Verbs(vec![Verb::from(join)]);
        let placed = self.call_control.submit(context, request).await;
        // After any other failure the party may ring nevertheless.
        if matches!(&placed, Err(CallRequestError::Call(error)) if *error != CallError::Unavailable)
        {
            let _expires_otherwise = self.commit(ConferenceCommand::Withdraw(id)).await;
        }
        Ok((id, placed?))
    }

    pub(crate) async fn announce(
        &self,
        caller: &Caller,
        conference: &Conference,
        body: &AnnouncementBody,
    ) -> Result<Conference, CallRequestError> {
        let config = Arc::clone(&self.config.borrow());
        let announcement = validate::announcement(&config, body)?;
        let listener = body.participant.as_deref().map(|name| member(conference, name));
        let call = listener.transpose()?.map(|participant| participant.call);
        let id = conference.id;
        let changed =
            self.order(caller, id, ConferenceOrder::Announce { call, announcement }).await?;
        caller.audit([format!("played an announcement in conference {id}")]);
        Ok(changed)
    }

    pub(crate) async fn end(
        &self,
        caller: &Caller,
        id: ConferenceId,
    ) -> Result<Conference, Problem> {
        let ended = self.order(caller, id, ConferenceOrder::End).await?;
        caller.audit([format!("ended conference {id}")]);
        Ok(ended)
    }

    pub(crate) async fn change(
        &self,
        caller: &Caller,
        id: ConferenceId,
        call: CallId,
        body: &ParticipantChangeBody,
    ) -> Result<Conference, CallRequestError> {
        let config = Arc::clone(&self.config.borrow());
        let change = validate::participant_change(&config, body)?;
        let changed = self.order(caller, id, ConferenceOrder::Update { call, change }).await?;
        // A URL may contain a secret.
        let audited = ParticipantChangeBody { hold_url: None, hold_method: None, ..*body };
        caller.changed(&format!("conference {id}, call {call}"), &(), &audited);
        Ok(changed)
    }

    pub(crate) async fn remove(
        &self,
        caller: &Caller,
        id: ConferenceId,
        call: CallId,
    ) -> Result<Conference, Problem> {
        let changed = self.order(caller, id, ConferenceOrder::Remove { call }).await?;
        caller.audit([format!("removed call {call} from conference {id}")]);
        Ok(changed)
    }

    pub(super) async fn order(
        &self,
        caller: &Caller,
        id: ConferenceId,
        order: ConferenceOrder,
    ) -> Result<Conference, Problem> {
        let tenant = self.get(caller, id).await?.tenant;
        let clock = self.replica.clock.read();
        self.commit(ConferenceCommand::Order { tenant, id, order, clock }).await?;
        self.get(caller, id).await
    }

    /// Returns the tenant's active conference with the name in `settings`, and whether this has created it.
    async fn create(
        &self,
        tenant: Name,
        settings: ConferenceSettings,
    ) -> Result<(ConferenceId, bool), CallRequestError> {
        let key = ActiveConference::key(&tenant, &settings.name);
        let nonce = getrandom::u64().map_err(|_| ReplicaError::Overloaded)?;
        let slots = self.replica.state.slots();
        let drawn = (nonce as usize).checked_rem(slots.len()).and_then(|index| slots.get(index));
        let slot = drawn.ok_or(ReplicaError::NoQuorum)?.slot;
        let id = ConferenceId { call: CallId { slot, nonce }, number: 0 };
        let clock = self.replica.clock.read();
        self.commit(ConferenceCommand::Create { tenant, id, settings, clock }).await?;
        let active = self.replica.read(move |state| state.keyed::<ActiveConference>(&key)).await?;
        // Its last participant may just have left.
        let ActiveConference(found) = active.ok_or(CallError::Unavailable)?;
        Ok((found, found == id))
    }

    async fn commit(&self, command: ConferenceCommand) -> Result<(), ReplicaError> {
        self.replica.committed(&Command::Conference(Box::new(command))).await.map(drop)
    }

    fn view(&self, conference: &Conference) -> ConferenceView {
        let slot = self.replica.state.slot(conference.id.call.slot);
        ConferenceView::new(conference, slot.map(|slot| slot.owner))
    }
}

impl ConferenceScan {
    /// `start` is the least key of [`ListedConference`] that has not been read.
    fn page(
        &self,
        state: &StateReader,
        start: Vec<u8>,
    ) -> Result<PageView<Conference>, StateError> {
        let mut items = Vec::new();
        let is_active = self.status.is_some_and(|status| status != ConferenceState::Completed);
        // Applications look up the active conference with a name for each request.
        if is_active && let (Some(tenant), Some(name)) = (&self.tenant, &self.name) {
            if let Some(ActiveConference(id)) = state.keyed(&ActiveConference::key(tenant, name))? {
                items.extend(read(state, id)?.filter(|conference| self.matches(conference)));
            }
            return Ok(PageView { items, next: None });
        }
        let prefix = self.tenant.as_ref().map(TenantConferences::key).unwrap_or_default();
        let start = start.max(prefix.clone());
        let listed = state.scan_keyed::<ListedConference>(&start, SCAN_LIMIT + 1)?;
        let own = listed.into_iter().take_while(|(key, _)| key.starts_with(&prefix));
        for (scanned, (key, listed)) in own.enumerate() {
            if items.len() >= self.limit || scanned == SCAN_LIMIT {
                return Ok(PageView { items, next: Some(hex::encode(key)) });
            }
            if self.includes(listed.created_at) {
                items.extend(read(state, listed.id)?.filter(|conference| self.matches(conference)));
            }
        }
        Ok(PageView { items, next: None })
    }

    fn includes(&self, created_at: Millis) -> bool {
        self.from.is_none_or(|from| created_at >= from)
            && self.until.is_none_or(|until| created_at < until)
    }

    fn matches(&self, conference: &Conference) -> bool {
        self.includes(conference.created_at)
            && self.name.as_ref().is_none_or(|name| *name == conference.settings.name)
            && self.status.is_none_or(|status| status == ConferenceState::from(conference.status()))
    }
}

/// Returns the participant with a call ID, a Call SID or a label.
pub(crate) fn member<'a>(
    conference: &'a Conference,
    name: &str,
) -> Result<&'a Participant, Problem> {
    let call = parse_call_sid(name).or_else(|| name.parse().ok());
    let has_label = |participant: &&Participant| participant.label.as_deref() == Some(name);
    let found = call.and_then(|call| conference.participant(call));
    found.or_else(|| conference.participants.iter().find(has_label)).ok_or_else(|| {
        NotFound::problem(
            "the conference has no such participant",
            "holdline conference show lists the participants; a dialed party joins when it answers",
        )
    })
}

fn read(state: &StateReader, id: ConferenceId) -> Result<Option<Conference>, StateError> {
    state.keyed(&Conference::key(id))
}

fn problem(error: CallRequestError) -> Problem {
    error.citing("docs/how-to/run-conferences.md")
}

fn not_found() -> Problem {
    let next_step = "holdline conference list shows the conferences";
    NotFound::problem("the conference does not exist", next_step)
}
