//! The call detail record (CDR). The log entry that ends a call also writes its CDR, which changes
//! afterwards only if a number is erased from it ([`crate::privacy`]).

pub(crate) mod command;
pub(crate) mod cursor;
pub(crate) mod history;
mod interim;
pub mod isolated;
pub(crate) mod range;
pub(crate) mod rating;
pub(crate) mod retention;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::program::{CallStatus, Origin, Program};
use crate::uri::with_normalized_number;
use crate::{
    CallId, CallRecord, Cause, CdrId, Disposition, HangupBy, LegId, Millis, Name, OwnerSpan,
    Relocation, RouteDecision, TransferKind, TrunkAttempts, UtcOffset, plain_number, user_of,
};

/// The billing record of one finished call, of a further party of it, or of a surplus answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cdr {
    pub id: CdrId,
    /// The ID of the call.
    pub call: CallId,
    /// The tenant that the call belonged to.
    pub tenant: Name,
    /// The inbound trunk.
    pub trunk_in: Name,
    /// The outbound trunk that answered or was tried last, or `None` if the call had no targets.
    pub trunk_out: Option<Name>,
    /// The caller's URI.
    pub from: String,
    /// The called URI.
    pub to: String,
    /// The Call-ID of the caller's leg.
    pub caller_call_id: String,
    /// The Call-ID of the callee's leg.
    pub callee_call_id: String,
    /// The time at which the admission was proposed.
    pub started_at: Millis,
    /// The time at which the admission was decided, by the limits' clock. The bound of rate × time
    /// + burst holds for these times. Without limits it equals `started_at`.
    pub admitted_at: Millis,
    /// The time at which the call was answered.
    pub answered_at: Option<Millis>,
    /// The time at which the call ended.
    pub ended_at: Millis,
    /// The offset with which the times in this record were converted to UTC.
    pub utc_offset: UtcOffset,
    /// The time from answer to end, in milliseconds. It is 0 if the call was not answered.
    pub duration_ms: u64,
    /// The outcome of the call.
    pub disposition: Disposition,
    /// The reason why the call ended.
    pub cause: Cause,
    /// The party that ended the call.
    pub hangup_by: HangupBy,
    /// The owners of the call's slot during the call, in order.
    pub owners: Vec<OwnerSpan>,
    /// The number of times that the call changed owner.
    pub takeovers: u32,
    /// Whether the call had to leave a lost address: the worse state of its two ends.
    pub relocation: Relocation,
    /// The PoP at which the call arrived.
    pub pop: Name,
    /// The routing decision. `None` if the call had no [`crate::CallTerms`].
    pub decision: Option<RouteDecision>,
    /// The timing and outcome of each INVITE sent to a target.
    pub attempts: TrunkAttempts,
    /// What was exchanged with the peers.
    pub details: CdrDetails,
    /// The price and the cost.
    pub rating: crate::Rating,
}

/// The facts with which a CDR is matched against a carrier's records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrDetails {
    /// Set in every CDR but the call's own.
    pub kind: Option<TransferKind>,
    /// The registered user who placed, transferred or forwarded the call.
    pub user: Option<crate::Aor>,
    /// The address from which the call came.
    pub caller_address: Option<SocketAddr>,
    /// The address of the target that answered or was tried last.
    pub callee_address: Option<SocketAddr>,
    /// The calling number as sent to that target.
    pub sent_caller: Option<String>,
    /// The called number as sent to that target.
    pub sent_callee: Option<String>,
    /// The URI of the party that last forwarded or transferred the call.
    pub diverted_by: Option<String>,
    /// The Q.850 cause in the Reason header of the message that ended the call (RFC 3326).
    pub q850: Option<u8>,
    /// Whether the call ended unnoticed during an outage, so that its end is dated back to it.
    pub is_end_estimated: bool,
    /// If the media timeout ended the call: for how long the relay had received no packet.
    pub silent_ms: Option<u64>,
    /// Set if the media was relayed.
    pub media: Option<Box<crate::media::CdrMedia>>,
    /// Set in the CDR of a programmed call, and in those of the parties that its tenant pays for.
    pub program: Option<Box<CdrProgram>>,
}

/// What remains of a call's [`Program`] after its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrProgram {
    /// The tenant whose application ran the call. The call may belong to a carrier's tenant.
    pub tenant: Name,
    pub origin: Origin,
    /// The name of the configured application, if there was one.
    pub application: Option<Name>,
    /// The number of the child call, in the CDR of a party that a `Dial` has dialed.
    pub child: Option<u8>,
    /// The calling party as applications saw it. In the CDR of a charged party, it is that of its child
    /// call, or empty.
    pub from: String,
    /// The called party in the same form.
    pub to: String,
    /// The client's own data.
    pub metadata: BTreeMap<String, String>,
}

impl From<&Program> for CdrProgram {
    fn from(program: &Program) -> Self {
        Self {
            tenant: program.tenant.clone(),
            origin: program.origin,
            application: program.script.application().cloned(),
            child: None,
            from: program.from.clone(),
            to: program.to.clone(),
            metadata: program.metadata.clone(),
        }
    }
}

