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
    CdrView, EraseQuery, ErasureView, EventView, PersonalDataView, PrivacyApi, PrivacyBody,
    Problem, RegistrationView, TracedCallView,
};
use holdline_control::{AccessStore, ClusterApiError, Control, Peers};
use holdline_model::access::AccessCommand;
use holdline_model::delivery::Delivery;
use holdline_model::privacy::{CdrErasure, PersonalNumber};
use holdline_model::{Aor, CallId, Cdr, CdrId, InterimRecord, LocationRecord, Phase};
use holdline_replica::{Replica, ReplicaError};
use holdline_storage::{CdrQuery, StateError};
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
    /// The registrations, reduced to the bindings that concern the number.
    registrations: Vec<LocationRecord>,
    /// The pending events and dead letters, with their storage keys.
    deliveries: Vec<(Vec<u8>, Delivery)>,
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
    Interim(Option<CdrId>),
    Cdrs(Option<CdrId>),
    /// A storage key, which is empty at the start.
    Deliveries(Vec<u8>),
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
        let events = found.deliveries.iter().map(|(_, delivery)| &delivery.event);
        let registrations =
            found.registrations.iter().map(|record| RegistrationView::new(record, clock));
        Ok(PersonalDataView {
            cdrs: found.cdrs.iter().map(CdrView::from).collect(),
            interim_records: found.interim.iter().map(CdrView::interim).collect(),
            events: events.map(EventView::of).collect(),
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
                "permanently erases the number from {}{} CDRs, {} interim records, {} events and {} registrations, and deletes its traces",
                if found.next.is_some() { "at least " } else { "" },
                found.cdrs.len(),
                found.interim.len(),
                found.deliveries.len(),
                found.registrations.len(),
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
            if records + found.deliveries.len() >= CHUNK || self.replica.clock.monotonic() >= until
            {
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
                let page = replica.read(move |state| state.calls(after, CHUNK)).await?;
                let active = page.calls.iter().filter(|call| call.phase != Phase::Finished);
                let matching = active.filter(|call| {
                    let parties = call.charged().iter().map(|party| party.charge.to.as_str());
                    let own = [call.admission.from.as_str(), call.admission.to.as_str()];
                    let diverted = call.admission.presentation.diverted_by.as_deref();
                    parties.chain(own).chain(diverted).any(|uri| number.is_in_field(uri))
                });
                found.active_calls.extend(matching.map(|call| call.call));
                let next = page.next.map(|id| PrivacyCursor::Calls(Some(id)));
                next.or(Some(PrivacyCursor::Registrations(None)))
            }
            PrivacyCursor::Registrations(after) => {
                let page = self.users.locations(after, CHUNK).await?;
                for mut record in page.items {
                    let is_own = number.is_in_field(record.aor.user());
                    record
                        .bindings
                        .retain(|binding| is_own || number.is_in_field(&binding.contact));
                    found.registrations.extend((!record.bindings.is_empty()).then_some(record));
                }
                let next = page.next.map(|aor| PrivacyCursor::Registrations(Some(aor)));
                next.or(Some(PrivacyCursor::Interim(None)))
            }
            PrivacyCursor::Interim(after) => {
                let from = after.map(InterimRecord::key_after).unwrap_or_default();
                let read = replica.read(move |state| -> Result<_, StateError> {
                    state.scan_keyed::<InterimRecord>(&from, CHUNK)
                });
                let records: Vec<Cdr> =
                    read.await?.into_iter().map(|(_, InterimRecord(cdr))| cdr).collect();
                let next = records.last().map(|last| PrivacyCursor::Interim(Some(last.id)));
                found
                    .interim
                    .extend(records.into_iter().filter(|cdr| number.find_in(cdr).is_some()));
                next.or(Some(PrivacyCursor::Cdrs(None)))
            }
            PrivacyCursor::Cdrs(after) => {
                let query = CdrQuery { after, limit: CHUNK, ..CdrQuery::default() };
                let read = replica.read(move |state| {
                    state.cdrs(&query).map(|mut page| {
                        page.cdrs.retain(|cdr| number.find_in(cdr).is_some());
                        page
                    })
                });
                let page = read.await?;
                found.cdrs.extend(page.cdrs);
                let next = page.next.map(|id| PrivacyCursor::Cdrs(Some(id)));
                next.or(Some(PrivacyCursor::Deliveries(Vec::new())))
            }
            PrivacyCursor::Deliveries(mut from) => {
                // This is the least key after the last one.
                from.push(0);
                let page =
                    replica.read(move |state| state.scan_keyed::<Delivery>(&from, CHUNK)).await?;
                let next = page.last().map(|(key, _)| PrivacyCursor::Deliveries(key.clone()));
                let matching =
                    page.into_iter().filter(|(_, delivery)| number.is_in_event(&delivery.event));
                found.deliveries.extend(matching);
                next
            }
        })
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
        let erase = |cdrs, interim, deliveries| {
            self.access.change(AccessCommand::Erase { cdrs, interim, deliveries })
        };
        for records in found.deliveries.chunks(CdrErasure::MAX_PER_COMMAND) {
            let keys: Vec<_> = records.iter().map(|(key, _)| key.clone()).collect();
            erase(Vec::new(), Vec::new(), keys).await?;
            erased.events += records.len() as u64;
        }
        for records in found.cdrs.chunks(CdrErasure::MAX_PER_COMMAND) {
            erase(erasures(records), Vec::new(), Vec::new()).await?;
            erased.cdrs += records.len() as u64;
        }
        for records in found.interim.chunks(CdrErasure::MAX_PER_COMMAND) {
            erase(Vec::new(), erasures(records), Vec::new()).await?;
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
        if erased.bindings > 0 && matches!(found.next, None | Some(PrivacyCursor::Deliveries(_))) {
            erased.next = Some(PrivacyCursor::Deliveries(Vec::new()).to_string());
        }
        Ok(())
    }

    /// Has every node erase its traces of the number. A node that does not accept the request is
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
        .map_err(|error| BadRequest::problem(error.to_string(), "pass one complete number"))?;
    let cursor = body.cursor.as_deref().map(|text| params::parse("cursor", text, "cdrs:4711.0"));
    Ok((number, cursor.transpose()?))
}

impl fmt::Display for PrivacyCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (table, after) = match self {
            Self::Calls(after) => ("calls", after.map(|id| id.to_string())),
            Self::Registrations(after) => ("registrations", after.as_ref().map(Aor::to_string)),
            Self::Deliveries(key) => {
                ("events", Some(key.iter().map(u8::to_string).collect::<Vec<_>>().join(".")))
            }
            Self::Interim(after) => ("interim", after.map(|id| id.to_string())),
            Self::Cdrs(after) => ("cdrs", after.map(|id| id.to_string())),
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
            ("events", text) => {
                let key: Result<Vec<u8>, _> =
                    text.split_terminator('.').map(str::parse::<u8>).collect();
                key.map(Self::Deliveries).map_err(|_| INVALID)
            }
            ("interim", text) => after(text).map(Self::Interim),
            ("cdrs", text) => after(text).map(Self::Cdrs),
            _ => Err(INVALID),
        }
    }
}
