//! Trace summaries, which are all that a search reads. A summary is rewritten when its call starts,
//! changes owner or ends.

use std::net::IpAddr;

use holdline_model::privacy::PersonalNumber;
use holdline_model::{CallCriteria, CallId, EndReason, Millis, Name, SearchedCall};
use serde::{Deserialize, Serialize};

use crate::keys::{IndexTerm, searched};
use crate::{TraceId, TraceOptions};

/// The parties and the outcome of a traced call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSummary {
    pub trace: TraceId,
    /// The calls that the INVITE resulted in, oldest first.
    pub calls: Vec<CallId>,
    /// When the INVITE arrived.
    pub started: Millis,
    /// When this version of the summary was recorded.
    pub updated: Millis,
    /// The call's tenant. If several tenants used the same Call-ID it is `*`, which matches no
    /// tenant.
    pub tenant: Option<Name>,
    /// The inbound trunk.
    pub trunk: Option<Name>,
    /// Whether the call's tenant has forwarded it for a caller of another tenant.
    pub has_foreign_caller: bool,
    /// Whether that caller has withheld its number.
    pub hides_caller: bool,
    /// The caller's number.
    pub from: Name,
    /// The dialed number.
    pub to: Name,
    /// The numbers before any rewriting or redirect.
    pub aliases: Vec<Name>,
    /// The caller's Call-ID.
    pub call_id: Name,
    /// The final status code, once the call has ended.
    pub status: Option<u16>,
    /// Set together with `status`.
    pub end_reason: Option<EndReason>,
    /// See [`crate::CallEnding::is_failure`].
    pub is_failure: bool,
    /// Set if the call was rejected at admission: the detail of its cause, which may be empty.
    pub rejection: Option<Name>,
    /// The caller's address.
    pub source: Option<IpAddr>,
}

/// The conditions of a trace search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSearch {
    /// Matches the trace of this call.
    pub call: Option<CallId>,
    /// Matches a phone number, with or without its `+`, or a caller's Call-ID. If `call` is also
    /// set, either may match.
    pub text: Option<String>,
    /// Matches only summaries that contain this number.
    pub person: Option<PersonalNumber>,
    /// Matches only this tenant's traces.
    pub tenant: Option<Name>,
    /// Matches only failed calls.
    pub failed: bool,
    /// Matches only calls that were rejected at admission.
    pub rejected: bool,
    /// Further conditions. A summary has no outbound trunks, and only the caller's address.
    pub criteria: CallCriteria,
    /// Matches only traces that started at this time or later.
    pub from: Millis,
    /// Matches only traces before this [`CallSummary::position`].
    pub before: Option<(Millis, TraceId)>,
    /// Maximum number of results. The newest are returned.
    pub limit: usize,
}

impl CallSummary {
    /// Returns whether this call to `targets` meets all conditions other than `failures_only`.
    pub(crate) fn is_selected(&self, options: &TraceOptions, targets: &[Name]) -> bool {
        let mut trunks = self.trunk.iter().chain(targets);
        let is_listed = |number| options.numbers.iter().any(|pattern| pattern.matches(number));
        (options.tenants.is_empty()
            || self.tenant.iter().any(|tenant| options.tenants.contains(tenant)))
            && (options.trunks.is_empty() || trunks.any(|trunk| options.trunks.contains(trunk)))
            && (options.numbers.is_empty() || self.numbers().any(is_listed))
            && self.trace.0.is_multiple_of(options.one_in.get())
    }

    /// Returns the ID shown to operators: the latest call's ID, or the trace ID if no call was
    /// admitted.
    #[must_use]
    pub fn id(&self) -> CallId {
        self.calls.last().copied().unwrap_or(self.trace.as_call())
    }

    /// Returns whether the inbound leg belongs to the call's tenant, whose trunks `is_own` accepts.
    pub(crate) fn has_own_caller(&self, is_own: impl Fn(&str) -> bool) -> bool {
        !self.has_foreign_caller && self.trunk.as_deref().is_none_or(is_own)
    }

    /// Returns what the call's tenant may see. `is_own` returns whether a trunk is the tenant's.
    #[must_use]
    pub fn for_tenant(mut self, is_own: impl Fn(&str) -> bool) -> Self {
        self.end_reason = self.end_reason.map(EndReason::for_tenant);
        if self.has_own_caller(is_own) {
            return self;
        }
        let from = if self.hides_caller { "anonymous".into() } else { self.from };
        Self {
            trunk: None,
            call_id: Name::default(),
            source: None,
            from,
            aliases: Vec::new(),
            ..self
        }
    }

