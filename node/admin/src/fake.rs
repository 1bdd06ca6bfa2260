//! An in-memory [`ClusterApi`] for tests of the API, the console and the CLI.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
pub mod alarm;
mod cdrs;
mod config;
mod deck;
mod diagnostics;
mod local;
mod protection;
mod routes;
mod stats;
mod traces;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use holdline_model::{
    Admit, AnswerState, Aor, Binding, CallId, CallRecord, Cause, Cdr, CdrId, CdrRetention, CdrSink,
    Cidr, ClockReading, ClusterId, ConfigVersion, CseqShift, Dialog, Disposition, EndState, Epoch,
    Flow, Format, Ha1, HangupBy, Incarnation, Listener, LocationRecord, Millis, Name, NodeId,
    NodeRecord, NodeRole, OwnerSpan, Phase, Roster, SlotId, SlotRecord, Step, Target,
    TransferReason, Transport, UserRecord, UtcOffset,
};
use holdline_raft::{ChangeError, ChangedMembership, Founded, InitError, MemberChange, Tolerance};
use holdline_routing::{Reachability, TrunkHealth, TrunkState};
use holdline_storage::CdrQuery;
use parking_lot::Mutex;

use holdline_transport::CertificateInfo;

pub use local::local_status;
pub use protection::{FakeTokens, TRUSTED};

use super::cluster_api::{
    CallQuery, ClusterApi, ClusterApiError, ClusterStatus, LimitStatus, ListenerStatus,
    LocalStatus, MemberChangeStatus, MemberStatus, NodeCertificate, Page, RoundTrip, TimerTuning,
    TrunkStatus,
};

/// 2026-11-23T00:00:00Z.
pub const START: Millis = Millis(1_795_392_000_000);

/// The fake cluster's state, and a record of the requests made to it.
#[derive(Debug, Default)]
pub struct Fake {
    pub access: access::FakeAccess,
    pub alarms: alarm::FakeAlarms,
    pub calls: BTreeMap<CallId, CallRecord>,
    pub cdrs: BTreeMap<CdrId, Cdr>,
    /// Simulates a purge up to this CDR after the first page has been read.
    pub overtaken_to: Option<CdrId>,
    pub retention: Mutex<CdrRetention>,
    /// How far the clock has advanced from [`START`].
    pub elapsed_ms: AtomicU64,
    /// The number of purges performed.
    pub purges: AtomicUsize,
    /// The bytes streamed as a backup.
    pub backup: Mutex<Vec<u8>>,
    pub draining: Mutex<BTreeSet<NodeId>>,
    pub hung_up: Mutex<Vec<CallId>>,
    pub users: Mutex<BTreeMap<Aor, UserRecord>>,
    pub limits: Mutex<holdline_limit::LimitTable>,
    /// The limits as this node knows them until it catches up; `None`: it has.
    pub old_limits: Mutex<Option<LimitStatus>>,
    pub disabled: Mutex<BTreeSet<Name>>,
    /// The configuration versions, oldest first.
    pub configs: Mutex<Vec<ConfigVersion>>,
    pub rates: Mutex<deck::StagedRates>,
    /// Nodes that are down.
    pub dead: BTreeSet<NodeId>,
    /// Simulates a lost quorum: stale reads work, and changes fail.
    pub no_quorum: bool,
    pub addresses_elsewhere: usize,
    /// The banned prefixes.
    pub banned: Mutex<BTreeSet<Cidr>>,
    /// Scripted rate-limit decisions, consumed in order. Once they run out, requests pass.
    pub tokens: Mutex<std::collections::VecDeque<FakeTokens>>,
    /// How long [`ClusterApi::cluster`] takes.
    pub delay: std::time::Duration,
}

