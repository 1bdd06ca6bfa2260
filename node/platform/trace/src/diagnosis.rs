//! What each [`EndReason`] means to an operator: who is responsible, what happened and what to do.
//!
//! Invariant: a diagnosis contains only names from the configuration, never text from the network,
//! because operators paste its commands into a shell.

use holdline_model::{EndReason, Target};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The party responsible for how a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Blame {
    /// Nothing failed: for example, the call was hung up, busy or canceled.
    NoFault,
    /// The party that placed the call.
    Caller,
    /// The called device.
    Callee,
    /// One of the two parties.
    Endpoint,
    /// The outbound trunk.
    Trunk,
    /// The tenant's account: its balance, its daily limit or a suspension.
    Account,
    /// The application that runs the call.
    Application,
    /// A route, barring rule, limit or credential that is wrong or missing, or that rejected the
    /// call.
    Configuration,
    /// This cluster.
    Switch,
}

/// The meaning of an end reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    pub blame: Blame,
    /// What happened, as a clause that starts in lower case.
    pub explanation: String,
    /// What to do, in the same form. `None` if nothing needs to be done.
    pub next_step: Option<String>,
}

impl Blame {
    /// Returns whether something failed, as opposed to a call that ended in an ordinary way.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        !matches!(self, Self::NoFault)
    }
}

impl Diagnosis {
    /// Returns the diagnosis of a call whose last outbound trunk was `trunk`, if that is known.
    #[must_use]
    pub fn new(reason: EndReason, trunk: Option<&str>) -> Self {
        let (blame, explanation, next_step) = template(reason);
        let (peer, show) = match trunk {
            Some(Target::USERS) => {
                ("the callee".to_owned(), "`holdline registration list`".to_owned())
            }
            Some(trunk) => (format!("trunk {trunk}"), format!("`holdline stats --trunk {trunk}`")),
            None => ("the callee".to_owned(), "`holdline stats --by trunk`".to_owned()),
        };
        let is_device = trunk == Some(Target::USERS);
        Self {
            blame: if blame == Blame::Trunk && is_device { Blame::Callee } else { blame },
            explanation: explanation.replace("{peer}", &peer),
            next_step: (!next_step.is_empty()).then(|| next_step.replace("{show}", &show)),
        }
    }
}

