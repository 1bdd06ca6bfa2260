//! Admin API backend: finds and erases the data about one phone number.
//!
//! The index covers only two fields of a CDR in one notation, so a search reads all records. It is
//! divided into steps of bounded duration, which the client continues with a cursor.

use std::fmt;
use std::future::pending;
use std::str::FromStr;
use std::time::Duration;

use holdline_api::ErasureView;
use holdline_model::access::AccessCommand;
use holdline_model::delivery::Delivery;
use holdline_model::privacy::{CdrErasure, PersonalNumber};
use holdline_model::{Aor, CallId, Cdr, CdrId, InterimRecord, LocationRecord, NodeRole, Phase};
use holdline_storage::{CdrQuery, StateError};

use super::api::NodeApi;
use crate::error::ClusterApiError;
use crate::queries::EraseTraces;

/// The export and erasure of personal data.
#[derive(Clone, Copy, Debug)]
pub struct PrivacyApi<'a>(&'a NodeApi);

/// The records that one step of a search has found.
#[derive(Debug, Default)]
pub struct PersonalData {
    pub active_calls: Vec<CallId>,
    /// The registrations, reduced to the bindings that concern the number.
    pub registrations: Vec<LocationRecord>,
    /// The pending events and dead letters, with their storage keys.
    pub deliveries: Vec<(Vec<u8>, Delivery)>,
    pub interim: Vec<Cdr>,
    pub cdrs: Vec<Cdr>,
    /// Where the search continues, or `None` if it is complete.
    pub next: Option<PrivacyCursor>,
}

/// A position in a search: the table, and the last record that has been read. Calls come before
/// CDRs, so that a call that ends during the search is not missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrivacyCursor {
    Calls(Option<CallId>),
    Registrations(Option<Aor>),
    Interim(Option<CdrId>),
    Cdrs(Option<CdrId>),
    /// A storage key, which is empty at the start.
    Deliveries(Vec<u8>),
}

impl NodeApi {
    /// Returns the part of the backend that exports and erases personal data.
    #[must_use]
    pub const fn privacy(&self) -> PrivacyApi<'_> {
        PrivacyApi(self)
    }
}

impl PrivacyApi<'_> {
    /// Runs one step of a search, from the start if there is no cursor.
    pub async fn find(
        self,
        number: &PersonalNumber,
        cursor: Option<PrivacyCursor>,
    ) -> Result<PersonalData, ClusterApiError> {
        let until = self.0.clock.monotonic() + STEP;
        let next = cursor.or(Some(PrivacyCursor::Calls(None)));
        let mut found = PersonalData { next, ..PersonalData::default() };
        while let Some(cursor) = found.next.take() {
            found.next = self.read_chunk(number, cursor, &mut found).await?;
            let records = found.cdrs.len() + found.interim.len() + found.registrations.len();
            if records + found.deliveries.len() >= CHUNK || self.0.clock.monotonic() >= until {
                break;
            }
        }
        Ok(found)
    }

    /// Adds the matches in the next chunk of records to `found`, and returns the next position.
    async fn read_chunk(
        self,
        number: &PersonalNumber,
        cursor: PrivacyCursor,
        found: &mut PersonalData,
    ) -> Result<Option<PrivacyCursor>, ClusterApiError> {
        let (api, number) = (self.0, number.clone());
        Ok(match cursor {
            PrivacyCursor::Calls(after) => {
                let page = api.read(move |state| state.calls(after, CHUNK)).await?;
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
                let page = api.registrations(after, CHUNK).await?;
                for mut record in page.items {
                    let is_own = number.is_in_field(record.aor.user());
                    record.bindings.retain(|it| is_own || number.is_in_field(&it.contact));
                    found.registrations.extend((!record.bindings.is_empty()).then_some(record));
                }
                let next = page.next.map(|aor| PrivacyCursor::Registrations(Some(aor)));
                next.or(Some(PrivacyCursor::Interim(None)))
            }
            PrivacyCursor::Interim(after) => {
                let from = after.map(InterimRecord::key_after).unwrap_or_default();
                let read = api.read(move |state| -> Result<_, StateError> {
                    state.scan_keyed::<InterimRecord>(&from, CHUNK)
                });
                let records: Vec<Cdr> = read.await?.into_iter().map(|(_, it)| it.0).collect();
                let next = records.last().map(|last| PrivacyCursor::Interim(Some(last.id)));
                found.interim.extend(records.into_iter().filter(|it| number.find_in(it).is_some()));
                next.or(Some(PrivacyCursor::Cdrs(None)))
            }
            PrivacyCursor::Cdrs(after) => {
                let query = CdrQuery { after, limit: CHUNK, ..CdrQuery::default() };
                let read = api.read(move |state| {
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
                    api.read(move |state| state.scan_keyed::<Delivery>(&from, CHUNK)).await?;
                let next = page.last().map(|(key, _)| PrivacyCursor::Deliveries(key.clone()));
                let matching = page.into_iter().filter(|(_, it)| number.is_in_event(&it.event));
                found.deliveries.extend(matching);
                next
            }
        })
    }

    /// Erases the number from the records that a step has found, and adds the counts to `erased`.
    pub async fn erase(
        self,
        number: &PersonalNumber,
        found: &PersonalData,
        erased: &mut ErasureView,
    ) -> Result<(), ClusterApiError> {
        let erasures = |records: &[Cdr]| -> Vec<CdrErasure> {
            records.iter().filter_map(|cdr| number.find_in(cdr)).collect()
        };
        let erase = |cdrs, interim, deliveries| {
            self.0.change_access(AccessCommand::Erase { cdrs, interim, deliveries })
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
                let removed = self.0.remove_bindings(record.aor.clone(), Some(binding.key.clone()));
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
    pub async fn erase_traces(
        self,
        number: &PersonalNumber,
        erased: &mut ErasureView,
    ) -> Result<(), ClusterApiError> {
        let mut members = self.0.raft.status().members;
        members.retain(|_, member| member.role != NodeRole::Witness);
        let query = EraseTraces(number.clone());
        let responses =
            self.0.forwarder.query_all(members.into_keys(), &query, |_| pending::<()>()).await;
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
            let (nodes, before) = (responses.missing, self.0.now());
            self.0.change_access(AccessCommand::DiscardTraces { nodes, before }).await?;
        }
        Ok(())
    }
}

impl fmt::Display for PrivacyCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (table, after) = match self {
            Self::Calls(after) => ("calls", after.map(|it| it.to_string())),
            Self::Registrations(after) => ("registrations", after.as_ref().map(Aor::to_string)),
            Self::Deliveries(key) => {
                ("events", Some(key.iter().map(u8::to_string).collect::<Vec<_>>().join(".")))
            }
            Self::Interim(after) => ("interim", after.map(|it| it.to_string())),
            Self::Cdrs(after) => ("cdrs", after.map(|it| it.to_string())),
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

/// The number of records per read, and the number of matches after which a step ends.
const CHUNK: usize = 512;
/// With the queries of other nodes and the commits, a step fits into the request timeout.
const STEP: Duration = Duration::from_secs(3);
