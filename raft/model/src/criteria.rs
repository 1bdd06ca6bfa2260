//! The criteria of a call search. They mean the same for active calls, CDRs and traces.

use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{CallRecord, Cdr, Cidr, Name, NumberPattern, Side};

/// Selects calls. A call must meet every criterion that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCriteria {
    /// The calling or the called number.
    pub number: Option<NumberPattern>,
    /// The inbound trunk, or an outbound trunk that was tried.
    pub trunk: Option<Name>,
    /// Whether the search is a tenant's, and so must not match a hidden Call-ID or number.
    pub is_for_tenant: bool,
    /// The final status. A call that has none yet does not match.
    pub status: Option<StatusPattern>,
    /// The address of the caller or of the callee.
    pub address: Option<Cidr>,
}

/// What [`CallCriteria`] examines of one call.
#[derive(Clone, Debug, Default)]
pub struct SearchedCall<'a> {
    pub numbers: [&'a str; 2],
    /// The called number as it was dialed, if number rules have changed it.
    pub dialed: Option<DialedAs<'a>>,
    /// See [`crate::RouteDecision::hides_caller`].
    pub hides_caller: bool,
    pub trunk_in: Option<&'a Name>,
    pub trunks_out: Vec<&'a Name>,
    pub status: Option<u16>,
    pub addresses: [Option<IpAddr>; 2],
}

/// A number as it was dialed, and whether the call's tenant may know it.
pub type DialedAs<'a> = (&'a str, bool);

impl crate::RouteDecision {
    /// Returns the called number as it was dialed, if number rules have changed it.
    #[must_use]
    pub fn dialed(&self) -> Option<DialedAs<'_>> {
        let number = crate::user_of(self.received_to.as_deref()?);
        Some((number, !self.has_foreign_caller && !self.is_redirected))
    }
}

impl CallCriteria {
    /// Returns whether a pattern matches a number as it was dialed, which may be matched.
    #[must_use]
    pub fn is_dialed(&self, pattern: &NumberPattern, dialed: Option<DialedAs<'_>>) -> bool {
        dialed.is_some_and(|(number, is_known)| {
            (is_known || !self.is_for_tenant) && pattern.matches(number)
        })
    }

    /// Returns whether every call matches.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.number.is_none()
            && self.trunk.is_none()
            && self.status.is_none()
            && self.address.is_none()
    }

    /// Returns whether `wanted` is one of the caller's and the callee's Call-IDs that may be matched.
    #[must_use]
    pub fn has_call_id(
        &self,
        wanted: &str,
        caller: &str,
        callee: &str,
        decision: Option<&crate::RouteDecision>,
    ) -> bool {
        let is_foreign = decision.is_some_and(|decision| decision.has_foreign_caller);
        // A CDR has a long Call-ID only in its shortened form.
        let is_caller = wanted == caller || crate::bounded(wanted) == caller;
        (is_caller && !(self.is_for_tenant && is_foreign))
            || (wanted == callee && !self.is_for_tenant)
    }

    /// Returns whether a call meets the criteria.
    pub fn matches<'a>(&self, call: impl Into<SearchedCall<'a>>) -> bool {
        if self.is_empty() {
            return true;
        }
        let SearchedCall { numbers, dialed, hides_caller, trunk_in, trunks_out, status, addresses } =
            call.into();
        let numbers = &numbers[usize::from(hides_caller && self.is_for_tenant)..];
        let uses = |trunk| trunk_in == Some(trunk) || trunks_out.contains(&trunk);
        self.number.as_ref().is_none_or(|number| {
            numbers.iter().any(|candidate| number.matches(candidate))
                || self.is_dialed(number, dialed)
        }) && self.trunk.as_ref().is_none_or(uses)
            && self.status.is_none_or(|wanted| status.is_some_and(|status| wanted.matches(status)))
            && self
                .address
                .is_none_or(|net| addresses.iter().flatten().any(|address| net.contains(*address)))
    }
}

