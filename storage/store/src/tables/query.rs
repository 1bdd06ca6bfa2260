//! Queries and pages for cursor-based pagination.

use holdline_model::{
    Aor, CallCriteria, CallId, CallRecord, Cdr, CdrId, HistoryKind, LocationRecord, Millis, Name,
    NumberPattern, UserRecord,
};
use serde::{Deserialize, Serialize};

/// A page of calls, ordered by ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallPage {
    pub calls: Vec<CallRecord>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<CallId>,
}

/// A page of users, ordered by address of record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserPage {
    pub users: Vec<UserRecord>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<Aor>,
}

/// A page of bindings, ordered by address of record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocationPage {
    pub locations: Vec<LocationRecord>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<Aor>,
}

/// The filters and page limits of a CDR search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrQuery {
    /// Whether CDRs or interim records are returned.
    pub kind: HistoryKind,
    /// The cursor: only CDRs after this ID are returned.
    pub after: Option<CdrId>,
    /// Only calls that ended at this time or later.
    pub ended_from: Option<Millis>,
    /// Only calls that ended before this time.
    pub ended_before: Option<Millis>,
    /// Only calls of this tenant.
    pub tenant: Option<Name>,
    /// Selects each call's own CDR, and not those of its parties. `tenant` then also matches the
    /// tenant whose application ran the call.
    pub is_per_call: bool,
    /// Only calls from these numbers.
    pub caller: Option<NumberPattern>,
    /// Only calls to these numbers.
    pub callee: Option<NumberPattern>,
    /// Only calls with this Call-ID on either leg, or with this ID.
    pub call_id: Option<String>,
    /// Further filters, which no index serves.
    pub criteria: CallCriteria,
    /// The maximum number of CDRs per page.
    pub limit: usize,
    /// The maximum number of CDRs examined per page. A selective filter ends the page early, with a
    /// cursor, instead of scanning the whole table.
    pub scan_limit: usize,
}

/// A page of CDRs, in log order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrPage {
    /// The matching CDRs. The page may be short or empty even if another page follows.
    pub cdrs: Vec<Cdr>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<CdrId>,
}

impl Default for CdrQuery {
    fn default() -> Self {
        Self {
            kind: HistoryKind::Cdr,
            after: None,
            ended_from: None,
            ended_before: None,
            tenant: None,
            is_per_call: false,
            caller: None,
            callee: None,
            call_id: None,
            criteria: CallCriteria::default(),
            limit: 100,
            scan_limit: 10_000,
        }
    }
}

impl CdrQuery {
    /// Returns true if a CDR matches the filters. Ignores the kind, the cursor and the limits.
    #[must_use]
    pub fn matches(&self, cdr: &Cdr) -> bool {
        let program = cdr.details.program.as_ref().filter(|_| self.is_per_call);
        let is_of = |name: &Name| {
            cdr.tenant == *name || program.is_some_and(|program| program.tenant == *name)
        };
        self.ended_from.is_none_or(|from| cdr.ended_at >= from)
            && self.ended_before.is_none_or(|before| cdr.ended_at < before)
            && self.tenant.as_ref().is_none_or(is_of)
            && !(self.is_per_call && cdr.details.kind.is_some())
            && self.caller.as_ref().is_none_or(|caller| {
                caller.matches(cdr.caller()) && !(self.criteria.is_for_tenant && cdr.hides_caller())
            })
            && self.callee.as_ref().is_none_or(|callee| {
                let dialed = cdr.decision.as_ref().and_then(|decision| decision.dialed());
                callee.matches(cdr.callee()) || self.criteria.is_dialed(callee, dialed)
            })
            && self.criteria.matches(cdr)
            && self.call_id.as_ref().is_none_or(|id| {
                let caller = cdr.caller_call_id.as_str();
                let callee = cdr.callee_call_id.as_str();
                self.criteria.has_call_id(id, caller, callee, cdr.decision.as_ref())
                    || id.parse::<CallId>().is_ok_and(|call| call == cdr.call)
            })
    }
}