/// Returns the blame, the explanation and the next step, which may be empty. `{peer}` stands for the
/// last target, and `{show}` for the command that shows its state.
#[expect(clippy::too_many_lines, reason = "one arm for each reason")]
const fn template(reason: EndReason) -> (Blame, &'static str, &'static str) {
    use Blame::{
        Account, Application, Callee, Caller, Configuration, Endpoint, NoFault, Switch, Trunk,
    };
    match reason {
        EndReason::CallerHangup => (NoFault, "the caller hung up", ""),
        EndReason::CalleeHangup => (NoFault, "the callee hung up", ""),
        EndReason::AdminHangup => {
            (NoFault, "the call was hung up through the API", "see `holdline audit list`")
        }
        EndReason::Suspended => {
            (Account, "the tenant or the user is suspended", "see `holdline fraud status`")
        }
        EndReason::MaxDuration => (NoFault, "the call reached its maximum duration", ""),
        EndReason::BalanceExhausted => (
            Account,
            "the tenant's prepaid balance or credit limit is used up, or below the call's minimum \
             charge",
            "top up the account, and see `holdline tenant balance`",
        ),
        EndReason::DailyLimitReached => (
            Account,
            "the tenant has reached its `daily_limit`",
            "wait for the next billing day, or raise the limit",
        ),
        EndReason::TestCompleted => (NoFault, "the test call was hung up by the switch", ""),
        EndReason::SessionExpired => (
            Endpoint,
            "neither side refreshed the session before its timer expired",
            "find the side that stopped responding in the ladder, and check its NAT",
        ),
        EndReason::MediaTimeout => (
            Endpoint,
            "the relay received no media from either side",
            "check NAT and firewalls for the media ports",
        ),
        EndReason::UnusableMedia => (
            Endpoint,
            "the relay could not carry the session to which the parties had agreed",
            "compare that side's SDP with its `srtp` and `codecs` settings",
        ),
        EndReason::MediaLost => (
            Endpoint,
            "a party did not accept the relay's new address after a failover",
            "check that it accepts a re-INVITE with a new media address",
        ),
        EndReason::AckTimeout => (
            Caller,
            "the caller never sent the ACK for our 200",
            "check NAT and firewalls between the caller and our Contact address",
        ),
        EndReason::ReinviteAckTimeout => (
            Endpoint,
            "the sender of a re-INVITE never acknowledged our 200",
            "find that side in the ladder, and check its NAT",
        ),
        EndReason::CallerGone => {
            (Caller, "the caller lost its dialog or stopped responding", CHECK_RESTART)
        }
        EndReason::CalleeGone => {
            (Trunk, "{peer} lost its dialog or stopped responding", CHECK_RESTART)
        }
        EndReason::Replaced => {
            (NoFault, "the caller sent the INVITE again to another node", "trace that call next")
        }
        EndReason::Abandoned => (
            Switch,
            "the caller hung up at once or ignored the answer, after a failover that may have \
             delayed our first response; the call is normally not billed",
            "see `holdline status`",
        ),
        EndReason::AddressLost => (
            Switch,
            "the call's SIP address was lost before the answer, and the call could not continue \
             from another",
            "see `holdline status`",
        ),
        EndReason::Canceled => (NoFault, "the caller canceled the call before it was answered", ""),
        EndReason::CanceledBeforeRinging => (
            Trunk,
            "{peer} had not started ringing when the caller gave up",
            "check that it is reachable, and see {show}",
        ),
        EndReason::AdmissionTimeout => (
            Switch,
            "the cluster admitted the call only after the caller had given up",
            "see `holdline status`",
        ),
        EndReason::NoAnswer => (NoFault, "the callee did not answer before the ring timeout", ""),
        EndReason::NoRinging => (
            Trunk,
            "{peer} did not start ringing in time",
            "check that it is reachable, and see {show}",
        ),
        EndReason::NoResponse => (
            Trunk,
            "{peer} did not respond to the INVITE",
            "check its address and the firewall, and see {show}",
        ),
        EndReason::Unreachable => (
            Trunk,
            "{peer} is unreachable: the INVITE caused an ICMP error, or the connection failed",
            "check its address, port and transport, and see {show}",
        ),
        EndReason::NotWoken => (
            Callee,
            "the callee's app did not register after its push notification",
            "check the push webhook, and that the device is online",
        ),
        EndReason::Busy => (NoFault, "the callee was busy", ""),
        EndReason::Declined => (NoFault, "the callee declined the call", ""),
        EndReason::CalleeUnavailable => (NoFault, "the callee was unavailable", ""),
        EndReason::CalleeRedirected => {
            (NoFault, "{peer} redirected the call", "the caller must follow the redirect")
        }
        EndReason::UnknownNumber => (
            Caller,
            "{peer} does not recognize the dialed number",
            "check the number and its format in our INVITE",
        ),
        EndReason::MediaRejected => {
            (Caller, "{peer} accepts none of the offered media", "compare the codecs of both sides")
        }
        EndReason::Forbidden => (
            Trunk,
            "{peer} does not permit the call",
            "check your balance, caller ID and allowed IP addresses with its operator",
        ),
        EndReason::ServiceUnavailable => (
            Trunk,
            "{peer} responded with 503, which a caller receives as 500 by default",
            "see {show}",
        ),
        EndReason::ServerError => (Trunk, "{peer} responded with a server error", ESCALATE),
        EndReason::CalleeRejected => (Trunk, "{peer} rejected the call", ESCALATE),
        EndReason::CredentialsRejected => (
            Configuration,
            "{peer} requires authentication, and our credentials are missing or were rejected",
            "check the trunk's `credentials`",
        ),
        EndReason::Redirected => {
            (NoFault, "the callee redirected the call to another number", "trace that number next")
        }
        EndReason::NextContact => (
            NoFault,
            "one contact of a redirect failed, and the call continues to the next",
            "trace that call next",
        ),
        EndReason::NotForwarded => (
            Configuration,
            "{peer} redirected the call, but a rule, a limit or a balance does not allow the \
             destination",
            "look for `call.transfer_rejected` in the log",
        ),
        EndReason::Transferred => (NoFault, "the party transferred the call", ""),
        EndReason::TransferFailed => (
            Endpoint,
            "a party hung up after it had requested a transfer, which then failed",
            "see the response of the transfer's target in the ladder",
        ),
        EndReason::NoRoute => (
            Configuration,
            "no route matches the dialed number",
            "if a carrier sent the call, the number is not one of ours: add it to the number table \
             if it should be, and add no route; for a customer's call, add a route, and check it \
             with `holdline route test`",
        ),
        EndReason::NumberUnassigned => (
            Configuration,
            "the number table routes the dialed number to a trunk that does not exist",
            "see `holdline number list`",
        ),
        EndReason::NumberLoop => (
            Configuration,
            "the number table forwards the dialed number in a loop",
            "see `holdline number list`",
        ),
        EndReason::LookupFailed => (
            Trunk,
            "the number portability lookup failed, and the dialed number itself has no usable \
             trunk",
            "see `holdline trunk list`",
        ),
        EndReason::NoRate => (
            Configuration,
            "no trunk of the route has a rate for the dialed number",
            "check that the number has its country code, and import a deck with its prefix",
        ),
        EndReason::BlockedByDeck => {
            (Configuration, "a carrier's rate deck blocks the dialed number", TEST_ROUTE)
        }
        EndReason::Unpriced => (
            Configuration,
            "the tenant's sell deck has no rate for the dialed number",
            "add its prefix to the deck, or set `unpriced = \"pass\"`",
        ),
        EndReason::BlockedBySellDeck => {
            (Configuration, "the tenant's sell deck blocks the dialed number", TEST_ROUTE)
        }
        EndReason::Unprofitable => (
            Configuration,
            "each trunk of the route costs more than the call sells for",
            "raise the sell rate, or turn off `skip_unprofitable`",
        ),
        EndReason::Barred => (Configuration, "a barring rule rejected the call", TEST_ROUTE),
        EndReason::CallerIdNotAllowed => (
            Configuration,
            "the caller may not use this caller ID",
            "give its tenant the number, or set `inbound.caller_ids` or `inbound.default_caller_id`; \
             a forward needs an own number in Diversion, or an active call from that caller",
        ),
        EndReason::NoTrunkForCallerId => {
            (Configuration, "no trunk of the route may present this caller ID", TEST_ROUTE)
        }
        EndReason::NotVerified => (
            Caller,
            "the inbound trunk's `stir.verify` rejected the call",
            "send this trace to that carrier, or set `stir.verify = \"pass\"`; after a 436, \
             check that this node can reach the URL in the Identity header",
        ),
        EndReason::HeadersTooLarge => {
            (Configuration, "header rules made the INVITE too large", TEST_ROUTE)
        }
        EndReason::LimitReached => {
            (Configuration, "a limit was reached", "see `holdline limit list`")
        }
        EndReason::TrunkFull => (
            Configuration,
            "an attempt failed, and the remaining trunks had reached their limits",
            "see `holdline limit list`",
        ),
        EndReason::TooManyTargets => (
            Configuration,
            "the call has tried as many targets as one call may",
            "look for a loop in its forwardings or its script",
        ),
        EndReason::OfferRejected => (
            Endpoint,
            "the parties did not agree on a session",
            "see the responses to our re-INVITE, and compare the codecs of both sides",
        ),
        EndReason::ScriptEnded => (NoFault, "the call's script has ended", ""),
        EndReason::ScriptRejected => (NoFault, "the application rejected the call", ""),
        EndReason::ApplicationFailed => (
            Application,
            "the application did not return a valid document in time, or its sound or stream failed",
            "check the application's log, and give it a fallback",
        ),
        EndReason::NoAudio => (
            Switch,
            "the switch could not play to the party or listen to it",
            "the party needs PCMU, PCMA, G.722 or Opus, and the node needs free media ports and CPU time",
        ),
        EndReason::NotRecorded => (
            Switch,
            "the call must be recorded, and could not be",
            "check the recording store, the tenant's quota, the relay's capacity and the codecs",
        ),
        EndReason::NotConnected => {
            (NoFault, "the call's script ended after a `Dial` that connected no party", "")
        }
        EndReason::NotDialed => (
            Configuration,
            "the script's last party could not be dialed",
            "check it with `holdline route test`",
        ),
        EndReason::TimeLimit => (NoFault, "the party reached the `timeLimit` of its `Dial`", ""),
        EndReason::Displaced => {
            (NoFault, "an API request redirected the call to another script", "")
        }
        EndReason::StillActive => (NoFault, "the call has not ended", ""),
        EndReason::SurplusAnswer => (
            NoFault,
            "a carrier answered when the call no longer needed it, and charges for that answer",
            "see the call's other CDRs",
        ),
        EndReason::Restored => (
            Switch,
            "the call was active in a backup from which the cluster was restored",
            "do not bill this CDR if the call has already been billed",
        ),
        EndReason::ProviderFailure => (
            Switch,
            "the provider could not complete the call",
            "send the call's id to your provider",
        ),
        EndReason::UnknownSource => (
            Caller,
            "the source address belongs to no trunk",
            "to allow it, add it to a trunk's `sources`",
        ),
        EndReason::Challenged => (
            Caller,
            "the caller did not respond to the authentication challenge",
            "configure its credentials",
        ),
        EndReason::WrongPassword => (
            Caller,
            "the login or password is wrong, or the user does not exist",
            "correct the credentials on the device, and see `holdline user list`",
        ),
        EndReason::OtherUser => (
            Caller,
            "the device named a user or a number that is not its own, or sent another user's \
             credentials",
            "correct its caller ID (From) or its login; a forward needs an own number in Diversion, or an \
             active call from that caller",
        ),
        EndReason::UnknownUser => {
            (Caller, "the called user does not exist", "see `holdline user list`")
        }
        EndReason::NotRegistered => {
            (Callee, "the called user is not registered", "see `holdline registration list`")
        }
        EndReason::OutOfReach => (
            Configuration,
            "the route leads to another tenant's user",
            "to allow it, give the route a prefix, or name the caller's tenant in its `tenants`",
        ),
        EndReason::NotSecure => (
            Configuration,
            "the caller dialed a sips: URI, but no target uses TLS",
            "route the call to a TLS trunk",
        ),
        EndReason::TrunksDown => {
            (Trunk, "all trunks of the route are down or disabled", "see `holdline trunk list`")
        }
        EndReason::TrunkDisabled => {
            (Configuration, "calls from the trunk are disabled", "see `holdline trunk enable`")
        }
        EndReason::TooManyHops => {
            (Caller, "the INVITE arrived with Max-Forwards: 0", "check for a routing loop")
        }
        EndReason::Merged => (
            Configuration,
            "a loop or a merged request was detected",
            "check for a route that sends calls back to this cluster",
        ),
        EndReason::SessionTooShort => (
            NoFault,
            "the caller's session interval is too short",
            "the caller must repeat the INVITE with the interval in our Min-SE",
        ),
        EndReason::InvalidOffer => (
            Caller,
            "the relay cannot accept the caller's SDP",
            "compare it with the caller's `srtp` and `codecs` settings",
        ),
        EndReason::InvalidRequest => {
            (Caller, "the request is invalid or unsupported", "see our response for details")
        }
        EndReason::Overload => {
            (Switch, "the node was overloaded or its disk was full", "see `holdline protection`")
        }
        EndReason::NoCapacity => (
            Switch,
            "the node reached its call capacity",
            "increase `sip.max_calls` or `sip.max_call_memory_mib`, or spread the calls over \
             more nodes",
        ),
        EndReason::OverQuota => (
            Switch,
            "the tenant was over its quota",
            "see its usage with `holdline tenant show`, and raise its `commits_per_second` if \
             the traffic is genuine",
        ),
        EndReason::MediaOverload => {
            (Switch, "the media relay was overloaded", "give the node more CPU time, or add nodes")
        }
        EndReason::NoMediaPorts => (
            Switch,
            "the relay had no free ports, or none within the tenant's share",
            "widen the relay's port range, which also raises each tenant's share, or spread the calls \
             over more nodes",
        ),
        EndReason::StaleState => (
            Switch,
            "the node could not read the current replicated state",
            "see `holdline status`",
        ),
        EndReason::NotAdmitted => {
            (Switch, "the cluster could not commit the request", "see `holdline status`")
        }
        EndReason::InvalidApiRequest => {
            (Caller, "the API request is invalid", "correct it and send it again")
        }
        EndReason::ForeignCallerId => {
            (Caller, "the API request has a caller ID that its tenant may not use", "change `from`")
        }
        EndReason::DuplicateRequest => {
            (NoFault, "the API request repeated an earlier one, and placed no second call", "")
        }
        EndReason::NotPermitted => {
            (Caller, "the switch may not dial this party by itself", "choose another destination")
        }
        EndReason::UnknownDomain => (
            Configuration,
            "the domain is not served",
            "add a [[domain]], or correct the domain on the device",
        ),
        EndReason::NotAUser => (
            Configuration,
            "the device sent the credentials of a trunk",
            "turn off registration on the PBX, or give it a user with `holdline user add`",
        ),
        EndReason::TooManyBindings => {
            (Configuration, "a limit on bindings is reached", "see `holdline registration list`")
        }
    }
}

