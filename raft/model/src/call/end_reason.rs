//! Why a call ended: the one list that CDRs, events, traces, test calls and the console share.
//! `docs/reference/cdr.md` is generated from it, and `node/platform/trace` has the diagnosis of each reason.
//!
//! Invariant: the code that ends a call chooses its reason. Nothing derives it again from a status
//! code or from text, which a peer may have chosen.

use serde::{Deserialize, Serialize};

use crate::Name;

macro_rules! end_reasons {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal, $text:literal;)+) => {
        /// Why a call or one of its attempts ended, or why a request was rejected.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum EndReason {
            $($(#[doc = $doc])+ #[serde(rename = $name)] $variant,)+
        }

        impl EndReason {
            /// All reasons, in the order in which they are documented.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Returns the stable name in the API, in CDRs and in logs.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns the text of `cause`. A trailing `<placeholder>` stands for a detail of the call.
            #[must_use]
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }

            /// Returns the description for the reference documentation.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!($($doc),+).trim(),)+
                }
            }
        }
    };
}

end_reasons! {
    /// The caller sent BYE (status 200).
    CallerHangup = "caller_hangup", "hung up by the caller";
    /// The callee sent BYE (status 200).
    CalleeHangup = "callee_hangup", "hung up by the callee";
    /// The call was ended through the API (status 200, or 480 if it was not yet answered).
    AdminHangup = "admin_hangup", "hung up by an administrator";
    /// The tenant or the user that pays for the call is suspended, or the tenant has been removed (status 403). An active call is ended by a suspension with `--hang-up`, by a fraud rule with `hang_up`, or by the removal (status 200, or 480 if it was not yet answered).
    Suspended = "suspended", "hung up because of a suspension";
    /// The call reached its configured maximum duration (status 200).
    MaxDuration = "max_duration", "maximum duration reached";
    /// The tenant's prepaid balance or credit limit did not cover the call, or was used up during it (status 402).
    BalanceExhausted = "balance_exhausted", "balance exhausted";
    /// The tenant reached its `daily_limit` before or during the call (status 402).
    DailyLimitReached = "daily_limit_reached", "daily spend limit reached";
    /// Holdline hung up a test call as soon as it was answered (status 200).
    TestCompleted = "test_completed", "test call completed";
    /// Neither side refreshed the session before its RFC 4028 timer expired (status 408).
    SessionExpired = "session_expired", "session expired";
    /// The relay received no RTP or RTCP from either side for `media_timeout` (status 408). The call is billed until our BYE, and `silent_ms` shows how much of that was silence.
    MediaTimeout = "media_timeout", "media timeout";
    /// An offer or answer left the relay no stream to carry, so Holdline rejected the call or hung up at once (status 488).
    UnusableMedia = "unusable_media", "unusable media: <cause>";
    /// The relay's address was lost, and a party did not accept the new one, so the call had no audio (status 503). It is billed to the start of the outage, or to that party's last packet.
    MediaLost = "media_lost", "a party did not accept the new media address";
    /// The caller did not acknowledge the 2xx response within 32 s (status 408). The answered time is billed.
    AckTimeout = "ack_timeout", "ACK timeout";
    /// The 2xx response to a re-INVITE was not acknowledged (status 408).
    ReinviteAckTimeout = "reinvite_ack_timeout", "re-INVITE ACK timeout";
    /// The caller has lost its dialog (status 481), or is dead: it has stopped responding (408).
    CallerGone = "caller_gone", "the caller's dialog no longer exists";
    /// The callee has lost its dialog (status 481), or is dead: it has stopped responding (408).
    CalleeGone = "callee_gone", "the callee's dialog no longer exists";
    /// The caller sent the INVITE again to another address, because the first was no longer served (status 487). The retry has its own CDR.
    Replaced = "replaced", "replaced by a retry at another address";
    /// A takeover or a lapse of the lease delayed the first response, and the caller had left when the callee answered (status 200, 408 or 487). `duration_ms` and the price are 0 unless the tenant has used up its waivers. The cost is not 0.
    Abandoned = "abandoned", "abandoned by the caller during a failover";
    /// The call was not yet answered when its SIP address was lost, and could not continue from another (status 503).
    AddressLost = "address_lost", "SIP address lost before the answer";
    /// The caller abandoned the call before it was answered (status 487).
    Canceled = "canceled", "canceled";
    /// The caller abandoned the call after the target had not started ringing for at least 8 s (status 487).
    CanceledBeforeRinging = "canceled_before_ringing", "canceled before ringing";
    /// The admission was committed only after the caller's INVITE had timed out (status 487).
    AdmissionTimeout = "admission_timeout", "admitted after the caller had given up";
    /// The callee rang, but did not answer before the ring timeout (status 408).
    NoAnswer = "no_answer", "no answer";
    /// The target did not start ringing before the ring timeout (status 408). In an attempt: within `progress_timeout_ms`.
    NoRinging = "no_ringing", "no ringing";
    /// The INVITE timed out, and no other target sent a better response (status 408).
    NoResponse = "no_response", "no response from any target";
    /// The INVITE caused an ICMP error, or no connection to the target could be opened, and no other target sent a better response (status 408).
    Unreachable = "unreachable", "target unreachable";
    /// The callee's mobile app did not register after its push notification (status 480).
    NotWoken = "not_woken", "the app was not woken";
    /// The callee responded with 486 or 600.
    Busy = "busy", "<reason phrase>";
    /// The callee responded with 603.
    Declined = "declined", "<reason phrase>";
    /// The callee responded with 480, or with 487 although Holdline had not canceled the call.
    CalleeUnavailable = "callee_unavailable", "<reason phrase>";
    /// The callee responded with a 3xx, which was passed to the caller.
    CalleeRedirected = "callee_redirected", "<reason phrase>";
    /// The callee responded with 404, 410, 484, 485 or 604.
    UnknownNumber = "unknown_number", "<reason phrase>";
    /// The callee responded with 415, 488 or 606.
    MediaRejected = "media_rejected", "<reason phrase>";
    /// The callee responded with 402 or 403.
    Forbidden = "forbidden", "<reason phrase>";
    /// The callee responded with 503, which the caller receives as 500 unless the trunk's `status_map` changes that.
    ServiceUnavailable = "service_unavailable", "<reason phrase>";
    /// The callee responded with a 5xx other than 503.
    ServerError = "server_error", "<reason phrase>";
    /// The callee responded with a 4xx or 6xx that none of the reasons above lists.
    CalleeRejected = "callee_rejected", "<reason phrase>";
    /// The trunk challenged the INVITE again after Holdline had sent its credentials.
    CredentialsRejected = "credentials_rejected", "the trunk rejected our credentials";
    /// The callee redirected the call to another number. It continues as a new call with its own CDR.
    Redirected = "redirected", "redirected to <number>";
    /// One contact of a redirect failed. The call continues to the next contact with its own CDR.
    NextContact = "next_contact", "redirected elsewhere after <status>";
    /// The callee or the number table forwarded the call, but not to a destination that its tenant may call, or one of its limits was reached (status 480).
    NotForwarded = "not_forwarded", "redirect not followed";
    /// A party to which the call was transferred or forwarded has transferred it in turn (status 200).
    Transferred = "transferred", "transferred";
    /// A party hung up after it had requested a transfer, which then failed (status 200).
    TransferFailed = "transfer_failed", "transfer failed after the transferor hung up";
    /// No route matches the called number (status 404).
    NoRoute = "no_route", "no route to the called number";
    /// The number table routes the called number to a trunk that its tenant no longer has (status 404).
    NumberUnassigned = "number_unassigned", "the called number routes to a trunk that does not exist";
    /// The number table forwards the called number in a loop, or more than five times (status 482).
    NumberLoop = "number_loop", "the called number is forwarded in a loop";
    /// The number portability lookup failed, and the called number itself has no usable trunk (status 503).
    LookupFailed = "lookup_failed", "number portability lookup failed";
    /// The rate decks of the route's trunks have no rate for the called number (status 404).
    NoRate = "no_rate", "no trunk of the route has a rate for this number";
    /// A rate deck blocks the called number, and the route has no other usable trunk (status 403).
    BlockedByDeck = "blocked_by_deck", "number blocked by a rate deck";
    /// The tenant's sell deck has no rate for the called number, and its `unpriced` policy is `reject` (status 403).
    Unpriced = "unpriced", "no price for this number";
    /// The tenant's sell deck blocks the called number (status 403).
    BlockedBySellDeck = "blocked_by_sell_deck", "number blocked by the sell deck";
    /// The route has `skip_unprofitable`, and each of its trunks costs more than the call sells for (status 503).
    Unprofitable = "unprofitable", "no trunk of the route is available at this price";
    /// A barring rule matched (with the status that the rule sets).
    Barred = "barred", "barred by <rule>";
    /// The inbound trunk may not use this caller ID (status 403).
    CallerIdNotAllowed = "caller_id_not_allowed", "caller ID not allowed: <number from trunk>";
    /// None of the route's trunks may present this caller ID (status 403).
    NoTrunkForCallerId = "no_trunk_for_caller_id", "no trunk of the route allows caller ID <number>";
    /// The inbound trunk's `stir.verify` rejected the call (status 403, 428, 436, 437 or 438).
    NotVerified = "not_verified", "STIR/SHAKEN verification failed: <cause>";
    /// The header fields added by header rules exceed the size limit (status 513).
    HeadersTooLarge = "headers_too_large", "headers added by rules are too large";
    /// A limit rejected the call (with the status that the limit sets).
    LimitReached = "limit_reached", "rejected by limit <name>";
    /// The last remaining target was at its concurrent call limit (status 503).
    TrunkFull = "trunk_full", "concurrent call limit reached on the last target";
    /// The call has used up the number of targets that one call may try (status 503).
    TooManyTargets = "too_many_targets", "the call has tried too many targets";
    /// A party that Holdline dialed answered, but the other party did not accept its SDP (with the status of that rejection).
    OfferRejected = "offer_rejected", "the parties did not agree on a session";
    /// The call's script reached `Hangup` or its last verb (status 200, or 480 if the call was not yet answered).
    ScriptEnded = "script_ended", "ended by the application";
    /// The call's script reached `Reject` (status 486 or 603).
    ScriptRejected = "script_rejected", "rejected by the application";
    /// The application and its fallback did not respond with a valid document in time (status 502).
    ApplicationFailed = "application_failed", "application failed: <cause>";
    /// The script's last verb needed Holdline's own audio, which could not be set up: the party has none of its codecs (status 488), or the node lacks ports or capacity (status 503).
    NoAudio = "no_audio", "no audio: <cause>";
    /// The call must be recorded by `recording.mode`, and could not be (status 503).
    NotRecorded = "not_recorded", "required recording failed: <cause>";
    /// The script of an answered call ended after a `Dial` that connected no party (status 200).
    NotConnected = "not_connected", "no party was connected: <cause>";
    /// A party of a `Dial` could not be routed, or a rule or a limit rejected it (with the status of that rejection).
    NotDialed = "not_dialed", "not dialed: <party and cause>";
    /// The party reached the `timeLimit` of its `Dial` (status 200).
    TimeLimit = "time_limit", "time limit of the Dial reached";
    /// An API request redirected the call to another script, which displaced this party (status 200, or 487 if it had not answered).
    Displaced = "displaced", "the call was redirected to another application";
    /// A carrier answered when the call no longer needed it, and was hung up at once (status 200). Only CDRs of the kind `surplus` have this cause.
    SurplusAnswer = "surplus_answer", "answered when it was no longer needed";
    /// The call has not ended. Only interim records have this cause (status 200).
    StillActive = "still_active", "still active";
    /// The call was active in a backup, and was closed when that backup was restored (status 503).
    Restored = "restored", "restored from a backup";
    /// Only in events and for a tenant's token, in place of a reason that concerns carriers: `credentials_rejected`, `lookup_failed`, `no_rate`, `blocked_by_deck`, `unprofitable`, `trunk_full` or `trunks_down`.
    ProviderFailure = "provider_failure", "the provider could not complete the call";

    // These reject a request before its admission, so they appear in traces and logs, but in no CDR.

    /// The source address belongs to no trunk (status 403).
    UnknownSource = "unknown_source", "<detail>";
    /// The caller was challenged, and did not send credentials (status 401 or 407).
    Challenged = "challenged", "<detail>";
    /// The login or the password is wrong (status 401 or 407).
    WrongPassword = "wrong_password", "<detail>";
    /// The credentials belong to another user (status 403).
    OtherUser = "other_user", "<detail>";
    /// The called user does not exist (status 404).
    UnknownUser = "unknown_user", "<detail>";
    /// The called user is not registered (status 480).
    NotRegistered = "not_registered", "<detail>";
    /// A route for every number leads to a user of another tenant (status 403).
    OutOfReach = "out_of_reach", "<detail>";
    /// The caller dialed a `sips:` URI, but no target uses TLS (status 480).
    NotSecure = "not_secure", "<detail>";
    /// All trunks of the route are down or disabled (status 503).
    TrunksDown = "trunks_down", "<detail>";
    /// Calls from the inbound trunk are disabled (status 503).
    TrunkDisabled = "trunk_disabled", "<detail>";
    /// The INVITE had `Max-Forwards: 0` (status 483).
    TooManyHops = "too_many_hops", "<detail>";
    /// The INVITE was a copy of another, or had looped (status 482).
    Merged = "merged", "<detail>";
    /// The caller's session interval is below `min_se_s` (status 422).
    SessionTooShort = "session_too_short", "<detail>";
    /// The call must be relayed, and its SDP is malformed or violates the media settings (status 488).
    InvalidOffer = "invalid_offer", "<detail>";
    /// The SIP request is malformed, too large or out of order, or needs something that Holdline does not support.
    InvalidRequest = "invalid_request", "<detail>";
    /// The node or the cluster was overloaded, or the node's disk was full (status 503).
    Overload = "overload", "<detail>";
    /// The node reached its limit on calls or on their memory (status 503).
    NoCapacity = "no_capacity", "<detail>";
    /// The tenant causes more commits than its `commits_per_second`, or holds its share of the node's calls or their memory (status 503, or 429 in the API).
    OverQuota = "over_quota", "<detail>";
    /// The relay had no free ports (status 503).
    NoMediaPorts = "no_media_ports", "<detail>";
    /// The call needed the relay, which had too little CPU time (status 503).
    MediaOverload = "media_overload", "<detail>";
    /// The node could not read the current replicated state (status 500 or 503).
    StaleState = "stale_state", "<detail>";
    /// The replicated state machine rejected the request (status 500).
    NotAdmitted = "not_admitted", "<detail>";
    /// The API request that was to place the call is invalid (status 400).
    InvalidApiRequest = "invalid_api_request", "<detail>";
    /// The API request has a caller ID that its tenant does not own (status 403).
    ForeignCallerId = "foreign_caller_id", "<detail>";
    /// The API request repeated an earlier one, and placed no second call (status 482).
    DuplicateRequest = "duplicate_request", "<detail>";
    /// Holdline may not dial the party by itself, for example an emergency number (status 403).
    NotPermitted = "not_permitted", "<detail>";
    /// The domain of a REGISTER is not served (status 404 or 405).
    UnknownDomain = "unknown_domain", "<detail>";
    /// A REGISTER has the credentials of a trunk (status 403).
    NotAUser = "not_a_user", "<detail>";
    /// A REGISTER exceeds a limit on bindings (status 403 or 503).
    TooManyBindings = "too_many_bindings", "<detail>";
}

