//! Call scripts: one for each kind of log entry that a message depends on, plus the races between
//! them.

use super::in_dialog::{ACCEPTS, Body, PlannedRequest, ResponsePlan};
use super::limit::Limit;

/// How the peers behave on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavor {
    /// RFC 3261: in-dialog requests go to the Contact, which uses a different port than the initial
    /// request.
    Rfc,
    /// RFC 3261 with a record-routing proxy on each side.
    Proxied,
    /// Like SIPp's built-in `uac` and `uas`: all requests use the original destination and
    /// Request-URI, and dialogs are matched by Call-ID alone.
    Sipp,
}

pub(crate) const FLAVORS: [Flavor; 3] = [Flavor::Rfc, Flavor::Proxied, Flavor::Sipp];

/// The caller's behavior.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallerPlan {
    /// Whether the INVITE carries SDP. Otherwise the ACK does.
    pub(crate) offers: bool,
    /// Delay from the first provisional response to the CANCEL.
    pub(crate) cancel_after_ms: Option<u64>,
    /// Delay from the answer to the BYE.
    pub(crate) hang_up_after_ms: Option<u64>,
    /// Whether the caller acknowledges the 2xx.
    pub(crate) acks: bool,
    /// In-dialog requests to send.
    pub(crate) requests: &'static [PlannedRequest],
    /// How the caller responds to in-dialog requests.
    pub(crate) response_plan: ResponsePlan,
}

/// A callee's behavior.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CalleePlan {
    /// The provisional response, sent after 50 ms.
    pub(crate) ring: Ring,
    /// Status of the final response and its delay after the INVITE.
    pub(crate) answer: Option<(u16, u64)>,
    /// Indexes of the callees that its 302 lists, each under a different number.
    pub(crate) redirects_to: &'static [usize],
    /// Delay from the ACK to the BYE.
    pub(crate) hang_up_after_ms: Option<u64>,
    /// Whether the callee challenges the first INVITE (RFC 3261 section 22).
    pub(crate) challenges: bool,
    /// Session interval in seconds to put in the 200. Neither side refreshes the session.
    pub(crate) expires_s: Option<u32>,
    /// Whether the callee accepts a CANCEL but keeps ringing.
    pub(crate) ignores_cancel: bool,
    /// In-dialog requests to send after the ACK.
    pub(crate) requests: &'static [PlannedRequest],
    /// How the callee responds to in-dialog requests.
    pub(crate) response_plan: ResponsePlan,
}

/// How a callee rings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ring {
    Not,
    Plain,
    WithSdp,
    /// A reliable 183 with SDP. The callee answers only after the PRACK.
    Reliable,
    /// The callee never responds.
    Dead,
}

/// Requests that the switch originates during a confirmed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Originates {
    Nothing,
    /// OPTIONS keepalives to the callees.
    Alive,
    /// UPDATE session refreshes to both sides.
    Refresh,
}

/// The external description of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Script {
    pub(crate) name: &'static str,
    pub(crate) caller: CallerPlan,
    /// The targets of the dialed number, in order.
    pub(crate) callees: &'static [CalleePlan],
    /// If not empty, the dialed number is a registered user, the callees are its bindings and these
    /// are their q-values. Bindings with equal q-values ring in parallel.
    pub(crate) bindings: &'static [u16],
    /// Requests that the switch originates during the call.
    pub(crate) originates: Originates,
    /// Delay from the INVITE to an administrative hang-up, which is retried every second until the
    /// call ends.
    pub(crate) admin_after_ms: Option<u64>,
    /// Whether log order decides between two valid results, so that a crash may change the result.
    pub(crate) race: bool,
    /// The limit that applies to the call.
    pub(crate) limit: Limit,
    /// Whether each owner has a different configuration version with different rules.
    pub(crate) reconfigured: bool,
}

/// Maximum ringing time.
pub(crate) const ANSWER_TIMEOUT_MS: u64 = 30_000;
/// Time to wait for a target's first response.
pub(crate) const TARGET_TIMEOUT_MS: u64 = 6_000;
/// Maximum duration of an answered call.
pub(crate) const MAX_DURATION_MS: u64 = 40_000;
/// Maximum duration in scripts where the switch sends keepalives or refreshes.
pub(crate) const MAX_ALIVE_MS: u64 = 120_000;
/// Interval between keepalives or refreshes.
pub(crate) const ALIVE_MS: u64 = 20_000;