impl Fake {
    /// Returns a cluster with five active calls, one tombstone and three CDRs.
    pub fn populated() -> Self {
        let mut fake = Self::default();
        for n in 0..6_u16 {
            let record = call(n);
            fake.calls.insert(record.call, record);
        }
        fake.alarms.populate();
        let alice = user();
        fake.users.lock().insert(alice.aor.clone(), alice);
        for n in 0..3 {
            let record = cdr(n);
            fake.cdrs.insert(record.id, record);
        }
        let (name, cursor) = ("billing".into(), CdrId { index: 4700, position: 0 });
        fake.retention.lock().sinks.push(CdrSink { name, cursor, at: START });
        let text = config::TEXT.to_owned();
        let (author, comment) = ("ops".to_owned(), "the first".to_owned());
        let confirm_by = Some(START.plus_ms(60_000));
        let first = ConfigVersion { version: 1, text, at: START, author, comment, confirm_by };
        fake.configs.lock().push(first);
        fake.banned.lock().insert("198.51.100.7".parse().unwrap());
        fake
    }

    /// Like [`Fake::populated`], but without alarms, so that the cluster is green.
    pub fn healthy() -> Self {
        Self { alarms: alarm::FakeAlarms::default(), ..Self::populated() }
    }

    pub fn shared(self) -> Arc<Self> {
        Arc::new(self)
    }

    fn check_quorum(&self) -> Result<(), ClusterApiError> {
        if self.no_quorum { Err(ClusterApiError::NoQuorum) } else { Ok(()) }
    }
}

#[async_trait]
impl ClusterApi for Fake {
    fn local(&self) -> LocalStatus {
        let leader = (!self.no_quorum).then_some(NodeId(1));
        let addresses_elsewhere = self.addresses_elsewhere;
        LocalStatus { leader, lease_held: !self.no_quorum, addresses_elsewhere, ..local_status() }
    }

    async fn cluster(&self) -> Result<ClusterStatus, ClusterApiError> {
        tokio::time::sleep(self.delay).await;
        let mut status = cluster_status();
        let draining = self.draining.lock();
        for member in &mut status.members {
            member.alive = !self.dead.contains(&member.node);
            member.record.as_mut().unwrap().draining = draining.contains(&member.node);
        }
        if self.no_quorum {
            status.leader = None;
        }
        Ok(status)
    }

    async fn calls(&self, query: &CallQuery) -> Result<Page<CallRecord, CallId>, ClusterApiError> {
        let after = |call: &&CallRecord| query.after.is_none_or(|after| call.call > after);
        let mut all = self.calls.values().filter(after).filter(|call| query.matches(call));
        let items: Vec<_> = all.by_ref().take(query.limit).cloned().collect();
        let more = all.next().is_some();
        let next = items.last().map(|call| call.call).filter(|_| more);
        Ok(Page { items, next })
    }

    async fn call(
        &self,
        call: CallId,
    ) -> Result<Option<(CallRecord, Option<SlotRecord>)>, ClusterApiError> {
        Ok(self.calls.get(&call).map(|record| (record.clone(), Some(slot(call.slot)))))
    }

    async fn cdrs(&self, query: &CdrQuery) -> Result<Page<Cdr, CdrId>, ClusterApiError> {
        if let Some((after, last)) = query.after.zip(self.overtaken_to).filter(|(a, b)| a < b) {
            return Err(holdline_storage::CdrReadError::Purged { after, last }.into());
        }
        let after = |cdr: &&Cdr| query.after.is_none_or(|after| cdr.id > after);
        let mut all = self.cdrs.values().filter(after).filter(|cdr| query.matches(cdr));
        let items: Vec<_> = all.by_ref().take(query.limit).cloned().collect();
        let more = all.next().is_some();
        let next = items.last().map(|cdr| cdr.id).filter(|_| more);
        Ok(Page { items, next })
    }

    async fn slots(&self) -> Result<Vec<SlotRecord>, ClusterApiError> {
        Ok((0..6).map(|n| slot(SlotId(n))).collect())
    }

    async fn hang_up(&self, call: CallId) -> Result<(), ClusterApiError> {
        self.check_quorum()?;
        self.hung_up.lock().push(call);
        Ok(())
    }

    fn clock(&self) -> ClockReading {
        ClockReading {
            now: START.plus_ms(self.elapsed_ms.load(Ordering::Relaxed)),
            offset: UtcOffset(0),
        }
    }