/// An [`EndReason`] with the details of one call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    pub reason: EndReason,
    /// The closest SIP status code. It is 200 for an answered call that was hung up normally.
    pub status: u16,
    /// A short description for people. It may contain phone numbers and a peer's reason phrase.
    pub text: Name,
}

impl EndReason {
    /// Returns the reason that a target's failure response stands for.
    #[must_use]
    pub const fn of_response(status: u16) -> Self {
        match status {
            486 | 600 => Self::Busy,
            603 => Self::Declined,
            480 | 487 => Self::CalleeUnavailable,
            404 | 410 | 484 | 485 | 604 => Self::UnknownNumber,
            415 | 488 | 606 => Self::MediaRejected,
            401 | 407 => Self::CredentialsRejected,
            402 | 403 => Self::Forbidden,
            503 => Self::ServiceUnavailable,
            300..=399 => Self::CalleeRedirected,
            500..=599 => Self::ServerError,
            _ => Self::CalleeRejected,
        }
    }

    /// Returns whether the call failed with the callee's own response.
    #[must_use]
    pub fn is_response(self) -> bool {
        self.text() == "<reason phrase>"
    }

    /// Returns whether the tenant's money did not cover the call.
    #[must_use]
    pub const fn is_out_of_money(self) -> bool {
        matches!(self, Self::BalanceExhausted | Self::DailyLimitReached)
    }

