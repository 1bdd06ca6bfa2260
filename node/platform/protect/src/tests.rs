//! Tests of the screen together with the ban task, without sockets.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_cluster::gossip::{GossipBroadcast, NodeTexts};
use holdline_guard::{BanError, BanScope, MeterRate, SourceLimitOptions};
use holdline_model::{Aor, CallId, CallIdentifiers, Cidr, Millis, SlotId, Transport};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;

const TRUNK: &str = "192.0.2.0/24";

fn config() -> ProtectionConfig {
    ProtectionConfig {
        logins: holdline_model::limit::LoginLimit::default(),
        source_limit: Some(SourceLimitOptions {
            packets: Some(MeterRate::new(1, 20)),
            transactions: Some(MeterRate::new(1, 5)),
            auth_failures: Some(MeterRate::new(1, 3)),
            exempt: Some(MeterRate::new(1, 50)),
            untracked: None,
            ban_after: Some(10),
            ..SourceLimitOptions::default()
        }),
        ban_for: Duration::from_secs(60),
        allow: vec![TRUNK.parse().unwrap()],
        emergencies: EmergencyRates {
            per_source: MeterRate::new(1, 3),
            per_tenant: MeterRate::new(1, 5),
        },
        overload: None,
    }
}

fn key() -> NonceKey {
    NonceKey::new([7; 32])
}

fn protection() -> (Arc<Protection>, mpsc::Receiver<BanEvent>) {
    Protection::new(NodeId(1), Clock::start(), config(), 1, key(), 7)
}

/// One user who is registered at one address.
#[derive(Debug)]
struct At(&'static str, &'static str);

impl emergency::RegisteredSources for At {
    fn tenant_at(&self, _now: Millis, user: &Aor, source: IpAddr) -> Option<Name> {
        let is_at = (user.as_str(), source.to_string().as_str()) == (self.0, self.1);
        is_at.then(|| "acme".into())
    }
}

/// A running ban task.
struct BanTask {
    protection: Arc<Protection>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

fn start() -> BanTask {
    let (protection, events) = protection();
    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    tasks.spawn(ban_sync::run(
        Arc::clone(&protection),
        events,
        GossipBroadcast::alone(),
        Default::default,
        stop.clone(),
    ));
    BanTask { protection, tasks, stop }
}

impl BanTask {
    async fn add(&self, block: &str, scope: BanScope) -> Result<(), BanError> {
        let (reply, outcome) = oneshot::channel();
        let until = self.protection.clock.now().plus_ms(60_000);
        let block = block.parse().unwrap();
        self.protection.submit(BanEvent::Add { block, until, scope, reply });
        outcome.await.unwrap().map(drop)
    }

    /// Returns whether an address is banned after the task has handled all queued events.
    async fn banned_by_now(&self, address: &str) -> bool {
        self.add("203.0.113.99", BanScope::New).await.unwrap();
        let address = address.parse().unwrap();
        self.protection.bans.load().find(self.protection.clock.now(), address).is_some()
    }