    async fn users(
        &self,
        after: Option<Aor>,
        limit: usize,
    ) -> Result<Page<UserRecord, Aor>, ClusterApiError> {
        let users = self.users.lock();
        let mut all = users.values().filter(|user| after.as_ref().is_none_or(|a| user.aor > *a));
        let items: Vec<_> = all.by_ref().take(limit).cloned().collect();
        let more = all.next().is_some();
        let next = items.last().map(|user| user.aor.clone()).filter(|_| more);
        Ok(Page { items, next })
    }

    async fn user(&self, aor: Aor) -> Result<Option<UserRecord>, ClusterApiError> {
        Ok(self.users.lock().get(&aor).cloned())
    }

    async fn put_user(&self, record: UserRecord, replace: bool) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        let mut users = self.users.lock();
        if users.contains_key(&record.aor) && !replace {
            return Err(ClusterApiError::UserExists);
        }
        users.insert(record.aor.clone(), UserRecord { changed_at: START, ..record });
        Ok(LOG_INDEX)
    }

    async fn remove_user(&self, aor: Aor) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        let removed = self.users.lock().remove(&aor);
        removed.map(|_| LOG_INDEX).ok_or(ClusterApiError::UnknownUser)
    }

    async fn registrations(
        &self,
        _after: Option<Aor>,
        _limit: usize,
    ) -> Result<Page<LocationRecord, Aor>, ClusterApiError> {
        let items = self.users.lock().keys().map(location).collect();
        Ok(Page { items, next: None })
    }

    async fn registration(&self, aor: Aor) -> Result<Option<LocationRecord>, ClusterApiError> {
        Ok(self.users.lock().get(&aor).map(|user| location(&user.aor)))
    }

    async fn remove_bindings(&self, aor: Aor, key: Option<String>) -> Result<u32, ClusterApiError> {
        let known = self.users.lock().contains_key(&aor);
        Ok(u32::from(known && key.is_none_or(|key| key == "sip:alice@192.0.2.9")))
    }

    async fn limits(&self) -> Result<LimitStatus, ClusterApiError> {
        if let Some(old) = self.old_limits.lock().clone() {
            return Ok(old);
        }
        let table = self.limits.lock();
        Ok(LimitStatus { settings: table.settings().clone(), view: table.view() })
    }

    async fn reset_limits(&self, class: Option<Name>) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        let mut table = self.limits.lock();
        table.reset(class.as_ref()).map_err(ClusterApiError::Rejected)?;
        Ok(LOG_INDEX)
    }

    async fn set_draining(&self, node: NodeId, draining: bool) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        let mut nodes = self.draining.lock();
        if draining {
            nodes.insert(node)
        } else {
            nodes.remove(&node)
        };
        Ok(LOG_INDEX)
    }

    async fn init_cluster(&self, _force: bool) -> Result<Founded, InitError> {
        Ok(Founded { cluster: ClusterId(77), is_new: true, absent: Vec::new() })
    }

    async fn change_members(
        &self,
        change: MemberChange,
    ) -> Result<ChangedMembership, ClusterApiError> {
        self.check_quorum()?;
        let now = Tolerance { voters: 3, alive: 3, needed: 2 };
        match change {
            MemberChange::Promote { node } if node.0 > 4 => {
                Err(ChangeError::UnknownNode { node }.into())
            }
            MemberChange::Demote { .. } if !self.dead.is_empty() => {
                let before = Tolerance { alive: 2, ..now };
                let after = Tolerance { voters: 2, alive: 1, needed: 2 };
                Err(ChangeError::LosesQuorum { before, after }.into())
            }
            MemberChange::Promote { node }
            | MemberChange::Demote { node }
            | MemberChange::Remove { node, .. }
            | MemberChange::Replace { new: node, .. } => {
                Ok(ChangedMembership { node, before: now, after: now })
            }
            MemberChange::Expect { .. } | MemberChange::Transfer { .. } => {
                Ok(ChangedMembership { node: NodeId(4), before: now, after: now })
            }
        }
    }

    async fn trunks(&self) -> Result<Vec<TrunkStatus>, ClusterApiError> {
        let disabled = self.disabled.lock();
        let mut trunks: Vec<_> = ["carrier-a", "carrier-b"].into_iter().map(trunk).collect();
        for trunk in &mut trunks {
            trunk.disabled_since = disabled.contains(&trunk.name).then_some(START);
        }
        Ok(trunks)
    }

    fn listeners(&self) -> Vec<ListenerStatus> {
        let listener = |transport, preferred_owner, owner| ListenerStatus {
            listener: Listener { transport, addr: ([127, 0, 0, 1], 5060).into(), advertised: None },
            preferred_owner: NodeId(preferred_owner),
            owner: Some(NodeId(owner)),
            is_open_here: owner == 1,
            connections: (owner == 1 && transport == Transport::Tcp).then_some(12),
        };
        vec![
            listener(Transport::Udp, 1, 1),
            listener(Transport::Tcp, 1, 1),
            listener(Transport::Udp, 2, 3),
        ]
    }

    fn certificates(&self) -> Vec<NodeCertificate> {
        let contents = CertificateInfo {
            subject: "CN=sip.example.com".to_owned(),
            issuer: "CN=Example CA".to_owned(),
            names: vec!["sip.example.com".to_owned()],
            sip_domains: vec!["example.com".to_owned()],
            // 100.5 days after `START`.
            not_after: Duration::from_millis(START.0) + Duration::from_secs(8_683_200),
        };
        vec![NodeCertificate { path: "/etc/holdline/sip.pem".into(), trunk: None, contents }]
    }

    async fn set_trunk(
        &self,
        trunk: &Name,
        enabled: bool,
    ) -> Result<(u64, Vec<NodeId>), ClusterApiError> {
        self.check_quorum()?;
        let mut disabled = self.disabled.lock();
        if enabled {
            disabled.remove(trunk);
        } else {
            disabled.insert(trunk.clone());
        }
        Ok((LOG_INDEX, Vec::new()))
    }
}

