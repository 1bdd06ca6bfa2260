//! Calls in which the switch plays, listens, streams and transcodes. The limits on gaps are loose,
//! because other tests run at the same time.

use std::assert_matches;
use std::io::Read as _;
use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::audio::{
    AudioCall, AudioError, AudioOptions, Interruption, Sound, Tick, VoiceApplication, Wideband,
    sweep_file,
};
use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::ua::{UaMessage, UaMethod};
use serde_json::json;

use crate::media::{MAX_GAP, Rig, SECOND, one_node};
use crate::until;

/// The keys of the trunks of both phones.
const TRUNKS: [&str; 2] = ["tenant = \"caller\""; 2];
const ECHO: &str = r#"<Connect><Stream url="AGENT"/></Connect>"#;
const WAIT: &str = r#"<Pause length="60"/>"#;

fn recording() -> AudioOptions {
    AudioOptions { records: true, ..AudioOptions::default() }
}

/// Calls a document of the application, and waits for the answer.
async fn call(rig: &Rig, app: &VoiceApplication, name: &str, options: AudioOptions) -> AudioCall {
    let call = rig.phones[0].dial(&app.number(name), rig.cluster.sip(1), options).unwrap();
    call.established().await.unwrap();
    call
}

fn stream_with(behavior: &str) -> String {
    let parameter = format!(r#"<Parameter name="behavior" value="{behavior}"/>"#);
    format!(r#"<Connect><Stream url="AGENT">{parameter}</Stream></Connect>"#)
}

/// Waits for a packet of silence from `since` on, and returns its tick.
async fn silence(call: &AudioCall, since: Tick) -> Tick {
    call.stream.sound("silence", since, |sound| !sound.is_loud).await.unwrap().tick
}

/// Waits until the prompt has gone on for 1.5 s after a fault, and checks how it resumed.
async fn assert_resumes(call: &AudioCall, from: Duration, fault: &str) {
    call.stream.reaches(from + Duration::from_millis(1_500)).await.unwrap();
    let interruption = Interruption::of(&call.stream.recording(0));
    eprintln!("{fault} during a prompt: {interruption:?}");
    assert!(interruption.keeps_the_promise() && interruption.gap <= MAX_GAP, "{interruption:?}");
}

async fn restart_node_1(rig: &mut Rig) {
    rig.cluster.restart(1).unwrap();
    rig.cluster.wait_healthy(Duration::from_secs(30)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_menu_and_an_agent_continue_when_their_node_is_killed() {
    let menu = r#"<Gather numDigits="2" timeout="60" action="agent">
        <Play loop="0">sweep.wav</Play></Gather>"#;
    let app = VoiceApplication::start(&[("menu", menu), ("agent", ECHO)]).await.unwrap();
    let mut rig = Rig::start(&ClusterOptions::default(), &TRUNKS, &app.config()).await;
    let call = call(&rig, &app, "menu", recording()).await;
    let stream = &call.stream;

    // A prompt that started again would repeat more than 2 s.
    let position = stream.reaches(Duration::from_millis(2_500)).await.unwrap();
    rig.cluster.kill(1).unwrap();
    assert_resumes(&call, position, "node killed").await;
    restart_node_1(&mut rig).await;

    stream.sound("the prompt", rig.clock.now() + SECOND / 2, |sound| sound.is_loud).await.unwrap();
    stream.send_digit(4);
    let stopped = silence(&call, rig.clock.now()).await;
    silence(&call, stopped + SECOND).await;
    rig.cluster.kill(1).unwrap();
    silence(&call, rig.clock.now() + SECOND / 2).await;
    assert!(stream.recording(stopped + SECOND / 2).iter().all(|sound| !sound.is_loud));
    stream.send_digit(2);
    let chosen = app.request("agent").await.unwrap();
    assert_eq!(chosen["Digits"], "42");

    let start = app.message("start").await.unwrap();
    assert_eq!(start["start"]["callSid"], chosen["CallSid"]);
    let owner = rig.cluster.admin(2).calls().await.unwrap()[0].owner;
    rig.cluster.restart(1).unwrap();
    until("node 1 is ready without its slots", async || rig.cluster.admin(1).ready().await).await;
    let since = rig.clock.now() + SECOND;
    stream.receives(stream, since).await.unwrap();
    let calls = rig.cluster.admin(1).calls().await.unwrap();
    assert_eq!(calls[0].owner, owner, "the failback has moved the stream");
    rig.cluster.kill(owner.unwrap()).unwrap();
    let again = app.message("start").await.unwrap();
    stream.receives(stream, rig.clock.now() + SECOND / 2).await.unwrap();
    let gap = stream.longest_gap(stream, since);
    println!("node killed during a stream: a gap of {gap:?}");
    assert!(gap <= MAX_GAP, "{gap:?}");
    assert_eq!(again["start"], start["start"]);
    call.hang_up().await.unwrap();
    rig.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_agent_is_replaced_and_a_drain_waits_for_the_stream() {
    let app = VoiceApplication::start(&[("agent", &stream_with("stall"))]).await.unwrap();
    let rig = Rig::start(&ClusterOptions::default(), &TRUNKS, &app.config()).await;
    let call = call(&rig, &app, "agent", recording()).await;
    let stream = &call.stream;
    let start = app.message("start").await.unwrap();
    let admin = rig.cluster.admin(1);
    admin.fetch(api::drain_node(1)).await.unwrap();
    let failures =
        async || admin.metrics().await.unwrap().sum("holdline_audio_failures_total", &[]);
    until("the agent is given up", async || failures().await > 0.0).await;
    assert_eq!(app.message("start").await.unwrap()["start"], start["start"]);
    stream.receives(stream, rig.clock.now() + 2 * SECOND).await.unwrap();

    let node = async || admin.health().await.unwrap().members.remove(0);
    let waiting = node().await;
    assert!(waiting.slots_owned > 0, "{waiting:?}");
    assert_matches!(&waiting.legs_at_address[..], [leg] if leg.reason == api::StayingReason::Stream);
    call.hang_up().await.unwrap();
    until("the drain has finished", async || node().await.slots_owned == 0).await;
    rig.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_play_speak_gather_and_stream() {
    let gather = r#"<Gather action="chosen"><Play>prompt:sweep</Play></Gather>"#;
    let listen = stream_with("listen");
    let documents = [
        ("gather", gather),
        ("chosen", WAIT),
        ("say", "<Say>Hello, and goodbye.</Say>"),
        ("listen", &listen),
    ];
    let app = VoiceApplication::start(&documents).await.unwrap();
    let mut rig = Rig::start(&one_node(), &TRUNKS, &app.config()).await;
    let file = rig.cluster.dir().join("sweep.wav");
    std::fs::write(&file, sweep_file()).unwrap();
    let added = rig.cluster.operator(&["prompt", "add", "sweep"]).arg(file).output().unwrap();
    assert!(added.status.success(), "{added:?}");

    digits_arrive_in_three_ways_and_stop_the_prompt(&rig, &app).await;
    speech_is_played_to_its_end(&rig, &app).await;
    an_agent_marks_clears_and_receives_digits(&rig, &app).await;

    let call = call(&rig, &app, "gather", recording()).await;
    let position = call.stream.reaches(Duration::from_millis(2_500)).await.unwrap();
    rig.cluster.node(1).unwrap().kill_audio_workers().unwrap();
    assert_resumes(&call, position, "audio worker killed").await;
    rig.cluster.pass().unwrap();
}

async fn digits_arrive_in_three_ways_and_stop_the_prompt(rig: &Rig, app: &VoiceApplication) {
    for way in ["event", "info", "tone"] {
        let options = AudioOptions { lacks_events: way != "event", ..recording() };
        let call = call(rig, app, "gather", options).await;
        call.stream.reaches(Duration::from_millis(200)).await.unwrap();
        let began = rig.clock.now();
        for (symbol, event) in [('7', 7), ('7', 7), ('*', 10), ('#', 11)] {
            match way {
                "event" => call.stream.send_digit(event),
                "info" => call.send_info(symbol).await.unwrap(),
                _ => call.stream.send_tones(symbol),
            }
            let stopped = silence(&call, rig.clock.now() + SECOND / 5).await;
            assert!(stopped < began + 5 * SECOND, "{way}: the prompt went on");
        }
        assert_eq!(app.request("chosen").await.unwrap()["Digits"], "77*", "{way}");
        call.hang_up().await.unwrap();
    }
}

async fn speech_is_played_to_its_end(rig: &Rig, app: &VoiceApplication) {
    let call = call(rig, app, "say", recording()).await;
    call.request_received(UaMethod::Bye).await.unwrap();
    let sounds = call.stream.recording(0);
    assert!(sounds.iter().filter(|sound| sound.is_loud).count() > 30, "{sounds:?}");
    assert!(!sounds.last().unwrap().is_loud, "the last word was cut off");
}

async fn an_agent_marks_clears_and_receives_digits(rig: &Rig, app: &VoiceApplication) {
    let call = call(rig, app, "listen", recording()).await;
    let start = app.message("start").await.unwrap();
    let sid = start["start"]["callSid"].as_str().unwrap();
    let shown = rig.cluster.operator(&["call", "show", sid]).output().unwrap();
    assert!(String::from_utf8_lossy(&shown.stdout).contains("unnamed: bidirectional"), "{shown:?}");
    let loud = |since| call.stream.recording(since).iter().filter(|sound| sound.is_loud).count();
    let mark = |name: &str| json!({"event": "mark", "mark": {"name": name}});
    app.send(VoiceApplication::media(600));
    app.send(mark("played"));
    assert_eq!(app.message("mark").await.unwrap()["mark"]["name"], "played");
    assert!(loud(0) >= 20, "the mark returned before its audio");
    let since = silence(&call, rig.clock.now()).await;
    assert_eq!(loud(0), 30);

    app.send(VoiceApplication::media(10_000));
    app.send(mark("cleared"));
    call.stream.sound("the agent", since, |sound| sound.is_loud).await.unwrap();
    app.send(json!({"event": "clear"}));
    assert_eq!(app.message("mark").await.unwrap()["mark"]["name"], "cleared");
    silence(&call, rig.clock.now()).await;
    assert!(loud(since) < 100, "{} packets were played", loud(since));

    call.stream.send_digit(5);
    assert_eq!(app.message("dtmf").await.unwrap()["dtmf"]["digit"], "5");
    call.send_info('#').await.unwrap();
    assert_eq!(app.message("dtmf").await.unwrap()["dtmf"]["digit"], "#");
    call.hang_up().await.unwrap();
    app.message("stop").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_shows_in_the_trace_and_delays_no_other_call() {
    let cases = [
        ("missing", "<Play>missing.wav</Play>".to_owned(), "404"),
        ("huge", "<Play>huge.wav</Play>".to_owned(), "larger than"),
        ("corrupt", "<Play>corrupt.wav</Play>".to_owned(), "no valid \"fmt\" chunk"),
        ("speech", "<Say>Hello.</Say>".to_owned(), "to speech failed"),
        ("flood", stream_with("flood"), "of audio ahead"),
    ];
    let verbs = cases.each_ref().map(|(_, verb, _)| format!("{verb}<Redirect>next</Redirect>"));
    let mut documents = vec![("echo", ECHO), ("next", "<Hangup/>")];
    documents.extend(cases.iter().zip(&verbs).map(|(case, verbs)| (case.0, verbs.as_str())));
    let app = VoiceApplication::start(&documents).await.unwrap();
    app.serve("huge.wav", vec![0; 40 << 20]);
    app.serve("corrupt.wav", b"RIFF\xff\xff\xff\xffWAVEfmt \x02\0\0\0\x01\0".to_vec());
    let more_per_node = format!("[speech]\nurl = \"{}\"\ntimeout_ms = 1000\n", app.url("slow"));
    let options = ClusterOptions { more_per_node, ..one_node() };
    let rig = Rig::start(&options, &TRUNKS, &app.config()).await;
    let other = call(&rig, &app, "echo", recording()).await;
    other.stream.receives(&other.stream, 0).await.unwrap();
    let since = rig.clock.now();

    let admin = rig.cluster.admin(1);
    let check = async |name: &str, cause: &str| {
        let call = call(&rig, &app, name, recording()).await;
        let is_bye = |message: &UaMessage| message.cseq().1 == UaMethod::Bye;
        until(&format!("the end of {name}"), async || call.received().iter().any(is_bye)).await;
        app.request("next").await.unwrap();
        until(&format!("{cause:?} in the trace of {name}"), async || {
            let calls = admin.fetch(api::list_traces(&Default::default())).await.unwrap().items;
            let number = app.number(name);
            let Some(call) = calls.iter().find(|call| call.to.contains(&number)) else {
                return false;
            };
            let trace = admin.fetch(api::show_trace(&call.id)).await.unwrap();
            trace.rows.iter().any(|row| row.text.contains(cause))
        })
        .await;
    };
    futures::future::join_all(cases.iter().map(|(name, _, cause)| check(name, cause))).await;

    other.stream.receives(&other.stream, rig.clock.now()).await.unwrap();
    assert_eq!(other.stream.longest_gap(&other.stream, since), Duration::ZERO);
    let sounds = other.stream.recording(since);
    let ticks: Vec<Tick> =
        sounds.iter().filter(|sound| sound.is_loud).map(|sound| sound.tick).collect();
    let pause = ticks.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
    assert!(pause <= SECOND / 2, "the other call paused for {pause} packets");
    rig.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_carrier_announces_plays_music_on_hold_and_transcodes() {
    let app = VoiceApplication::start(&[]).await.unwrap();
    let announcements = format!(
        "[announcements]\nunknown_number = \"tone:beep\"\nhold_music = \"{}\"\n",
        app.url("sweep.wav")
    );
    let trunks = [TRUNKS[0], TRUNKS[1], "codecs = [\"G722\"]", "codecs = [\"OPUS\"]"];
    let rig = Rig::start(&one_node(), &trunks, &(app.config() + &announcements)).await;
    let is_1_khz = |sound: &Sound| sound.hz.is_some_and(|hz| (hz - 1_000.0).abs() < 20.0);

    let rejected = rig.phones[0].dial("55501", rig.cluster.sip(1), recording()).unwrap();
    let result = rejected.established().await;
    assert_matches!(result, Err(AudioError::Rejected(404)));
    assert!(rejected.received().iter().any(|message| message.status() == Some(183)));
    assert!(rejected.stream.recording(0).into_iter().filter(is_1_khz).count() >= 12);

    let call = rig.relayed(0, 1, [recording(), recording()]).await;
    call.callee.offer("inactive").await.unwrap();
    call.caller.stream.reaches(Duration::from_millis(2_500)).await.unwrap();
    call.callee.hold(false).await.unwrap();
    call.audio_from(rig.clock.now() + SECOND / 5).await.unwrap();
    call.hang_up().await.unwrap();

    // The callee returns what it receives, so the caller's tone is transcoded in both directions.
    for (phone, codec) in [(2, Wideband::G722), (3, Wideband::Opus)] {
        let echo = AudioOptions { echoes: Some(codec), ..AudioOptions::default() };
        let call = rig.call(0, phone, [recording(), echo]).await;
        let stream = &call.caller.stream;
        stream.send_sines(&[1_000.0], SECOND);
        until("the echo", async || stream.recording(0).into_iter().filter(is_1_khz).count() >= 30)
            .await;
        assert_eq!(stream.packets(stream), 0, "{codec:?}: the payload was not converted");
        call.hang_up().await.unwrap();
    }
    rig.cluster.pass().unwrap();
}

/// Waits until the only recording meets a condition, and returns it.
async fn recording_that(
    rig: &Rig,
    what: &str,
    holds: fn(&api::RecordingView) -> bool,
) -> api::RecordingView {
    let mut found = Vec::new();
    until(what, async || {
        let request = api::list_recordings(&api::RecordingQuery::default());
        found = rig.cluster.admin(2).fetch(request).await.map_or(Vec::new(), |page| page.items);
        found.iter().any(holds)
    })
    .await;
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recording_has_both_parties_before_and_after_its_node_is_killed() {
    const TONES_HZ: [f64; 2] = [500.0, 1_000.0];
    let policy = "[recording]\nmode = \"on\"\nchannels = \"dual\"\n";
    let mut rig = Rig::start(&ClusterOptions::default(), &TRUNKS, policy).await;
    let call = rig.relayed(0, 1, [recording(), recording()]).await;
    call.caller.stream.hold_sine(TONES_HZ[0], 3_000);
    call.callee.stream.hold_sine(TONES_HZ[1], 3_000);
    let id = recording_that(&rig, "stored audio", |view| view.duration_ms >= 1_000).await.id;
    until("two copies", async || holders(&mut rig, &id).len() == 2).await;

    rig.cluster.kill(1).unwrap();
    let stream = &call.callee.stream;
    let resumed = stream.sound("the caller", rig.clock.now() + SECOND / 2, |sound| sound.is_loud);
    let later = resumed.await.unwrap().tick + SECOND;
    stream.sound("the caller", later, |sound| sound.is_loud).await.unwrap();
    call.hang_up().await.unwrap();
    let is_completed = |view: &api::RecordingView| view.status == api::RecordingState::Completed;
    let view = recording_that(&rig, "the completion", is_completed).await;
    let lost_ms: u64 = view.gaps.iter().map(|gap| gap.duration_ms).sum();
    assert!((1..=5_000).contains(&lost_ms), "{view:?}");

    // Node 1, which has written the first part, is still down.
    let file = download(&rig, &view.id).await;
    restart_node_1(&mut rig).await;
    // After the header, each millisecond has 8 samples of 2 bytes for each of the 2 channels.
    let samples = &file[file.len() - 32 * usize::try_from(view.duration_ms).unwrap()..];
    let gap = view.gaps.iter().max_by_key(|gap| gap.duration_ms).unwrap();
    let (before, after) = samples.split_at(32 * usize::try_from(gap.offset_ms).unwrap());
    for part in [before, after] {
        for (channel, hz) in TONES_HZ.into_iter().enumerate() {
            let is_tone = |frame: &[u8]| {
                let signs: Vec<_> =
                    frame.chunks(4).map(|both| both[2 * channel + 1] >> 7).collect();
                let crossings = signs.windows(2).filter(|pair| pair[0] != pair[1]).count();
                (25.0 * f64::from(u32::try_from(crossings).unwrap()) - hz).abs() <= 50.0
            };
            let frames =
                part.as_chunks::<{ 32 * 20 }>().0.iter().filter(|frame| is_tone(*frame)).count();
            assert!(frames >= 10, "channel {channel} has {frames} frames of {hz} Hz: {view:?}");
        }
    }
    rig.cluster.pass().unwrap();
}

async fn download(rig: &Rig, id: &str) -> Vec<u8> {
    let mut audio = rig.cluster.admin(2).stream(api::get_recording_audio(id)).await.unwrap();
    let mut file = Vec::new();
    tokio::task::block_in_place(|| audio.body.read_to_end(&mut file)).unwrap();
    file
}

/// Returns the nodes whose directory has all the audio of a recording that any has.
fn holders(rig: &mut Rig, id: &str) -> Vec<u64> {
    let bytes = [1, 2, 3].map(|node| {
        let root = rig.cluster.node(node).unwrap().data_dir.join("recordings");
        let spread = std::fs::read_dir(root).into_iter().flatten().flatten();
        let runs = spread.filter_map(|entry| std::fs::read_dir(entry.path().join(id)).ok());
        runs.flatten().map(|run| run.unwrap().metadata().unwrap().len()).sum::<u64>()
    });
    let most = bytes.into_iter().max().filter(|most| *most > 0);
    (1..).zip(bytes).filter(|(_, bytes)| Some(*bytes) == most).map(|(node, _)| node).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recording_outlives_each_of_its_disks_and_its_last_copy_is_not_removed() {
    let mut rig =
        Rig::start(&ClusterOptions::default(), &TRUNKS, "[recording]\nmode = \"on\"\n").await;
    let call = rig.relayed(0, 1, [recording(), recording()]).await;
    call.caller.stream.hold_sine(500.0, 3_000);
    recording_that(&rig, "stored audio", |view| view.duration_ms >= 3_000).await;
    call.hang_up().await.unwrap();
    let is_completed = |view: &api::RecordingView| view.status == api::RecordingState::Completed;
    let id = recording_that(&rig, "the completion", is_completed).await.id;
    let file = download(&rig, &id).await;
    let original = holders(&mut rig, &id);
    assert_eq!(original.len(), 2, "{original:?}");

    for node in original {
        rig.cluster.wipe(node).unwrap();
        rig.cluster.restart(node).unwrap();
        rig.cluster.wait_healthy(Duration::from_secs(60)).await.unwrap();
        until("two copies", async || holders(&mut rig, &id).len() == 2).await;
    }
    assert_eq!(download(&rig, &id).await, file);

    let [unmounted, last] = holders(&mut rig, &id)[..] else { panic!("not two copies") };
    let root = rig.cluster.node(unmounted).unwrap().data_dir.join("recordings");
    std::fs::rename(&root, root.with_extension("gone")).unwrap();
    rig.cluster.kill(last).unwrap();
    rig.cluster.leader().await.unwrap();
    let removal = rig.cluster.admin(unmounted).remove_member(last).await;
    assert_matches!(removal, Err(api::ClientError::Rejected(problem))
        if problem.detail.contains("the only copy of 1 recording"));
    rig.cluster.restart(last).unwrap();
    rig.cluster.wait_healthy(Duration::from_secs(60)).await.unwrap();
    until("two copies", async || holders(&mut rig, &id).len() == 2).await;

    // The removal of a running node copies what only it has.
    let kept = holders(&mut rig, &id).into_iter().find(|node| *node != 2).unwrap();
    for node in (1..=3).filter(|node| *node != kept) {
        let root = rig.cluster.node(node).unwrap().data_dir.join("recordings");
        _ = std::fs::remove_dir_all(root);
    }
    rig.cluster.admin(2).remove_member(kept).await.unwrap();
    rig.cluster.node(kept).unwrap().wait_exit(Duration::from_secs(30)).await.unwrap();
    rig.cluster.forget(kept);
    assert_eq!(download(&rig, &id).await, file);
    rig.cluster.pass().unwrap();
}

/// Lets each participant speak in turn, and checks that only the others hear it.
async fn speak_in_turn(rig: &Rig, calls: &[AudioCall]) {
    for (speaker, hz) in calls.iter().zip([500.0, 1_000.0, 1_500.0]) {
        let is_it = |sound: &Sound| sound.hz.is_some_and(|heard| (heard - hz).abs() < 30.0);
        let since = rig.clock.now();
        speaker.stream.hold_sine(hz, 3_000);
        speaker.stream.mute(false);
        for other in calls.iter().filter(|other| !std::ptr::eq(*other, speaker)) {
            other.stream.sound("the speaker", since + SECOND / 4, is_it).await.unwrap();
        }
        speaker.stream.mute(true);
        assert!(!speaker.stream.recording(0).iter().any(is_it), "{hz} Hz returned to its speaker");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conference_continues_when_its_mixer_is_killed() {
    let room = r#"<Dial><Conference beep="false" waitUrl="">room</Conference></Dial>"#;
    let app = VoiceApplication::start(&[("room", room)]).await.unwrap();
    let mut rig = Rig::start(&ClusterOptions::default(), &TRUNKS, &app.config()).await;
    let mut calls = Vec::new();
    for node in 1..=3 {
        let options = AudioOptions { muted: true, ..recording() };
        let call = rig.phones[0].dial(&app.number("room"), rig.cluster.sip(node), options).unwrap();
        call.established().await.unwrap();
        calls.push(call);
    }
    speak_in_turn(&rig, &calls).await;

    let request = api::list_conferences(&api::ConferenceQuery::default());
    let conferences = rig.cluster.admin(2).fetch(request).await.unwrap().items;
    assert_eq!(conferences[0].participants.len(), 3, "{conferences:?}");
    let killed = rig.clock.now();
    rig.cluster.kill(conferences[0].mixer.unwrap()).unwrap();
    calls[1].stream.mute(false);
    let is_loud = |sound: &Sound| sound.is_loud;
    let resumed = calls[0].stream.sound("the mix", killed + SECOND / 2, is_loud).await.unwrap();
    let gap = Duration::from_millis(20) * (resumed.tick - killed);
    assert!(gap <= MAX_GAP, "{gap:?}");
    calls[1].stream.mute(true);
    speak_in_turn(&rig, &calls).await;
    for call in &calls {
        call.hang_up().await.unwrap();
    }
    rig.cluster.pass().unwrap();
}
