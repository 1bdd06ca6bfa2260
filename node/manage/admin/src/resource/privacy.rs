//! Exports or erases the data about one phone number.
//!
//! The index covers only two fields of a CDR in one notation, so a search reads all records. It is
//! divided into steps of bounded duration, which the client continues with a cursor.
//!
//! Invariant: the number appears in no audit entry, log line, error or replicated command.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use holdline_api::kind::BadRequest;
use holdline_api::{
    CdrView, ConferenceView, EraseQuery, ErasureView, EventView, PersonalDataView, PrivacyApi,
    PrivacyBody, Problem, RecordingView, RegistrationView, TracedCallView,
};
use holdline_control::{AccessStore, ClusterApiError, Control, Peers};
use holdline_model::access::{AccessCommand, AttemptState, IdempotencyRecord};
use holdline_model::alarm::{Alarm, AlarmEvent, AlarmTable};
use holdline_model::delivery::Delivery;
use holdline_model::event::Event;
use holdline_model::privacy::{CdrErasure, PersonalNumber, StoredCopy};
use holdline_model::recording::{Manifest, Subject};
use holdline_model::{Aor, CallId, Cdr, CdrId, HistoryKind, Keyed, LocationRecord, counted};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::CdrQuery;
use holdline_trace::{TraceRequest, TraceSearch};

use super::user::Users;
use crate::dispatch::Context;
use crate::params;

/// The number of records per read, and the number of matches after which a step ends.
const CHUNK: usize = 512;

/// With the queries of other nodes and the commits, a step fits into the request timeout.
const STEP: Duration = Duration::from_secs(3);

const MAX_TRACES: usize = 1_000;

pub(super) struct Privacy {
    replica: Replica,
    access: AccessStore,
    peers: Peers,
    users: Users,
}

/// The records that one step of a search has found.
#[derive(Debug, Default)]
struct PersonalData {
    active_calls: Vec<CallId>,
    /// The own CDR of each call whose tombstone has the number. That CDR may not have it.
    ended_calls: Vec<CdrId>,
    /// The registrations, reduced to the bindings that concern the number.
    registrations: Vec<LocationRecord>,
    /// The events of streams, pending deliveries and dead letters.
    events: Vec<Event>,
    recordings: Vec<Manifest>,
    conferences: Vec<ConferenceView>,
    /// Where those events and all other copies are stored.
    copies: Vec<StoredCopy>,
    interim: Vec<Cdr>,
    cdrs: Vec<Cdr>,
    /// Where the search continues, or `None` if it is complete.
    next: Option<PrivacyCursor>,
}

/// A position in a search: the table, and the last record that has been read. Calls come before
/// CDRs, so that a call that ends during the search is not missed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PrivacyCursor {
    Calls(Option<CallId>),
    Registrations(Option<Aor>),
    History(HistoryKind, Option<CdrId>),
    /// The least storage key that has not been read.
    Keyed(KeyedTable, Vec<u8>),
}

/// The tables of [`StoredCopy`], in the order of the search. Each comes after those that apply
/// copies into it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum KeyedTable {
    Responses,
    Alarms,
    Alerts,
    AlarmHistory,
    Conferences,
    Recordings,
    Deliveries,
    Events,
}

impl KeyedTable {
    const ALL: [Self; 8] = [
        Self::Responses,
        Self::Alarms,
        Self::Alerts,
        Self::AlarmHistory,
        Self::Conferences,
        Self::Recordings,
        Self::Deliveries,
        Self::Events,
    ];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Responses => "responses",
            Self::Alarms => "alarms",
            Self::Alerts => "alerts",
            Self::AlarmHistory => "history",
            Self::Conferences => "conferences",
            Self::Recordings => "recordings",
            Self::Deliveries => "deliveries",
            Self::Events => "events",
        }
    }

    const fn start(self) -> PrivacyCursor {
        PrivacyCursor::Keyed(self, Vec::new())
    }
}

