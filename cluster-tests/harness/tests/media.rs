//! Calls with real RTP through the media relay. The limits on gaps are loose, because other tests
//! run at the same time. `jepsen/tests/audio.rs` checks the exact ones.

use std::assert_matches;
use std::net::SocketAddr;
use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::audio::{
    AudioClock, AudioError, AudioOptions, AudioPhone, AudioStream, Conversation, G711, Tick,
    trunk_config,
};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, GOSSIP_PORT, SIP_PORT};
use holdline_cluster_tests::ua::UaMethod;
use holdline_model::EndReason;

use crate::backup::{holdline, secret, stdout};
use crate::encryption::{fill_log, rewrite, wait_logged, with};
use crate::until;

const LIMIT: Duration = Duration::from_secs(30);
pub(crate) const MAX_GAP: Duration = Duration::from_secs(3);
pub(crate) const SECOND: Tick = 50;
const RELAY: &str = "media = \"relay\"";

/// A cluster with phones. Phone N is the trunk for the numbers that start with 30 + N.
pub(crate) struct Rig {
    pub(crate) cluster: Cluster,
    pub(crate) clock: AudioClock,
    pub(crate) phones: Vec<AudioPhone>,
}

impl Rig {
    /// Starts one phone for each item of `trunks`, which holds the keys of its trunk.
    pub(crate) async fn start(options: &ClusterOptions, trunks: &[&str], more: &str) -> Self {
        let mut cluster = Cluster::prepare(options).unwrap();
        let clock = AudioClock::start().unwrap();
        let mut config = more.to_owned();
        let mut phones = Vec::new();
        for (keys, place) in trunks.iter().zip(0..) {
            let address = cluster.site().address(130 + place, SIP_PORT);
            config += &trunk_config(&format!("3{place}"), address, keys);
            phones.push(AudioPhone::bind(&clock, address).unwrap());
        }
        cluster.seed(&config).unwrap();
        cluster.start_all().await.unwrap();
        Self { cluster, clock, phones }
    }

    /// Establishes a call through node 1.
    pub(crate) async fn call(
        &self,
        from: usize,
        to: usize,
        options: [AudioOptions; 2],
    ) -> Conversation {
        let [caller, callee] = options;
        let caller = self.phones[from].dial(&format!("3{to}001"), self.cluster.sip(1), caller);
        Conversation::answer(caller.unwrap(), &self.phones[to], callee).await.unwrap()
    }

    /// Establishes a call through node 1, and checks that its audio is relayed in both directions.
    pub(crate) async fn relayed(
        &self,
        from: usize,
        to: usize,
        options: [AudioOptions; 2],
    ) -> Conversation {
        let call = self.call(from, to, options).await;
        call.two_way_audio().await.unwrap();
        self.assert_relayed(&call);
        call
    }

    /// Checks that a call from phone 0 through node 1 is rejected with 503.
    async fn assert_unavailable(&self) {
        let caller = self.phones[0].dial("31001", self.cluster.sip(1), muted()).unwrap();
        let result = caller.established().await;
        assert_matches!(result, Err(AudioError::Rejected(503)));
    }

    async fn has_alarm(&self, kind: &str) -> bool {
        let alarms: api::PageView<api::AlarmView> =
            self.cluster.admin(1).fetch(api::list_alarms().reading()).await.unwrap();
        alarms.items.iter().any(|alarm| alarm.kind == kind)
    }

    fn assert_relayed(&self, call: &Conversation) {
        let relay = self.cluster.sip(1).ip();
        for (end, other) in [(&call.caller, &call.callee), (&call.callee, &call.caller)] {
            let sdp = end.remote_sdp();
            assert_eq!(end.remote().map(|address| address.ip()), Some(relay), "{sdp}");
            assert!(!sdp.contains(&other.stream.local().ip().to_string()), "{sdp}");
            assert_eq!(end.stream.sources(), [relay]);
        }
        assert_eq!(call.foreign_packets(), 0);
    }
}

pub(crate) fn one_node() -> ClusterOptions {
    ClusterOptions { nodes: 1, ..ClusterOptions::default() }
}

fn plain() -> AudioOptions {
    AudioOptions::default()
}

