//! The verdict on a call: where the problem is, what happened and what to do.
//!
//! Operators paste the suggested commands into a shell, so these contain only names from the
//! configuration, never text from the network.

use holdline_sip::message::reason_phrase;

use super::parts::Blame::{self, Callee, Caller, Configuration, NoFault, Switch, Trunk};
use super::parts::TraceVerdict;
use super::{MAX_TEXT_BYTES, printable};
use crate::{CallEnding, EndingPhase};

/// Returns the verdict. `last_status` is the last status code from the last callee, and `silent_ms`
/// is how long that callee had gone without ringing when the call was canceled.
pub(super) fn of(ending: &CallEnding, last_status: Option<u16>, silent_ms: u64) -> TraceVerdict {
    let trunk = ending.trunk.as_deref().filter(|trunk| *trunk != "users");
    let (blame, sentence) = match &*ending.cause {
        cause if ending.phase == EndingPhase::Registration => not_registered(cause),
        "rejected" if last_status == Some(503) && ending.status == 500 => (
            Trunk,
            "{peer} responded with 503 \"{detail}\", which the caller received as 500; see {show}",
        ),
        "rejected" if matches!(last_status, Some(401 | 407)) && trunk.is_some() => (
            Configuration,
            "{peer} requires authentication, and our credentials are missing or were \
             rejected; check the trunk's `credentials`",
        ),
        "rejected" if matches!(last_status, Some(300..=399)) && ending.status == 480 => (
            Configuration,
            "{peer} redirected the call to a destination that this caller may not reach; see {show}",
        ),
        "canceled" | "no_answer" if silent_ms >= RINGS_WITHIN_MS => (
            Trunk,
            "{peer} had not started ringing when the call was canceled; check that it is reachable, and see {show}",
        ),
        "not_verified" if ending.status == 436 => (
            Caller,
            "the signer's certificate is unavailable, so the call was rejected with 436 \
             ({detail}); check that this node can reach the URL in the Identity header",
        ),
        "rejected" => rejected(ending.status),
        "unusable_media" if ending.detail.contains("caller") => (Caller, UNUSABLE_MEDIA),
        "unusable_media" => (Trunk, UNUSABLE_MEDIA),
        "session_lost" if ending.detail.contains("caller") => (Caller, PEER_GONE),
        "session_lost" if ending.detail.contains("callee") => (Trunk, PEER_GONE),
        cause => admitted(cause).unwrap_or_else(|| not_admitted(cause)),
    };
    let is_device = ending.trunk.is_some() && trunk.is_none();
    let blame = if blame == Trunk && is_device { Callee } else { blame };
    let failed = ending.status >= 300;
    let heading = match blame {
        NoFault if !failed => "Answered",
        NoFault if matches!(&*ending.cause, "session_lost" | "media_timeout") => "Endpoint problem",
        NoFault => "No fault",
        Caller => "Caller problem",
        Callee => "Callee problem",
        Trunk => "Trunk problem",
        Configuration if ending.cause == "application_failed" => "Application problem",
        Configuration => "Configuration",
        Switch => "Cluster problem",
    };
    let (peer, show) = match trunk {
        Some(trunk) => (format!("trunk {trunk}"), format!("`holdline stats --trunk {trunk}`")),
        None => ("the callee".to_owned(), "`holdline registration list`".to_owned()),
    };
    let sentence = sentence
        .replace("{status}", &ending.status.to_string())
        .replace("{cause}", &ending.cause.replace('_', " "))
        .replace("{peer}", &peer)
        .replace("{show}", &show)
        .replace("{detail}", &ending.detail[..ending.detail.floor_char_boundary(MAX_TEXT_BYTES)]);
    TraceVerdict { failed, blame, text: printable(&format!("{heading}: {sentence}.")) }
}

/// Returns the verdict for the call's tenant, whose trunks `is_own` accepts. It names no other trunk,
/// rule or limit, and repeats no peer's reason phrase.
pub(super) fn for_tenant(mut ending: CallEnding, is_own: impl Fn(&str) -> bool) -> TraceVerdict {
    let (status, phrase) = (ending.status, reason_phrase(ending.status));
    // A call ends with its application's failure only if the application is its own tenant's.
    let is_own_error = matches!(&*ending.cause, "application_failed" | "invalid_request");
    if ending.phase == EndingPhase::Registration || is_own_error {
        return of(&ending, None, 0);
    }
    let is_foreign = ending.trunk.take_if(|trunk| !is_own(trunk)).is_some();
    ending.detail = if ending.cause == "redirected" { "redirected" } else { phrase }.into();
    let verdict = of(&ending, None, 0);
    let is_providers = match verdict.blame {
        NoFault | Caller => false,
        Callee | Trunk => is_foreign || ending.trunk.is_none() && verdict.blame == Trunk,
        Configuration | Switch => true,
    };
    if !is_providers {
        return verdict;
    }
    let cause = ending.cause.replace('_', " ");
    let text = format!(
        "Provider: the call ended with {status} {phrase} ({cause}); for details, send the call's \
         id to your provider."
    );
    TraceVerdict { text, ..verdict }
}

