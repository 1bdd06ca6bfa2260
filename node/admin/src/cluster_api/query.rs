//! What is asked for, in types: which calls, which page. For call detail records it is
//! [`holdline_storage::CdrQuery`].

use holdline_model::{CallId, CallRecord, Name, NumberPattern, Phase};

use crate::view::number_of;

/// A page of a list, and where the next one starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T, C> {
    /// The page.
    pub items: Vec<T>,
    /// What to ask for as `after` to go on; `None` at the end of the list.
    pub next: Option<C>,
}

/// Which calls, by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CallFilter {
    /// All but tombstones.
    #[default]
    Active,
    /// Those in one phase.
    In(Phase),
    /// All, tombstones included.
    Any,
}

/// Which calls, and which page of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallQuery {
    /// By state.
    pub state: CallFilter,
    /// By the trunk that the call came from or goes to.
    pub trunk: Option<Name>,
    /// By whose call it is.
    pub tenant: Option<Name>,
    /// By the caller's number or the dialled one.
    pub number: Option<NumberPattern>,
    /// Only calls after this one.
    pub after: Option<CallId>,
    /// Calls on the page, at most.
    pub limit: usize,
}

impl CallQuery {
    /// Whether a call is asked for; paging aside.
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
            && self.number.as_ref().is_none_or(|asked| numbers.iter().any(|it| asked.matches(it)))
            && self.tenant.as_ref().is_none_or(|tenant| call.admission.tenant == *tenant)
            && self
                .trunk
                .as_ref()
                .is_none_or(|trunk| call.admission.trunk == *trunk || target == Some(trunk))
    }
}
