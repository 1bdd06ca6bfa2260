//! `[sip]` in the cluster configuration: timers (RFC 3261 section 17, RFC 4028) and call handling.

use std::time::Duration;

use holdline_leg::CallOptions;
use holdline_model::SessionTimer;
use holdline_model::limits::MAX_MESSAGE_BYTES;
use holdline_sip::transaction::TimerConfig;

use crate::error::{invalid, see_reference};
use crate::reader::{Table, keys, ty};

pub(super) fn read(table: &Table<'_>) -> Option<CallOptions> {
    let mut calls = CallOptions::default();
    let timer = || ty::int(1..=TimerConfig::MAX_MS.into());
    keys! { table:
        /// RFC 3261 timer T1, the initial retransmission interval. Transactions time out after
        /// 64 × T1.
        t1_ms: timer(), or(calls.timers.t1_ms());
        /// RFC 3261 timer T2, the maximum retransmission interval.
        t2_ms: timer(), or(calls.timers.t2_ms());
        /// RFC 3261 timer T4, the maximum time that a message stays in the network.
        t4_ms: timer(), or(calls.timers.t4_ms());
        /// How long a call may ring in total, across all targets.
        no_answer_timeout_ms: ty::timeout() => calls.answer_timeout;
    }
    let timers = TimerConfig::new(t1_ms, t2_ms, t4_ms).map_err(see_reference);
    calls.timers = table
        .check(if table.has("t2_ms") { "t2_ms" } else { "t1_ms" }, timers)
        .unwrap_or(calls.timers);
    let timer_b = Duration::from_millis(calls.timers.transaction_timeout_ms());
    calls.target_timeout = calls.target_timeout.min(timer_b).min(calls.answer_timeout);
    keys! { table:
        /// How long to wait for any response from a target before failing over to the next one. The
        /// last target gets 64 × T1. The value cannot exceed 64 × T1 or `no_answer_timeout_ms`.
        target_timeout_ms: ty::timeout() => calls.target_timeout;
        /// The limit on post-dial delay: how long a trunk may take from our INVITE to ringing, early
        /// media or a final response. The attempt is then canceled and the next target is tried. The
        /// last target has no limit. 0 disables it.
        progress_timeout_ms: ty::timeout().or_zero() => calls.progress_timeout;
        /// The final responses after which a call tries the next target, unless the trunk has its own
        /// list. A timeout and rejected credentials always do.
        failover_statuses: ty::list(ty::int(300..=599)) => calls.failover_statuses;
        /// The maximum duration of an answered call, other than an emergency call. It bounds the cost
        /// of a call that is never hung up. 0 means no limit.
        max_call_duration_ms: ty::millis(0..=30 * ty::DAY_MS), or(calls.max_call_duration.unwrap_or_default());
        /// How long an answered call whose media is relayed may be without packets from both sides,
        /// unless it is on hold. It is then ended, and billed until that time. 0 means no limit.
        media_timeout_s: ty::seconds(1..=86_400).or_zero(), or(calls.media_timeout.unwrap_or_default());
        /// The time between the OPTIONS to a trunk or a phone while it has calls. If one that used to
        /// respond stops, its calls are asked about, and end unless they show a sign of life. 0 turns
        /// this off, and with it the rescue of calls.
        peer_probe_interval_s: ty::seconds(1..=3_600).or_zero() => calls.peer_probe_interval;
        /// The time between the interim records of an answered call. 0 disables them.
        interim_interval_ms: ty::millis(1_000..=ty::DAY_MS).or_zero(), or(calls.interim_interval.unwrap_or_default());
        /// The maximum size of a message from a peer that is not a trunk. Larger requests are
        /// rejected with 513.
        max_user_message_bytes: ty::int(1_300..=MAX_MESSAGE_BYTES as u64) => calls.max_user_message_bytes;
        /// Try TCP before UDP for an INVITE larger than 1300 bytes (RFC 3261 section 18.1.1).
        tcp_for_large_requests: ty::boolean() => calls.large_over_tcp;
        /// When a SIP address is lost, the maximum number of legs that each node moves each second
        /// on one trunk, with one re-INVITE each. All users count as one trunk.
        relocations_per_second: ty::int(1..=1_000_000) => calls.relocation_rate;
        /// Session timers (RFC 4028).
        session_timer: ty::table(|table| read_session_timer(table, calls.clone()));
    }
    let mut calls = session_timer.unwrap_or(calls);
    calls.max_call_duration = Some(max_call_duration_ms).filter(|limit| !limit.is_zero());
    calls.media_timeout = Some(media_timeout_s).filter(|limit| !limit.is_zero());
    calls.interim_interval = Some(interim_interval_ms).filter(|every| !every.is_zero());
    table.ordered(
        "target_timeout_ms",
        calls.target_timeout,
        "no_answer_timeout_ms",
        calls.answer_timeout,
    );
    table.ordered("target_timeout_ms", calls.target_timeout, "64 × t1_ms", timer_b);
    check_failover(table, "[sip]", &calls.failover_statuses);
    if table.is_valid()
        && let Err(conflict) = calls.validate()
    {
        table.error("", invalid(conflict, "change the value, or remove it to use the default"));
    }
    Some(calls)
}

/// Warns of a list that was probably meant to extend the default. An empty one is deliberate.
pub(super) fn check_failover(table: &Table<'_>, owner: &str, statuses: &[u16]) {
    if !statuses.is_empty() && !statuses.contains(&503) {
        table.warn(format!(
            "failover_statuses of {owner} lacks 503, so a call does not fail over on it: the list \
             replaces the default, so repeat 408, 500 and 503"
        ));
    }
}

fn read_session_timer(table: &Table<'_>, mut calls: CallOptions) -> Option<CallOptions> {
    let modes = [
        ("relay", SessionTimer::Pass),
        ("insert", SessionTimer::Insert),
        ("off", SessionTimer::Off),
    ];
    keys! { table:
        /// `relay` lets the endpoints negotiate a timer. `insert` requests one and acts for an
        /// endpoint that does not support timers. `off` disables session timers.
        mode: ty::choice(modes) => calls.session_timer;
        /// The Session-Expires value that `insert` requests.
        expires_s: ty::seconds(90..=86_400) => calls.session_expires;
        /// The shortest interval that `insert` accepts. Shorter ones are rejected with 422.
        min_se_s: ty::seconds(90..=86_400) => calls.min_se;
    }
    table.ordered("min_se_s", calls.min_se, "expires_s", calls.session_expires);
    Some(calls)
}
