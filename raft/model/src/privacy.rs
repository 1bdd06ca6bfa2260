//! Finds a person's phone number in records, and erases it from them.
//!
//! Invariant: the replicated record of an erasure names records and their fields, never the number
//! or a hash of it.

use std::str::FromStr;

use holdline_types::{DialedNumber, country_code_digits, normalized};
use serde::{Deserialize, Serialize};

use crate::alarm::{Alarm, Finding};
use crate::conference::{Conference, ConferenceId};
use crate::event::{Event, EventBody};
use crate::recording::{Manifest, RecordingId};
use crate::{Aor, CallRecord, Cdr, CdrId, Keyed, Keyspace, Millis, Name, Target, user_of};

/// A phone number, which matches its usual notations.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonalNumber {
    /// The digits, without `+` or `00`.
    digits: String,
    /// Whether the number was given with `+` or `00`, so that it starts with a country code.
    is_international: bool,
    /// The only tenant whose records it matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<Name>,
}

/// The text is not a valid [`PersonalNumber`]. The message omits it, because errors are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid number: expected 3 to 20 digits, preferably in international format (+4930123456)"
)]
pub struct InvalidPersonalNumber;

/// How a text relates to a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    None,
    /// It has the national form, which means another number in another country.
    National,
    Exact,
}

impl FromStr for PersonalNumber {
    type Err = InvalidPersonalNumber;

    fn from_str(text: &str) -> Result<Self, InvalidPersonalNumber> {
        let text = normalized(&text.replace("(0)", "").replace([' ', '/'], ""));
        let number = DialedNumber::new(&text);
        // 011 also starts national numbers, and an erasure must not reach another person's.
        let is_international = matches!(number.exit(), "+" | "00");
        let digits = number.plain_digits();
        let digits = if is_international { digits.and(number.digits()) } else { digits };
        let digits = digits.filter(|digits| (3..=20).contains(&digits.len()));
        Ok(Self {
            digits: digits.ok_or(InvalidPersonalNumber)?.to_owned(),
            is_international,
            tenant: None,
        })
    }
}

impl PersonalNumber {
    /// Restricts the number to the records of a tenant.
    #[must_use]
    pub fn within(self, tenant: Option<Name>) -> Self {
        Self { tenant, ..self }
    }

    /// Returns whether the number is an extension or a short code, which is another person's in each tenant.
    #[must_use]
    pub const fn needs_tenant(&self) -> bool {
        self.tenant.is_none() && !self.is_international && self.digits.len() < MIN_DIGITS_IN_TEXT
    }

    /// Returns whether the number is searched for in the records of a tenant.
    #[must_use]
    pub fn is_sought_in(&self, tenant: &str) -> bool {
        self.tenant.as_ref().is_none_or(|own| own.as_str() == tenant)
    }

    /// Returns whether a number or URI names this number or contains it.
    #[must_use]
    pub fn is_in_field(&self, field: &str) -> bool {
        self.in_field(field) != Match::None
    }

    /// Returns whether free text, such as a SIP message, contains the number without separators.
    /// Short numbers are never found, because they also occur as ports and sequence numbers.
    #[must_use]
    pub fn is_in_text(&self, text: &[u8]) -> bool {
        self.in_text(text) != Match::None
    }

    /// Like [`Self::is_in_text`], but also with separators and escapes. [`without_numbers`] leaves
    /// those, so this is for texts that are removed as a whole.
    #[must_use]
    pub fn is_spelled_in(&self, text: &[u8]) -> bool {
        self.spelled_in(&String::from_utf8_lossy(text)) != Match::None
    }

    /// Returns the erasure that removes the number from a CDR, or `None` if it does not contain it.
    #[must_use]
    pub fn find_in(&self, cdr: &Cdr) -> Option<CdrErasure> {
        if !self.is_sought_in(&cdr.tenant) {
            return None;
        }
        let found = CdrField::ALL
            .map(|field| field.of(cdr).map_or(Match::None, |text| self.in_field(text)));
        let mut fields = 0;
        for field in CdrField::ALL {
            let party = field.party();
            let number = user_of(party.and_then(|party| party.of(cdr)).unwrap_or_default());
            // All forms of a party's number go with it, including an extension or a prefixed one.
            let is_party = party.is_some_and(|party| found[party as usize] != Match::None);
            let is_erased = match found[field as usize] {
                Match::Exact => true,
                Match::National => is_party || !number.starts_with('+'),
                Match::None => is_party,
            };
            fields |= u16::from(is_erased) << field as u16;
        }
        let mut metadata = cdr.details.program.iter().flat_map(|program| &program.metadata);
        let is_found = fields != 0
            || metadata.any(|(key, value)| self.is_in_field(key) || self.is_in_field(value));
        is_found.then_some(CdrErasure { id: cdr.id, fields })
    }