impl PrivacyApi<Context> for Privacy {
    async fn export_personal_data(
        &self,
        _: &Context,
        body: PrivacyBody,
    ) -> Result<PersonalDataView, Problem> {
        let (number, cursor) = parse(&body)?;
        let mut view = PersonalDataView::default();
        if cursor.is_none() {
            let search = TraceSearch {
                person: Some(number.clone()),
                limit: MAX_TRACES,
                ..TraceSearch::default()
            };
            let gathered = self.peers.read_traces(&TraceRequest::SearchTraces(search), &[]).await;
            view.traces = gathered.summaries().iter().map(TracedCallView::from).collect();
            view.warnings = gathered.gaps();
            if view.traces.len() >= MAX_TRACES {
                view.warnings
                    .push(format!("only the newest {MAX_TRACES} traces of each node are listed"));
            }
        }
        let found = self.find(&number, cursor).await?;
        let clock = self.replica.clock.read();
        let registrations =
            found.registrations.iter().map(|record| RegistrationView::new(record, clock));
        Ok(PersonalDataView {
            cdrs: found.cdrs.iter().map(CdrView::from).collect(),
            interim_records: found.interim.iter().map(CdrView::interim).collect(),
            events: found.events.iter().map(EventView::of).collect(),
            recordings: found.recordings.iter().map(RecordingView::from).collect(),
            conferences: found.conferences.clone(),
            registrations: registrations.collect(),
            active_calls: found.active_calls.iter().map(ToString::to_string).collect(),
            next: found.next.map(|cursor| cursor.to_string()),
            ..view
        })
    }

