//! Queries for calls, and pages of results. CDRs are queried with [`holdline_storage::CdrQuery`].

use holdline_api::CallState;
use holdline_model::{CallCriteria, CallId, CallRecord, Name, Phase, SearchedCall, Side};

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T, C> {
    /// The items on this page.
    pub items: Vec<T>,
    /// The cursor for the next page; `None` at the end of the list.
    pub next: Option<C>,
}

/// Selects calls by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CallFilter {
    /// All calls except tombstones.
    #[default]
    Active,
    /// Calls in one phase.
    In(Phase),
    /// All calls, including tombstones.
    Any,
}

/// Filters and paging for a list of calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallQuery {
    /// Only calls in this state.
    pub state: CallFilter,
    /// Only this tenant's calls, and those that its applications run.
    pub tenant: Option<Name>,
    /// Only calls that meet these criteria.
    pub criteria: CallCriteria,
    /// Only the call with this id, or with this Call-ID on either leg.
    pub call_id: Option<String>,
    /// Only calls with a higher id.
    pub after: Option<CallId>,
    /// The maximum page size.
    pub limit: usize,
}

impl CallQuery {
    /// Returns whether a call passes the filters. Paging is not considered.
    #[must_use]
    pub fn matches(&self, call: &CallRecord) -> bool {
        let state = match self.state {
            CallFilter::Active => call.phase != Phase::Finished,
            CallFilter::In(phase) => call.phase == phase,
            CallFilter::Any => true,
        };
        let is_own = self.tenant.as_ref().is_none_or(|tenant| call.admission.tenant == *tenant);
        let program = call.program.as_ref().filter(|it| Some(&it.tenant) == self.tenant.as_ref());
        // A search must not reveal more of another tenant's call than the application is sent.
        let foreign = program.filter(|_| !is_own && self.criteria.is_for_tenant);
        let has_id = |id: &String| {
            let [caller, callee] = Side::BOTH.map(|side| call.call_id(side));
            let decision = call.terms().map(|terms| &terms.decision);
            id.parse::<CallId>().is_ok_and(|id| id == call.call)
                || foreign.is_none() && self.criteria.has_call_id(id, [&caller, &callee], decision)
        };
        let meets_criteria = || match foreign {
            Some(it) => {
                self.criteria.matches(SearchedCall { numbers: [&it.from, &it.to], ..call.into() })
            }
            None => self.criteria.matches(call),
        };
        state
            && (is_own || program.is_some())
            && meets_criteria()
            && self.call_id.as_ref().is_none_or(has_id)
    }
}

impl From<CallState> for CallFilter {
    fn from(state: CallState) -> Self {
        match state {
            CallState::Active => Self::Active,
            CallState::Any => Self::Any,
            CallState::Inviting => Self::In(Phase::Inviting),
            CallState::Answered => Self::In(Phase::Answered),
            CallState::Confirmed => Self::In(Phase::Confirmed),
            CallState::Finished => Self::In(Phase::Finished),
        }
    }
}
