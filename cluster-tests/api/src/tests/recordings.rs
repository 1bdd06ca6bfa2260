//! Recordings and conferences in both dialects: who sees them, paging, ranges and the audit log. The
//! tests of `cluster-tests/harness` cover their audio.

use holdline_model::access::AccessRole::{Operator, Support};
use holdline_model::conference::{
    Conference, ConferenceId, JoinSettings, ListedConference, Participant, Seat, TenantConferences,
};
use holdline_model::media::MediaState;
use holdline_model::program::Dialect;
use holdline_model::recording::{
    ActiveRecording, ActiveRecordings, Listing, Manifest, RecordingId, RecordingSettings,
    RecordingSource, RecordingUsage, Subject,
};
use holdline_model::{Name, State as _};

use super::twilio::Account;
use super::*;

/// The IDs in the examples of the OpenAPI document.
pub(super) const RECORDING: &str = holdline_api::RECORDING_ID.example;
const CONFERENCE: &str = holdline_api::CONFERENCE_ID.example;

/// Stores the conference `standup` of the tenant `acme`, which is being recorded. Its participant has
/// the label `host`, and no call.
pub(super) fn add_conference(cluster: &TestCluster) {
    let id: ConferenceId = CONFERENCE.parse().unwrap();
    let tenant = Name::from("acme");
    let clock = cluster.control.replica.clock.read();
    let settings = RecordingSettings::default();
    let source = RecordingSource::Api;
    let recording =
        ActiveRecording::new(tenant.clone(), source, Dialect::Json, settings, clock.now);
    let mut recordings = ActiveRecordings::default();
    let number = recordings.start(recording).unwrap();
    let manifest = Manifest {
        id: RecordingId { subject: Subject::Conference(id), number },
        recording: recordings.active[0].clone(),
        created_at: clock.utc(),
        stopped_at: None,
        is_complete: false,
        runs: Vec::new(),
        failure: None,
        transcript: None,
        generation: 0,
        call: None,
        parties: vec!["+4930777888".to_owned()],
    };
    let host = Participant {
        call: id.call,
        label: Some("host".to_owned()),
        joined_at: clock.utc(),
        is_muted: false,
        is_held: false,
        starts_on_enter: true,
        ends_on_exit: false,
        beeps_on_exit: false,
    };
    let seat = Seat {
        conference: id,
        number: id.number,
        is_muted: false,
        wait_music: None,
        hold_music: None,
        music_playback: 0,
        announcement: None,
        playbacks: 0,
    };
    let conference = Conference {
        id,
        tenant: tenant.clone(),
        sequence: 0,
        settings: JoinSettings::new("standup".to_owned()).new_conference(Dialect::Json),
        created_at: clock.utc(),
        started_at: Some(clock.utc()),
        end: None,
        expires_at: None,
        requests: 0,
        participants: vec![host],
        beeps: 0,
        callbacks: 0,
        recordings,
    };
    let generation = cluster.raft.state().recording_usage(&tenant).unwrap().generation;
    let manifest = Manifest { generation, ..manifest };
    cluster.tamper(|tables| {
        let created_at = clock.utc();
        tables.put_keyed(&Conference::key(id), &conference).unwrap();
        let listed = ListedConference { id, created_at };
        tables.put_keyed(&ListedConference::key(&tenant, 0), &listed).unwrap();
        let counts = TenantConferences { next: 1, stored: 1, empty: 0 };
        tables.put_keyed(&TenantConferences::key(&tenant), &counts).unwrap();
        let media = MediaState { seat: Some(Box::new(seat)), ..MediaState::default() };
        tables.put_keyed(&MediaState::key(id.call), &media).unwrap();
        tables.put_keyed(&manifest.id.key(), &manifest).unwrap();
        for key in Listing::keys(&manifest) {
            tables.put_keyed(&key, &Listing { id: manifest.id, generation, created_at }).unwrap();
        }
        let usage = RecordingUsage {
            tenant: tenant.clone(),
            generation,
            manifests: 1,
            catalog_entries: 1,
            bytes: holdline_model::recording::MIN_COUNTED_BYTES,
            // Otherwise the leader would commit it during a test.
            quota_bytes: Some(10_000_000_000),
        };
        tables.put_keyed(tenant.as_bytes(), &usage).unwrap();
    });
}

fn with_conference() -> TestCluster {
    let cluster = TestCluster::of(1);
    add_conference(&cluster);
    cluster
}

#[tokio::test]
async fn another_tenant_can_neither_list_nor_hear_nor_change_them() {
    let cluster = with_conference();
    let other = cluster.grant("other", Operator, Some("default"));
    let account = Account::of(&cluster, "GET", "default").await;
    let of_conference = format!("/v1/recordings?conference={CONFERENCE}");
    for path in ["/v1/recordings", "/v1/conferences", "/v1/conferences?cursor=00", &of_conference] {
        let line = format!("GET {path}");
        assert_eq!(send_as(&cluster, &other, request(&line)).await.json()["items"], json!([]));
        assert_eq!(run(&cluster, &line).await.json()["items"][0]["tenant"], "acme", "{line}");
    }
    for line in [
        format!("GET /v1/recordings/{RECORDING}"),
        format!("GET /v1/recordings/{RECORDING}/audio"),
        format!("POST /v1/recordings/{RECORDING}/pause"),
        format!("DELETE /v1/recordings/{RECORDING}?yes=true"),
        format!("POST /v1/recordings {}", json!({ "conference": CONFERENCE })),
        format!("POST /v1/conferences/{CONFERENCE}/end"),
        format!("DELETE /v1/conferences/{CONFERENCE}/participants/host"),
    ] {
        assert_eq!(send_as(&cluster, &other, request(&line)).await.status, 404, "{line}");
    }
    for line in [
        format!("GET ~/Recordings/{RECORDING}"),
        format!("GET ~/Recordings/{RECORDING}/Transcriptions.json"),
        format!("GET ~/Conferences/{CONFERENCE}/Participants.json"),
        format!("POST ~/Conferences/{CONFERENCE}/Participants.json To=1&From=2"),
    ] {
        assert_eq!(account.run(&cluster, &line).await.status, 404, "{line}");
    }
    let support = cluster.grant("help", Support, None);
    let listen = request(&format!("GET /v1/recordings/{RECORDING}/audio"));
    assert_eq!(send_as(&cluster, &support, listen).await.status, 403);
}

