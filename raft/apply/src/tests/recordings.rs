//! The manifests of recordings.

use std::assert_matches;

use holdline_model::access::AuditEntry;
use holdline_model::delivery::Delivery;
use holdline_model::privacy::{PersonalNumber, StoredCopy};
use holdline_model::program::{Dialect, Endpoint, HttpMethod};
use holdline_model::recording::{
    ActiveRecording, CatalogSize, DeletedAudio, FullTenant, Listing, MAX_CATALOG_ENTRIES,
    MIN_COUNTED_BYTES, Manifest, Place, RecordingCallback, RecordingChange, RecordingCommand,
    RecordingId, RecordingSettings, RecordingSource, RecordingStatus, RecordingUsage, Run, Subject,
    Unfinished, Written,
};
use holdline_model::{Keyed, SetConfig, State as _, UtcOffset};

use super::*;
use crate::events::Events;
use crate::recording::{Mirrored, mirror};

const ID: RecordingId = RecordingId { subject: Subject::Call(CALL), number: 1 };

fn recording(number: u16) -> ActiveRecording {
    let endpoint = Endpoint { url: "https://h/".to_owned(), method: HttpMethod::Post };
    let events = vec![RecordingStatus::Completed, RecordingStatus::Absent];
    let settings = RecordingSettings {
        callback: Some(RecordingCallback { endpoint: endpoint.clone(), events }),
        transcribes: true,
        transcript_callback: Some(endpoint),
        ..RecordingSettings::default()
    };
    let source = RecordingSource::Api;
    let new = ActiveRecording::new("acme".into(), source, Dialect::Twilio, settings, Millis(0));
    ActiveRecording { number, ..new }
}

fn written(length_ms: u32, is_last: bool) -> RecordingChange {
    let run = Run { id: 7, place: Place::S3, key: Bytes::new(), from: Millis(0), length_ms };
    RecordingChange::Written(vec![Written { id: ID, run: Some(run), failure: None, is_last }])
}

/// Changes the call's recordings, a minute after they have started.
fn follow(cluster: &mut Cluster, before: &[ActiveRecording], after: &[ActiveRecording]) {
    cluster.index += 1;
    let position = LogPosition { index: cluster.index, position: 0 };
    let change = Mirrored {
        subject: ID.subject,
        before,
        after,
        parties: vec!["+4930123456".to_owned()],
        call: None,
        utc_offset: UtcOffset(0),
        at: Millis(60_000),
    };
    mirror(&mut cluster.state, &mut Events::new(position, &mut cluster.actions), &change).unwrap();
}

fn change(cluster: &mut Cluster, change: RecordingChange) {
    let command = RecordingCommand { change, at: Millis(61_000) };
    assert_matches!(cluster.run(&Command::Recording(Box::new(command))), Reply::At(_));
}

fn all<R: Keyed>(cluster: &Cluster) -> Vec<R> {
    cluster.state.scan_keyed::<R>(&[], 99).unwrap().into_iter().map(|(_, record)| record).collect()
}

fn callbacks(cluster: &Cluster) -> Vec<(RecordingStatus, Option<String>)> {
    let deliveries = all::<Delivery>(cluster);
    let events = deliveries.iter().filter_map(|delivery| delivery.event.recording());
    events.map(|event| (event.status, event.transcript.clone())).collect()
}

fn recorded() -> Cluster {
    let mut cluster = Cluster::new();
    follow(&mut cluster, &[], &[recording(1)]);
    change(&mut cluster, written(2_000, false));
    cluster
}

#[test]
fn a_recording_is_completed_and_transcribed_once() {
    let mut cluster = recorded();
    change(&mut cluster, RecordingChange::Complete(vec![ID]));
    change(&mut cluster, RecordingChange::Delete(vec![ID]));
    assert_eq!(all::<Manifest>(&cluster)[0].status(), RecordingStatus::InProgress);
    follow(&mut cluster, &[recording(1)], &[]);
    for length_ms in [60_000, 90_000] {
        change(&mut cluster, written(length_ms, true));
    }
    assert_eq!(all::<RecordingUsage>(&cluster)[0].bytes, 480_000);
    assert_eq!(all::<Unfinished>(&cluster), [Unfinished(ID)]);
    for text in ["hello", "again"] {
        change(&mut cluster, RecordingChange::Transcribed(ID, Ok(text.to_owned())));
    }
    let completed = RecordingStatus::Completed;
    assert_eq!(callbacks(&cluster), [(completed, None), (completed, Some("hello".to_owned()))]);
    assert!(all::<Unfinished>(&cluster).is_empty());
}

