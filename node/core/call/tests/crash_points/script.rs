//! Call scripts: one for each kind of log entry that a message depends on, plus the races between
//! them. Each script gets one test per sweep, so that they run in parallel.

use std::sync::LazyLock;
use std::time::Duration;

use holdline_call::Input;
use holdline_kit::consensus::Consensus;
use holdline_model::program::{DialVerb, Verb};
use holdline_model::{NodeId, Side};
use holdline_peer::{CalleeScript, CallerPlan, InDialog, Last, PlannedRequest, UaMethod, When};

use super::application::{
    answer, conference, dial, early_media, gather, in_turn, record, with_action,
};
use super::limit::Limit;
use super::node::{Stimulus, address};
use super::orders;

/// The external description of one call.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub(crate) name: &'static str,
    /// The peers that call the switch, each with the delay before its INVITE.
    pub(crate) callers: Vec<(u64, CallerPlan)>,
    /// The peers that the switch can call. [`NUMBER`] tries them in order, and `+10`, `+11` and so on
    /// reach one each.
    pub(crate) callees: Vec<CalleeScript>,
    /// If not empty, [`NUMBER`] is a registered user, the callees are its bindings and these are
    /// their q-values. Bindings with equal q-values ring in parallel.
    pub(crate) bindings: Vec<u16>,
    /// Whether the first callee is a redirect server that looks up [`NUMBER`].
    pub(crate) looks_up: bool,
    /// If set, [`NUMBER`] is in the number table with these targets. With [`Limit::Prepaid`], the caller
    /// is a carrier, and the tenant pays for receiving the call.
    pub(crate) targets: Option<&'static str>,
    /// Requests that the switch originates during the call.
    pub(crate) originates: Originates,
    pub(crate) injections: Vec<Injection>,
    /// If not empty, the call is programmed, and these are the application's responses in order.
    /// Without a caller, the first is part of the API request.
    pub(crate) documents: Vec<Vec<Verb>>,
    /// What the orders among the injections must have done.
    pub(crate) effect: Option<orders::Effect>,
    /// The indexes of the two peers that must end up with each other's SDP, counting the callers
    /// first. By default any two may, if the call is answered.
    pub(crate) ends: Option<[usize; 2]>,
    /// Whether every callee must be invited.
    pub(crate) invites_all: bool,
    /// Whether log order decides between two valid results, so that a crash may change the result.
    pub(crate) race: bool,
    /// Whether the switch carries out REFERs, and forwards the call after a 302.
    pub(crate) transfers: bool,
    /// The status line in the last NOTIFY to the transferor, if the script requires one.
    pub(crate) notified: Option<&'static str>,
    /// The limit that applies to the call.
    pub(crate) limit: Limit,
    /// Whether each owner has a different configuration version with different rules.
    pub(crate) reconfigured: bool,
    /// Whether calls to the callees are signed (STIR/SHAKEN).
    pub(crate) signs: bool,
    /// Whether the trunks have `media = "relay"`.
    pub(crate) relays: bool,
    /// If set, each node is in its own PoP, and no other node can take its address.
    pub(crate) moves: Option<Moves>,
    /// The peers, by index, that ignore messages from any address but the first node's.
    pub(crate) ignoring: Vec<(usize, Ignores)>,
    /// If set, the callees are a group that rescues calls. From this time on, the first receives nothing
    /// until the second has been called.
    pub(crate) freezes_at_ms: Option<u64>,
}

impl Script {
    pub(crate) const fn is_programmed(&self) -> bool {
        !self.documents.is_empty()
    }
}

/// Whether the peers follow the call to another address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moves {
    Always,
    /// One peer rejects or ignores the re-INVITE.
    Partly,
    /// Both peers were lost together with the address.
    Never,
}

/// What a peer ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ignores {
    Reinvites,
    /// A NAT admits only the addresses to which the peer has sent.
    Unsolicited,
    /// Re-INVITEs that name another relay than the first node's.
    OtherRelays,
    /// A firewall knows only the first address, or the peer is gone.
    Everything,
}

/// An engine input that no peer causes, such as an API request. A crashed node may lose it, so it
/// is repeated every second until `input` finds its effect in the replicated state and returns `None`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Injection {
    pub(crate) after_ms: u64,
    pub(crate) input: fn(&Consensus) -> Option<Stimulus>,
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

/// The dialed number.
pub(crate) const NUMBER: &str = "+4930123";

/// Returns the script with this name.
pub(crate) fn script(name: &str) -> &'static Script {
    let lists = [&SCRIPTS, &RELOCATIONS, &RELAYED, &RELAYED_RELOCATIONS, &DRAINS];
    lists
        .into_iter()
        .flat_map(|list| list.iter())
        .find(|script| script.name == name)
        .expect("no such script")
}

/// Returns an earlier script with its media relayed.
fn relayed(name: &str) -> Script {
    Script { relays: true, ..script(name).clone() }
}

/// Returns whether the callee is [`DEAD`]. No datagram reaches it.
pub(crate) fn is_dead(callee: &CalleeScript) -> bool {
    callee.ring == DEAD.ring
}