/// Returns a trunk's status: carrier-a is up, and any other is down.
pub(crate) fn trunk(name: &str) -> TrunkStatus {
    let is_well = name == "carrier-a";
    let shut = TrunkState::Down { until: Some(START.plus_ms(10_000)) };
    TrunkStatus {
        name: Name::from(name),
        tenant: Name::from("default"),
        address: format!("127.0.0.1:{}", if is_well { 5070 } else { 5071 }),
        resolves_to: None,
        is_probed: true,
        health: Some(TrunkHealth {
            state: if is_well { TrunkState::Up } else { shut },
            reachability: if is_well { Reachability::Reachable } else { Reachability::Unreachable },
            prober: Some(NodeId(2)),
            latency_ms: is_well.then_some(23),
            quality: None,
            calls: if is_well { 4 } else { 0 },
        }),
        disabled_since: None,
    }
}

/// The log index returned for every write.
pub const LOG_INDEX: u64 = 4711;

/// Returns the status of a healthy three-node cluster.
pub fn cluster_status() -> ClusterStatus {
    ClusterStatus {
        cluster: Name::from("test"),
        cluster_id: Some(ClusterId(77)),
        founding_problems: Vec::new(),
        format: Format::newest(),
        served_by: NodeId(1),
        leader: Some(NodeId(1)),
        term: 3,
        committed_index: 4711,
        applied_index: 4711,
        formed: true,
        configured: true,
        slots: 6,
        members: (1..=3).map(member).collect(),
        cdr_copies: holdline_raft::CdrCopies {
            ranges: vec![holdline_raft::RangeCopies {
                range: holdline_model::CdrRange::ALL,
                holders: (1..=3).map(NodeId).collect(),
                missing: [].into(),
                unknown: [].into(),
            }],
        },
        lost_cdrs: Vec::new(),
        rejected_moves: None,
        roster: Roster::default(),
        round_trips: vec![RoundTrip { from: NodeId(1), to: NodeId(2), micros: 350 }],
        times: TimerTuning { fit: Duration::from_millis(25), adapt: true },
        changes: vec![MemberChangeStatus {
            at: START,
            change: "remove node 4".to_owned(),
            outcome: "done".to_owned(),
        }],
    }
}