    /// Returns the reason that a tenant sees. It reveals nothing about the state, the prices or the
    /// credentials of carriers.
    #[must_use]
    pub const fn for_tenant(self) -> Self {
        let concerns_carriers = matches!(
            self,
            Self::CredentialsRejected
                | Self::LookupFailed
                | Self::NoRate
                | Self::BlockedByDeck
                | Self::Unprofitable
                | Self::TrunkFull
                | Self::TrunksDown
        );
        if concerns_carriers { Self::ProviderFailure } else { self }
    }

    /// Returns the cause for a reason whose text has no placeholder.
    #[must_use]
    pub fn cause(self, status: u16) -> Cause {
        debug_assert!(self.prefix().is_none(), "{self:?} needs a detail");
        Cause { reason: self, status, text: self.text().into() }
    }

    /// Returns the cause with `detail` in place of the text's placeholder.
    #[must_use]
    pub fn cause_with(self, status: u16, detail: impl std::fmt::Display) -> Cause {
        debug_assert!(self.prefix().is_some(), "{self:?} has no detail");
        let prefix = self.prefix().unwrap_or_default();
        Cause { reason: self, status, text: format!("{prefix}{detail}").into() }
    }

    /// Returns the text before the placeholder, if there is one.
    #[must_use]
    pub fn prefix(self) -> Option<&'static str> {
        self.text().split_once('<').map(|(prefix, _)| prefix)
    }

    /// Like [`Cause::tenant_text`], for a cause that is quoted in another cause or in a trace.
    #[must_use]
    pub fn quoted_for_tenant(text: &str) -> Option<String> {
        let quoted = Self::ALL.iter().find(|reason| match reason.prefix() {
            Some(prefix) => !prefix.is_empty() && text.starts_with(prefix),
            None => reason.text() == text,
        });
        quoted?.tenant_text(text)
    }

    fn tenant_text(self, text: &str) -> Option<String> {
        // A call ends for these reasons only if the application or the request is its own tenant's.
        if matches!(self, Self::ApplicationFailed | Self::NoAudio | Self::InvalidApiRequest) {
            return Some(text.to_owned());
        }
        let shown = self.for_tenant();
        let Some(prefix) = shown.prefix() else { return Some(shown.text().to_owned()) };
        let detail = text.strip_prefix(prefix).filter(|_| !prefix.is_empty())?;
        let detail = if self == Self::NotConnected {
            Self::quoted_for_tenant(detail)
                .unwrap_or_else(|| "the last party was busy or rejected the call".to_owned())
        } else if self == Self::NotDialed
            && let Some((party, why)) = detail.split_once(": ")
        {
            format!("{party}: {}", Self::quoted_for_tenant(why).as_deref().unwrap_or(HIDDEN))
        } else {
            HIDDEN.to_owned()
        };
        Some(format!("{prefix}{detail}"))
    }
}

impl Cause {
    /// Reduces the text to our own fixed words, or returns `None` if it has none. A peer's reason
    /// phrase, and the names of rules and limits, may identify a carrier.
    #[must_use]
    pub fn tenant_text(&self) -> Option<String> {
        self.reason.tenant_text(&self.text)
    }
}

const HIDDEN: &str = "(hidden)";

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_reason_has_its_own_snake_case_name() {
        let names: BTreeSet<_> = EndReason::ALL.iter().map(|reason| reason.as_str()).collect();
        assert_eq!(names.len(), EndReason::ALL.len());
        for name in names {
            assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
        }
    }

    #[test]
    fn a_reason_phrase_cannot_pass_for_our_own_text() {
        let cause = EndReason::Forbidden.cause_with(403, "application failed: Carrier Inc");
        assert_eq!(cause.tenant_text(), None);
    }
}