fn muted() -> AudioOptions {
    AudioOptions { muted: true, ..plain() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audio_follows_the_policy_and_the_signaling() {
    let info = "media = \"relay\"\ndtmf = \"info\"\ncodecs = [\"PCMU\"]";
    let trunks = ["", "", "media = \"relay\"\nrefer = \"handle\"", info];
    let failover = "[[route]]\nprefix = \"4\"\ntrunks = [\"phone-30\", \"phone-31\"]\n";
    let rig = Rig::start(&one_node(), &trunks, failover).await;
    auto_relays_only_behind_nat(&rig).await;
    hold_and_resume(&rig).await;
    rig.relayed(0, 2, [AudioOptions { late_offer: true, ..plain() }, plain()]).await;
    codecs_and_digits_are_converted(&rig).await;
    early_media_from_two_trunks(&rig).await;
    transfer(&rig).await;
    the_source_of_a_silent_leg_is_logged(&rig).await;
    rig.cluster.pass().unwrap();
}

async fn the_source_of_a_silent_leg_is_logged(rig: &Rig) {
    let call = rig.call(0, 2, [plain(), muted()]).await;
    let address = SocketAddr::new(rig.cluster.site().unknown_source().ip(), 0);
    let media_host = AudioStream::bind(&rig.clock, address, G711::Pcmu).unwrap();
    media_host.send_to(call.callee.remote());
    let fields = format!("leg=b0 source={}", media_host.local());
    wait_logged(&rig.cluster.dir().join("node-1.log"), &fields).await;
}

async fn auto_relays_only_behind_nat(rig: &Rig) {
    let direct = rig.call(0, 1, [plain(), plain()]).await;
    direct.two_way_audio().await.unwrap();
    assert_eq!(direct.callee.remote_sdp(), direct.caller.local_sdp());
    assert_eq!(direct.caller.remote_sdp(), direct.callee.local_sdp());

    let advertised = Some(SocketAddr::from(([192, 168, 1, 50], 4000)));
    let behind_nat = rig.relayed(0, 1, [AudioOptions { advertised, ..plain() }, plain()]).await;
    assert!(!behind_nat.callee.remote_sdp().contains("192.168.1.50"));
}

async fn hold_and_resume(rig: &Rig) {
    let call = rig.relayed(0, 2, [plain(), plain()]).await;
    for (holder, held) in [(&call.caller, &call.callee), (&call.callee, &call.caller)] {
        holder.hold(true).await.unwrap();
        assert!(held.remote_sdp().contains("a=sendonly"), "{}", held.remote_sdp());
        assert!(holder.remote_sdp().contains("a=recvonly"), "{}", holder.remote_sdp());
        held.stream.receives(&holder.stream, rig.clock.now() + SECOND / 5).await.unwrap();
        holder.hold(false).await.unwrap();
        call.audio_from(rig.clock.now() + SECOND / 5).await.unwrap();
    }
    rig.assert_relayed(&call);
}

async fn codecs_and_digits_are_converted(rig: &Rig) {
    let call = rig.relayed(0, 3, [AudioOptions { codec: G711::Pcma, ..plain() }, plain()]).await;
    call.caller.stream.send_digit(5);
    let info = call.callee.request_received(UaMethod::Info).await.unwrap();
    assert!(String::from_utf8_lossy(&info.body).contains("Signal=5"), "{info:?}");
    call.callee.send_info('#').await.unwrap();
    assert_eq!(call.caller.stream.digits(1).await.unwrap(), [11]);
    call.two_way_audio().await.unwrap();
    let infos = call.callee.received().into_iter().filter(|message| message.status().is_none());
    assert_eq!(infos.filter(|request| request.cseq().1 == UaMethod::Info).count(), 1);
    assert_eq!(call.callee.stream.digits(0).await.unwrap(), [0_u8; 0]);
}

async fn early_media_from_two_trunks(rig: &Rig) {
    let caller = rig.phones[2].dial("4001", rig.cluster.sip(1), plain()).unwrap();
    let first = rig.phones[0].incoming(plain()).await.unwrap();
    first.respond(183);
    caller.stream.receives(&first.stream, 0).await.unwrap();
    // The first trunk keeps sending after its failure.
    first.respond(503);
    let callee = rig.phones[1].incoming(plain()).await.unwrap();
    callee.respond(183);
    caller.stream.receives(&callee.stream, 0).await.unwrap();
    let from_first = caller.stream.packets(&first.stream);
    callee.respond(200);
    caller.established().await.unwrap();
    let call = Conversation { caller, callee };
    call.audio_from(rig.clock.now() + SECOND / 5).await.unwrap();
    assert_eq!(call.caller.stream.packets(&first.stream), from_first);
    assert_eq!(call.caller.stream.sources(), [rig.cluster.sip(1).ip()]);
}

async fn transfer(rig: &Rig) {
    let Conversation { caller, callee: transferor } = rig.relayed(2, 0, [plain(), plain()]).await;
    transferor.refer(&format!("sip:31002@{}", rig.cluster.sip(1))).await.unwrap();
    let call = Conversation::answer(caller, &rig.phones[1], plain()).await.unwrap();
    transferor.request_received(UaMethod::Bye).await.unwrap();
    call.two_way_audio().await.unwrap();
    assert_eq!(call.callee.stream.sources(), [rig.cluster.sip(1).ip()]);
    assert_eq!(call.callee.stream.foreign_packets(&call.caller.stream), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_contained() {
    let more_per_node = "[media]\nports = \"20000-20063\"\n".into();
    let options = ClusterOptions { more_per_node, ..one_node() };
    let [second, third] =
        ["caller", "callee"].map(|tenant| format!("{RELAY}\ntenant = '{tenant}'"));
    let trunks = [RELAY, "", "", &second, &third];
    let rig = Rig::start(&options, &trunks, "[alarms]\nraise_after_ms = 200\n").await;
    a_third_party_neither_redirects_nor_injects(&rig).await;
    sdp_cannot_aim_the_relay_at_loopback(&rig).await;
    unparsable_sdp_passes_only_without_the_relay(&rig).await;
    ports_run_out_and_are_reused(&rig).await;
    rig.cluster.pass().unwrap();
}

async fn a_third_party_neither_redirects_nor_injects(rig: &Rig) {
    // The third party sends first, while no address is latched.
    let call = rig.call(0, 1, [muted(), muted()]).await;
    let intruders = [&call.caller, &call.callee].map(|end| {
        let intruder =
            AudioStream::bind(&rig.clock, rig.cluster.site().address(120, 0), G711::Pcmu);
        intruder.inspect(|stream| stream.send_to(end.remote())).unwrap()
    });
    let began = rig.clock.now();
    until("the third party has sent packets", async || rig.clock.now() > began + SECOND / 2).await;
    call.caller.stream.mute(false);
    call.callee.stream.mute(false);
    call.audio_from(rig.clock.now() + SECOND / 2).await.unwrap();
    rig.assert_relayed(&call);
    assert!(intruders.iter().all(|intruder| intruder.sources().is_empty()));
    call.hang_up().await.unwrap();
}

async fn sdp_cannot_aim_the_relay_at_loopback(rig: &Rig) {
    let victim = AudioStream::bind(&rig.clock, rig.cluster.site().address(121, 0), G711::Pcmu);
    let victim = victim.unwrap();
    aim_at(rig, &victim).await.hang_up().await.unwrap();
    assert!(victim.sources().is_empty());
}

/// Places a call whose SDP names `victim`, and lets the callee send for a while.
async fn aim_at(rig: &Rig, victim: &AudioStream) -> Conversation {
    let options = AudioOptions { advertised: Some(victim.local()), ..muted() };
    let call = rig.call(0, 1, [options, plain()]).await;
    let began = rig.clock.now();
    until("the callee has sent packets", async || rig.clock.now() > began + SECOND).await;
    call
}

async fn unparsable_sdp_passes_only_without_the_relay(rig: &Rig) {
    let garbage = AudioOptions { body: Some("v=0\r\nm=audio banana\r\n"), ..plain() };
    let rejected = rig.phones[0].dial("31001", rig.cluster.sip(1), garbage.clone()).unwrap();
    let result = rejected.established().await;
    assert_matches!(result, Err(AudioError::Rejected(488)));
    let passed = rig.call(2, 1, [garbage, muted()]).await;
    assert_eq!(passed.callee.remote_sdp(), passed.caller.local_sdp());
}

async fn ports_run_out_and_are_reused(rig: &Rig) {
    // Each call takes four of the 64 ports, and an eighth of them is the reserve.
    // A tenant gets two thirds of what the others leave.
    for _ in 0..2 {
        let mut active = Vec::new();
        for (phone, capacity) in [(0, 9), (3, 12), (4, 14)] {
            while active.len() < capacity {
                active.push(rig.call(phone, 1, [muted(), muted()]).await);
            }
            let further = rig.phones[phone].dial("31001", rig.cluster.sip(1), plain()).unwrap();
            assert_matches!(further.established().await, Err(AudioError::Rejected(503)));
        }
        until("the alarm is raised", async || rig.has_alarm("media_ports_exhausted").await).await;
        futures::future::try_join_all(active.iter().map(Conversation::hang_up)).await.unwrap();
    }
    rig.relayed(0, 1, [plain(), plain()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run with make chaos"]
async fn a_starved_relay_raises_an_alarm_and_gets_no_new_calls_until_it_recovers() {
    let alarms = "[alarms]\nraise_after_ms = 200\nclear_after_ms = 200\n";
    let rig = Rig::start(&ClusterOptions::default(), &[RELAY, "", ""], alarms).await;
    let call = rig.relayed(0, 1, [plain(), plain()]).await;
    let node = rig.cluster.nodes().next().unwrap();
    let workers = node.relay_pids();
    let while_starved = async {
        until("the alarm is raised", async || rig.has_alarm("media_overload").await).await;
        let health = rig.cluster.admin(2).health().await.unwrap();
        assert!(health.reasons.iter().any(|reason| reason.code == "media_overload"), "{health:?}");
        rig.assert_unavailable().await;
        rig.call(2, 1, [plain(), plain()]).await.two_way_audio().await.unwrap();
        let caller = rig.phones[0].dial("31001", rig.cluster.sip(2), plain()).unwrap();
        let elsewhere = Conversation::answer(caller, &rig.phones[1], plain()).await.unwrap();
        elsewhere.two_way_audio().await.unwrap();
        assert_eq!(elsewhere.caller.stream.sources(), [rig.cluster.sip(2).ip()]);
    };
    node.starve_relay(while_starved).await.unwrap();

    until("the alarm is cleared", async || !rig.has_alarm("media_overload").await).await;
    call.audio_from(rig.clock.now() + SECOND).await.unwrap();
    rig.relayed(0, 1, [plain(), plain()]).await;
    assert_eq!(node.relay_pids(), workers, "a slow relay must not be restarted");
    rig.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silence_ends_a_call_unless_it_is_on_hold_and_the_cdr_has_its_quality() {
    let rig = Rig::start(&one_node(), &[RELAY, ""], "[sip]\nmedia_timeout_s = 4\n").await;
    let held = rig.relayed(0, 1, [plain(), plain()]).await;
    held.caller.hold(true).await.unwrap();
    held.caller.stream.mute(true);

    let dialed = tokio::time::Instant::now();
    let silent = rig.relayed(0, 1, [plain(), plain()]).await;
    silent.audio_from(rig.clock.now() + 2 * SECOND).await.unwrap();
    silent.caller.stream.mute(true);
    silent.callee.stream.mute(true);
    let talked = dialed.elapsed();
    silent.caller.request_received(UaMethod::Bye).await.unwrap();
    silent.callee.request_received(UaMethod::Bye).await.unwrap();

    let cdrs = rig.cluster.wait_cdrs(1, LIMIT).await.unwrap();
    let [cdr] = &cdrs[..] else { panic!("the call on hold has ended too: {cdrs:#?}") };
    assert_eq!(cdr.end_reason, EndReason::MediaTimeout);
    let billed = Duration::from_millis(cdr.duration_ms);
    let expected = Duration::from_secs(5)..talked + Duration::from_secs(10);
    assert!(cdr.silent_ms >= Some(3_000), "{cdr:?}");
    assert!(expected.contains(&billed), "billed {billed:?} for {talked:?}");
    let media = cdr.media.as_ref().unwrap();
    assert!(media.caller_codec.is_some() && media.callee_codec.is_some(), "{media:?}");
    for leg in [&media.caller, &media.callee] {
        assert!(leg.packets >= u64::from(SECOND) && leg.mos >= Some(3.0), "{leg:?}");
    }

    held.caller.stream.mute(false);
    held.caller.hold(false).await.unwrap();
    held.two_way_audio().await.unwrap();
    rig.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audio_resumes_after_the_relay_and_then_its_node_are_killed() {
    let anywhere = "media = \"relay\"\nmedia_networks = [\"127.0.0.0/8\"]";
    let mut rig = Rig::start(&ClusterOptions::default(), &[anywhere, ""], "").await;
    let call = rig.relayed(0, 1, [plain(), plain()]).await;
    let addresses = [call.caller.remote(), call.callee.remote()];
    for is_node in [false, true] {
        let since = rig.clock.now();
        if is_node {
            rig.cluster.kill(1).unwrap();
        } else {
            rig.cluster.node(1).unwrap().kill_relay().unwrap();
        }
        call.audio_from(rig.clock.now() + SECOND).await.unwrap();
        let gaps = call.gaps(since);
        assert!(gaps.iter().all(|gap| *gap <= MAX_GAP), "{gaps:?} (node killed: {is_node})");
    }
    rig.assert_relayed(&call);
    assert_eq!([call.caller.remote(), call.callee.remote()], addresses);
    call.hang_up().await.unwrap();

    // The dead node's gossip port is free, so we can see what arrives there. Only the fact that it is
    // a port of the cluster protects it, as the port next to it shows.
    let at = |port| AudioStream::bind(&rig.clock, rig.cluster.site().node(1, port), G711::Pcmu);
    let gossip = at(GOSSIP_PORT).unwrap();
    let other = at(GOSSIP_PORT + 3).unwrap();
    let forbidden = aim_at(&rig, &gossip).await;
    let allowed = aim_at(&rig, &other).await;
    other.receives(&allowed.callee.stream, 0).await.unwrap();
    assert_eq!(gossip.packets(&forbidden.callee.stream), 0);
    rig.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run with make chaos"]
async fn a_reinvite_moves_the_audio_away_from_a_lost_address() {
    let options = ClusterOptions { address_scope: Some("node"), ..ClusterOptions::default() };
    let mut rig = Rig::start(&options, &[RELAY, ""], "").await;
    let call = rig.relayed(0, 1, [plain(), plain()]).await;
    let since = rig.clock.now();
    rig.cluster.kill(1).unwrap();
    call.audio_from(rig.clock.now() + SECOND).await.unwrap();
    println!("gaps after the loss of a fixed address: {:?}", call.gaps(since));
    for end in [&call.caller, &call.callee] {
        end.request_received(UaMethod::Invite).await.unwrap();
        let relay = end.remote().unwrap().ip();
        assert!([2, 3].map(|id| rig.cluster.sip(id).ip()).contains(&relay), "{relay}");
    }
    assert_eq!(call.foreign_packets(), 0);
    call.hang_up().await.unwrap();
    rig.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sdes_keys_reach_no_file_and_survive_a_key_rotation_and_a_restart() {
    const KEY: &str = "WVNfX19zZW1jdGwgKCkgewkyMjA7fQp9CnVubGVz";
    const SDP: &str = "v=0\r\no=- 1 1 IN IP4 203.0.113.5\r\ns=-\r\nc=IN IP4 203.0.113.5\r\nt=0 0\r\n\
        m=audio 4000 RTP/SAVP 0\r\n\
        a=crypto:1 AES_CM_128_HMAC_SHA1_80 inline:WVNfX19zZW1jdGwgKCkgewkyMjA7fQp9CnVubGVz\r\n";
    let raft = vec![("snapshot_threshold".into(), 40), ("trailing_logs".into(), 10)];
    let options = ClusterOptions { raft, ..ClusterOptions::default() };
    let direct = "media = \"direct\"";
    let mut rig = Rig::start(&options, &[direct, direct, RELAY, "srtp = \"required\""], "").await;
    let sdes = || AudioOptions { body: Some(SDP), ..muted() };
    let direct = rig.call(0, 1, [sdes(), sdes()]).await;
    let relayed = rig.call(2, 3, [sdes(), sdes()]).await;
    assert!(direct.callee.remote_sdp().contains(KEY) && direct.caller.remote_sdp() == SDP);
    assert!(!relayed.callee.remote_sdp().contains(KEY));

    let dir = rig.cluster.dir().to_owned();
    let assert_no_key = || assert_eq!(with(&dir, KEY).first(), None);
    rig.call(0, 1, [muted(), muted()]).await.hang_up().await.unwrap();
    assert!(!with(&dir, "phone-30").is_empty(), "the search must find plaintext");
    assert_no_key();
    fill_log(&rig.cluster).await;
    let backup = dir.join("cluster.hlb");
    let key = secret(&dir, "backup.key", &"07".repeat(32));
    let save = ["snapshot", "save", backup.to_str().unwrap(), "--key-file", &key];
    stdout(&holdline(&rig.cluster, &save));
    stdout(&holdline(&rig.cluster, &["key", "rotate", "--cluster"]));
    for id in 1..=3 {
        rig.cluster.kill(id).unwrap();
    }
    assert_no_key();

    let config = dir.join("node-1.toml");
    let [right, wrong] = ["5e", "6f"].map(|byte| byte.repeat(32));
    rewrite(&config, &right, &wrong);
    rig.cluster.restart(1).unwrap();
    wait_logged(&dir.join("node-1.log"), "was written with another cluster key").await;
    rig.cluster.kill(1).unwrap();
    rewrite(&config, &wrong, &right);

    rig.cluster.start_all().await.unwrap();
    direct.hang_up().await.unwrap();
    relayed.hang_up().await.unwrap();
    rig.cluster.pass().unwrap();
}