const CHECK_RESTART: &str = "check whether it restarted or lost its network connection";
const ESCALATE: &str = "see {show}, and send this trace as a pcap file to its operator";
const TEST_ROUTE: &str = "`holdline route test` shows each step";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_with_two_causes_has_advice_for_both() {
        for (reason, causes) in [
            (EndReason::OtherUser, ["From", "login"]),
            (EndReason::OtherUser, ["From", "Diversion"]),
            (EndReason::CallerIdNotAllowed, ["caller_ids", "Diversion"]),
            (EndReason::NoMediaPorts, ["port range", "tenant's share"]),
            (EndReason::NoRoute, ["not one of ours", "for a customer's call, add a route"]),
        ] {
            let advice = Diagnosis::new(reason, None).next_step.unwrap();
            assert!(causes.iter().all(|cause| advice.contains(cause)), "{advice}");
        }
    }

    #[test]
    fn every_failure_has_a_next_step_and_no_placeholder_remains() {
        for reason in EndReason::ALL {
            let Diagnosis { blame, explanation, next_step } = Diagnosis::new(*reason, Some("a"));
            assert!(!blame.is_failure() || next_step.is_some(), "{reason:?}");
            let text = explanation + &next_step.unwrap_or_default();
            assert!(!text.contains('{'), "{text}");
        }
    }
}
