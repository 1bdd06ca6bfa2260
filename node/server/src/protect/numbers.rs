//! Tests that the node's protection follows the replicated emergency numbers, using a real state
//! store and no sockets.

use std::time::Duration;

use holdline_apply::{Action, LogPosition, apply};
use holdline_guard::{BanScope, MeterRate, SourceLimitOptions};
use holdline_model::limit::LimitConfig;
use holdline_model::{Command, ConfigVersion, GroupId, Millis, SetConfig, Transport};
use holdline_storage::{MemoryEngine, SnapshotStore, StateStore};
use tempfile::TempDir;

use super::*;

const GROUP: GroupId = GroupId(0);

/// The replicated state of one node.
struct TestNode {
    _directory: TempDir,
    snapshots: SnapshotStore,
    state: StateStore,
}

impl TestNode {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let snapshots = SnapshotStore::open(directory.path()).unwrap();
        let state = StateStore::open(Arc::new(MemoryEngine::new()), GROUP, &snapshots).unwrap();
        Self { _directory: directory, snapshots, state }
    }

    /// Applies a change of the emergency numbers and returns the resulting actions.
    fn set(&self, expected: u64, emergency: &[&str]) -> Vec<Action> {
        let emergency = emergency.iter().map(|number| (*number).to_owned()).collect();
        let limits = LimitConfig { emergency, ..LimitConfig::default() };
        let config = ConfigVersion { version: expected + 1, at: Millis(1), ..Default::default() };
        let set = SetConfig { config, limits, cdr_keep_ms: 0, if_unconfirmed: false };
        let command = Command::SetConfig(Box::new(set));
        let (mut batch, mut actions) = (self.state.batch(), Vec::new());
        let position = LogPosition { index: expected + 1, position: 0 };
        apply(&mut batch, position, &command, &mut actions).unwrap();
        batch.commit(b"applied").unwrap();
        actions
    }

    /// Replaces this node's state with a snapshot of another node's.
    fn install(&self, other: &Self) {
        let built = other.state.build_snapshot(&other.snapshots).unwrap();
        let mut receiver = self.snapshots.receive(GROUP).unwrap();
        while receiver.received() < built.bytes() {
            let piece = built.read_chunk(receiver.received(), 1_000).unwrap();
            receiver.write(receiver.received(), &piece).unwrap();
        }
        let received = receiver.finish().unwrap();
        self.state.install_snapshot(&self.snapshots, &received).unwrap();
    }
}

/// Returns a protection with a ban, a limit of one request per source, and an almost closed
/// admission gate.
fn strict() -> Arc<Protection> {
    let limiter = SourceLimitOptions {
        transactions: Some(MeterRate::new(1, 1)),
        exempt: Some(MeterRate::new(1, 1_000)),
        ban_after: None,
        ..SourceLimitOptions::default()
    };
    let config = ProtectionConfig {
        source_limit: Some(limiter),
        ban_for: Duration::from_secs(60),
        allow: Vec::new(),
        emergencies: (MeterRate::new(1_000_000, 1_000), MeterRate::new(1_000_000, 1_000)),
        overload: None,
        retry_after_s: 2,
    };
    let (protection, _events) =
        Protection::new(NodeId(1), Clock::start(), config, 1, (NonceKey::new([7; 32]), 7));
    protection.gate.set(Some(1));
    protection.registered.set(Box::new(AllRegistered)).unwrap();
    let mut bans = Bans::clone(&protection.bans.load());
    let now = protection.clock.now();
    let ban = holdline_guard::Ban {
        block: "198.51.100.66".parse().unwrap(),
        until: now.plus_ms(60_000),
        at: now,
        by: NodeId(1),
        reason: holdline_guard::BanReason::Operator,
        scope: BanScope::New,
        lifted: false,
    };
    bans.add(now, ban).unwrap();
    protection.bans.store(Arc::new(bans));
    protection
}

fn invite(number: &str) -> bytes::Bytes {
    format!(
        "INVITE sip:{number}@h SIP/2.0\r\nVia: SIP/2.0/UDP 192.0.2.9;branch=z9hG4bKx\r\n\
         From: <sip:a@192.0.2.9>;tag=f\r\nTo: <sip:{number}@h>\r\nCall-ID: x\r\nCSeq: 1 INVITE\r\n\
         Max-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
    )
    .into()
}

fn passes_from(protection: &Protection, source: &str, number: &str) -> bool {
    let source = (source.parse::<IpAddr>().unwrap(), 5060).into();
    protection.screen().passes(Transport::Udp, source, &invite(number))
}

fn passes(protection: &Protection, number: &str) -> bool {
    passes_from(protection, "198.51.100.7", number)
}

fn enter(protection: &Protection, number: &str) -> bool {
    protection.enter(&format!("sip:{number}@h"), [192, 0, 2, 9].into(), || true).is_ok()
}

/// Treats every user as registered at every address.
#[derive(Debug)]
struct AllRegistered;

impl emergency::RegisteredSources for AllRegistered {
    fn is_at(&self, _now: Millis, _user: &holdline_model::Aor, _source: IpAddr) -> bool {
        true
    }
}

/// Returns the numbers that bypass the rate limiter, a ban and overload control, and asserts that
/// the three agree.
fn passing(protection: &Protection) -> Vec<&'static str> {
    let passes_all = |number: &&str| {
        // Exhaust the burst allowance of the source and of the gate.
        for _ in 0..10 {
            let _used_up = (passes(protection, "0"), enter(protection, "0"));
        }
        let limiter = passes(protection, number);
        let ban = passes_from(protection, "198.51.100.66", number);
        let gate = enter(protection, number);
        assert_eq!((ban, gate), (limiter, limiter), "{number}");
        limiter
    };
    ["110", "112", "911", "9112", "+4969"].into_iter().filter(passes_all).collect()
}

#[test]
fn emergency_numbers_bypass_source_limits_bans_and_overload_control() {
    let (node, protection) = (TestNode::new(), strict());
    let follow = || protection.follow_limits(&node.state.reader()).unwrap();
    follow();
    assert!(passing(&protection).is_empty(), "no limits are set");
    assert_eq!(node.set(0, &["112", "911*"]), [Action::LimitsChanged(1), Action::ConfigChanged(1)]);
    follow();
    assert_eq!(passing(&protection), ["112", "911", "9112"]);
    assert_eq!(node.set(1, &["110"]), [Action::LimitsChanged(2), Action::ConfigChanged(2)]);
    follow();
    assert_eq!(passing(&protection), ["110"], "the previous numbers are no longer exempt");
    let restarted = strict();
    restarted.follow_limits(&node.state.reader()).unwrap();
    assert_eq!(passing(&restarted), ["110"], "loaded from the state at startup");
}

#[test]
fn emergency_numbers_follow_an_installed_snapshot() {
    let (behind, ahead, protection) = (TestNode::new(), TestNode::new(), strict());
    behind.set(0, &["110"]);
    ahead.set(0, &["112"]);
    protection.follow_limits(&behind.state.reader()).unwrap();
    assert_eq!(passing(&protection), ["110"]);
    behind.install(&ahead);
    protection.follow_limits(&behind.state.reader()).unwrap();
    assert_eq!(passing(&protection), ["112"]);
}