    async fn erase_personal_data(
        &self,
        Context { caller, .. }: &Context,
        query: EraseQuery,
        body: PrivacyBody,
    ) -> Result<ErasureView, Problem> {
        let (number, cursor) = parse(&body)?;
        let is_first = cursor.is_none();
        let found = self.find(&number, cursor).await?;
        if !query.yes {
            let effect = format!(
                "permanently erases the number from {}{}, {}, {} and {}, and deletes its traces and recordings",
                if found.next.is_some() { "at least " } else { "" },
                counted(found.cdrs.len(), "CDR"),
                counted(found.interim.len(), "interim record"),
                counted(found.events.len(), "event"),
                counted(found.registrations.len(), "registration"),
            );
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let mut erased = ErasureView {
            active_calls: found.active_calls.iter().map(ToString::to_string).collect(),
            next: found.next.as_ref().map(ToString::to_string),
            ..ErasureView::default()
        };
        let mut outcome = self.erase(&number, &found, &mut erased).await;
        if is_first && outcome.is_ok() {
            outcome = self.erase_traces(&number, &mut erased).await;
        }
        caller.audit([format!("erased a number from {}", erased.summary())]);
        outcome?;
        Ok(erased)
    }
}

impl Privacy {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            access: control.access.clone(),
            peers: control.peers.clone(),
            users: Users::new(control),
        }
    }

    /// Runs one step of a search, from the start if there is no cursor.
    async fn find(
        &self,
        number: &PersonalNumber,
        cursor: Option<PrivacyCursor>,
    ) -> Result<PersonalData, ReplicaError> {
        let until = self.replica.clock.monotonic() + STEP;
        let next = cursor.or(Some(PrivacyCursor::Calls(None)));
        let mut found = PersonalData { next, ..PersonalData::default() };
        while let Some(cursor) = found.next.take() {
            found.next = self.read_chunk(number, cursor, &mut found).await?;
            let records = found.cdrs.len() + found.interim.len() + found.registrations.len();
            if records + found.copies.len() >= CHUNK || self.replica.clock.monotonic() >= until {
                break;
            }
        }
        Ok(found)
    }

    /// Adds the matches in the next chunk of records to `found`, and returns the next position.
    async fn read_chunk(
        &self,
        number: &PersonalNumber,
        cursor: PrivacyCursor,
        found: &mut PersonalData,
    ) -> Result<Option<PrivacyCursor>, ReplicaError> {
        let replica = &self.replica;
        let number = number.clone();
        Ok(match cursor {
            PrivacyCursor::Calls(after) => {
                let read = replica.read(move |state| {
                    state.calls(after, CHUNK).map(|mut page| {
                        page.calls.retain(|call| number.is_in_call(call));
                        page
                    })
                });
                let page = read.await?;
                for call in &page.calls {
                    match &call.end {
                        Some(end) => found.ended_calls.push(end.cdr),
                        None => found.active_calls.push(call.call),
                    }
                }
                let next = page.next.map(|id| PrivacyCursor::Calls(Some(id)));
                next.or(Some(PrivacyCursor::Registrations(None)))
            }
            PrivacyCursor::Registrations(after) => {
                let page = self.users.locations(after, CHUNK).await?;
                for mut record in page.items {
                    let is_own = number.is_in_field(record.aor.user());
                    let LocationRecord { bindings, former, .. } = &mut record;
                    former.retain(|former| number.is_in_field(&former.contact));
                    bindings.retain(|binding| {
                        is_own
                            || number.is_in_field(&binding.contact)
                            || former.iter().any(|former| former.key == binding.key)
                    });
                    if !record.bindings.is_empty() {
                        let user = self.users.user(record.aor.clone()).await?;
                        let tenant = user.map(|user| user.tenant).unwrap_or_default();
                        found.registrations.extend(number.is_sought_in(&tenant).then_some(record));
                    }
                }
                let next = page.next.map(|aor| PrivacyCursor::Registrations(Some(aor)));
                next.or(Some(PrivacyCursor::History(HistoryKind::Interim, None)))
            }
            PrivacyCursor::History(kind, after) => {
                let query = CdrQuery { kind, after, limit: CHUNK, ..CdrQuery::default() };
                let read = replica.read(move |state| {
                    state.cdrs(&query).map(|mut page| {
                        page.cdrs.retain(|cdr| number.find_in(cdr).is_some());
                        page
                    })
                });
                let page = read.await?;
                let (records, following) = match kind {
                    HistoryKind::Interim => {
                        (&mut found.interim, PrivacyCursor::History(HistoryKind::Cdr, None))
                    }
                    HistoryKind::Cdr => (&mut found.cdrs, KeyedTable::Responses.start()),
                };
                records.extend(page.cdrs);
                Some(page.next.map_or(following, |id| PrivacyCursor::History(kind, Some(id))))
            }
            PrivacyCursor::Keyed(table, from) => {
                let next = self.read_copies(&number, table, from, found).await?;
                let following = KeyedTable::ALL.into_iter().find(|other| *other > table);
                let next = next.map(|key| PrivacyCursor::Keyed(table, key));
                next.or_else(|| following.map(KeyedTable::start))
            }
        })
    }

    /// Like [`Self::read_chunk`], for one keyed table. Returns its next key.
    async fn read_copies(
        &self,
        number: &PersonalNumber,
        table: KeyedTable,
        from: Vec<u8>,
        PersonalData { copies, events, recordings, conferences, .. }: &mut PersonalData,
    ) -> Result<Option<Vec<u8>>, ReplicaError> {
        let is_in = |text: &String| number.is_in_text(text.as_bytes());
        match table {
            KeyedTable::Responses => {
                let is_spelled_in = |text: &String| number.is_spelled_in(text.as_bytes());
                let visit = |key: Vec<u8>, record: IdempotencyRecord| {
                    if let AttemptState::Completed { headers, body, .. } = &record.state
                        && headers.iter().map(|(_, value)| value).chain(body).any(is_spelled_in)
                    {
                        copies.push(StoredCopy::Response(key));
                    }
                };
                self.scan(from, visit).await
            }
            KeyedTable::Alarms => {
                let visit = |_: Vec<u8>, alarms: AlarmTable| {
                    let matching = alarms.active.iter().filter(|alarm| number.is_in_alarm(alarm));
                    copies.extend(matching.map(|alarm| StoredCopy::Alarm(alarm.id)));
                };
                self.scan(from, visit).await
            }
            KeyedTable::Alerts => {
                let visit = |key: Vec<u8>, alert: Alarm| {
                    if number.is_in_alarm(&alert) {
                        copies.push(StoredCopy::Alert(key));
                    }
                };
                self.scan(from, visit).await
            }
            KeyedTable::AlarmHistory => {
                let visit = |key: Vec<u8>, event: AlarmEvent| {
                    if number.is_in_alarm(&event.alarm) {
                        copies.push(StoredCopy::AlarmEvent(key));
                    }
                };
                self.scan(from, visit).await
            }
            KeyedTable::Conferences => {
                let visit = |_: Vec<u8>, conference: holdline_model::conference::Conference| {
                    if number.is_in_conference(&conference) {
                        copies.push(StoredCopy::Conference(conference.id));
                        conferences.push(ConferenceView::new(&conference, None));
                    }
                };
                self.scan(from, visit).await
            }
            KeyedTable::Recordings => {
                let visit = |_: Vec<u8>, manifest: Manifest| {
                    if number.is_in_recording(&manifest) {
                        copies.push(StoredCopy::Recording(manifest.id));
                        recordings.push(manifest);
                    }
                };
                self.scan(from, visit).await
            }
            KeyedTable::Deliveries => {
                let visit = |key: Vec<u8>, delivery: Delivery| {
                    if delivery.callback.is_some_and(|callback| is_in(&callback.endpoint.url)) {
                        copies.push(StoredCopy::CallbackUrl(key.clone()));
                    }
                    if number.is_in_event(&delivery.event) {
                        copies.push(StoredCopy::Delivery(key));
                        events.push(delivery.event);
                    }
                };
                self.scan(from, visit).await
            }
            KeyedTable::Events => {
                let visit = |key: Vec<u8>, event: Event| {
                    if number.is_in_event(&event) {
                        copies.push(StoredCopy::Event(key));
                        events.push(event);
                    }
                };
                self.scan(from, visit).await
            }
        }
    }

    /// Visits a chunk of records, and returns the least key after them, unless there were none.
    async fn scan<R: Keyed + Send + 'static>(
        &self,
        from: Vec<u8>,
        mut visit: impl FnMut(Vec<u8>, R) + Send,
    ) -> Result<Option<Vec<u8>>, ReplicaError> {
        let page = self.replica.read(move |state| state.scan_keyed::<R>(&from, CHUNK)).await?;
        let next = page.last().map(|(key, _)| [key.as_slice(), &[0]].concat());
        for (key, record) in page {
            visit(key, record);
        }
        Ok(next)
    }

    /// Erases the number from the records that a step has found, and adds the counts to `erased`.
    async fn erase(
        &self,
        number: &PersonalNumber,
        found: &PersonalData,
        erased: &mut ErasureView,
    ) -> Result<(), ReplicaError> {
        let erasures = |records: &[Cdr]| -> Vec<CdrErasure> {
            records.iter().filter_map(|cdr| number.find_in(cdr)).collect()
        };
        let erase = |cdrs, copies| self.access.change(AccessCommand::Erase { cdrs, copies });
        for copies in found.copies.chunks(CdrErasure::MAX_PER_COMMAND) {
            erase(Vec::new(), copies.to_vec()).await?;
        }
        erased.events += found.events.len() as u64;
        for manifest in &found.recordings {
            match (manifest.stopped_at, manifest.id.subject) {
                (Some(_), _) => erased.recordings += 1,
                // Apply keeps a recording that is in progress.
                (None, Subject::Call(call)) => erased.active_calls.push(call.to_string()),
                (None, Subject::Conference(id)) => erased.active_calls.push(id.to_string()),
            }
        }
        erased.active_calls.sort_unstable();
        erased.active_calls.dedup();
        // A tombstone is needed until it expires. Any erasure of its call's CDR hides it.
        for ids in found.ended_calls.chunks(CdrErasure::MAX_PER_COMMAND) {
            let marks: Vec<_> = ids.iter().map(|id| CdrErasure { id: *id, fields: 0 }).collect();
            erase(marks, Vec::new()).await?;
        }
        for records in found.cdrs.chunks(CdrErasure::MAX_PER_COMMAND) {
            erase(erasures(records), Vec::new()).await?;
            erased.cdrs += records.len() as u64;
        }
        for records in found.interim.chunks(CdrErasure::MAX_PER_COMMAND) {
            erase(erasures(records), Vec::new()).await?;
            erased.interim_records += records.len() as u64;
        }
        for record in &found.registrations {
            for binding in &record.bindings {
                let removed =
                    self.users.remove_bindings(record.aor.clone(), Some(binding.key.clone()));
                erased.bindings += u64::from(removed.await?);
            }
        }
        // The removal of a binding is itself an event with the number.
        let has_read_events = matches!(
            found.next,
            None | Some(PrivacyCursor::Keyed(KeyedTable::Deliveries | KeyedTable::Events, _))
        );
        if erased.bindings > 0 && has_read_events {
            erased.next = Some(KeyedTable::Deliveries.start().to_string());
        }
        Ok(())
    }

    /// Has every node erase its traces and top lists of the number. A node that does not accept the request is
    /// made to discard all of its earlier traces.
    async fn erase_traces(
        &self,
        number: &PersonalNumber,
        erased: &mut ErasureView,
    ) -> Result<(), ReplicaError> {
        let responses = self.peers.erase_traces(number).await;
        for (node, traces) in responses.by_node {
            erased.traces += traces.unwrap_or(0) as u64;
            if traces.is_none() {
                erased
                    .warnings
                    .push(format!("node {node} is still erasing traces in the background"));
            }
        }
        if !responses.missing.is_empty() {
            erased.warnings.extend(responses.missing.iter().map(|node| {
                format!("node {node} did not respond: it discards all of its earlier traces as soon as it is back")
            }));
            let nodes = responses.missing;
            let before = self.replica.clock.utc();
            self.access.change(AccessCommand::DiscardTraces { nodes, before }).await?;
        }
        Ok(())
    }
}