#[test]
fn an_erasure_leaves_only_a_tombstone_which_late_audio_renews() {
    let mut cluster = recorded();
    follow(&mut cluster, &[recording(1)], &[]);
    let number: PersonalNumber = "030123456".parse().unwrap();
    assert!(number.is_in_recording(&all::<Manifest>(&cluster)[0]));
    let copies = [StoredCopy::Recording(ID)];
    crate::privacy::erase(&mut cluster.state, &[], &copies).unwrap().unwrap();
    assert!(all::<Manifest>(&cluster).is_empty() && all::<Listing>(&cluster).is_empty());
    assert!(all::<RecordingUsage>(&cluster).is_empty() && all::<Unfinished>(&cluster).is_empty());
    let read = all::<DeletedAudio>(&cluster);
    change(&mut cluster, written(4_000, true));
    change(&mut cluster, RecordingChange::Purged(read));
    let renewed = all::<DeletedAudio>(&cluster);
    assert_eq!(renewed.len(), 1);
    change(&mut cluster, RecordingChange::Purged(renewed));
    assert!(all::<DeletedAudio>(&cluster).is_empty());
}

#[test]
fn a_tenant_at_its_quota_gets_no_further_manifest() {
    let mut cluster = recorded();
    let quota = ("acme".into(), Some(MIN_COUNTED_BYTES));
    change(&mut cluster, RecordingChange::SetQuotas(vec![quota]));
    follow(&mut cluster, &[recording(1)], &[recording(2)]);
    assert_eq!(all::<Manifest>(&cluster).len(), 1);
    assert_eq!(callbacks(&cluster), [(RecordingStatus::Absent, None)]);
    assert_eq!(all::<FullTenant>(&cluster), [FullTenant("acme".into())]);
    change(&mut cluster, RecordingChange::Delete(vec![ID]));
    assert!(all::<FullTenant>(&cluster).is_empty());
}

#[test]
fn the_catalog_counts_manifests_transcripts_and_tombstones() {
    let mut cluster = recorded();
    follow(&mut cluster, &[recording(1)], &[]);
    change(&mut cluster, written(4_000, true));
    assert_eq!(all::<CatalogSize>(&cluster), [CatalogSize(1)]);
    change(&mut cluster, RecordingChange::Transcribed(ID, Ok("x".repeat(3_000))));
    assert_eq!(all::<CatalogSize>(&cluster), [CatalogSize(3)]);
    change(&mut cluster, RecordingChange::Delete(vec![ID]));
    change(&mut cluster, written(6_000, true));
    assert_eq!(all::<CatalogSize>(&cluster), [CatalogSize(1)]);
    let tombstones = all::<DeletedAudio>(&cluster);
    change(&mut cluster, RecordingChange::Purged(tombstones));
    assert_eq!(all::<CatalogSize>(&cluster), [CatalogSize(0)]);
}

#[test]
fn a_full_catalog_gets_no_further_manifest() {
    let mut cluster = Cluster::new();
    cluster.state.put_keyed(&[], &CatalogSize(MAX_CATALOG_ENTRIES)).unwrap();
    follow(&mut cluster, &[], &[recording(1)]);
    assert!(all::<Manifest>(&cluster).is_empty());
    assert_eq!(callbacks(&cluster), [(RecordingStatus::Absent, None)]);

    // The alarm comes before the first tenant is stopped, and that tenant leaves capacity to others.
    let holding = |catalog_entries| RecordingUsage { catalog_entries, ..RecordingUsage::default() };
    let early = CatalogSize(MAX_CATALOG_ENTRIES / 10 * 8);
    assert!(early.is_nearly_full() && early.has_capacity_for(&holding(early.0)));
    let late = CatalogSize(MAX_CATALOG_ENTRIES / 10 * 9);
    assert!(!late.has_capacity_for(&holding(late.0)) && late.has_capacity_for(&holding(1)));
}

#[test]
fn a_new_tenant_of_the_same_name_inherits_nothing() {
    let mut cluster = recorded();
    for (version, tenant) in [(1, "acme"), (2, "rival"), (3, "acme")] {
        let mut set: SetConfig = config::command(config::version(version));
        set.tenants.0.insert(tenant.into());
        assert_matches!(cluster.run(&Command::SetConfig(Box::new(set))), Reply::At(_));
    }
    follow(&mut cluster, &[recording(1)], &[]);
    change(&mut cluster, written(60_000, true));
    let usage = all::<RecordingUsage>(&cluster).remove(0);
    assert_eq!((usage.generation, usage.bytes), (1, 0));
    assert_eq!((all::<Manifest>(&cluster)[0].generation, callbacks(&cluster)), (0, Vec::new()));
}

#[test]
fn a_playback_to_a_call_is_audited_for_the_tenant() {
    let mut cluster = recorded();
    change(&mut cluster, RecordingChange::Played(ID));
    let entries = all::<AuditEntry>(&cluster);
    let entry = entries.iter().find(|entry| entry.event.action.contains(&ID.to_string())).unwrap();
    assert_eq!(entry.event.chain(), "acme/none/read");
}