    /// Returns whether an active call or a tombstone contains the number in any place.
    #[must_use]
    pub fn is_in_call(&self, call: &CallRecord) -> bool {
        if !self.is_sought_in(call.tenant()) {
            return false;
        }
        let parties = call.charged().iter().map(|party| party.charge.to.as_str());
        let own = [call.admission.from.as_str(), call.admission.to.as_str()];
        let diverted = call.admission.presentation.diverted_by.as_deref();
        // The text of the whole record covers scripts, targets, messages and any field added later.
        parties.chain(own).chain(diverted).any(|uri| self.is_in_field(uri))
            || self.is_spelled_in(format!("{call:?}").as_bytes())
    }

    /// Returns whether the texts of an alarm contain the number, such as in the name of a user.
    #[must_use]
    pub fn is_in_alarm(&self, alarm: &Alarm) -> bool {
        self.is_in_finding(&alarm.finding)
            || alarm.acknowledged.iter().any(|note| self.is_in_text(note.comment.as_bytes()))
    }

    fn is_in_finding(&self, finding: &Finding) -> bool {
        self.is_in_text(finding.cause.as_bytes()) || self.is_in_text(finding.next_step.as_bytes())
    }

    /// Returns whether the number is a party of a recording, or occurs in its transcript or its URLs.
    #[must_use]
    pub fn is_in_recording(&self, manifest: &Manifest) -> bool {
        let texts = format!("{:?} {:?}", manifest.transcript, manifest.recording.settings);
        self.is_sought_in(&manifest.recording.tenant)
            && (manifest.parties.iter().any(|party| self.is_in_field(party))
                || self.is_spelled_in(texts.as_bytes()))
    }

    /// Returns whether the name of an ended conference contains the number. That of an active one is
    /// also in its participants' calls.
    #[must_use]
    pub fn is_in_conference(&self, conference: &Conference) -> bool {
        conference.end.is_some()
            && self.is_sought_in(&conference.tenant)
            && self.is_in_field(&conference.settings.name)
    }

    /// Returns whether an event contains the number.
    #[must_use]
    pub fn is_in_event(&self, event: &Event) -> bool {
        if !self.is_sought_in(event.tenant.as_deref().unwrap_or_default()) {
            return false;
        }
        match &event.body {
            EventBody::Call(call) => {
                let metadata = call.metadata.iter().flat_map(|(key, value)| [key, value]);
                let parties = [&call.from, &call.to].into_iter().chain(&call.party);
                let cause = call.end.iter().flat_map(|end| &end.cause);
                parties.chain(metadata).chain(cause).any(|field| self.is_in_field(field))
            }
            EventBody::Conference(conference) => {
                let label = conference.participant.iter().flat_map(|one| &one.label);
                label.chain([&conference.name]).any(|field| self.is_in_field(field))
            }
            EventBody::Recording(recording) => {
                let parties = recording.call.iter().flat_map(|call| [&call.from, &call.to]);
                parties.chain(&recording.transcript).any(|field| self.is_in_field(field))
            }
            EventBody::RegistrationAdded(registration)
            | EventBody::RegistrationRemoved(registration, _) => {
                self.is_in_field(registration.aor.user()) || self.is_in_field(&registration.contact)
            }
            EventBody::AlarmRaised(_, finding) | EventBody::AlarmCleared(_, finding) => {
                self.is_in_finding(finding)
            }
            EventBody::TrunkUp(_) | EventBody::TrunkDown(_) => false,
        }
    }

    fn in_field(&self, field: &str) -> Match {
        let user = normalized(user_of(field)).replace(' ', "");
        let dialed = DialedNumber::new(DialedNumber::new(&user).without_terminators());
        let digits = dialed.plain_digits().unwrap_or_default().as_bytes();
        // The decoded user part can contain the number after a prefix or before a suffix.
        let within = self.in_text(user.as_bytes()).max(self.spelled_in(field));
        self.compare(dialed.exit() == "+", digits).max(within)
    }

    fn spelled_in(&self, text: &str) -> Match {
        // A separator or a space may also be what sets the number apart from other digits.
        let mut joined = normalized(text);
        let found = self.in_text(text.as_bytes()).max(self.in_text(joined.as_bytes()));
        joined.retain(|character| !matches!(character, ' ' | '/'));
        found.max(self.in_text(joined.as_bytes()))
    }

