//! Verifies an INVITE (RFC 8224 section 6.2, RFC 8946 section 4.2).
//!
//! The claims are checked before the signatures, so a PASSporT that cannot pass causes no download.

use holdline_model::{Attestation, Cause, EndReason, Millis, StirResult, Trust, Verification};
use holdline_routing::{Routing, Rules, Signed, StirKeys, Trunk, VerifyPolicy, VerifyTimes};
use holdline_sip::message::{HeaderName, Message};

use super::number;
use super::passport::{Claims, Kind, Passport, Passports};

/// The verification of one INVITE.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verifier<'a> {
    pub(crate) keys: &'a dyn StirKeys,
    pub(crate) times: VerifyTimes,
    /// The time in UTC.
    pub(crate) now: Millis,
    pub(crate) trunk: &'a Trunk,
    pub(crate) invite: &'a Message,
    /// The URI that the call is routed by.
    pub(crate) called: &'a str,
}

/// The URL of a certificate that must be fetched first.
#[derive(Debug)]
pub(crate) struct Missing(pub(crate) String);

impl Verifier<'_> {
    /// Returns the result of the first valid PASSporT, or else that of the first one.
    pub(crate) fn verify(&self) -> Result<Verification, Missing> {
        let passports = Passports::parse(self.invite.list(HeaderName::Identity));
        let mut first = None;
        for base in &passports.bases {
            let verification = self.chain(&passports.chain(base))?;
            if verification.failure.is_none() {
                return Ok(verification);
            }
            first.get_or_insert(verification);
        }
        let malformed = || passports.malformed.map(invalid);
        Ok(first.or_else(malformed).unwrap_or_else(|| unsigned("the call is not signed")))
    }

    /// Verifies a PASSporT and the diversions that lead from it to the called number.
    fn chain(&self, chain: &[&Passport]) -> Result<Verification, Missing> {
        let reaching =
            |uri: &str| chain.iter().position(|passport| self.is_dest(uri, &passport.claims));
        let used = reaching(self.called).and_then(|last| chain.get(..=last));
        let Some(used @ ([base, .., last] | [base @ last])) = used else {
            // A network without `div` has forwarded the call, or someone replays its signature.
            return Ok(match reaching(self.invite.to().uri) {
                Some(_) => unsigned("the call was signed for To, but is sent to another number"),
                None => invalid("the signature is for another called number"),
            });
        };
        if !is_caller(&self.trunk.policy.inbound, &self.calling(), &base.claims.orig) {
            return Ok(invalid("the signature is for another calling number"));
        }
        let now = self.now.0 / 1_000;
        let max_age = self.times.max_age.as_secs();
        if used.iter().any(|passport| passport.claims.iat > now + max_age) {
            return Ok(invalid("the signature's date is in the future"));
        }
        let age = |passport: &Passport| now.saturating_sub(passport.claims.iat);
        if age(last) > max_age || used.iter().any(|passport| age(passport) > max_age + RINGING_S) {
            return Ok(stale());
        }
        for Passport { claims, x5u: url, message, signature } in used {
            let number = if let Kind::Div(from) = &claims.kind { from } else { &claims.orig };
            let signed = Signed { url, message: message.as_bytes(), signature, number };
            if let Err(cause) = self.keys.verify(self.now, &signed).ok_or(Missing(url.clone()))? {
                return Ok(failed(cause));
            }
        }
        Ok(passed(&base.claims))
    }

    /// Returns the calling number: the asserted one if the trunk may assert any, or that in From.
    fn calling(&self) -> String {
        let mut asserted = self.invite.list(HeaderName::PAssertedIdentity);
        asserted.retain(|_| self.trunk.policy.trust != Trust::Untrusted);
        let mut asserted = asserted.into_iter().map(number::in_identity);
        let asserted = asserted.find(|number| number::digits(number).is_some());
        asserted.unwrap_or_else(|| Routing::number(self.invite.from().uri))
    }

    fn is_dest(&self, uri: &str, claims: &Claims) -> bool {
        let received = Routing::number(uri);
        let translated = self.trunk.policy.inbound.called(&received);
        claims
            .dest
            .iter()
            .any(|dest| number::is_format_of(&received, dest) || number::is_same(&translated, dest))
    }
}

/// Returns whether a calling number is `orig`, as received or after the inbound rules.
pub(crate) fn is_caller(rules: &Rules, received: &str, orig: &str) -> bool {
    number::is_same(received, orig) || number::is_same(&rules.translated_caller(received), orig)
}

/// Returns the cause with which a policy rejects a call, if it does.
pub(crate) fn rejection(policy: VerifyPolicy, verification: &Verification) -> Option<Cause> {
    let is_rejected = match policy {
        VerifyPolicy::Off | VerifyPolicy::Pass => false,
        VerifyPolicy::RejectFailed => verification.result == StirResult::Failed,
        VerifyPolicy::Require => true,
    };
    let Cause { status, text, .. } = verification.failure.as_ref().filter(|_| is_rejected)?;
    Some(EndReason::NotVerified.cause_with(*status, text))
}

fn passed(claims: &Claims) -> Verification {
    let (result, origid) = match &claims.kind {
        Kind::Shaken { attest: Attestation::A, origid } => (StirResult::A, Some(origid)),
        Kind::Shaken { attest: Attestation::B, origid } => (StirResult::B, Some(origid)),
        Kind::Shaken { attest: Attestation::C, origid } => (StirResult::C, Some(origid)),
        Kind::Base | Kind::Div(_) => (StirResult::Valid, None),
    };
    let number = Some(claims.orig.clone());
    Verification { result, number, origid: origid.cloned(), failure: None }
}

pub(crate) fn failed(cause: Cause) -> Verification {
    Verification { result: StirResult::Failed, failure: Some(cause), ..Verification::default() }
}

/// Returns a failure for 438 Invalid Identity Header.
fn invalid(why: &str) -> Verification {
    failed(Cause { reason: EndReason::NotVerified, status: 438, text: why.into() })
}

/// Returns a failure for 403 Stale Date (RFC 8224 section 6.2.2).
fn stale() -> Verification {
    let text = "the signature is stale".into();
    failed(Cause { reason: EndReason::NotVerified, status: 403, text })
}

/// Returns a failure for 428 Use Identity Header.
fn unsigned(why: &str) -> Verification {
    let cause = Cause { reason: EndReason::NotVerified, status: 428, text: why.into() };
    Verification { failure: Some(cause), ..Default::default() }
}

/// How much older than the last diversion the earlier PASSporTs may be, because the call rang at
/// their destinations.
const RINGING_S: u64 = 300;