#[tokio::test]
async fn every_download_is_audited_and_may_select_a_range() {
    let cluster = with_conference();
    let secret = cluster.grant("ann", Operator, Some("acme"));
    let line = format!("GET /v1/recordings/{RECORDING}/audio");
    let part = async |range: &str| {
        send_as(&cluster, &secret, with_headers(request(&line), &[("range", range)])).await
    };
    let first = part("bytes=0-3").await;
    assert_eq!((first.status.as_u16(), first.body.as_str()), (206, "RIFF"));
    assert_eq!(part("bytes=8-11").await.body, "WAVE");
    assert_eq!(part("bytes=999999-").await.status, 416);
    // The second part is counted as a repeat.
    let entries = audit_entries(&cluster, "actor=ann").await;
    let parts: Vec<_> = entries.iter().filter(|entry| entry["status"] == 206).collect();
    assert!(parts.len() == 1 && parts[0]["action"] == line, "{entries:?}");
    let account = Account::of(&cluster, "GET", "acme").await;
    for (suffix, status) in [("", 200), (".wav", 200), (".mp3", 400)] {
        let response =
            account.run(&cluster, &format!("GET ~/Recordings/{RECORDING}{suffix}")).await;
        assert_eq!(response.status, status, "{suffix}");
        assert!(response.body.contains(if status == 200 { "WAVE" } else { ".mp3" }), "{suffix}");
    }
    assert_eq!(
        audit_entries(&cluster, "kind=read&limit=1000").await.iter().filter(is_media).count(),
        3
    );
}

fn is_media(entry: &&Value) -> bool {
    entry["action"].as_str().is_some_and(|action| action.contains("/Recordings/"))
}

#[tokio::test]
async fn twilios_api_controls_a_conference_and_its_recordings() {
    let cluster = with_conference();
    let account = Account::of(&cluster, "GET", "acme").await;
    let ask = async |line: &str| {
        account.run(&cluster, &line.replace('@', &format!("~/Conferences/{CONFERENCE}"))).await
    };
    let muted = ask("POST @/Participants/host.json Muted=True").await.json();
    assert_eq!((&muted["muted"], &muted["hold"]), (&json!(true), &json!(false)), "{muted}");
    assert_eq!(ask("GET @/Participants.json?Muted=false").await.json()["participants"], json!([]));
    let current = "POST @/Recordings/Twilio.CURRENT.json Status";
    assert_eq!(ask(&format!("{current}=paused")).await.json()["status"], "paused");
    let delete = format!("DELETE ~/Recordings/{RECORDING}.json");
    assert_eq!(ask(&delete).await.json()["code"], 21_220);
    assert_eq!(ask(&format!("{current}=stopped")).await.json()["sid"], RECORDING);
    let second = ask("POST @/Recordings.json").await.json();
    let page = ask("GET @/Recordings.json?PageSize=1").await.json();
    assert_eq!(page["recordings"][0]["sid"], second["sid"], "{page}");
    let page = ask(&format!("GET {}", page["next_page_uri"].as_str().unwrap())).await.json();
    assert!(page["recordings"][0]["sid"] == RECORDING && page["next_page_uri"].is_null(), "{page}");
    assert_eq!(ask(&delete).await.status, 204);
    assert_eq!(ask(&format!("GET ~/Recordings/{RECORDING}")).await.status, 404);
    let ended = ask("POST @.json Status=completed").await.json();
    assert_eq!(ended["reason_conference_ended"], "conference-ended-via-api", "{ended}");
    let listed = ask("GET ~/Conferences.json?FriendlyName=standup&Status=completed").await.json();
    assert_eq!(listed["conferences"][0]["sid"], CONFERENCE);
}

#[tokio::test]
async fn a_change_that_deletes_recordings_needs_confirmation() {
    let cluster = with_conference();
    let text = format!("{}\n[recording]\nretention_days = 3\n", cluster.config().1);
    for (line, effect) in [
        (format!("PUT /v1/config {}", json!({ "text": text })), "from 30 days to 3 days"),
        ("DELETE /v1/tenants/acme".to_owned(), "deletes the recordings of tenant"),
    ] {
        let response = run(&cluster, &line).await;
        assert!(response.status != 200 && response.body.contains(effect), "{}", response.body);
    }
}

#[tokio::test]
async fn an_erasure_deletes_a_recording_once_it_has_stopped() {
    let cluster = with_conference();
    let person = r#"{"number": "+4930777888"}"#;
    let exported = run(&cluster, &format!("POST /v1/privacy/export {person}")).await.json();
    assert_eq!(exported["recordings"][0]["id"], RECORDING);
    let erase = format!("POST /v1/privacy/erase?yes=true {person}");
    assert_eq!(run(&cluster, &erase).await.json()["active_calls"], json!([CONFERENCE]));
    assert_eq!(run(&cluster, &format!("POST /v1/recordings/{RECORDING}/stop")).await.status, 200);
    assert_eq!(run(&cluster, &erase).await.json()["recordings"], 1);
    assert_eq!(get(&cluster, &format!("/v1/recordings/{RECORDING}")).await.status, 404);
}