fn call(caller: CallerPlan, callees: &[CalleeScript]) -> Script {
    Script {
        name: "",
        callers: vec![(0, caller)],
        callees: callees.to_vec(),
        bindings: Vec::new(),
        looks_up: false,
        targets: None,
        originates: Originates::Nothing,
        injections: Vec::new(),
        documents: Vec::new(),
        effect: None,
        ends: None,
        invites_all: false,
        race: false,
        transfers: false,
        notified: None,
        limit: Limit::Free,
        reconfigured: false,
        signs: false,
        relays: false,
        moves: None,
        ignoring: Vec::new(),
        freezes_at_ms: None,
    }
}

/// A call that the caller ends after three seconds.
fn plain(callees: &[CalleeScript]) -> Script {
    call(hangs_up(3_000), callees)
}

/// A call to a user whose devices ring in parallel.
fn fork(script: Script) -> Script {
    Script { bindings: vec![1_000; script.callees.len()], ..script }
}

/// A call to a user with two devices that ring in parallel and a third that rings after them.
fn fork_twice(script: Script) -> Script {
    Script { bindings: vec![1_000, 1_000, 500], ..script }
}

fn race(script: Script) -> Script {
    Script { race: true, ..script }
}

/// Adds an administrator who ends the call after 15 seconds.
fn admin(script: Script) -> Script {
    let input = |state: &Consensus| {
        let call = *state.calls.keys().next().filter(|_| state.cdrs.is_empty())?;
        Some(Input::HangUp { call }.into())
    };
    Script { injections: vec![Injection { after_ms: 15_000, input }], ..script }
}

/// An API call to the first callee, which is then connected to the second (RFC 3725).
fn originated(callees: [CalleeScript; 2]) -> Script {
    let input = |state: &Consensus| {
        (state.calls.is_empty() && state.cdrs.is_empty()).then_some(Stimulus::Place)
    };
    let injections = vec![Injection { after_ms: 0, input }];
    dials(dial(&[1]), Script { callers: Vec::new(), injections, ..plain(&callees) })
}

fn programmed(documents: &[&[Verb]], script: Script) -> Script {
    let documents = documents.iter().map(|verbs| verbs.to_vec()).collect();
    Script { documents, invites_all: true, ..script }
}

/// A call whose application has a single verb.
fn dials(verb: DialVerb, script: Script) -> Script {
    programmed(&[&[Verb::Dial(verb)]], script)
}

/// A call that the switch answers, and connects to the first callee after a pause.
fn answers_first(pause_s: u64, caller: CallerPlan) -> Script {
    let verbs = [answer(), Verb::Pause(Duration::from_secs(pause_s)), Verb::Dial(dial(&[0]))];
    Script { relays: true, ..programmed(&[&verbs], call(caller, &[ANSWERS])) }
}

/// Transfers one end of the call to the second callee after two seconds.
fn replaced(side: Side, script: Script) -> Script {
    passed_on(Script { injections: vec![orders::transfer(side)], ..script })
}

/// A call whose first callee freezes, and is replaced by the second.
fn rescued(script: Script) -> Script {
    passed_on(Script { freezes_at_ms: Some(3_000), ..script })
}

/// A call that is given orders, whose effect on the peers is then checked.
fn ordered(injections: &[Injection], effect: orders::Effect, script: Script) -> Script {
    Script { injections: injections.to_vec(), effect: Some(effect), ..script }
}

/// A call that is transferred or forwarded to the second callee.
fn passed_on(script: Script) -> Script {
    Script { transfers: true, invites_all: true, ..script }
}

/// A call to a number that is forwarded to the second callee if the first is unavailable.
fn falls_back(script: Script) -> Script {
    Script { targets: Some("trunk:out-0 +1155"), ..passed_on(script) }
}

/// A transfer whose outcome the transferor must be notified of.
fn notifies(outcome: &'static str, script: Script) -> Script {
    Script { notified: Some(outcome), ..passed_on(script) }
}

/// A call whose peers accept a new address.
fn moving(script: Script) -> Script {
    Script { moves: Some(Moves::Always), ..script }
}

/// A call whose callee responds to every re-INVITE with `status`. Either peer may hang up.
fn rejecting(status: u16, caller: CallerPlan, hang_up: When) -> Script {
    let callee =
        CalleeScript { in_dialog: Some(InDialog { status, ..ACCEPTS }), hang_up, ..RINGS_LONG };
    Script { moves: Some(Moves::Partly), ..call(caller, &[callee]) }
}

fn ignoring(ignoring: &[(usize, Ignores)], script: Script) -> Script {
    let moves = if ignoring.len() < 2 { Moves::Partly } else { Moves::Never };
    Script { moves: Some(moves), ignoring: ignoring.to_vec(), ..script }
}

/// A call to a user's only device, which is behind a NAT.
fn behind_nat(script: Script) -> Script {
    Script { ignoring: vec![(1, Ignores::Unsolicited)], relays: true, ..moving(fork(script)) }
}

fn connects(ends: [usize; 2], script: Script) -> Script {
    Script { ends: Some(ends), ..script }
}

/// A caller that never ends the call.
fn waits() -> CallerPlan {
    let plan = CallerPlan::hold(NUMBER, address(NodeId(1)));
    CallerPlan { cancel_from: 100, in_dialog: Some(ACCEPTS), ..plan }
}

