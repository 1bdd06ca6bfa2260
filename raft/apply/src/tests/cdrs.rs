//! CDR retention, cursors and purges.

use std::assert_matches;

use holdline_model::{
    CallChange, CdrCommand, CdrCursor, CdrFilter, CdrId, CdrRange, Command, CursorChange,
    CursorCommand, CursorKind, CursorStart, Disposition, EndReason, Fail, HangupBy, Millis,
    PlannedBatch, PurgeCdrs, Quarantine, RejectedCdr, Rejection, Reply, SetConfig, UtcOffset,
    limits,
};

use super::{Cluster, admit, call_command};

/// Returns a cluster with `calls` finished calls, each ended by its own log entry.
fn with_cdrs(calls: u64) -> Cluster {
    let mut cluster = Cluster::new();
    for nonce in 0..calls {
        let call = holdline_model::CallId { slot: super::CALL.slot, nonce };
        let mut change = admit();
        if let CallChange::Admit(admit) = &mut change {
            admit.utc_offset = UtcOffset(-500);
        }
        cluster.run(&call_command(call, 1, 1, 2_000, change));
        let fail = Fail {
            attempt: 0,
            cause: EndReason::Busy.cause_with(486, "busy"),
            by: HangupBy::Callee,
            disposition: Disposition::Busy,
            response: bytes::Bytes::new(),
            late_answer: None,
            late_fork: None,
            q850: None,
        };
        let reply = cluster.run(&call_command(call, 1, 2, 3_000, CallChange::Fail(Box::new(fail))));
        assert_matches!(reply, Reply::Ended(_));
    }
    cluster
}

fn ids(cluster: &Cluster) -> Vec<CdrId> {
    cluster.state.cdrs.iter().map(|cdr| cdr.id).collect()
}

fn retain(cluster: &mut Cluster, cdr_keep_ms: u64) -> Reply {
    retain_at(cluster, cdr_keep_ms, 0)
}

fn retain_at(cluster: &mut Cluster, cdr_keep_ms: u64, at: u64) -> Reply {
    let next = super::config::version(cluster.state.configs.len() as u64 + 1);
    let set = SetConfig { cdr_keep_ms, at: Millis(at), ..super::config::command(next) };
    cluster.run(&Command::SetConfig(Box::new(set)))
}

fn change(cluster: &mut Cluster, name: &str, change: CursorChange) -> Reply {
    let command = CursorCommand { name: name.into(), change, at: Millis(9_000) };
    cluster.run(&Command::Cdr(CdrCommand::Cursor(Box::new(command))))
}

fn create(cluster: &mut Cluster, name: &str, after: CdrId) -> Reply {
    let filter = CdrFilter::default();
    let start = CursorStart::After(after);
    change(cluster, name, CursorChange::Create { filter, start })
}

fn commit(cluster: &mut Cluster, name: &str, from: CdrId, to: CdrId, run: u64) -> Reply {
    change(cluster, name, CursorChange::Commit { from, to, run })
}

fn configure_sinks(cluster: &mut Cluster, names: &[&str], start: CursorStart) {
    let next = super::config::version(cluster.state.configs.len() as u64 + 1);
    let sinks = names.iter().map(|name| ((*name).into(), start)).collect();
    let set = SetConfig { sinks, ..super::config::command(next) };
    assert!(took_effect(&cluster.run(&Command::SetConfig(Box::new(set)))));
}

fn sink(cluster: &Cluster) -> &CdrCursor {
    cluster.state.retention.cursor(CursorKind::Sink, "db").unwrap()
}

fn claim(cluster: &mut Cluster) -> u64 {
    change(cluster, "db", CursorChange::Claim).entry().unwrap().unwrap()
}

fn purge(cluster: &mut Cluster, before: CdrId, forced: bool) -> Reply {
    let floor = cluster.state.retention.floor;
    let version = cluster.state.retention.version;
    let records = 1;
    let at = Millis(9_000);
    let purge = PurgeCdrs { before, records, floor, version, forced, manual: forced, at };
    cluster.run(&Command::Cdr(CdrCommand::Purge(purge)))
}

fn took_effect(reply: &Reply) -> bool {
    matches!(reply, Reply::At(_))
}