impl<'a> From<&'a Cdr> for SearchedCall<'a> {
    fn from(cdr: &'a Cdr) -> Self {
        let addresses = [cdr.details.caller_address, cdr.details.callee_address];
        Self {
            numbers: [cdr.caller(), cdr.callee()],
            dialed: cdr.decision.as_ref().and_then(crate::RouteDecision::dialed),
            hides_caller: cdr.hides_caller(),
            trunk_in: Some(&cdr.trunk_in),
            trunks_out: cdr
                .attempts
                .iter()
                .map(|attempt| &attempt.trunk)
                .chain(&cdr.trunk_out)
                .collect(),
            status: Some(cdr.cause.status),
            addresses: addresses.map(|address| address.map(|address| address.ip())),
        }
    }
}

impl<'a> From<&'a CallRecord> for SearchedCall<'a> {
    fn from(call: &'a CallRecord) -> Self {
        let admission = &call.admission;
        let target = call.targets.get(usize::from(call.attempt));
        Self {
            numbers: [admission.from.as_str(), admission.to.as_str()].map(crate::user_of),
            dialed: call.terms().and_then(|terms| terms.decision.dialed()),
            hides_caller: call.terms().is_some_and(|terms| terms.decision.hides_caller),
            trunk_in: Some(&admission.trunk),
            trunks_out: target
                .map(|target| &target.trunk)
                .into_iter()
                .chain(call.trunk(Side::Callee))
                .collect(),
            status: call.end.as_ref().map(|end| end.cause.status),
            addresses: [Some(admission.flow.peer.ip()), target.map(|target| target.flow.peer.ip())],
        }
    }
}

/// Matches one SIP status (`486`), a class (`5xx`), or every status from 300 on (`failed`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusPattern {
    first: u16,
    last: u16,
}

impl StatusPattern {
    const fn matches(self, status: u16) -> bool {
        self.first <= status && status <= self.last
    }
}

impl FromStr for StatusPattern {
    type Err = InvalidStatusPattern;

    fn from_str(text: &str) -> Result<Self, InvalidStatusPattern> {
        let (first, last) = match (text, text.strip_suffix("xx")) {
            ("failed", _) => (300, 699),
            (_, Some(class)) => {
                let first = u16::from(class.parse::<u8>().map_err(|_| InvalidStatusPattern)?) * 100;
                (first, first + 99)
            }
            (_, None) => {
                text.parse().map(|status| (status, status)).map_err(|_| InvalidStatusPattern)?
            }
        };
        (200..700).contains(&first).then_some(Self { first, last }).ok_or(InvalidStatusPattern)
    }
}

/// The text is not a valid [`StatusPattern`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a final SIP status (486), a class (5xx), or the word failed")]
pub struct InvalidStatusPattern;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_pattern_is_a_status_a_class_or_all_failures() {
        for (text, expected) in [
            ("486", vec![486]),
            ("2xx", vec![200]),
            ("5xx", vec![500, 599]),
            ("failed", vec![300, 486, 500, 599, 603]),
        ] {
            let pattern: StatusPattern = text.parse().unwrap();
            let mut statuses = vec![200, 300, 486, 500, 599, 603];
            statuses.retain(|status| pattern.matches(*status));
            assert_eq!(statuses, expected, "{text}");
        }
        for text in ["", "xx", "180", "1xx", "7xx", "255xx", "700", "48x", "busy"] {
            assert_eq!(text.parse::<StatusPattern>(), Err(InvalidStatusPattern), "{text}");
        }
    }

    #[test]
    fn a_call_must_meet_every_criterion_and_hidden_trunks_do_not_match() {
        let office = Name::from("office");
        let carrier = Name::from("carrier");
        let call = SearchedCall {
            dialed: None,
            numbers: ["+4930", "+4420"],
            hides_caller: false,
            trunk_in: Some(&office),
            trunks_out: vec![&carrier],
            status: None,
            addresses: [None, Some([192, 0, 2, 7].into())],
        };
        let all = CallCriteria {
            number: "+44*".parse().ok(),
            trunk: Some("carrier".into()),
            address: "192.0.2.0/24".parse().ok(),
            ..CallCriteria::default()
        };
        assert!(all.matches(call.clone()));
        for other in [
            CallCriteria { number: "+44".parse().ok(), ..all.clone() },
            CallCriteria { status: "2xx".parse().ok(), ..all.clone() },
            CallCriteria { address: "192.0.2.8".parse().ok(), ..all.clone() },
        ] {
            assert!(!other.matches(call.clone()), "{other:?}");
        }
        let inbound = CallCriteria { trunk: Some(office.clone()), ..all };
        assert!(inbound.matches(call));
    }
}