fn hangs_up(after_ms: u64) -> CallerPlan {
    waits().hang_up_after_ms(after_ms)
}

fn cancels(after_ms: u64) -> CallerPlan {
    CallerPlan { cancel: When::ms(after_ms), ..waits() }
}

/// A caller that hangs up once its requests have completed, but not before `hang_up_ms`.
fn sends(requests: &'static [PlannedRequest], hang_up_ms: u64) -> CallerPlan {
    CallerPlan { in_dialog: Some(InDialog { requests, ..ACCEPTS }), ..hangs_up(hang_up_ms) }
}

/// A callee that sends no provisional response, and the final one `after_ms` after the INVITE.
const fn abrupt(status: u16, after_ms: u64) -> CalleeScript {
    let when = When::ms(after_ms);
    let last = if status == 200 { Last::Answer(when) } else { Last::Reject(status, when) };
    CalleeScript { ring: None, last, in_dialog: Some(ACCEPTS), ..CalleeScript::silent() }
}

/// Like [`abrupt`], but the callee rings after 50 ms.
const fn responds(status: u16, after_ms: u64) -> CalleeScript {
    CalleeScript { ring: Some(When::ms(50)), ..abrupt(status, after_ms - 50) }
}

const fn answers_and_hangs_up(after_ms: u64) -> CalleeScript {
    CalleeScript { hang_up: When::ms(after_ms), ..ANSWERS }
}

const fn answers_and_sends(requests: &'static [PlannedRequest]) -> CalleeScript {
    CalleeScript { in_dialog: Some(InDialog { requests, ..ACCEPTS }), ..ANSWERS }
}

const ANSWERS: CalleeScript = responds(200, 400);
/// Rings for so long that its provisional response is committed.
const RINGS_LONG: CalleeScript = responds(200, 1_500);
const RINGS: CalleeScript = CalleeScript { last: Last::Answer(When::OnTrigger), ..ANSWERS };
const EARLY_MEDIA: CalleeScript = CalleeScript { early_media: true, ..responds(200, 4_000) };
const BUSY: CalleeScript = responds(486, 300);
const UNAVAILABLE: CalleeScript = abrupt(503, 60);
const DEAD: CalleeScript = CalleeScript::silent();
const CHALLENGES: CalleeScript = CalleeScript { challenges: true, ..ANSWERS };
/// Redirects to another number at the second callee.
const MOVED: CalleeScript =
    CalleeScript { headers: &[("Contact", "<sip:+49771@10.3.0.2:5060>")], ..responds(302, 200) };
/// Responds that the number is ported to the network of the third callee.
const PORTED: CalleeScript =
    CalleeScript { headers: &[("Contact", "<tel:+4930123;npdi;rn=+12>")], ..MOVED };
const ANSWERS_SLOWLY: CalleeScript = CalleeScript { in_dialog: Some(SLOW), ..ANSWERS };

const ACCEPTS: InDialog = InDialog::ACCEPTS;
const REJECTS: InDialog = InDialog { status: 488, ..ACCEPTS };
const NEW_PORT: InDialog = InDialog { changes_port: true, ..ACCEPTS };
const SLOW: InDialog = InDialog { wait_ms: 1_500, ..ACCEPTS };
const INFO: PlannedRequest = PlannedRequest {
    after_ms: 500,
    method: UaMethod::Info,
    has_offer: true,
    digit: None,
    cancel: When::OnTrigger,
    headers: &[],
};
/// Transfers the call to the second callee.
const REFER: PlannedRequest = PlannedRequest {
    after_ms: 1_000,
    method: UaMethod::Refer,
    has_offer: false,
    headers: &[("Refer-To", "<sip:+11@10.1.0.1>")],
    ..INFO
};
const FORWARDS: CalleeScript =
    CalleeScript { headers: &[("Contact", "<sip:+11@10.1.0.1>")], ..responds(302, 200) };
const FIRST_DIGIT: PlannedRequest = PlannedRequest { has_offer: false, digit: Some('4'), ..INFO };
const SECOND_DIGIT: PlannedRequest =
    PlannedRequest { after_ms: 9_000, digit: Some('2'), ..FIRST_DIGIT };
const UPDATE: PlannedRequest = PlannedRequest { method: UaMethod::Update, ..INFO };
const HOLD: PlannedRequest = PlannedRequest { method: UaMethod::Invite, ..INFO };
const LATE_HOLD: PlannedRequest = PlannedRequest { has_offer: false, ..HOLD };
const LATER_HOLD: PlannedRequest = PlannedRequest { after_ms: 15_000, ..HOLD };
const CANCELED_HOLD: PlannedRequest = PlannedRequest { cancel: When::ms(700), ..HOLD };

macro_rules! scripts {
    ($list:ident in $sweeps:tt; $($name:ident: $script:expr,)+) => {
        pub(crate) static $list: LazyLock<Vec<Script>> =
            LazyLock::new(|| vec![$(Script { name: stringify!($name), ..$script }),+]);

        scripts!(@sweeps $sweeps [$($name)+]);
    };
    (@sweeps [$($sweep:ident),+] $names:tt) => {
        $(scripts!(@tests $sweep $names);)+
    };
    (@tests $sweep:ident [$($name:ident)+]) => {
        mod $sweep {
            $(#[test]
            fn $name() {
                crate::sweep::$sweep(super::script(stringify!($name)));
            })+
        }
    };
}