    fn in_text(&self, text: &[u8]) -> Match {
        let mut best = Match::None;
        let mut has_plus = false;
        for run in text.chunk_by(|one, other| one.is_ascii_digit() == other.is_ascii_digit()) {
            if run.len() >= MIN_DIGITS_IN_TEXT {
                best = best.max(self.compare(has_plus, run));
            }
            has_plus = run.ends_with(b"+");
        }
        best
    }

    fn compare(&self, has_plus: bool, digits: &[u8]) -> Match {
        let own = self.digits.as_bytes();
        let has = |prefixes: &[&str], rest: &[u8]| {
            let prefix = digits.strip_suffix(rest);
            prefixes.iter().any(|known| prefix == Some(known.as_bytes()))
        };
        let is_long = own.len() >= MIN_DIGITS_IN_TEXT;
        if digits == own || (!has_plus && is_long && has(&["00", "011"], own)) {
            return Match::Exact;
        }
        if !self.is_international {
            // A national number also matches its international form, in any country.
            let national = own.strip_prefix(b"0").filter(|_| has_plus && is_long);
            let rest = digits.get(country_code_digits(digits)..);
            return if national.is_some() && national == rest { Match::Exact } else { Match::None };
        }
        let (code, national) = own.split_at(country_code_digits(own).min(own.len()));
        let trunk_prefix = match code {
            b"7" => "8",
            b"36" => "06",
            _ => "0",
        };
        match has_plus {
            // As in +49(0)30123456.
            true if digits.strip_prefix(code).and_then(|national| national.strip_prefix(b"0"))
                == Some(national) =>
            {
                Match::Exact
            }
            false if is_long && has(&["", trunk_prefix], national) => Match::National,
            true | false => Match::None,
        }
    }
}

/// Omits the number, so that it cannot reach a log.
impl std::fmt::Debug for PersonalNumber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PersonalNumber(…)")
    }
}

/// The fields of a CDR that can contain a number. Their order is part of the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CdrField {
    From,
    ReceivedFrom,
    SentCaller,
    VerifiedCaller,
    To,
    ReceivedTo,
    SentCallee,
    DivertedBy,
    User,
    CallerCallId,
    Cause,
    ProgramFrom,
    ProgramTo,
    /// A route may be named after the one number that it matches.
    Route,
}

impl CdrField {
    const ALL: [Self; 14] = [
        Self::From,
        Self::ReceivedFrom,
        Self::SentCaller,
        Self::VerifiedCaller,
        Self::To,
        Self::ReceivedTo,
        Self::SentCallee,
        Self::DivertedBy,
        Self::User,
        Self::CallerCallId,
        Self::Cause,
        Self::ProgramFrom,
        Self::ProgramTo,
        Self::Route,
    ];

    /// Returns the field with the routed number of the party that this field describes.
    const fn party(self) -> Option<Self> {
        match self {
            Self::From
            | Self::ReceivedFrom
            | Self::SentCaller
            | Self::VerifiedCaller
            | Self::ProgramFrom => Some(Self::From),
            Self::To | Self::ReceivedTo | Self::SentCallee | Self::ProgramTo => Some(Self::To),
            Self::DivertedBy | Self::User | Self::CallerCallId | Self::Cause | Self::Route => None,
        }
    }

    fn of(self, cdr: &Cdr) -> Option<&str> {
        let details = &cdr.details;
        let decision = cdr.decision.as_ref();
        match self {
            Self::From => Some(&cdr.from),
            Self::ReceivedFrom => decision?.received_from.as_deref(),
            Self::SentCaller => details.sent_caller.as_deref(),
            Self::VerifiedCaller => decision?.verification.as_ref()?.number.as_deref(),
            Self::To => Some(&cdr.to),
            Self::ReceivedTo => decision?.received_to.as_deref(),
            Self::SentCallee => details.sent_callee.as_deref(),
            Self::DivertedBy => details.diverted_by.as_deref(),
            Self::User => Some(details.user.as_ref()?.as_str()),
            Self::CallerCallId => Some(&cdr.caller_call_id),
            Self::Cause => Some(cdr.cause.text.as_str()),
            Self::ProgramFrom => Some(&details.program.as_ref()?.from),
            Self::ProgramTo => Some(&details.program.as_ref()?.to),
            Self::Route => decision?.route.as_deref(),
        }
    }

