//! A ladder's last line: whose fault it was, and what to do.
//!
//! Commands in it hold names of the configuration only, never text from the network: people paste them.

use super::parts::Blame::{self, Callee, Caller, Configuration, NoFault, Switch, Trunk};
use super::parts::TraceVerdict;
use super::{MAX_TEXT_BYTES, printable};
use crate::CallEnding;

/// `heard`: the last status of the last callee. `silent_ms`: how long that had not rung when the call was given up.
pub(super) fn of(ending: &CallEnding, heard: Option<u16>, silent_ms: u64) -> TraceVerdict {
    let trunk = ending.trunk.as_deref().filter(|trunk| *trunk != "users");
    let (blame, sentence) = match &*ending.cause {
        "rejected" if matches!(heard, Some(401 | 407)) && trunk.is_some() => (
            Configuration,
            "{peer} asked for a password and took none of ours; check its `credentials`",
        ),
        "rejected" if matches!(heard, Some(300..=399)) && ending.status == 480 => {
            (Configuration, "{peer} redirected it to where this caller may not be sent; see {show}")
        }
        "canceled" | "no_answer" if silent_ms >= RINGS_WITHIN_MS => (
            Trunk,
            "{peer} had not rung when the call was given up; check that it is reached, see {show}",
        ),
        "rejected" => rejected(ending.status),
        "session_lost" if ending.detail.contains("caller") => (Caller, PEER_GONE),
        "session_lost" if ending.detail.contains("callee") => (Trunk, PEER_GONE),
        cause => admitted(cause).unwrap_or_else(|| refused(cause)),
    };
    let is_device = ending.trunk.is_some() && trunk.is_none();
    let blame = if blame == Trunk && is_device { Callee } else { blame };
    let failed = ending.status >= 300;
    let whose = match blame {
        NoFault if !failed => "Answered",
        NoFault if ending.cause == "session_lost" => "One of the two ends is at fault",
        NoFault => "Nobody's fault",
        Caller => "The caller's fault",
        Callee => "The callee's fault",
        Trunk => "The trunk's fault",
        Configuration => "Our configuration's doing",
        Switch => "This cluster's fault",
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
    TraceVerdict { failed, blame, text: printable(&format!("{whose}: {sentence}.")) }
}

fn admitted(cause: &str) -> Option<(Blame, &'static str)> {
    Some(match cause {
        "caller_hung_up" => (NoFault, "the caller hung up"),
        "callee_hung_up" => (NoFault, "the callee hung up"),
        "max_duration" => (NoFault, "it was ended at its maximum duration"),
        "admin" => (NoFault, "an administrator hung up; `holdline audit list` says who"),
        "canceled" => (NoFault, "the caller gave up before an answer; there is nothing to do"),
        "busy" => (NoFault, "the callee was busy or declined ({status}); try again later"),
        "no_answer" => (NoFault, "nobody picked up in time; try again later"),
        "restored" => (Switch, "the cluster was restored from a backup; call again"),
        "redirected" => (NoFault, "it was {detail}; trace that number"),
        "no_response" => (
            Trunk,
            "{peer} did not answer the INVITE; check its address and the firewall, and see {show}",
        ),
        "ack_timeout" => (
            Caller,
            "it never sent the ACK for the 200; check NAT and firewall between it and our Contact",
        ),
        "session_lost" => (
            NoFault,
            "the call was cut off ({detail}); look above for who fell silent, and check its NAT",
        ),
        "no_route" => (
            Configuration,
            "no route leads to this number (404); add one, and try it with `holdline route test`",
        ),
        "barred" => (
            Configuration,
            "a rule refused it with {status} ({detail}); `holdline route test` shows each step",
        ),
        "trunk_full" => (
            Configuration,
            "{peer} did not take it, and the next had too many calls up; raise its cap, see `holdline limit list`",
        ),
        _ => return None,
    })
}

const fn rejected(status: u16) -> (Blame, &'static str) {
    match status {
        300..=399 => (NoFault, "{peer} redirected it ({status}); the caller has to follow that"),
        404 | 410 | 484 | 485 | 604 => (
            Caller,
            "{peer} does not know the number ({status}); check it, and its format in our INVITE",
        ),
        480 | 487 => (NoFault, "the callee was not available ({status}); try again later"),
        415 | 488 | 606 => (
            Caller,
            "{peer} takes none of the offered media ({status}); compare the codecs of both",
        ),
        402 | 403 => (
            Trunk,
            "{peer} forbade it ({status} \"{detail}\"); ask there about credit, caller ID and allowed addresses",
        ),
        _ => (
            Trunk,
            "{peer} answered {status} \"{detail}\"; see {show}, and send its operator this trace as pcap",
        ),
    }
}

fn refused(cause: &str) -> (Blame, &'static str) {
    match cause {
        "limited" => (
            Configuration,
            "limit {detail} had no room ({status}); raise it or call less, see `holdline limit list`",
        ),
        "unknown_source" => (
            Caller,
            "its address belongs to no trunk (403); if it may call, add it to a trunk's `sources`",
        ),
        "challenged" => {
            (Caller, "it was asked for its password and has not answered; give it its credentials")
        }
        "wrong_password" | "other_user" => {
            (Caller, "its user name or password is wrong; correct them in the device")
        }
        "unknown_user" => (Caller, "there is no such user (404); see `holdline user list`"),
        "not_registered" => (Callee, "it is not registered (480); see `holdline registration list`"),
        "transit" => (
            Configuration,
            "its trunk may not reach that tenant (403); name the tenant in the trunk's `transit`",
        ),
        "not_secure" => (
            Configuration,
            "it dialled sips:, and no target is reached over TLS (480); route it to one that is",
        ),
        "trunks_down" => {
            (Trunk, "no trunk of its route was usable (503); see `holdline trunk list`")
        }
        "too_many_hops" => {
            (Caller, "it came with Max-Forwards: 0 (483); look for a loop in its routes and ours")
        }
        "merged" => {
            (Configuration, "it went in a loop ({status}); look for a route that leads back here")
        }
        "overload" => {
            (Switch, "the node was overloaded or its disk full (503); see `holdline protection`")
        }
        "too_many_calls" | "no_capacity" => (
            Switch,
            "the node had no room for another call (503); raise `sip.max_calls`, or spread the calls",
        ),
        "stale_state" | "not_admitted"  => {
            (Switch, "it could not admit the call ({status}, {cause}); see `holdline status`")
        }
        _ => (
            Caller,
            "its INVITE was not acceptable ({status}, {cause}); our response says what to change",
        ),
    }
}

/// The post-selection delay that ITU-T E.721 allows an international call on average.
const RINGS_WITHIN_MS: u64 = 8_000;

const PEER_GONE: &str =
    "the call was cut off ({detail}); check whether that end restarted or lost its network";