scripts! {
    SCRIPTS in [every_point, lost_datagrams, reordered, slow_takeover, two_owners_die];
    caller_hangs_up: plain(&[ANSWERS]),
    callee_hangs_up: call(waits(), &[answers_and_hangs_up(3_000)]),
    answered_at_once: plain(&[abrupt(200, 0)]),
    busy: call(waits(), &[BUSY]),
    declined: call(waits(), &[responds(603, 300), ANSWERS]),
    no_answer: call(waits(), &[RINGS]),
    cancel: call(cancels(1_000), &[RINGS]),
    failover_503: plain(&[UNAVAILABLE, ANSWERS]),
    failover_exhausted: call(waits(), &[UNAVAILABLE, UNAVAILABLE]),
    failover_silent: plain(&[DEAD, ANSWERS]),
    // The first trunk exceeds the limit on post-dial delay, and must be canceled by some owner.
    failover_slow: plain(&[CalleeScript { trying: true, ring: None, ..RINGS }, ANSWERS]),
    failover_twice: plain(&[responds(503, 900), DEAD, ANSWERS]),
    cancel_after_failover: call(cancels(9_000), &[UNAVAILABLE, RINGS]),
    late_offer: call(CallerPlan { late_offer: true, ..hangs_up(3_000) }, &[ANSWERS]),
    early_media: plain(&[EARLY_MEDIA]),
    max_duration: call(waits(), &[ANSWERS]),
    admin_hangs_up: admin(call(waits(), &[ANSWERS])),
    admin_while_ringing: admin(call(waits(), &[RINGS])),
    callee_hangs_up_at_once: call(waits(), &[answers_and_hangs_up(0)]),
    // The callee answers long after the caller got its 487. It gets a BYE, and an ACK only if it
    // retransmits the 200.
    cancel_ignored: race(call(
        cancels(1_000),
        &[CalleeScript { ignores_cancel: true, ..responds(200, 20_000) }],
    )),
    no_route: call(waits(), &[]),
    // Every owner must bill and flag this call. `Alive` raises the maximum duration above the ACK timeout.
    never_acknowledged: Script {
        originates: Originates::Alive,
        ..call(CallerPlan { ack: When::OnTrigger, ..waits() }, &[ANSWERS])
    },
    // The first target answers after failover to the second.
    race_first_target_late: race(plain(&[abrupt(200, 7_000), responds(200, 4_000)])),
    // The CANCEL arrives together with the callee's 200.
    race_cancel_200: race(call(cancels(390), &[ANSWERS])),
    race_bye_bye: race(plain(&[answers_and_hangs_up(2_990)])),
    reinvite_by_caller: call(
        sends(&[HOLD, PlannedRequest { after_ms: 2_000, ..HOLD }], 4_000),
        &[ANSWERS],
    ),
    reinvite_by_callee: call(
        waits(),
        &[CalleeScript { hang_up: When::ms(4_000), ..answers_and_sends(&[HOLD]) }],
    ),
    reinvite_late_offer: call(sends(&[LATE_HOLD], 4_000), &[ANSWERS]),
    reinvite_late_offer_by_callee: call(
        waits(),
        &[CalleeScript { hang_up: When::ms(4_000), ..answers_and_sends(&[LATE_HOLD]) }],
    ),
    reinvite_slow: call(sends(&[HOLD], 4_000), &[ANSWERS_SLOWLY]),
    reinvite_rejected: call(
        sends(&[HOLD, PlannedRequest { after_ms: 1_500, ..INFO }], 4_000),
        &[CalleeScript { in_dialog: Some(REJECTS), ..ANSWERS }],
    ),
    // Case 141 of the interoperability suite: the re-INVITE follows the ACK before that is committed.
    reinvite_at_once: call(
        hangs_up(20_000),
        &[answers_and_sends(&[PlannedRequest { after_ms: 0, ..HOLD }])],
    ),
    update_both_ways: call(
        sends(&[UPDATE], 20_000),
        &[answers_and_sends(&[PlannedRequest { after_ms: 8_000, ..UPDATE }])],
    ),
    info_refer_notify: call(
        sends(&[INFO, PlannedRequest { after_ms: 900, method: UaMethod::Refer, ..INFO }], 20_000),
        &[answers_and_sends(&[PlannedRequest { after_ms: 1_200, method: UaMethod::Notify, ..INFO }])],
    ),
    reliable_early_media: plain(&[CalleeScript { is_reliable: true, ..EARLY_MEDIA }]),
    // Both sides send a re-INVITE at the same time, then each retries.
    race_reinvite_glare: race(call(
        sends(&[HOLD], 12_000),
        &[CalleeScript {
            in_dialog: Some(InDialog { requests: &[PlannedRequest { after_ms: 505, ..HOLD }], ..SLOW }),
            ..ANSWERS
        }],
    )),
    // The re-INVITE may complete before its CANCEL arrives.
    race_reinvite_canceled: race(call(sends(&[CANCELED_HOLD], 4_000), &[ANSWERS_SLOWLY])),
    limit_rejects: Script { limit: Limit::NoCalls, ..plain(&[ANSWERS]) },
    // A token may be available again by the time the new owner proposes the admission.
    race_limit_rejects: race(Script { limit: Limit::NoToken, ..plain(&[ANSWERS]) }),
    limit_holds: Script { limit: Limit::Holds, ..plain(&[ANSWERS]) },
    // The call may have been released by the time the CANCEL commits.
    limit_holds_canceled: race(Script { limit: Limit::Holds, ..call(cancels(200), &[ANSWERS]) }),
    limit_first_target_full: Script { limit: Limit::FullTarget(0), ..plain(&[ANSWERS, ANSWERS]) },
    limit_second_target_full: Script {
        limit: Limit::FullTarget(1),
        ..plain(&[UNAVAILABLE, ANSWERS, ANSWERS])
    },
    money_missing: Script { limit: Limit::Prepaid(0), ..plain(&[ANSWERS]) },
    money_runs_out: Script { limit: Limit::Prepaid(14), ..call(waits(), &[ANSWERS]) },
    money_runs_out_inbound: Script {
        limit: Limit::Prepaid(14),
        targets: Some("trunk:out-0"),
        ..call(waits(), &[ANSWERS])
    },
    money_runs_out_forwarded: Script {
        limit: Limit::Prepaid(28),
        ..passed_on(call(waits(), &[FORWARDS, ANSWERS]))
    },
    // The carrier answers after the CDR is written, and some owner must bill that exactly once.
    race_money_cancel_ignored: race(Script {
        limit: Limit::Prepaid(3),
        ..call(cancels(1_000), &[CalleeScript { ignores_cancel: true, ..responds(200, 15_000) }])
    }),
    // The minimum that is held for the party that loses is released, or pays for its answer.
    race_money_loser_rings: race(Script {
        limit: Limit::Prepaid(14),
        ..dials(dial(&[0, 1]), call(waits(), &[ANSWERS, RINGS]))
    }),
    race_money_both_answer: race(Script {
        limit: Limit::Prepaid(14),
        ..dials(dial(&[0, 1]), call(waits(), &[ANSWERS, responds(200, 402)]))
    }),
    fork_first_answers: fork(plain(&[ANSWERS, RINGS, RINGS])),
    fork_second_answers: fork(plain(&[RINGS, ANSWERS])),
    // The caller gets the best of three failure responses, regardless of their order.
    fork_all_fail: fork(call(waits(), &[responds(480, 300), BUSY, responds(503, 700)])),
    fork_declined: fork_twice(call(waits(), &[RINGS, responds(603, 300), ANSWERS])),
    fork_cancel: fork(call(cancels(1_000), &[RINGS, RINGS, BUSY])),
    fork_early_media: fork(plain(&[CalleeScript { early_media: true, ..RINGS }, EARLY_MEDIA])),
    fork_next_round: fork_twice(plain(&[UNAVAILABLE, BUSY, ANSWERS])),
    fork_silent: fork(plain(&[DEAD, responds(200, 8_000)])),
    fork_dead_loser: fork(plain(&[DEAD, ANSWERS])),
    fork_no_answer: fork(call(waits(), &[RINGS, RINGS])),
    race_fork_both_answer: race(fork(plain(&[ANSWERS, responds(200, 402)]))),
    race_fork_cancel_200: race(fork(call(cancels(390), &[ANSWERS, RINGS]))),
    challenged: plain(&[CHALLENGES]),
    challenged_then_failover: plain(&[CalleeScript { challenges: true, ..UNAVAILABLE }, ANSWERS]),
    signed_failover: Script { signs: true, ..plain(&[UNAVAILABLE, CHALLENGES]) },
    signed_redirected: Script { signs: true, ..plain(&[MOVED, ANSWERS]) },
    redirected: plain(&[MOVED, ANSWERS]),
    ported: Script { looks_up: true, ends: Some([0, 3]), ..plain(&[PORTED, BUSY, ANSWERS]) },
    lookup_fails: Script { looks_up: true, ends: Some([0, 2]), ..plain(&[responds(603, 200), ANSWERS]) },
    redirected_cancel: call(cancels(9_000), &[MOVED, RINGS]),
    // The first contact is busy, so the next one is tried.
    redirected_onwards: plain(&[
        CalleeScript {
            headers: &[("Contact", "<sip:+49771@10.3.0.2:5060>, <sip:+49772@10.3.0.3:5060>")],
            ..MOVED
        },
        BUSY,
        ANSWERS,
    ]),
    // Neither side refreshes the session.
    session_expires: call(
        waits(),
        &[CalleeScript { headers: &[("Session-Expires", "10;refresher=uac")], ..ANSWERS }],
    ),
    // The switch's keepalives are interleaved with the caller's requests.
    alive: Script {
        originates: Originates::Alive,
        ..call(
            sends(
                &[
                    INFO,
                    PlannedRequest { after_ms: 50_000, ..INFO },
                    PlannedRequest { after_ms: 70_000, ..UPDATE },
                ],
                75_000,
            ),
            &[ANSWERS],
        )
    },
    // Neither side supports session timers, and each sends its own requests between refreshes.
    refreshed: Script {
        originates: Originates::Refresh,
        ..call(
            sends(&[INFO, PlannedRequest { after_ms: 50_000, ..HOLD }], 75_000),
            &[answers_and_sends(&[PlannedRequest { after_ms: 61_000, ..UPDATE }])],
        )
    },
    reconfigured_failover: Script {
        reconfigured: true,
        ..call(sends(&[HOLD], 20_000), &[UNAVAILABLE, CHALLENGES])
    },
    reconfigured_cancel: Script { reconfigured: true, ..call(cancels(1_000), &[RINGS]) },
    originate: connects([0, 1], originated([answers_and_hangs_up(20_000), ANSWERS])),
    originate_then_hold: connects(
        [0, 1],
        originated([ANSWERS, CalleeScript { hang_up: When::ms(4_000), ..answers_and_sends(&[HOLD]) }]),
    ),
    originate_busy: originated([ANSWERS, BUSY]),
    originate_offer_rejected: originated([CalleeScript { in_dialog: Some(REJECTS), ..ANSWERS }, ANSWERS]),
    // The first party hangs up just as the second one answers.
    race_originate_bye_200: race(originated([answers_and_hangs_up(400), ANSWERS])),
    script_bridges: connects([0, 1], dials(dial(&[0]), plain(&[EARLY_MEDIA]))),
    script_pauses_and_rejects: programmed(
        &[&[Verb::Pause(Duration::from_secs(1)), Verb::Reject { is_busy: true }]],
        call(waits(), &[]),
    ),
    script_in_turn: connects([0, 2], dials(in_turn(&[0, 1]), plain(&[BUSY, ANSWERS]))),
    script_at_once: connects([0, 2], dials(dial(&[0, 1]), plain(&[RINGS, ANSWERS]))),
    script_at_once_challenged: connects([0, 1], dials(dial(&[0, 1]), plain(&[CHALLENGES, RINGS]))),
    script_at_once_all_fail: dials(dial(&[0, 1]), call(waits(), &[BUSY, responds(480, 15_000)])),
    script_canceled: dials(dial(&[0]), call(cancels(15_000), &[RINGS])),
    script_action_fails: dials(with_action(dial(&[0])), call(waits(), &[BUSY])),
    // The caller stays when the first callee hangs up, and the action connects the second.
    script_action_dials: connects([0, 2], programmed(
        &[&[Verb::Dial(with_action(dial(&[0])))], &[Verb::Dial(dial(&[1]))]],
        call(hangs_up(32_000), &[answers_and_hangs_up(3_000), ANSWERS]),
    )),
    script_holds_alone: connects([0, 2], programmed(
        &[&[
            Verb::Dial(dial(&[0])),
            Verb::Pause(Duration::from_secs(25)),
            Verb::Dial(dial(&[1])),
        ]],
        call(
            sends(&[PlannedRequest { after_ms: 18_000, ..HOLD }], 55_000),
            &[answers_and_hangs_up(3_000), ANSWERS],
        ),
    )),
    script_time_limit: connects([0, 2], programmed(
        &[&[
            Verb::Dial(DialVerb { time_limit: Some(Duration::from_secs(3)), ..dial(&[0]) }),
            Verb::Dial(dial(&[1])),
        ]],
        call(hangs_up(32_000), &[ANSWERS, ANSWERS]),
    )),
    // The caller cancels while the first party is being given up.
    race_script_cancel_timeout: race(dials(
        DialVerb { timeout: Duration::from_secs(1), ..in_turn(&[0, 1]) },
        call(cancels(1_045), &[RINGS, RINGS]),
    )),
    replace_callee: connects([0, 2], replaced(Side::Callee, call(hangs_up(25_000), &[ANSWERS, ANSWERS]))),
    rescue: connects([0, 2], rescued(call(hangs_up(22_000), &[ANSWERS, ANSWERS]))),
    replace_caller: connects(
        [1, 2],
        replaced(Side::Caller, call(waits(), &[answers_and_hangs_up(25_000), ANSWERS])),
    ),
    // The caller's later offer reaches the new callee, whose answer continues the old one's origin.
    replace_then_hold: connects([0, 2], replaced(
        Side::Callee,
        call(
            CallerPlan { in_dialog: Some(InDialog { requests: &[LATER_HOLD], ..NEW_PORT }), ..hangs_up(25_000) },
            &[ANSWERS, CalleeScript { in_dialog: Some(NEW_PORT), ..ANSWERS }],
        ),
    )),
    replace_busy: connects([0, 1], replaced(Side::Callee, call(hangs_up(25_000), &[ANSWERS, BUSY]))),
    replace_offer_rejected: connects([0, 1], replaced(
        Side::Callee,
        call(CallerPlan { in_dialog: Some(REJECTS), ..hangs_up(25_000) }, &[ANSWERS, ANSWERS]),
    )),
    // The caller's own re-INVITE, or its BYE, crosses the one that offers the new callee's SDP.
    race_replace_glare: race(replaced(
        Side::Callee,
        call(sends(&[PlannedRequest { after_ms: 1_995, ..HOLD }], 25_000), &[ANSWERS, ANSWERS]),
    )),
    transfer_by_callee: connects([0, 2], notifies(
        "200 OK",
        call(hangs_up(30_000), &[answers_and_sends(&[REFER]), RINGS_LONG]),
    )),
    // The REFER follows the ACK before that is committed.
    transfer_by_caller_at_once: connects([1, 2], notifies("200 OK", call(
        CallerPlan { hang_up: When::OnTrigger, ..sends(&[PlannedRequest { after_ms: 0, ..REFER }], 0) },
        &[answers_and_hangs_up(30_000), ANSWERS],
    ))),
    transfer_busy: connects([0, 1], notifies(
        "486 Busy Here",
        call(hangs_up(30_000), &[answers_and_sends(&[REFER]), BUSY]),
    )),
    transfer_offer_rejected: connects([0, 1], notifies("488 Not Acceptable Here", call(
        CallerPlan { in_dialog: Some(REJECTS), ..hangs_up(30_000) },
        &[answers_and_sends(&[REFER]), ANSWERS],
    ))),
    // The transferor hangs up as soon as it has the 202.
    transferor_hangs_up: connects([0, 2], passed_on(call(
        hangs_up(30_000),
        &[CalleeScript { hang_up: When::ms(1_100), ..answers_and_sends(&[REFER]) }, responds(200, 15_000)],
    ))),
    race_transferor_hangs_up_busy: race(passed_on(call(
        waits(),
        &[CalleeScript { hang_up: When::ms(1_100), ..answers_and_sends(&[REFER]) }, responds(486, 3_000)],
    ))),
    transferee_hangs_up: passed_on(call(hangs_up(20_000), &[answers_and_sends(&[REFER]), RINGS])),
    forwarded: connects([0, 2], passed_on(plain(&[FORWARDS, ANSWERS]))),
    number_falls_back: connects([0, 2], falls_back(plain(&[UNAVAILABLE, ANSWERS]))),
    number_falls_back_slow: connects([0, 2], falls_back(plain(&[
        CalleeScript { trying: true, ring: None, ..RINGS },
        ANSWERS,
    ]))),
    forwarded_cancel: passed_on(call(cancels(9_000), &[FORWARDS, RINGS])),
    hold_and_resume: connects([0, 1], ordered(
        &[orders::HOLD, orders::RESUME],
        orders::Effect::Resumed,
        call(hangs_up(32_000), &[ANSWERS]),
    )),
    hold_outlasts_reinvite: connects([0, 1], ordered(
        &[orders::HOLD],
        orders::Effect::Held,
        call(sends(&[PlannedRequest { after_ms: 22_000, ..HOLD }], 32_000), &[ANSWERS]),
    )),
    // A digit is lost if its owner crashes between the commit and the INFO.
    race_digits: race(ordered(&[orders::DIGITS], orders::Effect::Dialed, call(hangs_up(25_000), &[ANSWERS]))),
    race_replace_bye: race(replaced(Side::Callee, call(hangs_up(1_995), &[ANSWERS, ANSWERS]))),
}