impl CdrDetails {
    /// Returns the details that the record of a call has of its leg to a callee.
    #[must_use]
    pub fn of_callee(record: &CallRecord, leg: Option<LegId>) -> Self {
        let Some(target) = leg.and_then(|leg| record.target(leg)) else { return Self::default() };
        let from = target.from.as_ref().unwrap_or(&record.admission.caller_id);
        let from = from.rsplit('<').next().and_then(|rest| rest.split('>').next()).unwrap_or(from);
        Self {
            callee_address: Some(target.flow.peer),
            sent_caller: Some(plain_number(from)),
            sent_callee: Some(plain_number(&target.uri)),
            ..Self::default()
        }
    }
}

impl Cdr {
    /// Returns the end of the call on the cluster clock.
    #[must_use]
    pub const fn ended_on_cluster_clock(&self) -> Millis {
        self.utc_offset.to_cluster(self.ended_at)
    }

    /// Returns the calling number: the user part of the caller's URI.
    #[must_use]
    pub fn caller(&self) -> &str {
        user_of(&self.from)
    }

    /// Returns the calling and called URIs as received, before number rules were applied.
    #[must_use]
    pub fn received(&self) -> (&str, &str) {
        let decision = self.decision.as_ref();
        let from =
            decision.and_then(|decision| decision.received_from.as_ref()).unwrap_or(&self.from);
        (from, decision.and_then(|decision| decision.received_to.as_ref()).unwrap_or(&self.to))
    }

    /// Returns the calling and called URIs with which the routing can be repeated: those that were
    /// received, but the forwarding number if a PBX has forwarded the call.
    #[must_use]
    pub fn replayed(&self) -> (&str, &str) {
        let (from, to) = self.received();
        let is_forward = self.decision.as_ref().is_some_and(|decision| decision.is_forward);
        (self.details.diverted_by.as_deref().filter(|_| is_forward).unwrap_or(from), to)
    }

    /// Returns whether the calling number is withheld from the CDR's tenant.
    #[must_use]
    pub fn hides_caller(&self) -> bool {
        self.decision.as_ref().is_some_and(|decision| decision.hides_caller)
    }

    /// Returns the called number.
    #[must_use]
    pub fn callee(&self) -> &str {
        user_of(&self.to)
    }

    /// Returns the calling and called numbers as received.
    #[must_use]
    pub fn received_numbers(&self) -> (&str, &str) {
        let (from, to) = self.received();
        (user_of(from), user_of(to))
    }

    /// Returns the post-dial delay: the time from the start to the first ringing or the answer.
    #[must_use]
    pub fn pdd_ms(&self) -> Option<u64> {
        let rang = self.attempts.iter().filter_map(|attempt| attempt.rang_ms).map(u64::from);
        rang.chain(self.answered_at.map(|at| at.since(self.started_at))).min()
    }

    /// Writes the numbers in `from` and `to` as they were routed, and keeps the URIs as received.
    pub fn normalize(&mut self) {
        if let Some(from) = with_normalized_number(&self.from) {
            let received = std::mem::replace(&mut self.from, from);
            self.decision.get_or_insert_default().received_from.get_or_insert(received);
        }
        if let Some(to) = with_normalized_number(&self.to) {
            let received = std::mem::replace(&mut self.to, to);
            self.decision.get_or_insert_default().received_to.get_or_insert(received);
        }
    }
}

/// Matches one number exactly, or all numbers with a prefix (`+4930*`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberPattern {
    text: String,
    is_prefix: bool,
}

impl NumberPattern {
    /// Returns the number or prefix, without the `*`.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    #[must_use]
    pub const fn is_prefix(&self) -> bool {
        self.is_prefix
    }

    #[must_use]
    pub fn matches(&self, number: &str) -> bool {
        if self.is_prefix { number.starts_with(&self.text) } else { number == self.text }
    }
}

impl FromStr for NumberPattern {
    type Err = InvalidPattern;

    fn from_str(text: &str) -> Result<Self, InvalidPattern> {
        let (text, is_prefix) = text.strip_suffix('*').map_or((text, false), |text| (text, true));
        if text.is_empty() || text.len() > MAX_PATTERN_BYTES || text.contains(['*', '@']) {
            return Err(InvalidPattern);
        }
        Ok(Self { text: text.to_owned(), is_prefix })
    }
}

/// The text is not a valid [`NumberPattern`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid number pattern: expected a number as it appears in CDRs (+493012345), or a prefix followed by * (+4930*)"
)]
pub struct InvalidPattern;

const MAX_PATTERN_BYTES: usize = 128;

impl CallStatus {
    /// Returns the final status of a call.
    #[must_use]
    pub fn of_cdr(cdr: &Cdr) -> Self {
        cdr.disposition.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_a_number_or_a_prefix() {
        let exact: NumberPattern = "+4930".parse().expect("a number");
        assert!(exact.matches("+4930") && !exact.matches("+49301"));
        let prefix: NumberPattern = "+4930*".parse().expect("a beginning");
        assert!(prefix.matches("+4930") && prefix.matches("+49301") && !prefix.matches("+4931"));
        for text in ["", "*", "a*b", "**", "a@b", &"9".repeat(129)] {
            assert_eq!(text.parse::<NumberPattern>(), Err(InvalidPattern), "{text}");
        }
    }
}
