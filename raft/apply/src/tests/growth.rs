//! The state that a snapshot contains does not grow with the number of past calls.

use std::collections::BTreeMap;

use holdline_model::conference::{ConferenceCommand, JoinSettings};
use holdline_model::recording::{CatalogSize, MAX_CATALOG_ENTRIES, RecordingSettings};
use holdline_model::stream::{RETENTION_MS, StreamCommand};
use holdline_model::{ClockReading, HangupBy, Keyspace, State as _};

use super::calls::{answer, end};
use super::*;

const DAY_MS: u64 = 86_400_000;

/// More than the days for which an ended conference is kept.
const DAYS: u64 = 40;

/// Runs two calls with events and interim records in a recorded conference, and then the leader's
/// timers. No CDR is purged, and no recording is deleted.
fn live_a_day(cluster: &mut Cluster, day: u64) {
    let start = day * DAY_MS;
    let listen = StreamCommand::Listen { scope: None, until: Millis(start + RETENTION_MS) };
    cluster.run(&Command::Stream(Box::new(listen)));
    // A conference starts, and is recorded, once it has two participants.
    let calls = [2 * day, 2 * day + 1].map(|nonce| CallId { nonce, ..CALL });
    for call in calls {
        let nonce = call.nonce;
        let CallChange::Admit(mut admission) = admit() else { panic!("not an admission") };
        admission.call_id = format!("caller-{nonce}");
        admission.branch = format!("z9hG4bK{nonce}");
        admission.from = format!("sip:+4930{nonce:06}@127.0.0.31");
        let changes = [
            CallChange::Admit(admission),
            answer(),
            CallChange::AckSeen(Bytes::new()),
            CallChange::Interim,
        ];
        for (step, change) in (1..).zip(changes) {
            cluster.run(&call_command(call, 1, step, start + u64::from(step) * 1_000, change));
        }
        let recording = Some(RecordingSettings::default());
        cluster
            .enter(nonce, JoinSettings { recording, ..JoinSettings::new(format!("room-{day}")) });
    }
    for call in calls {
        cluster.run(&call_command(call, 1, 5, start + 9_000, end(HangupBy::Caller)));
    }

    let noon = start + DAY_MS / 2;
    let clock = ClockReading { now: Millis(noon), ..ClockReading::default() };
    cluster.expire(noon);
    cluster.run(&Command::Stream(Box::new(StreamCommand::Tick(clock))));
    cluster.run(&Command::Conference(Box::new(ConferenceCommand::Expire(clock))));
}

/// The size of everything but history.
#[derive(Debug)]
struct Size {
    records: BTreeMap<Keyspace, usize>,
    keyed_bytes: usize,
    /// The number of values in all other tables.
    values: usize,
}

fn size_of(cluster: &Cluster) -> Size {
    let mut state = MapState { cdrs: Vec::new(), interim: Vec::new(), ..cluster.state.clone() };
    state.limits.take_changes();
    let mut records = BTreeMap::new();
    let mut keyed_bytes = 0;
    for ((keyspace, key), value) in std::mem::take(&mut state.keyed) {
        *records.entry(keyspace).or_default() += 1;
        keyed_bytes += key.len() + value.len();
    }
    Size { records, keyed_bytes, values: format!("{state:#?}").lines().count() }
}

#[test]
fn ten_times_the_calls_leave_a_snapshot_of_the_same_size() {
    let mut cluster = Cluster::new();
    // Recordings stay until the catalog is full.
    cluster.state.put_keyed(&[], &CatalogSize(MAX_CATALOG_ENTRIES - 10)).unwrap();
    for day in 1..=DAYS {
        live_a_day(&mut cluster, day);
    }
    let early = size_of(&cluster);
    for day in DAYS + 1..=10 * DAYS {
        live_a_day(&mut cluster, day);
    }
    let late = size_of(&cluster);

    let history = [cluster.state.cdrs.len() as u64, cluster.state.interim.len() as u64];
    assert_eq!(history, [2 * 10 * DAYS; 2]);
    for kept in [Keyspace::Manifests, Keyspace::Conferences] {
        assert!(late.records.contains_key(&kept), "the calls left no {kept:?}");
    }
    assert_eq!(late.records, early.records);
    assert_eq!(late.values, early.values);
    // Larger numbers take a few more bytes.
    assert!(late.keyed_bytes < early.keyed_bytes * 5 / 4, "{early:?} became {late:?}");
}