    fn erase(self, cdr: &mut Cdr) {
        let details = &mut cdr.details;
        let decision = cdr.decision.as_mut();
        let (text, replacement) = match self {
            Self::From => {
                // A user's address is that of a person's device, and a trunk's is not.
                details.caller_address.take_if(|_| details.user.is_some());
                (Some(&mut cdr.from), ERASED_URI)
            }
            Self::To => {
                details.callee_address.take_if(|_| cdr.trunk_out.as_deref() == Some(Target::USERS));
                (Some(&mut cdr.to), ERASED_URI)
            }
            Self::ReceivedFrom => {
                (decision.and_then(|decision| decision.received_from.as_mut()), ERASED_URI)
            }
            Self::ReceivedTo => {
                (decision.and_then(|decision| decision.received_to.as_mut()), ERASED_URI)
            }
            Self::VerifiedCaller => (
                decision.and_then(|decision| decision.verification.as_mut()?.number.as_mut()),
                ERASED,
            ),
            Self::SentCaller => (details.sent_caller.as_mut(), ERASED),
            Self::SentCallee => (details.sent_callee.as_mut(), ERASED),
            Self::DivertedBy => (details.diverted_by.as_mut(), ERASED_URI),
            Self::CallerCallId => (Some(&mut cdr.caller_call_id), ERASED),
            Self::ProgramFrom => {
                (details.program.as_mut().map(|program| &mut program.from), ERASED)
            }
            Self::ProgramTo => (details.program.as_mut().map(|program| &mut program.to), ERASED),
            Self::User => {
                // A later `From` could not tell whose address it is. Nodes combine erasures
                // differently, so the result must not depend on their order.
                details.caller_address.take_if(|_| details.user.is_some());
                details.user = None;
                return;
            }
            Self::Route => {
                if let Some(decision) = decision {
                    decision.route = Some(ERASED.into());
                }
                return;
            }
            Self::Cause => {
                cdr.cause.text = ERASED.into();
                return;
            }
        };
        if let Some(text) = text {
            replacement.clone_into(text);
        }
    }
}

/// The fields that are erased from one CDR or interim record. It is stored until that is purged, so
/// that a node also erases a copy that it kept while it was down, or fetches from a node that
/// is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrErasure {
    pub id: CdrId,
    /// One bit per field.
    pub fields: u16,
}

impl CdrErasure {
    /// The maximum number of erasures in one command.
    pub const MAX_PER_COMMAND: usize = 256;

    /// Returns the storage key for a CDR.
    #[must_use]
    pub fn key(id: CdrId) -> Vec<u8> {
        [&id.index.to_be_bytes()[..], &id.position.to_be_bytes()].concat()
    }

    /// Erases the fields, and always the client's metadata, which may identify the person in any
    /// form. Times, durations, trunks, rates and amounts stay as they are.
    pub fn apply(self, cdr: &mut Cdr) {
        cdr.details.program.iter_mut().for_each(|program| program.metadata.clear());
        let fields =
            CdrField::ALL.into_iter().filter(|field| self.fields & (1 << *field as u16) != 0);
        fields.for_each(|field| field.erase(cdr));
    }
}

impl Keyed for CdrErasure {
    const KEYSPACE: Keyspace = Keyspace::CdrErasures;
}

/// A record other than a CDR that has a copy of an erased number. The bytes are its storage key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredCopy {
    /// The stored response to a request with an idempotency key.
    Response(Vec<u8>),
    /// The active alarm with this ID.
    Alarm(u64),
    /// An entry in the history of alarms.
    AlarmEvent(Vec<u8>),
    /// The event of a pending delivery or a dead letter.
    Delivery(Vec<u8>),
    /// The URL of such a delivery.
    CallbackUrl(Vec<u8>),
    /// An event that is stored for streams.
    Event(Vec<u8>),
    /// An open alert.
    Alert(Vec<u8>),
    /// A recording, which is deleted with its transcript if it has stopped.
    Recording(RecordingId),
    /// The name of an ended conference.
    Conference(ConferenceId),
}

/// Erases every field that [`PersonalNumber::is_in_event`] searches. IDs and amounts stay.
pub fn erase_event(event: &mut Event) {
    match &mut event.body {
        EventBody::Call(call) => {
            for party in [&mut call.from, &mut call.to].into_iter().chain(&mut call.party) {
                ERASED.clone_into(party);
            }
            call.metadata.clear();
            call.end.iter_mut().for_each(|end| end.cause = None);
        }
        EventBody::Conference(conference) => {
            ERASED.clone_into(&mut conference.name);
            conference.participant.iter_mut().for_each(|one| one.label = None);
        }
        EventBody::Recording(recording) => {
            if let Some(call) = &mut recording.call {
                ERASED.clone_into(&mut call.from);
                ERASED.clone_into(&mut call.to);
            }
            recording.transcript = None;
        }
        EventBody::RegistrationAdded(registration)
        | EventBody::RegistrationRemoved(registration, _) => {
            registration.aor = erased_aor();
            ERASED_URI.clone_into(&mut registration.contact);
        }
        EventBody::AlarmRaised(_, finding) | EventBody::AlarmCleared(_, finding) => {
            erase_finding(finding);
        }
        EventBody::TrunkUp(_) | EventBody::TrunkDown(_) => {}
    }
}