fn member(id: u8) -> MemberStatus {
    let address = |port: u16| ([127, 0, 0, 10 + id], port).into();
    let record = NodeRecord {
        node: NodeId(id.into()),
        incarnation: Incarnation(7),
        pop: Name::from("fra"),
        sip: vec![address(5060)],
        rpc: address(7060),
        admin: address(8060),
        version: "0.1.0".to_owned(),
        up_at: START,
        draining: false,
        listeners: vec![Listener {
            transport: Transport::Udp,
            addr: address(5060),
            advertised: None,
        }],
        gossip: address(7060),
        role: NodeRole::Full,
        removed: None,
    };
    MemberStatus {
        node: record.node,
        pop: record.pop.clone(),
        voter: true,
        role: record.role,
        rpc: record.rpc,
        safe: true,
        alive: true,
        record: Some(record),
        reads: Some(Format::newest()),
        log_lag: Some(0),
        slots_owned: 2,
        slots_preferred: 2,
        calls: if id == 3 { 1 } else { 2 },
        lost: None,
        impairment: None,
    }
}

fn user() -> UserRecord {
    UserRecord {
        aor: Aor::new("alice", "example.com").unwrap(),
        tenant: Name::from("acme"),
        ha1: Ha1 { md5: [1; 16], sha256: [2; 32] },
        max_bindings: Some(3),
        changed_at: START,
    }
}

/// Returns a registration with one binding.
fn location(aor: &Aor) -> LocationRecord {
    let binding = Binding {
        key: "sip:alice@192.0.2.9".to_owned(),
        contact: "sip:alice@192.0.2.9".to_owned(),
        q: 1000,
        path: vec!["<sip:p;lr>".to_owned()],
        instance: None,
        reg_id: None,
        call_id: "r".to_owned(),
        cseq: 1,
        flow: Flow::udp(([127, 0, 0, 11], 5060).into(), ([192, 0, 2, 9], 5060).into()),
        at: START,
        granted_s: 60,
        until: START.plus_ms(90_000),
    };
    LocationRecord {
        aor: aor.clone(),
        bindings: vec![binding],
        requests: Vec::new(),
        former: Vec::new(),
    }
}

/// Returns slot n, whose preferred owner is node n mod 3 + 1. It was taken over once by the next
/// node and has failed back.
fn slot(slot: SlotId) -> SlotRecord {
    let preferred_owner = NodeId(u64::from(slot.0 % 3) + 1);
    let other = NodeId(u64::from((slot.0 + 1) % 3) + 1);
    let span = |node, epoch, after_ms, reason| OwnerSpan {
        node,
        epoch: Epoch(epoch),
        since: START.plus_ms(after_ms),
        reason,
    };
    let history = vec![
        span(preferred_owner, 1, 0, TransferReason::Formed),
        span(other, 2, 60_000, TransferReason::Failure),
        span(preferred_owner, 3, 90_000, TransferReason::Failback),
    ];
    SlotRecord {
        slot,
        preferred_owner,
        owner: preferred_owner,
        epoch: Epoch(3),
        history,
        origin: preferred_owner,
    }
}