const CALLER: CallerPlan = CallerPlan {
    offers: true,
    cancel_after_ms: None,
    hang_up_after_ms: None,
    acks: true,
    requests: &[],
    response_plan: ACCEPTS,
};
const ANSWERS: CalleePlan = CalleePlan {
    ring: Ring::Plain,
    answer: Some((200, 400)),
    redirects_to: &[],
    hang_up_after_ms: None,
    challenges: false,
    expires_s: None,
    ignores_cancel: false,
    requests: &[],
    response_plan: ACCEPTS,
};
const INFO: PlannedRequest =
    PlannedRequest { after_ms: 500, method: "INFO", body: Body::Offer, cancel_after_ms: None };
const UPDATE: PlannedRequest = PlannedRequest { method: "UPDATE", ..INFO };
const HOLD: PlannedRequest = PlannedRequest { method: "INVITE", ..INFO };
const LATE_HOLD: PlannedRequest = PlannedRequest { body: Body::Bare, ..HOLD };
const SLOW: ResponsePlan = ResponsePlan { status: 200, wait_ms: 1_500 };
/// A caller that hangs up after its in-dialog requests have completed.
const CALLER_WITH_REQUESTS: CallerPlan = CallerPlan { hang_up_after_ms: Some(4_000), ..CALLER };
/// A callee that hangs up after its in-dialog requests have completed.
const CALLEE_WITH_REQUESTS: CalleePlan = CalleePlan { hang_up_after_ms: Some(4_000), ..ANSWERS };
const RINGS: CalleePlan = CalleePlan { answer: None, ..ANSWERS };
const BUSY: CalleePlan = CalleePlan { answer: Some((486, 300)), ..ANSWERS };
const MOVED: CalleePlan = CalleePlan { answer: Some((302, 200)), redirects_to: &[1], ..ANSWERS };
const UNAVAILABLE: CalleePlan = CalleePlan { ring: Ring::Not, answer: Some((503, 60)), ..ANSWERS };
const DEAD: CalleePlan = CalleePlan { ring: Ring::Dead, ..RINGS };

const PLAIN: Script = Script {
    name: "caller_hangs_up",
    caller: CallerPlan { hang_up_after_ms: Some(3_000), ..CALLER },
    callees: &[ANSWERS],
    bindings: &[],
    originates: Originates::Nothing,
    admin_after_ms: None,
    race: false,
    limit: Limit::Free,
    reconfigured: false,
};

/// A call to a user with two devices that ring in parallel.
const FORK: Script = Script {
    name: "fork_first_answers",
    callees: &[ANSWERS, RINGS],
    bindings: &[1_000, 1_000],
    ..PLAIN
};