/// Returns the sentence that a verdict gains if a trunk exceeded its limit on post-dial delay.
pub(super) fn slow_trunk(trunk: &str) -> String {
    format!(
        " Before that, trunk {trunk} exceeded the limit on post-dial delay and was canceled; see \
         `holdline stats --trunk {trunk}`."
    )
}

fn not_registered(cause: &str) -> (Blame, &'static str) {
    match cause {
        "wrong_password" => (
            Caller,
            "{detail} could not register, because the login or password is wrong or the user does \
             not exist; correct the credentials on the device, and see `holdline user list`",
        ),
        "other_user" => (
            Caller,
            "{detail} could not register, because the device sent another user's credentials; \
             correct its login",
        ),
        "not_a_user" => (
            Configuration,
            "{detail} could not register, because it sent the credentials of a trunk; turn off \
             registration on the PBX, or give it a user with `holdline user add`",
        ),
        "unknown_domain" | "method" => (
            Configuration,
            "{detail} could not register, because that domain is not served ({status}); add a \
             [[domain]], or correct the domain on the device",
        ),
        "too_many_bindings" => (
            Configuration,
            "{detail} could not register, because a limit on bindings is reached ({status}); see \
             `holdline registration list`",
        ),
        _ => (
            Caller,
            "{detail} could not register ({status}, {cause}); see our response for details",
        ),
    }
}

fn admitted(cause: &str) -> Option<(Blame, &'static str)> {
    Some(match cause {
        "caller_hung_up" => (NoFault, "the caller hung up"),
        "callee_hung_up" => (NoFault, "the callee hung up"),
        "max_duration" => (NoFault, "the call reached its maximum duration"),
        "test_completed" => (NoFault, "the test call was hung up by the switch"),
        "script_ended" => (NoFault, "the call's script has ended ({detail})"),
        "script_rejected" => (NoFault, "the application rejected the call ({status})"),
        "application_failed" => {
            (Configuration, "{detail}; check the application's log, and give it a fallback")
        }
        "not_dialed" => (
            Configuration,
            "the script's last party was {detail}; check it with `holdline route test`",
        ),
        "not_connected" => (
            NoFault,
            "the parties could not be connected ({status}, {detail}); see the responses to our re-INVITE",
        ),
        "admin" => (NoFault, "an operator hung up the call; see `holdline audit list`"),
        "canceled" => (NoFault, "the caller canceled the call before it was answered"),
        "busy" => (NoFault, "the callee was busy or declined the call ({status})"),
        "no_answer" => (NoFault, "the callee did not answer before the ring timeout"),
        "restored" => (Switch, "the call ended because the cluster was restored from a backup"),
        "replaced" => {
            (NoFault, "the caller sent the INVITE again to another node; trace that call next")
        }
        "redirected" => (NoFault, "the call was {detail}; trace that number next"),
        "no_response" => (
            Trunk,
            "{peer} did not respond to the INVITE; check its address and the firewall, and see {show}",
        ),
        "ack_timeout" => (
            Caller,
            "the caller never sent the ACK for our 200; check NAT and firewalls between the \
             caller and our Contact address",
        ),
        "media_timeout" => (
            NoFault,
            "the relay received no media from either side, so the call was ended; check NAT and \
             firewalls for the media ports",
        ),
        "session_lost" => (
            NoFault,
            "the call was dropped ({detail}); find the side that stopped responding in the \
             ladder, and check its NAT",
        ),
        "address_lost" => (
            NoFault,
            "the call's SIP address was lost before the answer, and its caller could not be reached from another",
        ),
        "no_route" => (
            Configuration,
            "no route matches the dialed number (404); add a route, and check it with `holdline route test`",
        ),
        "barred" => (
            Configuration,
            "a rule rejected the call with {status} ({detail}); `holdline route test` shows each step",
        ),
        "not_verified" => (
            Caller,
            "the inbound trunk's `stir.verify` rejected the call with {status} ({detail}); send \
             this trace to that carrier, or set `stir.verify = \"pass\"` to accept such calls",
        ),
        "trunk_full" => (
            Configuration,
            "the attempt via {peer} failed, and the next trunk had reached its concurrent call limit; see `holdline limit list`",
        ),
        _ => return None,
    })
}

