//! The end reasons that Holdline writes to a CDR's `cause`. `docs/reference/cdr.md` is generated
//! from this list.

use super::Cause;

macro_rules! end_reasons {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal,)+) => {
        /// Why Holdline ended or rejected a call. A call that fails with the callee's own response
        /// carries that response's reason phrase instead.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum EndReason {
            $($(#[doc = $doc])+ $name,)+
        }

        impl EndReason {
            /// All reasons, in the order in which they are documented.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// Returns the text of `cause`. A trailing `<placeholder>` stands for a detail of the call.
            #[must_use]
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }

            /// Returns the description for the reference documentation.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($doc),+).trim(),)+
                }
            }
        }
    };
}

end_reasons! {
    /// The caller sent BYE (status 200).
    CallerHangup = "hung up by the caller",
    /// The callee sent BYE (status 200).
    CalleeHangup = "hung up by the callee",
    /// The call was ended through the API (status 200, or 480 if it was not yet answered).
    AdminHangup = "hung up by an administrator",
    /// The tenant or user that pays for the call was suspended with `--hang-up`, or by a fraud rule with `hang_up` (status 200, or 480 if it was not yet answered).
    Suspended = "hung up because of a suspension",
    /// The call reached its configured maximum duration (status 200).
    MaxDuration = "maximum duration reached",
    /// The tenant's prepaid balance or credit limit was used up during the call (status 402).
    BalanceExhausted = "balance exhausted",
    /// The tenant reached its `daily_limit` during the call (status 402).
    DailyLimitReached = "daily spend limit reached",
    /// Holdline hung up a test call as soon as it was answered (status 200).
    TestCompleted = "test call completed",
    /// Neither side refreshed the session before its RFC 4028 timer expired (status 408).
    SessionExpired = "session expired",
    /// The relay received no RTP or RTCP from either side for `media_timeout` (status 408). `ended_at` is the time of the last packet.
    MediaTimeout = "media timeout",
    /// The relay could not carry the session to which the parties had agreed, so Holdline hung up at once (status 488).
    UnusableMedia = "unusable media: <cause>",
    /// The relay's address was lost, and a party did not accept the new one, so the call had no audio (status 503). It is billed to the start of the outage, or to that party's last packet.
    MediaLost = "a party did not accept the new media address",
    /// The caller did not acknowledge the 2xx response within 32 s (status 408). The answered time is billed.
    AckTimeout = "ACK timeout",
    /// The 2xx response to a re-INVITE was not acknowledged (status 408).
    ReinviteAckTimeout = "re-INVITE ACK timeout",
    /// An in-dialog request to the caller failed with 481 or 408, or timed out.
    CallerGone = "the caller's dialog no longer exists",
    /// An in-dialog request to the callee failed with 481 or 408, or timed out.
    CalleeGone = "the callee's dialog no longer exists",
    /// The call was not confirmed to be up after an outage, and then ended without a BYE. `ended_at` is an estimate: the start of the outage.
    EndEstimated = "end time estimated after an outage: <cause>",
    /// The caller sent the INVITE again to another address, because the first was no longer served (status 487). The retry has its own CDR.
    Replaced = "replaced by a retry at another address",
    /// A takeover or a lapse of the lease delayed the first response, and the caller had left when the callee answered (status 200, 408 or 487). `duration_ms` and the price are 0, but the cost is not.
    Abandoned = "abandoned by the caller during a failover",
    /// The call was not yet answered when its SIP address was lost, and could not continue from another (status 503).
    AddressLost = "SIP address lost before the answer",
    /// The caller abandoned the call before it was answered (status 487).
    Canceled = "canceled",
    /// The callee did not answer before the ring timeout (status 408).
    NoAnswer = "no answer",
    /// The INVITE timed out, and no other target sent a better response (status 408).
    NoResponse = "no response from any target",
    /// The trunk challenged the INVITE again after Holdline had sent its credentials.
    CredentialsRejected = "the trunk rejected our credentials",
    /// The callee redirected the call to another number. It continues as a new call with its own CDR.
    Redirected = "redirected to <number>",
    /// One contact of a redirect failed. The call continues to the next contact with its own CDR.
    NextContact = "redirected elsewhere after <status>",
    /// The callee forwarded the call, but not to a destination that it may call, or one of its limits was reached (status 480).
    NotForwarded = "redirect not followed",
    /// A party to which the call was transferred or forwarded has transferred it in turn (status 200).
    Transferred = "transferred",
    /// A party hung up after it had requested a transfer, which then failed (status 200).
    TransferFailed = "transfer failed after the transferor hung up",
    /// No route matches the called number (status 404).
    NoRoute = "no route to the called number",
    /// The number table routes the called number to a trunk that its tenant no longer has (status 404).
    NumberUnassigned = "the called number routes to a trunk that does not exist",
    /// The number table forwards the called number in a loop, or more than five times (status 482).
    NumberLoop = "the called number is forwarded in a loop",
    /// The number portability lookup failed, and the called number itself has no usable trunk (status 503).
    LookupFailed = "number portability lookup failed",
    /// The rate decks of the route's trunks have no rate for the called number (status 404).
    NoRate = "no trunk of the route has a rate for this number",
    /// A rate deck blocks the called number, and the route has no other usable trunk (status 403).
    BlockedByDeck = "number blocked by a rate deck",
    /// The tenant's sell deck has no rate for the called number, and its `unpriced` policy is `reject` (status 403).
    Unpriced = "no price for this number",
    /// The tenant's sell deck blocks the called number (status 403).
    BlockedBySellDeck = "number blocked by the sell deck",
    /// The route has `skip_unprofitable`, and each of its trunks costs more than the call sells for (status 503).
    Unprofitable = "no trunk of the route is available at this price",
    /// A barring rule matched (with the status that the rule sets).
    Barred = "barred by <rule>",
    /// The inbound trunk may not use this caller ID (status 403).
    CallerIdNotAllowed = "caller ID not allowed: <number from trunk>",
    /// None of the route's trunks may present this caller ID (status 403).
    NoTrunkForCallerId = "no trunk of the route allows caller ID <number>",
    /// The inbound trunk's `stir.verify` rejected the call (status 428, 436, 437 or 438).
    NotVerified = "STIR/SHAKEN verification failed: <cause>",
    /// The header fields added by header rules exceed the size limit (status 513).
    HeadersTooLarge = "headers added by rules are too large",
    /// A limit rejected the call after Holdline had sent 100 Trying (with the status that the limit sets).
    LimitReached = "rejected by limit <name>",
    /// The last remaining target was at its concurrent call limit (status 503).
    TrunkFull = "concurrent call limit reached on the last target",
    /// A party that Holdline dialed answered, but the other party did not accept its SDP (with the status of that rejection).
    OfferRejected = "the parties did not agree on a session",
    /// The call's script reached `Hangup` or its last verb (status 200, or 480 if the call was not yet answered).
    ScriptEnded = "ended by the application",
    /// The call's script reached `Reject` (status 486 or 603).
    ScriptRejected = "rejected by the application",
    /// The application and its fallback did not respond with a valid document in time (status 502).
    ApplicationFailed = "application failed: <cause>",
    /// The script of an answered call ended after a `Dial` that connected no party (status 200).
    NotConnected = "no party was connected: <cause>",
    /// A party of a `Dial` could not be routed, or a rule or a limit rejected it (with the status of that rejection).
    NotDialed = "not dialed: <party and cause>",
    /// One of the parties that a `Dial` rang at once sent this failure response.
    PartyFailed = "rejected with <status>",
    /// The party reached the `timeLimit` of its `Dial` (status 200).
    TimeLimit = "time limit of the Dial reached",
    /// An API request redirected the call to another script, which displaced this party (status 200, or 487 if it had not answered).
    Displaced = "the call was redirected to another application",
    /// The call has not ended. Only interim records have this cause (status 200).
    StillActive = "still active",
    /// The call was active in a backup, and was closed when that backup was restored (status 503).
    Restored = "restored from a backup",
}

