//! Queries for calls, and pages of results. CDRs are queried with [`holdline_storage::CdrQuery`].

use holdline_api::{CallState, number_of};
use holdline_model::{CallId, CallRecord, Name, NumberPattern, Phase};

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
    /// Only calls from or to this trunk.
    pub trunk: Option<Name>,
    /// Only this tenant's calls.
    pub tenant: Option<Name>,
    /// Only calls whose calling or called number matches.
    pub number: Option<NumberPattern>,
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
        let target = call.targets.get(usize::from(call.attempt)).map(|target| &target.trunk);
        let numbers = [number_of(&call.admission.from), number_of(&call.admission.to)];
        state
            && self
                .number
                .as_ref()
                .is_none_or(|pattern| numbers.iter().any(|it| pattern.matches(it)))
            && self.tenant.as_ref().is_none_or(|tenant| call.admission.tenant == *tenant)
            && self
                .trunk
                .as_ref()
                .is_none_or(|trunk| call.admission.trunk == *trunk || target == Some(trunk))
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