/// Erases what [`PersonalNumber::is_in_conference`] searches.
pub fn erase_conference(conference: &mut Conference) {
    if conference.end.is_some() {
        ERASED.clone_into(&mut conference.settings.name);
    }
}

/// Erases all numbers from the texts that [`PersonalNumber::is_in_alarm`] searches.
pub fn erase_alarm(alarm: &mut Alarm) {
    erase_finding(&mut alarm.finding);
    if let Some(note) = &mut alarm.acknowledged {
        note.comment = without_numbers(&note.comment);
    }
}

fn erase_finding(finding: &mut Finding) {
    finding.cause = without_numbers(&finding.cause);
    finding.next_step = without_numbers(&finding.next_step);
}

/// Replaces every run of digits in a free text that is long enough to be a phone number.
#[must_use]
pub fn without_numbers(text: &str) -> String {
    let runs =
        text.as_bytes().chunk_by(|one, other| one.is_ascii_digit() == other.is_ascii_digit());
    let kept = runs.flat_map(|run| {
        let is_number = run.len() >= MIN_DIGITS_IN_TEXT && run.iter().all(u8::is_ascii_digit);
        if is_number { ERASED.as_bytes() } else { run }
    });
    String::from_utf8_lossy_owned(kept.copied().collect::<Vec<u8>>())
}

fn erased_aor() -> Aor {
    Aor::in_uri(ERASED_URI).expect("the URI has a user and a domain")
}

/// The time before which a node must discard all of its traces, because it missed an erasure and
/// cannot be told the number later. It is stored under the node's ID, big endian.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceCutoff(pub Millis);

impl Keyed for TraceCutoff {
    const KEYSPACE: Keyspace = Keyspace::TraceCutoffs;
}

const ERASED: &str = "erased";
const ERASED_URI: &str = "sip:erased@erased.invalid";
const MIN_DIGITS_IN_TEXT: usize = DialedNumber::MIN_DIGITS;

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> PersonalNumber {
        text.parse().unwrap()
    }

    #[test]
    fn a_number_matches_its_notations_and_no_other_number() {
        for given in ["+4930123456", "0049 30 123456", "+49 (0)30 123-456"] {
            for field in [
                "+4930123456",
                "sip:4930123456@192.0.2.1",
                "sip:004930123456@h;user=phone",
                "sip:0114930123456@h",
                "tel:+49-30-123(456)",
                "+49 30 123 456",
                "sip:+49(0)30123456@h",
                "sip:%2B49301234%356@h",
                "sip:030123456@h",
                "7701#4930123456",
                "sip:+49-30-123456%23@h",
                "sip:*67*49-30-12345%36@h",
                "sip:+15551234;rn=+4930123456@h",
                "call-4930123456-17@h",
                "sip:+4930-123456:x@h",
                "invalid connect_to `+49-30-123-456`: expected a number such as +4930555100",
                "invalid to: +49 30 / 123 456 is not a number",
            ] {
                assert!(number(given).is_in_field(field), "{given} in {field}");
            }
            for field in [
                "+49301234567",
                "+493012345",
                "+4430123456",
                "+14930123456",
                "+49-30-123456-7",
                "+030123456",
                "",
            ] {
                assert!(!number(given).is_in_field(field), "{given} in {field}");
            }
        }
        assert!(number("030123456").is_in_field("sip:+4930123456@h"));
        assert!(number("+12125550100").is_in_field("sip:(212)555-0100@h"));
    }

    #[test]
    fn a_short_number_matches_only_a_whole_user_part() {
        assert!(number("5060").is_in_field("sip:5060@h"));
        assert!(!number("5060").is_in_field("sip:alice@h:5060"));
        assert!(!number("5060").is_in_text(b"Via: SIP/2.0/UDP h:5060"));
    }

    #[test]
    fn a_pattern_or_a_name_is_not_a_number() {
        for text in ["", "+", "12", "+4930*", "alice", "+49+30", &"1".repeat(21)] {
            assert_eq!(text.parse::<PersonalNumber>(), Err(InvalidPersonalNumber), "{text}");
        }
    }
}