scripts! {
    RELOCATIONS in [address_lost, two_addresses_lost];
    move_caller_hangs_up: moving(call(hangs_up(20_000), &[RINGS_LONG])),
    move_callee_hangs_up: moving(call(waits(), &[CalleeScript { hang_up: When::ms(20_000), ..RINGS_LONG }])),
    // The BYE is sent while the address is lost, or while the call is being moved.
    move_hang_up_at_once: moving(call(hangs_up(600), &[RINGS_LONG])),
    move_late_offer: moving(call(CallerPlan { late_offer: true, ..hangs_up(20_000) }, &[RINGS_LONG])),
    move_busy: moving(call(waits(), &[responds(486, 1_500)])),
    move_cancel: race(moving(call(cancels(1_000), &[RINGS]))),
    // The ring timeout passes before the address is declared dead, and no provisional response is committed.
    move_never_rings: moving(call(waits(), &[CalleeScript { trying: true, ring: None, ..RINGS }])),
    move_fork: moving(fork(call(hangs_up(20_000), &[RINGS, RINGS_LONG]))),
    move_reinvite: moving(call(
        sends(&[PlannedRequest { after_ms: 1_000, ..HOLD }], 50_000),
        &[CalleeScript { in_dialog: Some(SLOW), ..RINGS_LONG }],
    )),
    move_reinvite_by_callee: moving(call(
        hangs_up(50_000),
        &[CalleeScript { in_dialog: Some(InDialog { requests: &[LATER_HOLD], ..ACCEPTS }), ..RINGS_LONG }],
    )),
    move_reinvite_late_offer: moving(call(sends(&[LATE_HOLD], 50_000), &[RINGS_LONG])),
    move_replace: connects([0, 2], moving(replaced(Side::Callee, call(hangs_up(20_000), &[RINGS_LONG; 2])))),
    // The caller is alone while the action is requested and during both pauses. It outlasts a party
    // that is lost while it is being dialed.
    move_script: race(moving(programmed(
        &[
            &[Verb::Dial(DialVerb { time_limit: Some(Duration::from_secs(3)), ..with_action(dial(&[0])) })],
            &[
                Verb::Pause(Duration::from_secs(2)),
                Verb::Dial(dial(&[1])),
                Verb::Pause(Duration::from_secs(300)),
            ],
        ],
        call(hangs_up(50_000), &[RINGS_LONG; 2]),
    ))),
    move_hold: moving(ordered(&[orders::HOLD], orders::Effect::Held, call(hangs_up(50_000), &[RINGS_LONG]))),
    move_transfer: race(moving(passed_on(call(
        hangs_up(50_000),
        &[CalleeScript { in_dialog: Some(InDialog { requests: &[REFER], ..ACCEPTS }), ..RINGS_LONG }, RINGS_LONG],
    )))),
    move_changes_sdp: moving(call(
        CallerPlan { in_dialog: Some(NEW_PORT), ..hangs_up(20_000) },
        &[CalleeScript { in_dialog: Some(NEW_PORT), ..RINGS_LONG }],
    )),
    move_rejected_488: rejecting(488, waits(), When::ms(50_000)),
    move_rejected_491: rejecting(491, hangs_up(50_000), When::OnTrigger),
    move_rejected_501: rejecting(501, hangs_up(50_000), When::OnTrigger),
    move_ignored: ignoring(&[(0, Ignores::Reinvites)], call(hangs_up(50_000), &[RINGS_LONG])),
    move_firewalled: ignoring(&[(1, Ignores::Everything)], call(hangs_up(150_000), &[RINGS_LONG])),
    move_both_gone: ignoring(
        &[(0, Ignores::Everything), (1, Ignores::Everything)],
        call(hangs_up(20_000), &[RINGS_LONG]),
    ),
}