    /// Returns the sort key, which is also the pagination cursor.
    #[must_use]
    pub const fn position(&self) -> (Millis, TraceId) {
        (self.started, self.trace)
    }

    /// Merges another summary of the same trace. The newer one takes precedence.
    pub(crate) fn merge(&mut self, mut other: Self) {
        // A summary with a final status wins even if it is older, because a partitioned former
        // owner does not know that the call has ended.
        let is_same = self.id() == other.id();
        let rank = |summary: &Self| (is_same && summary.status.is_some(), summary.updated);
        if rank(&other) > rank(self) {
            std::mem::swap(self, &mut other);
        }
        self.started = self.started.min(other.started);
        self.has_foreign_caller |= other.has_foreign_caller;
        self.hides_caller |= other.hides_caller;
        if self.calls.is_empty() {
            self.calls = other.calls;
        }
        if let Some(tenant) = other.tenant {
            self.belongs_to(tenant);
        }
    }

    pub(crate) fn belongs_to(&mut self, tenant: Name) {
        let is_alone = self.tenant.as_ref().is_none_or(|known| *known == tenant);
        self.tenant = Some(if is_alone { tenant } else { "*".into() });
    }

    pub(crate) fn numbers(&self) -> impl Iterator<Item = &str> {
        [&self.from, &self.to].into_iter().chain(&self.aliases).map(Name::as_str)
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.numbers().chain([self.call_id.as_str()])
    }

    pub(crate) fn contains(&self, number: &PersonalNumber) -> bool {
        let detail = self.rejection.as_deref();
        number.is_sought_in(self.tenant.as_deref().unwrap_or_default())
            && self.texts().chain(detail).any(|text| number.is_in_field(text))
    }

    fn ids(&self) -> impl Iterator<Item = CallId> {
        self.calls.iter().copied().chain([self.trace.as_call()])
    }

    pub(crate) fn terms(&self) -> impl Iterator<Item = IndexTerm<'_>> {
        let names = self.ids().map(IndexTerm::Call).chain(self.texts().map(IndexTerm::Text));
        let tenant = self.tenant.as_deref().map(IndexTerm::Tenant);
        names.chain(tenant).chain(self.is_failure.then_some(IndexTerm::Failed))
    }
}

impl<'a> From<&'a CallSummary> for SearchedCall<'a> {
    fn from(summary: &'a CallSummary) -> Self {
        Self {
            numbers: [summary.from.as_str(), summary.to.as_str()],
            dialed: None,
            hides_caller: summary.hides_caller,
            trunk_in: summary.trunk.as_ref(),
            trunks_out: Vec::new(),
            status: summary.status,
            addresses: [summary.source, None],
        }
    }
}

impl TraceSearch {
    /// Returns whether a summary meets all conditions.
    #[must_use]
    pub fn matches(&self, summary: &CallSummary) -> bool {
        let stored = self.text.as_deref().map(holdline_model::bounded);
        let text = stored.as_deref().map(searched);
        let is_text = |candidate: &str| Some(searched(candidate)) == text;
        let has_text = match self.criteria.is_for_tenant && summary.has_foreign_caller {
            true if summary.hides_caller => is_text(&summary.to),
            true => summary.numbers().any(is_text),
            false => summary.texts().any(is_text),
        };
        let is_named = (self.call.is_none() && text.is_none())
            || summary.ids().any(|id| Some(id) == self.call)
            || has_text;
        is_named
            && self.criteria.matches(summary)
            && self.person.as_ref().is_none_or(|number| summary.contains(number))
            && summary.started >= self.from
            && (!self.rejected || summary.rejection.is_some())
            && (self.tenant.is_none() || self.tenant == summary.tenant)
            && (!self.failed || summary.is_failure)
            && self.before.is_none_or(|before| summary.position() < before)
    }

    /// Returns the index terms to look up. A block that has none of them contains no match.
    pub(crate) fn terms(&self) -> Vec<IndexTerm<'_>> {
        let names = [self.call.map(IndexTerm::Call), self.text.as_deref().map(IndexTerm::Text)];
        match (names, &self.tenant) {
            ([None, None], Some(tenant)) => vec![IndexTerm::Tenant(tenant)],
            ([None, None], None) if self.failed || self.rejected => vec![IndexTerm::Failed],
            ([None, None], None) => vec![IndexTerm::Summaries],
            _ => names.into_iter().flatten().collect(),
        }
    }
}