#[test]
fn the_retention_defaults_to_90_days_and_follows_the_configuration() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.state.retention.keep_ms, 90 * 86_400_000);
    assert!(took_effect(&retain(&mut cluster, 86_400_000)));
    assert_eq!((cluster.state.retention.version, cluster.state.retention.keep_ms), (1, 86_400_000));
    assert!(took_effect(&retain(&mut cluster, 86_400_000)), "an unchanged retention");
    assert_eq!(cluster.state.retention.version, 1);
    let short = retain(&mut cluster, limits::MIN_CDR_KEEP_MS - 1);
    assert_matches!(short, Reply::Rejected(Rejection::OutOfBounds { .. }));
    assert!(took_effect(&retain(&mut cluster, 0)), "forever");
}

const DAY: u64 = limits::RETENTION_GRACE_MS;

/// Returns the retention in effect after the leader has tried to shorten it at the time `at`.
fn effective_at(cluster: &mut Cluster, at: u64) -> u64 {
    cluster.run(&Command::Cdr(CdrCommand::Shorten { at: Millis(at) }));
    cluster.state.retention.keep_ms
}

#[test]
fn a_shorter_retention_takes_effect_after_a_day() {
    for before in [0, 90 * DAY] {
        let mut cluster = Cluster::new();
        retain(&mut cluster, before);
        retain_at(&mut cluster, 60_000, 5);
        retain_at(&mut cluster, 60_000, DAY / 2);
        assert_eq!(effective_at(&mut cluster, DAY + 4), before);
        assert_eq!(effective_at(&mut cluster, DAY + 5), 60_000, "other edits do not delay it");
        assert_eq!(cluster.state.retention.pending, None);
    }
}

#[test]
fn a_pending_retention_is_canceled_by_a_longer_one_and_restarted_by_another_short_one() {
    for (second, after_a_day) in
        [(90 * DAY, 90 * DAY), (0, 0), (DAY, 90 * DAY), (60 * DAY, 90 * DAY)]
    {
        let mut cluster = Cluster::new();
        retain(&mut cluster, 90 * DAY);
        retain_at(&mut cluster, 30 * DAY, 0);
        retain_at(&mut cluster, second, DAY - 1);
        assert_eq!(effective_at(&mut cluster, 2 * DAY - 2), after_a_day, "{second}");
        assert_eq!(effective_at(&mut cluster, 2 * DAY - 1), second);
    }
}

#[test]
fn a_paused_retention_expires_nothing_until_it_is_resumed() {
    let mut cluster = Cluster::new();
    cluster.state.retention.is_paused = true;
    retain(&mut cluster, DAY);
    assert_eq!(cluster.state.retention.cutoff(Millis(9 * DAY)), None);
    cluster.run(&Command::Cdr(CdrCommand::Resume));
    let cutoff = cluster.state.retention.cutoff(Millis(9 * DAY));
    assert_eq!(cutoff, Some(holdline_model::CdrCutoff::Expired(Millis(8 * DAY))));
}

#[test]
fn a_cdr_is_dated_with_the_offset_of_its_admission() {
    let cdr = &with_cdrs(1).state.cdrs[0];
    assert_eq!((cdr.started_at, cdr.ended_at), (Millis(1_500), Millis(2_500)));
    assert_eq!(cdr.ended_on_cluster_clock(), Millis(3_000));
}

#[test]
fn a_purge_removes_earlier_cdrs_and_is_idempotent() {
    let mut cluster = with_cdrs(4);
    let all = ids(&cluster);
    assert!(took_effect(&purge(&mut cluster, all[2], false)));
    assert_eq!(ids(&cluster), all[2..]);
    let retention = cluster.state.retention.clone();
    assert_eq!((retention.floor, retention.purged), (all[2], 1));
    let again = PurgeCdrs {
        before: all[2],
        records: 1,
        floor: CdrId { index: 0, position: 0 },
        version: 0,
        forced: false,
        manual: false,
        at: Millis(9_000),
    };
    assert!(took_effect(&cluster.run(&Command::Cdr(CdrCommand::Purge(again)))));
    assert_eq!(cluster.state.retention, retention, "a retry changes nothing");
    let other = PurgeCdrs { before: all[3], ..again };
    let rejected = cluster.run(&Command::Cdr(CdrCommand::Purge(other)));
    assert_eq!(rejected, Reply::Rejected(Rejection::CdrsPurged { floor: all[2] }));
}