const fn rejected(status: u16) -> (Blame, &'static str) {
    match status {
        300..=399 => {
            (NoFault, "{peer} redirected the call ({status}); the caller must follow the redirect")
        }
        404 | 410 | 484 | 485 | 604 => (
            Caller,
            "{peer} does not recognize the dialed number ({status}); check the number and its format in our INVITE",
        ),
        480 | 487 => (NoFault, "the callee was unavailable ({status})"),
        415 | 488 | 606 => (
            Caller,
            "{peer} accepts none of the offered media ({status}); compare the codecs of both sides",
        ),
        402 | 403 => (
            Trunk,
            "{peer} rejected the call with {status} \"{detail}\"; check your balance, caller \
             ID and allowed IP addresses with its operator",
        ),
        _ => (
            Trunk,
            "{peer} responded with {status} \"{detail}\"; see {show}, and send this trace as \
             a pcap file to its operator",
        ),
    }
}

#[expect(clippy::too_many_lines, reason = "one table of causes")]
fn not_admitted(cause: &str) -> (Blame, &'static str) {
    match cause {
        "limited" => (
            Configuration,
            "limit \"{detail}\" was reached, so the call was rejected with {status}; see `holdline limit list`",
        ),
        "foreign_caller_id" => (
            Caller,
            "the API request has a caller ID that its tenant may not use (403); change `from`",
        ),
        "not_placed" | "invalid_request" => {
            (Caller, "the API request was rejected with {status} ({detail})")
        }
        "duplicate" => {
            (NoFault, "the API request repeated an earlier one, and placed no second call")
        }
        "suspended" => {
            (Caller, "the tenant or the user is suspended (403); see `holdline fraud status`")
        }
        "trunk_disabled" => {
            (Configuration, "calls from the trunk are disabled (503); see `holdline trunk enable`")
        }
        "no_balance" => (
            Caller,
            "the tenant's balance and credit limit did not cover the call's minimum charge (402); \
             see `holdline tenant balance`, and top up the account",
        ),
        "daily_limit" => (
            Caller,
            "the tenant has reached its `daily_limit` (402); wait until midnight UTC, or raise the limit",
        ),
        "unknown_source" => (
            Caller,
            "the source address belongs to no trunk (403); to allow it, add it to a trunk's `sources`",
        ),
        "challenged" => (
            Caller,
            "the caller did not respond to the authentication challenge; configure its credentials",
        ),
        "wrong_password" | "other_user" => (
            Caller,
            "the user name or password is wrong; correct the credentials on the calling device",
        ),
        "unknown_user" => {
            (Caller, "the called user does not exist (404); see `holdline user list`")
        }
        "not_registered" => {
            (Callee, "the called user is not registered (480); see `holdline registration list`")
        }
        "transit" => (
            Configuration,
            "the inbound trunk may not call the callee's tenant (403); to allow it, add the \
             tenant to the trunk's `transit`",
        ),
        "not_secure" => (
            Configuration,
            "the caller dialed a sips: URI, but no target uses TLS (480); route the call to a TLS trunk",
        ),
        "trunks_down" => {
            (Trunk, "all trunks of the route are down or disabled (503); see `holdline trunk list`")
        }
        "too_many_hops" => {
            (Caller, "the INVITE arrived with Max-Forwards: 0 (483); check for a routing loop")
        }
        "merged" => (
            Configuration,
            "a loop or a merged request was detected ({status}); check for a route that \
             sends calls back to this cluster",
        ),
        "overload" => (
            Switch,
            "the node was overloaded or its disk was full (503); see `holdline protection`",
        ),
        "too_many_calls" | "no_capacity" => (
            Switch,
            "the node reached its call capacity (503); increase `sip.max_calls` or \
             `sip.max_call_memory_mib`, or spread the calls over more nodes",
        ),
        "stale_state" | "not_admitted" => {
            (Switch, "the call could not be admitted ({status}, {cause}); see `holdline status`")
        }
        _ => (Caller, "the INVITE was rejected ({status}, {cause}); see our response for details"),
    }
}

/// A callee that takes longer to ring is considered slow. This is the mean post-selection delay
/// that ITU-T E.721 allows for international calls.
const RINGS_WITHIN_MS: u64 = 8_000;

const UNUSABLE_MEDIA: &str =
    "the call was ended ({detail}); compare that side's SDP with its `srtp` and `codecs` settings";
const PEER_GONE: &str = "the call was dropped ({detail}); check whether that endpoint restarted or lost its network connection";