pub(crate) const SCRIPTS: [Script; 63] = [
    PLAIN,
    Script {
        name: "callee_hangs_up",
        caller: CALLER,
        callees: &[CalleePlan { hang_up_after_ms: Some(3_000), ..ANSWERS }],
        ..PLAIN
    },
    Script {
        name: "answered_at_once",
        callees: &[CalleePlan { ring: Ring::Not, answer: Some((200, 0)), ..ANSWERS }],
        ..PLAIN
    },
    Script { name: "busy", caller: CALLER, callees: &[BUSY], ..PLAIN },
    Script {
        name: "declined",
        caller: CALLER,
        callees: &[CalleePlan { answer: Some((603, 300)), ..ANSWERS }, ANSWERS],
        ..PLAIN
    },
    Script { name: "no_answer", caller: CALLER, callees: &[RINGS], ..PLAIN },
    Script {
        name: "cancel",
        caller: CallerPlan { cancel_after_ms: Some(1_000), ..CALLER },
        callees: &[RINGS],
        ..PLAIN
    },
    Script { name: "failover_503", callees: &[UNAVAILABLE, ANSWERS], ..PLAIN },
    Script {
        name: "failover_exhausted",
        caller: CALLER,
        callees: &[UNAVAILABLE, UNAVAILABLE],
        ..PLAIN
    },
    Script { name: "failover_silent", callees: &[DEAD, ANSWERS], ..PLAIN },
    // The first target rings and fails, the second is silent and the third answers.
    Script {
        name: "failover_twice",
        callees: &[CalleePlan { answer: Some((503, 900)), ..ANSWERS }, DEAD, ANSWERS],
        ..PLAIN
    },
    Script {
        name: "cancel_after_failover",
        caller: CallerPlan { cancel_after_ms: Some(9_000), ..CALLER },
        callees: &[UNAVAILABLE, RINGS],
        ..PLAIN
    },
    Script {
        name: "late_offer",
        caller: CallerPlan { offers: false, hang_up_after_ms: Some(3_000), ..CALLER },
        ..PLAIN
    },
    Script {
        name: "early_media",
        callees: &[CalleePlan { ring: Ring::WithSdp, answer: Some((200, 4_000)), ..ANSWERS }],
        ..PLAIN
    },
    Script { name: "max_duration", caller: CALLER, ..PLAIN },
    Script { name: "admin_hangs_up", caller: CALLER, admin_after_ms: Some(15_000), ..PLAIN },
    Script {
        name: "admin_while_ringing",
        caller: CALLER,
        callees: &[RINGS],
        admin_after_ms: Some(15_000),
        ..PLAIN
    },
    Script {
        name: "callee_hangs_up_at_once",
        caller: CALLER,
        callees: &[CalleePlan { hang_up_after_ms: Some(0), ..ANSWERS }],
        ..PLAIN
    },
    // The callee answers long after the caller got its 487. It gets a BYE, and an ACK only if it
    // retransmits the 200.
    Script {
        name: "cancel_ignored",
        caller: CallerPlan { cancel_after_ms: Some(1_000), ..CALLER },
        callees: &[CalleePlan { answer: Some((200, 20_000)), ignores_cancel: true, ..ANSWERS }],
        race: true,
        ..PLAIN
    },
    Script { name: "no_route", caller: CALLER, callees: &[], ..PLAIN },
    // No owner may bill this call. `Originates::Alive` raises the maximum duration above the ACK timeout.
    Script {
        name: "never_acknowledged",
        caller: CallerPlan { acks: false, ..CALLER },
        originates: Originates::Alive,
        ..PLAIN
    },
    // The first target answers after failover to the second.
    Script {
        name: "race_first_target_late",
        callees: &[
            CalleePlan { ring: Ring::Not, answer: Some((200, 7_000)), ..ANSWERS },
            CalleePlan { answer: Some((200, 4_000)), ..ANSWERS },
        ],
        race: true,
        ..PLAIN
    },
    // The CANCEL arrives together with the callee's 200.
    Script {
        name: "race_cancel_200",
        caller: CallerPlan { cancel_after_ms: Some(390), ..CALLER },
        race: true,
        ..PLAIN
    },
    // Both sides hang up at the same time.
    Script {
        name: "race_bye_bye",
        caller: CallerPlan { hang_up_after_ms: Some(3_000), ..CALLER },
        callees: &[CalleePlan { hang_up_after_ms: Some(2_990), ..ANSWERS }],
        race: true,
        ..PLAIN
    },
    Script {
        name: "reinvite_by_caller",
        caller: CallerPlan {
            requests: &[HOLD, PlannedRequest { after_ms: 2_000, ..HOLD }],
            ..CALLER_WITH_REQUESTS
        },
        ..PLAIN
    },
    Script {
        name: "reinvite_by_callee",
        caller: CALLER,
        callees: &[CalleePlan { requests: &[HOLD], ..CALLEE_WITH_REQUESTS }],
        ..PLAIN
    },
    Script {
        name: "reinvite_late_offer",
        caller: CallerPlan { requests: &[LATE_HOLD], ..CALLER_WITH_REQUESTS },
        ..PLAIN
    },
    Script {
        name: "reinvite_late_offer_by_callee",
        caller: CALLER,
        callees: &[CalleePlan { requests: &[LATE_HOLD], ..CALLEE_WITH_REQUESTS }],
        ..PLAIN
    },
    Script {
        name: "reinvite_slow",
        caller: CallerPlan { requests: &[HOLD], ..CALLER_WITH_REQUESTS },
        callees: &[CalleePlan { response_plan: SLOW, ..ANSWERS }],
        ..PLAIN
    },
    Script {
        name: "reinvite_rejected",
        caller: CallerPlan {
            requests: &[HOLD, PlannedRequest { after_ms: 1_500, ..INFO }],
            ..CALLER_WITH_REQUESTS
        },
        callees: &[CalleePlan {
            response_plan: ResponsePlan { status: 488, wait_ms: 0 },
            ..ANSWERS
        }],
        ..PLAIN
    },
    Script {
        name: "update_both_ways",
        caller: CallerPlan { requests: &[UPDATE], hang_up_after_ms: Some(20_000), ..CALLER },
        callees: &[CalleePlan {
            requests: &[PlannedRequest { after_ms: 8_000, ..UPDATE }],
            ..ANSWERS
        }],
        ..PLAIN
    },
    Script {
        name: "info_refer_notify",
        caller: CallerPlan {
            requests: &[INFO, PlannedRequest { after_ms: 900, method: "REFER", ..INFO }],
            hang_up_after_ms: Some(20_000),
            ..CALLER
        },
        callees: &[CalleePlan {
            requests: &[PlannedRequest { after_ms: 1_200, method: "NOTIFY", ..INFO }],
            ..ANSWERS
        }],
        ..PLAIN
    },
    Script {
        name: "reliable_early_media",
        callees: &[CalleePlan { ring: Ring::Reliable, answer: Some((200, 4_000)), ..ANSWERS }],
        ..PLAIN
    },
    // Both sides send a re-INVITE at the same time, then each retries.
    Script {
        name: "race_reinvite_glare",
        caller: CallerPlan { requests: &[HOLD], hang_up_after_ms: Some(12_000), ..CALLER },
        callees: &[CalleePlan {
            requests: &[PlannedRequest { after_ms: 505, ..HOLD }],
            response_plan: SLOW,
            ..ANSWERS
        }],
        race: true,
        ..PLAIN
    },
    // The re-INVITE may complete before its CANCEL arrives.
    Script {
        name: "race_reinvite_canceled",
        caller: CallerPlan {
            requests: &[PlannedRequest { cancel_after_ms: Some(700), ..HOLD }],
            ..CALLER_WITH_REQUESTS
        },
        callees: &[CalleePlan { response_plan: SLOW, ..ANSWERS }],
        race: true,
        ..PLAIN
    },
    Script { name: "limit_rejects", limit: Limit::NoCalls, ..PLAIN },
    // A token may be available again by the time the new owner proposes the admission.
    Script { name: "race_limit_rejects", limit: Limit::NoToken, race: true, ..PLAIN },
    Script { name: "limit_holds", limit: Limit::Holds, ..PLAIN },
    Script {
        name: "limit_holds_canceled",
        caller: CallerPlan { cancel_after_ms: Some(200), ..CALLER },
        limit: Limit::Holds,
        // The call may have been released by the time the CANCEL commits.
        race: true,
        ..PLAIN
    },
    Script {
        name: "limit_first_target_full",
        callees: &[ANSWERS, ANSWERS],
        limit: Limit::FullTarget(0),
        ..PLAIN
    },
    Script {
        name: "limit_second_target_full",
        callees: &[UNAVAILABLE, ANSWERS, ANSWERS],
        limit: Limit::FullTarget(1),
        ..PLAIN
    },
    Script { callees: &[ANSWERS, RINGS, RINGS], bindings: &[1_000, 1_000, 1_000], ..FORK },
    Script { name: "fork_second_answers", callees: &[RINGS, ANSWERS], ..FORK },
    // The caller gets the best of three failure responses, regardless of their order.
    Script {
        name: "fork_all_fail",
        caller: CALLER,
        callees: &[
            CalleePlan { answer: Some((480, 300)), ..ANSWERS },
            BUSY,
            CalleePlan { answer: Some((503, 700)), ..ANSWERS },
        ],
        bindings: &[1_000, 1_000, 1_000],
        ..FORK
    },
    Script {
        name: "fork_declined",
        caller: CALLER,
        callees: &[RINGS, CalleePlan { answer: Some((603, 300)), ..ANSWERS }, ANSWERS],
        bindings: &[1_000, 1_000, 500],
        ..FORK
    },
    Script {
        name: "fork_cancel",
        caller: CallerPlan { cancel_after_ms: Some(1_000), ..CALLER },
        callees: &[RINGS, RINGS, BUSY],
        bindings: &[1_000, 1_000, 1_000],
        ..FORK
    },
    Script {
        name: "fork_early_media",
        callees: &[
            CalleePlan { ring: Ring::WithSdp, ..RINGS },
            CalleePlan { ring: Ring::WithSdp, answer: Some((200, 4_000)), ..ANSWERS },
        ],
        ..FORK
    },
    Script {
        name: "fork_next_round",
        callees: &[UNAVAILABLE, BUSY, ANSWERS],
        bindings: &[1_000, 1_000, 500],
        ..FORK
    },
    Script {
        name: "fork_silent",
        callees: &[DEAD, CalleePlan { answer: Some((200, 8_000)), ..ANSWERS }],
        ..FORK
    },
    Script { name: "fork_dead_loser", callees: &[DEAD, ANSWERS], ..FORK },
    Script { name: "fork_no_answer", caller: CALLER, callees: &[RINGS, RINGS], ..FORK },
    Script {
        name: "race_fork_both_answer",
        callees: &[ANSWERS, CalleePlan { answer: Some((200, 402)), ..ANSWERS }],
        race: true,
        ..FORK
    },
    Script {
        name: "race_fork_cancel_200",
        caller: CallerPlan { cancel_after_ms: Some(390), ..CALLER },
        race: true,
        ..FORK
    },
    Script { name: "challenged", callees: &[CalleePlan { challenges: true, ..ANSWERS }], ..PLAIN },
    Script {
        name: "challenged_then_failover",
        callees: &[CalleePlan { challenges: true, ..UNAVAILABLE }, ANSWERS],
        ..PLAIN
    },
    // The first target redirects to another number at the second target.
    Script { name: "redirected", callees: &[MOVED, ANSWERS], ..PLAIN },
    Script {
        name: "redirected_cancel",
        caller: CallerPlan { cancel_after_ms: Some(9_000), ..CALLER },
        callees: &[MOVED, RINGS],
        ..PLAIN
    },
    // The first contact is busy, so the next one is tried.
    Script {
        name: "redirected_onwards",
        callees: &[CalleePlan { redirects_to: &[1, 2], ..MOVED }, BUSY, ANSWERS],
        ..PLAIN
    },
    Script {
        name: "session_expires",
        caller: CALLER,
        callees: &[CalleePlan { expires_s: Some(10), ..ANSWERS }],
        ..PLAIN
    },
    // The switch's keepalives are interleaved with the caller's requests.
    Script {
        name: "alive",
        caller: CallerPlan {
            requests: &[
                INFO,
                PlannedRequest { after_ms: 50_000, ..INFO },
                PlannedRequest { after_ms: 70_000, ..UPDATE },
            ],
            hang_up_after_ms: Some(75_000),
            ..CALLER
        },
        originates: Originates::Alive,
        ..PLAIN
    },
    // Neither side supports session timers, and each sends its own requests between refreshes.
    Script {
        name: "refreshed",
        caller: CallerPlan {
            requests: &[INFO, PlannedRequest { after_ms: 50_000, ..HOLD }],
            hang_up_after_ms: Some(75_000),
            ..CALLER
        },
        callees: &[CalleePlan {
            requests: &[PlannedRequest { after_ms: 61_000, ..UPDATE }],
            ..ANSWERS
        }],
        originates: Originates::Refresh,
        ..PLAIN
    },
    Script {
        name: "reconfigured_failover",
        // Hang up late enough for the callee to retransmit its 2xx after a lost ACK.
        caller: CallerPlan { requests: &[HOLD], hang_up_after_ms: Some(20_000), ..CALLER },
        callees: &[UNAVAILABLE, CalleePlan { challenges: true, ..ANSWERS }],
        reconfigured: true,
        ..PLAIN
    },
    Script {
        name: "reconfigured_cancel",
        caller: CallerPlan { cancel_after_ms: Some(1_000), ..CALLER },
        callees: &[RINGS],
        reconfigured: true,
        ..PLAIN
    },
];

/// Returns the script with this name.
pub(crate) fn script(name: &str) -> &'static Script {
    SCRIPTS.iter().find(|script| script.name == name).expect("no such script")
}