    async fn banned(&self, address: &str) -> bool {
        let address = address.parse().unwrap();
        for _ in 0..500 {
            if self.protection.bans.load().find(self.protection.clock.now(), address).is_some() {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        false
    }

    async fn end(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

fn request(method: &str, uri: &str, to: &str) -> Bytes {
    format!(
        "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/UDP 198.51.100.7;branch=z9hG4bKx\r\n\
         From: <sip:a@b>;tag=f\r\nTo: {to}\r\nCall-ID: x\r\nCSeq: 1 {method}\r\n\
         Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
    )
    .into()
}

fn invite() -> Bytes {
    request("INVITE", "sip:+4969@h", "<sip:b@c>")
}

fn bye() -> Bytes {
    let call = CallId { slot: SlotId(3), nonce: 9 };
    let tokens = CallIdentifiers {
        call,
        signing_key: holdline_model::IdentifierKey::new([7; 16]).for_call(call),
    };
    request("BYE", "sip:b@c", &format!("<sip:b@c>;tag={}", tokens.caller_tag()))
}

/// Adds credentials for a challenge that was sent to `given_to`.
fn with_credentials(request: &Bytes, now: Millis, issued_to: &str) -> Bytes {
    let issued_to = issued_to.parse().unwrap();
    let slot = SlotId(0);
    let epoch = holdline_model::Epoch(1);
    let nonce = holdline_sip::digest::Nonce { issued: now, slot, epoch, salt: 1, issued_to };
    let nonce = key().sign(&nonce, "example.com");
    let credentials = format!(
        "\r\nProxy-Authorization: Digest username=\"a\", realm=\"example.com\", nonce=\"{nonce}\", \
         uri=\"sip:b@c\", response=\"0\", cnonce=\"c\", qop=auth, nc=00000001\r\n"
    );
    let text = String::from_utf8(request.to_vec()).unwrap();
    Bytes::from(text.replacen("\r\n", &credentials, 1))
}

fn passes(protection: &Protection, peer: &str, bytes: &Bytes) -> bool {
    passes_over(Transport::Udp, protection, peer, bytes)
}

fn passes_over(transport: Transport, protection: &Protection, peer: &str, bytes: &Bytes) -> bool {
    let peer = SocketAddr::new(peer.parse().unwrap(), 5060);
    protection.screen().passes(transport, peer, bytes)
}

#[tokio::test]
async fn a_ban_drops_everything_except_active_calls_and_emergency_calls() {
    let task = start();
    task.add("198.51.100.0/24", BanScope::New).await.unwrap();
    let passes = |bytes: &Bytes| self::passes(&task.protection, "198.51.100.7", bytes);
    assert!(!passes(&invite()));
    assert!(!passes(&Bytes::from_static(b"junk")));
    assert!(passes(&bye()));
    let emergency = request("INVITE", "sip:112@h", "<sip:112@h>");
    assert!(!passes(&emergency), "no user is registered there");
    let registered = Box::new(At("a@b", "198.51.100.7"));
    task.protection.registered.set(registered).unwrap();
    let forged = String::from_utf8(emergency.to_vec()).unwrap().replace("sip:a@b", "sip:x@b");
    assert!((0..20).all(|_| !passes(&forged.clone().into())), "this user is not registered there");
    // An attacker who forges the user's name and address never receives the challenge.
    let challenged = (0..2_000).filter(|_| passes(&emergency)).count();
    assert!((600..1_000).contains(&challenged), "challenged {challenged} times");
    let now = task.protection.clock.now();
    let verified = with_credentials(&emergency, now, "198.51.100.7");
    assert_eq!((0..10).filter(|_| passes(&verified)).count(), 3, "the per-source emergency rate");
    assert!(!self::passes(&task.protection, "198.51.100.8", &emergency), "from another address");
    assert!(self::passes(&task.protection, "203.0.113.1", &invite()), "another source");
    task.add("198.51.100.7", BanScope::All).await.unwrap();
    assert!(!passes(&bye()), "an operator can block all traffic from a source");
    task.end().await;
}

#[tokio::test]
async fn a_flooding_source_is_banned_but_its_active_calls_continue() {
    let task = start();
    let over_tcp =
        |_: &i32| passes_over(Transport::Tcp, &task.protection, "198.51.100.7", &invite());
    let passed = (0..100).filter(over_tcp).count();
    assert!((5..=7).contains(&passed), "{passed}");
    assert!(task.banned("198.51.100.7").await);
    let passed = (0..40).filter(|_| passes(&task.protection, "198.51.100.7", &bye())).count();
    assert_eq!(passed, 40);
    let list = task.protection.tops.local(
        holdline_guard::TopDimension::Sources,
        task.protection.clock.elapsed_ns(),
        1,
    );
    assert_eq!((list.items[0].key.as_str(), list.items[0].count), ("198.51.100.7", 140));
    task.end().await;
}

/// Spoofed traffic causes no ban, and does not limit verified traffic.
#[tokio::test]
async fn a_spoofed_flood_is_dropped_without_affecting_the_real_source() {
    let task = start();
    let victim = "198.51.100.7";
    let passed = (0..5_000).filter(|_| passes(&task.protection, victim, &invite())).count();
    assert!((5..=10).contains(&passed), "{passed}");
    let now = task.protection.clock.now();
    let with_credentials = |issued_to: &str| self::with_credentials(&invite(), now, issued_to);
    assert!(
        !passes(&task.protection, victim, &with_credentials("203.0.113.66")),
        "the challenge went to another address"
    );
    assert!((0..5).all(|_| passes(&task.protection, victim, &with_credentials(victim))));
    assert!(!task.banned_by_now(victim).await);
    // A flood from the verified source does cause a ban.
    while passes(&task.protection, victim, &with_credentials(victim)) {}
    for _ in 0..10 {
        passes(&task.protection, victim, &with_credentials(victim));
    }
    assert!(task.banned(victim).await);
    task.end().await;
}

/// A web page in a browser on a trunk's network is not the trunk.
#[tokio::test]
async fn websocket_traffic_is_limited_even_from_a_trusted_address() {
    let task = start();
    let over = |transport| {
        let passes = |_: &i32| passes_over(transport, &task.protection, "192.0.2.7", &invite());
        (0..100).filter(passes).count()
    };
    assert_eq!(over(Transport::Tcp), 100);
    assert!(over(Transport::Wss) < 10);
    task.end().await;
}

#[tokio::test]
async fn a_trunk_is_neither_limited_nor_banned() {
    let task = start();
    assert!((0..1_000).all(|_| passes(&task.protection, "192.0.2.7", &invite())));
    for _ in 0..100 {
        task.protection.auth_failed("192.0.2.7".parse().unwrap());
    }
    let error = task.add("192.0.0.0/16", BanScope::All).await.unwrap_err();
    let allowed: Cidr = TRUNK.parse().unwrap();
    assert_eq!(error, BanError::Allowed { block: "192.0.0.0/16".parse().unwrap(), allowed });
    assert_eq!(task.protection.bans.load().all().count(), 0);
    task.end().await;
}

#[tokio::test]
async fn guessing_passwords_leads_to_a_ban() {
    let task = start();
    for _ in 0..5 {
        task.protection.auth_failed("198.51.100.9".parse().unwrap());
    }
    assert!(task.banned("198.51.100.9").await);
    task.end().await;
}

#[tokio::test]
async fn bans_are_gossiped_and_recovered_after_a_restart() {
    let task = start();
    for n in 0..MAX_BANS {
        task.add(&format!("2001:db8:1:{n:x}::/64"), BanScope::New).await.unwrap();
    }
    let texts = ban_sync::texts(&task.protection.bans.load());
    let all: usize = texts.iter().map(|text| text.lines().count()).sum();
    assert_eq!(all, MAX_BANS, "all bans fit into gossip");
    let topics = (0..).map(|n| format!("bans/{n}")).zip(texts).collect();
    let gossiped: NodeTexts = [(NodeId(2), topics)].into();
    let (restarted, _events) = protection();
    let mut bans = Bans::clone(&restarted.bans.load());
    assert!(ban_sync::merge(&restarted, &mut bans, &gossiped));
    let before: Vec<_> = task.protection.bans.load().all().copied().collect();
    assert_eq!(
        bans.all().copied().collect::<Vec<_>>(),
        before,
        "the same bans with the same expiry"
    );
    assert!(!ban_sync::merge(&restarted, &mut bans, &gossiped), "merging again changes nothing");
    let gossiped: NodeTexts =
        [(NodeId(2), [("bans/0".to_owned(), "nonsense".to_owned())].into())].into();
    assert!(!ban_sync::merge(&restarted, &mut bans, &gossiped));
    task.end().await;
}

/// Offers a call from 192.0.2.`source` that has waited `ms`, and returns whether it is admitted.
fn admits(protection: &Protection, source: u8, is_emergency: bool, ms: u64) -> bool {
    let tenant = Name::from("acme");
    let source = [192, 0, 2, source].into();
    let delay = ShardDelay { waited: Duration::from_millis(ms), ..ShardDelay::default() };
    protection.enter(OfferedCall { tenant: &tenant, source, is_emergency, delay }, || true).is_ok()
}

#[test]
fn a_stale_invite_is_dropped_unless_the_node_is_overloaded() {
    let (protection, _events) = protection();
    let retry_after = Duration::from_secs(2);
    let triage =
        |is_stale| [None, Some(retry_after)].map(|checked| protection.triage(is_stale, || checked));
    assert_eq!(triage(false), [Triage::Handle, Triage::Reject(retry_after)]);
    assert_eq!(triage(true), [Triage::Drop; 2], "a 503 could contradict the call's response");
    protection.set_overload(OverloadState::Limited { per_second: 10 }, MinDelays::default());
    assert_eq!(triage(true), [Triage::Drop, Triage::Reject(retry_after)]);
}

#[test]
fn the_gate_limits_new_calls_and_emergency_calls_have_their_own_ceilings() {
    let (protection, _events) = protection();
    let enters = |source: u8, is_emergency: bool| {
        (0..100).filter(|_| admits(&protection, source, is_emergency, 0)).count()
    };
    assert_eq!(enters(1, false), 100);
    protection.gate.set(Some(1));
    let passed = enters(1, false);
    assert!(passed <= 3, "{passed}");
    assert_eq!([1, 2, 3].map(|source| enters(source, true)), [3, 2, 0]);
}

#[test]
fn one_tenant_cannot_use_up_the_emergency_rate_of_another() {
    use holdline_model::limit::EmergencyRate as _;
    let (protection, _events) = protection();
    let passed = |tenant: &str, sources: u8| {
        let calls = (0..100).map(|call: u8| IpAddr::from([192, 0, 2, call % sources]));
        calls.filter(|source| protection.passes_limits(&tenant.into(), *source)).count()
    };
    assert_eq!(passed("flooding", 16), 5, "the rate per tenant");
    assert_eq!(passed("other", 1), 3, "the rate per source, at an address that both use");
}

#[test]
fn a_node_that_is_two_seconds_behind_admits_only_emergency_calls() {
    let (protection, _events) = protection();
    let enters = |is_emergency, delay_ms| admits(&protection, 1, is_emergency, delay_ms);
    assert!(enters(false, 2_000), "overload control is off");
    let overload = Some(holdline_guard::OverloadOptions::default());
    protection.configure(&ProtectionConfig { overload, ..config() });
    assert!(enters(false, 1_999) && !enters(false, 2_000));
    assert!(enters(true, 2_000));
}

#[test]
fn a_slow_node_serves_a_light_load_late_instead_of_rejecting_it() {
    let (protection, _events) = protection();
    let overload = Some(holdline_guard::OverloadOptions::default());
    protection.configure(&ProtectionConfig { overload, ..config() });
    protection.gate.set(Some(1));
    let passed = |calls: usize, delay_ms| {
        (0..calls).filter(|_| admits(&protection, 1, false, delay_ms)).count()
    };
    assert!(passed(20, 1_500) < 10, "the node is too far behind");
    protection.gate.close(true);
    assert_eq!(passed(20, 800), 0, "the disk is full");
    protection.gate.close(false);
    assert_eq!(passed(90, 800), 90);
    assert!(passed(1_000, 800) < 300, "a heavy load is limited");
}