#[test]
fn only_a_manual_purge_raises_the_manual_floor_even_if_it_removes_nothing() {
    let mut cluster = with_cdrs(2);
    let all = ids(&cluster);
    assert!(took_effect(&purge(&mut cluster, all[1], false)));
    assert_eq!(cluster.state.retention.manual_floor, CdrId::default());
    assert!(took_effect(&purge(&mut cluster, all[1], true)));
    assert_eq!(cluster.state.retention.manual_floor, all[1]);
}

#[test]
fn a_purge_based_on_an_outdated_retention_is_rejected() {
    let mut cluster = with_cdrs(2);
    let all = ids(&cluster);
    let old = PurgeCdrs {
        before: all[1],
        records: 1,
        floor: CdrId { index: 0, position: 0 },
        version: 0,
        forced: false,
        manual: false,
        at: Millis(9_000),
    };
    retain(&mut cluster, 0);
    let rejected = cluster.run(&Command::Cdr(CdrCommand::Purge(old)));
    assert_eq!(rejected, Reply::Rejected(Rejection::CdrRetention { expected: 0, current: 1 }));
    assert_eq!(ids(&cluster), all);
    let far = purge(&mut cluster, CdrId { index: 1_000_000, position: 0 }, true);
    assert_matches!(far, Reply::Rejected(Rejection::OutOfBounds { .. }));
}

#[test]
fn only_a_forced_purge_removes_cdrs_that_a_consumer_has_not_read() {
    let mut cluster = with_cdrs(4);
    let all = ids(&cluster);
    assert!(took_effect(&create(&mut cluster, "billing", all[1])));
    assert!(took_effect(&create(&mut cluster, "audit", all[0])));
    let held = purge(&mut cluster, all[1], false);
    assert!(!took_effect(&held), "audit has not read all of these: {held:?}");
    commit(&mut cluster, "audit", all[0], all[3], 0);
    let held = purge(&mut cluster, all[3], false);
    let expected = Rejection::CdrHeld { name: "billing".into(), position: all[1] };
    assert_eq!(held, Reply::Rejected(expected));
    assert_eq!(ids(&cluster), all);
    let next = CdrId { position: all[1].position + 1, ..all[1] };
    assert!(took_effect(&purge(&mut cluster, next, false)));
    assert_eq!(ids(&cluster), all[2..]);
    assert!(took_effect(&purge(&mut cluster, all[3], true)));
    assert_eq!(ids(&cluster), all[3..]);
}

#[test]
fn a_consumer_is_created_explicitly_and_committed_by_compare_and_set() {
    let mut cluster = with_cdrs(3);
    let all = ids(&cluster);
    let misspelled = commit(&mut cluster, "biling", all[0], all[1], 1);
    assert_eq!(misspelled, Reply::Rejected(Rejection::UnknownCursor { name: "biling".into() }));
    create(&mut cluster, "billing", all[0]);
    assert!(took_effect(&commit(&mut cluster, "billing", all[0], all[1], 1)));
    assert!(took_effect(&commit(&mut cluster, "billing", all[0], all[1], 1)), "a retry");
    let moved =
        Reply::Rejected(Rejection::CursorMoved { name: "billing".into(), position: all[1] });
    for (to, run) in [(all[1], 2), (all[1], 0), (all[2], 1)] {
        assert_eq!(commit(&mut cluster, "billing", all[0], to, run), moved);
    }
    for to in [all[0], CdrId { index: 1_000, position: 0 }] {
        let reply = commit(&mut cluster, "billing", all[1], to, 1);
        assert_matches!(reply, Reply::Rejected(Rejection::OutOfBounds { .. }));
    }
    let filter = CdrFilter { answered_only: true, ..CdrFilter::default() };
    let again = CursorChange::Create { filter, start: CursorStart::Now };
    assert!(!took_effect(&change(&mut cluster, "billing", again)));
    assert!(took_effect(&change(&mut cluster, "billing", CursorChange::Remove)));
    assert_eq!(cluster.state.retention.cursors, []);
    for n in 0..limits::MAX_CDR_CONSUMERS {
        assert!(took_effect(&create(&mut cluster, &format!("s{n}"), all[0])));
    }
    assert!(!took_effect(&create(&mut cluster, "one too many", all[0])));
}