/// Returns call n, in slot n. Call 0 is ringing, call 5 is a tombstone, and the rest are confirmed.
/// Even calls belong to acme.
pub fn call(n: u16) -> CallRecord {
    let call = CallId { slot: SlotId(n), nonce: 0x00c0_ffee_0000_0000 + u64::from(n) };
    let at = START.plus_ms(1000 * u64::from(n));
    let phase = match n {
        0 => Phase::Inviting,
        5 => Phase::Finished,
        _ => Phase::Confirmed,
    };
    let flow = |port| Flow::udp(([127, 0, 0, 11], 5060).into(), ([127, 0, 0, 1], port).into());
    let target = |trunk: &str, port| {
        Target::new(trunk.into(), flow(port), format!("sip:4969{n}@127.0.0.1:{port}"))
    };
    let admit = Admit {
        tenant: Name::from(if n.is_multiple_of(2) { "acme" } else { "default" }),
        trunk: Name::from("office"),
        from: "sip:alice@office.example".to_owned(),
        to: format!("sip:4969{n}@127.0.0.11"),
        call_id: format!("call-{n}@office"),
        targets: vec![target("carrier-a", 5070), target("carrier-b", 5071)],
        answer_by: at.plus_ms(180_000),
        ..Admit::blank(flow(6060))
    };
    CallRecord {
        admit_epoch: Epoch(1),
        phase,
        attempt: n % 2,
        answer: (n > 0).then(|| Box::new(answer(at.plus_ms(2000)))),
        end: (n == 5).then(|| Box::new(end(at.plus_ms(62_000)))),
        ..CallRecord::admitted(call, Step(3), Epoch(2), at, &admit)
    }
}

fn answer(at: Millis) -> AnswerState {
    let dialog = |tag: &str| Dialog {
        call_id: format!("dialog-{tag}"),
        local: format!("<sip:h@127.0.0.11>;tag={tag}"),
        remote: "<sip:peer@127.0.0.1>;tag=peer".to_owned(),
        local_cseq: 1,
        shift: CseqShift::of(0),
        remote_cseq: 1,
        remote_target: "sip:peer@127.0.0.1:6060".to_owned(),
        route_set: Vec::new(),
        flow: Flow::udp(([127, 0, 0, 11], 5060).into(), ([127, 0, 0, 1], 6060).into()),
    };
    AnswerState {
        at,
        verified_at: at,
        response: Bytes::new(),
        caller: dialog("a"),
        callee: dialog("b"),
        end_by: Some(at.plus_ms(3_600_000)),
        session_by: None,
        ack: Bytes::new(),
    }
}

fn end(at: Millis) -> EndState {
    EndState {
        at,
        by: HangupBy::Caller,
        cause: Cause { status: 200, text: Name::from("BYE") },
        response: Bytes::new(),
        ack_timed_out: false,
        bye_caller: false,
        bye_callee: true,
        late_answer: None,
        cdr: CdrId { index: 4711, position: 0 },
    }
}

/// Returns CDR n, for a call that started n minutes after `START` and ended a minute later. Call 1
/// was not answered.
pub fn cdr(n: u64) -> Cdr {
    let ended_at = START.plus_ms(60_000 * n + 60_000);
    let answered = n != 1;
    Cdr {
        id: CdrId { index: 4700 + n, position: 0 },
        call: CallId { slot: SlotId(1), nonce: 0xabc0 + n },
        tenant: Name::from(if n == 2 { "acme" } else { "default" }),
        trunk_in: Name::from("office"),
        trunk_out: Some(Name::from("carrier-a")),
        from: "sip:alice@office.example".to_owned(),
        to: format!("sip:4969{n}@127.0.0.11"),
        caller_call_id: format!("call-{n}@office"),
        callee_call_id: "hl…c".to_owned(),
        started_at: START.plus_ms(60_000 * n),
        admitted_at: START.plus_ms(60_000 * n + 2),
        answered_at: answered.then(|| START.plus_ms(60_000 * n + 2500)),
        ended_at,
        duration_ms: if answered { 57_500 } else { 0 },
        disposition: if answered { Disposition::Answered } else { Disposition::Busy },
        cause: Cause {
            status: if answered { 200 } else { 486 },
            text: Name::from(if answered { "BYE" } else { "Busy Here" }),
        },
        hangup_by: HangupBy::Callee,
        owners: slot(SlotId(1)).history,
        takeovers: 2,
        pop: Name::from("fra"),
        decision: None,
        attempts: [holdline_model::TrunkAttempt {
            target: 0,
            trunk: Name::from("carrier-a"),
            sent_ms: 0,
            rang_ms: None,
            over_ms: None,
            status: Some(if answered { 200 } else { 486 }),
        }]
        .into(),
        utc_offset: holdline_model::UtcOffset(0),
    }
}