scripts! {
    RELAYED in [every_relayed_point];
    relayed_late_offer: relayed("late_offer"),
    relayed_early_media: relayed("early_media"),
    relayed_reliable_early_media: relayed("reliable_early_media"),
    relayed_failover_twice: relayed("failover_twice"),
    relayed_fork_early_media: relayed("fork_early_media"),
    relayed_reinvite_by_callee: relayed("reinvite_by_callee"),
    relayed_reinvite_late_offer: relayed("reinvite_late_offer"),
    relayed_update_both_ways: relayed("update_both_ways"),
    relayed_originate_then_hold: relayed("originate_then_hold"),
    relayed_script_at_once: relayed("script_at_once"),
    relayed_script_action_dials: relayed("script_action_dials"),
    // The application dials only if it gets exactly the caller's two digits.
    relayed_menu: Script {
        relays: true,
        ..connects([0, 1], programmed(
            &[&[gather(2)], &[Verb::Dial(dial(&[0]))]],
            call(sends(&[FIRST_DIGIT, SECOND_DIGIT], 32_000), &[ANSWERS]),
        ))
    },
    relayed_record_and_confer: Script {
        relays: true,
        ..connects([0, 1], programmed(
            &[&[record(), conference(1), Verb::Dial(dial(&[0]))]],
            call(sends(&[FIRST_DIGIT, SECOND_DIGIT], 32_000), &[ANSWERS]),
        ))
    },
    relayed_recording_order: Script {
        relays: true,
        injections: vec![orders::RECORD],
        ..connects([0, 1], call(hangs_up(32_000), &[ANSWERS]))
    },
    relayed_replace_then_hold: relayed("replace_then_hold"),
    relayed_hold_and_resume: relayed("hold_and_resume"),
    relayed_transfer_by_callee: relayed("transfer_by_callee"),
    relayed_transfer_busy: relayed("transfer_busy"),
    relayed_forwarded: relayed("forwarded"),
    own_answer: connects([0, 1], answers_first(1, hangs_up(32_000))),
    own_answer_late_offer: connects([0, 1], answers_first(1, CallerPlan { late_offer: true, ..hangs_up(32_000) })),
    own_early_media: Script { relays: true, ..programmed(&[&[early_media()]], call(cancels(15_000), &[])) },
}

scripts! {
    RELAYED_RELOCATIONS in [relayed_address_lost];
    relayed_move_caller_hangs_up: relayed("move_caller_hangs_up"),
    relayed_move_late_offer: relayed("move_late_offer"),
    relayed_move_reinvite: relayed("move_reinvite"),
    relayed_move_replace: relayed("move_replace"),
    relayed_move_changes_sdp: relayed("move_changes_sdp"),
    relayed_move_rejected_491: relayed("move_rejected_491"),
    own_answer_moves: race(moving(answers_first(20, hangs_up(50_000)))),
}

scripts! {
    DRAINS in [drained];
    drain_relayed: relayed("move_caller_hangs_up"),
    drain_rejected: relayed("move_rejected_488"),
    drain_firewalled: relayed("move_firewalled"),
    drain_relay_ignored: Script { relays: true, ..ignoring(&[(1, Ignores::OtherRelays)], call(hangs_up(20_000), &[RINGS_LONG])) },
    drain_nat_caller_hangs_up: behind_nat(call(hangs_up(20_000), &[RINGS_LONG])),
    drain_nat_callee_hangs_up: behind_nat(call(waits(), &[CalleeScript { hang_up: When::ms(20_000), ..RINGS_LONG }])),
}