#[test]
fn only_the_newest_claim_moves_a_sink_and_a_successor_inherits_the_plan() {
    let mut cluster = with_cdrs(3);
    let all = ids(&cluster);
    configure_sinks(&mut cluster, &["db"], CursorStart::Oldest);
    let plan = |fence, last| CursorChange::Plan {
        fence,
        batch: PlannedBatch { first: all[0], last, date: Millis(1) },
    };
    let old = claim(&mut cluster);
    assert!(took_effect(&change(&mut cluster, "db", plan(old, all[1]))));
    let new = claim(&mut cluster);
    let advance = |fence| CursorChange::Advance { fence, to: all[1] };
    assert!(!took_effect(&change(&mut cluster, "db", advance(old))));
    assert!(!took_effect(&change(&mut cluster, "db", plan(new, all[2]))));
    assert_eq!(sink(&cluster).planned.map(|batch| batch.last), Some(all[1]));
    assert!(took_effect(&change(&mut cluster, "db", advance(new))));
    assert!(!took_effect(&change(&mut cluster, "db", plan(new, all[1]))), "a late duplicate");
    assert_eq!((sink(&cluster).position, sink(&cluster).planned), (all[1], None));
    let epoch = sink(&cluster).epoch;
    change(&mut cluster, "db", CursorChange::Seek(CursorStart::Oldest));
    assert!(!took_effect(&change(&mut cluster, "db", advance(new))));
    assert!(sink(&cluster).position < all[0] && sink(&cluster).epoch > epoch);
}

#[test]
fn a_sink_holds_cdrs_from_its_configuration_on_and_records_a_forced_purge() {
    let mut cluster = with_cdrs(3);
    let all = ids(&cluster);
    configure_sinks(&mut cluster, &["db"], CursorStart::Oldest);
    assert!(!took_effect(&purge(&mut cluster, all[1], false)));
    assert_eq!(sink(&cluster).missed_before, None);
    assert!(took_effect(&purge(&mut cluster, all[1], true)));
    assert_eq!(sink(&cluster).missed_before, Some(all[1]));
    assert!((all[0]..all[1]).contains(&sink(&cluster).position));
}

fn rejected(id: CdrId) -> RejectedCdr {
    RejectedCdr { id, reason: "HTTP status 422".to_owned() }
}

fn quarantine(cluster: &mut Cluster, fence: u64, id: CdrId) -> bool {
    took_effect(&change(cluster, "db", CursorChange::Quarantine { fence, rejected: rejected(id) }))
}

#[test]
fn a_rejected_cdr_is_quarantined_once_and_kept_until_it_is_replayed_or_discarded() {
    let mut cluster = with_cdrs(4);
    let all = ids(&cluster);
    configure_sinks(&mut cluster, &["db"], CursorStart::Oldest);
    let old = claim(&mut cluster);
    let fence = claim(&mut cluster);
    assert!(!quarantine(&mut cluster, old, all[0]));
    assert!(quarantine(&mut cluster, fence, all[0]) && !quarantine(&mut cluster, fence, all[0]));
    assert!(quarantine(&mut cluster, fence, all[1]));
    assert_eq!(sink(&cluster).position, all[1]);
    change(&mut cluster, "db", CursorChange::Advance { fence, to: all[3] });
    let after_first = CdrRange::of(all[0]).to;
    assert!(!took_effect(&purge(&mut cluster, after_first, false)));

    change(&mut cluster, "db", CursorChange::Replay);
    for (id, rejected) in [(all[0], None), (all[1], Some(rejected(all[1])))] {
        let range = CdrRange::of(id);
        assert_eq!(sink(&cluster).quarantine.next_replay(), Some(range));
        change(&mut cluster, "db", CursorChange::Replayed { fence, range, rejected });
    }
    assert_eq!(sink(&cluster).quarantine.replay_from, None);
    change(&mut cluster, "db", CursorChange::Seek(CursorStart::Now));
    assert_eq!(sink(&cluster).quarantine.ranges, [CdrRange::of(all[1])]);
    assert!(took_effect(&purge(&mut cluster, after_first, false)));
    assert!(!took_effect(&purge(&mut cluster, all[2], false)));
    change(&mut cluster, "db", CursorChange::Discard);
    assert!(took_effect(&purge(&mut cluster, all[2], false)));
    assert_eq!(sink(&cluster).missed_before, None);
}