impl EndReason {
    /// Returns the cause for a reason whose text has no placeholder.
    #[must_use]
    pub fn cause(self, status: u16) -> Cause {
        debug_assert!(!self.text().contains('<'), "{self:?} needs a detail");
        Cause { status, text: self.text().into() }
    }

    /// Reduces the text of a cause to our own fixed words, or returns `None` if it is a peer's. A
    /// peer's reason phrase, and the names of rules and limits, may identify a carrier.
    ///
    /// What a script has done is kept. A call ends with such a cause only if the script is its own
    /// tenant's.
    #[must_use]
    pub fn fixed_text(cause: &str) -> Option<String> {
        Self::ALL.iter().find_map(|it| match it.text().split_once('<') {
            Some((start, _)) => {
                let detail = it.fixed_detail(cause.strip_prefix(start)?);
                Some(format!("{start}{}", detail.as_deref().unwrap_or("(hidden)")))
            }
            None => (it.text() == cause).then(|| cause.to_owned()),
        })
    }

    /// Returns what a tenant may see of the detail in this reason's placeholder.
    fn fixed_detail(self, detail: &str) -> Option<String> {
        if matches!(self, Self::ApplicationFailed) {
            Some(detail.to_owned())
        } else if matches!(self, Self::PartyFailed) {
            detail.parse::<u16>().ok().map(|status| status.to_string())
        } else if matches!(self, Self::NotConnected) {
            Some(
                Self::fixed_text(detail)
                    .unwrap_or_else(|| "the last party was busy or rejected the call".to_owned()),
            )
        } else if matches!(self, Self::NotDialed) {
            let (party, why) = detail.split_once(": ")?;
            Some(format!("{party}: {}", Self::fixed_text(why).as_deref().unwrap_or("(hidden)")))
        } else {
            None
        }
    }

    /// Returns whether a cause was made of this reason.
    #[must_use]
    pub fn is_in(self, cause: &Cause) -> bool {
        match self.text().split_once('<') {
            Some((prefix, _)) => cause.text.starts_with(prefix),
            None => cause.text.as_str() == self.text(),
        }
    }

    /// Returns the cause with `detail` in place of the text's placeholder.
    #[must_use]
    pub fn cause_with(self, status: u16, detail: impl std::fmt::Display) -> Cause {
        let prefix = self.text().split('<').next().unwrap_or_default();
        Cause { status, text: format!("{prefix}{detail}").into() }
    }
}