fn parse(body: &PrivacyBody) -> Result<(PersonalNumber, Option<PrivacyCursor>), Problem> {
    let number = body
        .number
        .parse::<PersonalNumber>()
        .map_err(|error| BadRequest::problem(error.to_string(), "pass one complete number"))?
        .within(body.tenant.as_deref().map(Into::into));
    if number.needs_tenant() {
        return Err(BadRequest::problem(
            "a short number is another person's in each tenant",
            "name the tenant with --tenant, or with \"tenant\" in the API",
        ));
    }
    let cursor = body.cursor.as_deref().map(|text| params::parse("cursor", text, "cdrs:4711.0"));
    Ok((number, cursor.transpose()?))
}

impl fmt::Display for PrivacyCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (table, after) = match self {
            Self::Calls(after) => ("calls", after.map(|id| id.to_string())),
            Self::Registrations(after) => ("registrations", after.as_ref().map(Aor::to_string)),
            Self::Keyed(table, key) => {
                (table.as_str(), Some(key.iter().map(u8::to_string).collect::<Vec<_>>().join(".")))
            }
            Self::History(HistoryKind::Interim, after) => {
                ("interim", after.map(|id| id.to_string()))
            }
            Self::History(HistoryKind::Cdr, after) => ("cdrs", after.map(|id| id.to_string())),
        };
        write!(f, "{table}:{}", after.unwrap_or_default())
    }
}

impl FromStr for PrivacyCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        fn after<T: FromStr>(text: &str) -> Result<Option<T>, &'static str> {
            (!text.is_empty()).then(|| text.parse().map_err(|_| INVALID)).transpose()
        }
        const INVALID: &str = "expected `next` from the previous response";
        match text.split_once(':').ok_or(INVALID)? {
            ("calls", text) => after(text).map(Self::Calls),
            ("registrations", text) => after(text).map(Self::Registrations),
            ("interim", text) => after(text).map(|id| Self::History(HistoryKind::Interim, id)),
            ("cdrs", text) => after(text).map(|id| Self::History(HistoryKind::Cdr, id)),
            (name, text) => {
                let table = KeyedTable::ALL.into_iter().find(|table| table.as_str() == name);
                let key: Result<Vec<u8>, _> =
                    text.split_terminator('.').map(str::parse::<u8>).collect();
                table.zip(key.ok()).map(|(table, key)| Self::Keyed(table, key)).ok_or(INVALID)
            }
        }
    }
}