#[test]
fn a_quarantined_cdr_leaves_with_a_cursor_that_moves_back_and_a_forced_purge_is_recorded() {
    let mut cluster = with_cdrs(3);
    let all = ids(&cluster);
    configure_sinks(&mut cluster, &["db"], CursorStart::Oldest);
    let fence = claim(&mut cluster);
    assert!(quarantine(&mut cluster, fence, all[0]) && quarantine(&mut cluster, fence, all[2]));
    change(&mut cluster, "db", CursorChange::Advance { fence, to: all[1] });
    assert_eq!(sink(&cluster).quarantine.ranges, [CdrRange::of(all[0])]);
    assert!(took_effect(&purge(&mut cluster, all[1], true)));
    assert_eq!(sink(&cluster).quarantine, Quarantine::default());
    assert_eq!(sink(&cluster).missed_before, Some(all[1]));
}

#[test]
fn a_quarantine_is_bounded_and_still_covers_every_cdr() {
    let mut quarantine = Quarantine::default();
    let all: Vec<_> = (1..1_000).map(|n| CdrId { index: n * n, position: 0 }).collect();
    all.iter().for_each(|id| quarantine.add(*id));
    assert_eq!(quarantine.ranges.len(), Quarantine::MAX_RANGES);
    assert!(all.iter().all(|id| quarantine.ranges.iter().any(|range| range.contains(*id))));
    let ids: Vec<_> = quarantine.ids().collect();
    assert_eq!([&ids[0], &ids[255]], ["1.0 to 553536.0", "998001.0"]);
}

#[test]
fn a_removed_sink_holds_nothing_and_resumes_after_a_rollback() {
    let mut cluster = with_cdrs(3);
    let all = ids(&cluster);
    configure_sinks(&mut cluster, &["db"], CursorStart::After(all[0]));
    configure_sinks(&mut cluster, &[], CursorStart::Now);
    assert_eq!(cluster.state.retention.slowest(), None);
    configure_sinks(&mut cluster, &["db"], CursorStart::Now);
    assert_eq!(sink(&cluster).position, all[0]);
    for n in 0..20 {
        configure_sinks(&mut cluster, &[&format!("s{n}")], CursorStart::Now);
    }
    assert_eq!(cluster.state.retention.cursors.len(), limits::MAX_SINKS + 1);
    assert!(cluster.state.retention.slowest().unwrap().position > all[2]);
}

#[test]
fn an_awaited_range_shrinks_by_a_loss_and_is_dropped_only_when_all_of_it_is_loaded() {
    let mut cluster = with_cdrs(6);
    let ids = ids(&cluster);
    let range = |from: usize, to: usize| CdrRange { from: ids[from], to: ids[to] };
    cluster.state.retention.awaited = vec![range(0, 5)];
    cluster.run(&Command::Cdr(CdrCommand::Lose { range: range(1, 2), at: Millis(9_000) }));
    assert_eq!(cluster.state.retention.awaited, [range(0, 1), range(2, 5)]);
    cluster.run(&Command::Cdr(CdrCommand::Loaded(range(0, 4))));
    assert_eq!(cluster.state.retention.awaited, [range(2, 5)]);
}

#[test]
fn a_loss_is_recorded_once_and_kept_until_it_is_accepted_and_expired() {
    let mut cluster = with_cdrs(6);
    let ids = ids(&cluster);
    let range = |from: usize, to: usize| CdrRange { from: ids[from], to: ids[to] };
    let lose = |range| Command::Cdr(CdrCommand::Lose { range, at: Millis(9_000) });
    let accept = |range| Command::Cdr(CdrCommand::AcceptLoss(range));
    let lost = |cluster: &Cluster| -> Vec<_> {
        cluster.state.retention.lost.iter().map(|lost| (lost.range, lost.accepted)).collect()
    };
    cluster.run(&lose(range(1, 2)));
    cluster.run(&accept(range(1, 2)));
    cluster.run(&lose(range(0, 4)));
    cluster.run(&lose(range(0, 4)));
    cluster.run(&accept(range(2, 3)));
    assert_eq!(lost(&cluster), [(range(0, 1), false), (range(1, 2), true), (range(2, 4), false)]);
    assert_matches!(cluster.run(&lose(CdrRange::ALL)), Reply::Rejected(_));
    purge(&mut cluster, ids[5], false);
    assert_eq!(lost(&cluster), [(range(0, 1), false), (range(2, 4), false)]);
    cluster.run(&accept(CdrRange::ALL));
    cluster.run(&lose(range(0, 4)));
    assert_eq!(lost(&cluster), [], "purged CDRs cannot be lost");
}
