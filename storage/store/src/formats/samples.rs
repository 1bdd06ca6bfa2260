//! A sample of every persisted record and command variant. Fields have distinct values, so that a
//! mix-up is detected.

pub(crate) mod access;
pub(crate) mod alarm;
mod balance;
mod call_recordings;
mod changes;
mod conference;
mod customer;
mod deck;
pub(crate) mod delivery;
pub(crate) mod media;
mod number;
mod prompt;
pub(crate) mod recording;
mod rejected;
mod script;
pub(crate) mod standalone;
pub(crate) mod stream;
pub(crate) mod tenant;
mod transfer;

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_limit::{LimitTable, TableChange};
use holdline_model::limit::{Rate, *};
use holdline_model::*;

use changes::changes;

pub(crate) fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], port))
}

pub(crate) fn call_id(slot: u16, nonce: u64) -> CallId {
    CallId { slot: SlotId(slot), nonce }
}

pub(crate) fn node(node: u64) -> NodeRecord {
    NodeRecord {
        node: NodeId(node),
        incarnation: Incarnation(0xabcdef),
        pop: "fra".into(),
        sip: vec![addr(5060), "[2001:db8::1]:5060".parse().unwrap()],
        former_sip: vec![addr(5062)],
        rpc: "node-1.example.com:7000".parse().unwrap(),
        admin: addr(8080),
        version: "0.1.0".to_owned(),
        up_at: Millis(1_700_000_000_000),
        draining: true,
        listeners: vec![Listener {
            transport: Transport::Wss,
            addr: addr(5061),
            advertised: Some(addr(443)),
            via_host: Some("sbc.example.com:443".into()),
            local_networks: Some(vec!["10.0.0.0/8".parse().unwrap()]),
            contact_host: Some("sip.example.com".into()),
        }],
        address_scope: holdline_model::AddressScope::Cluster,
        failed: true,
        gossip: addr(7001),
        role: NodeRole::Witness,
        removed: Some(Removal { at: Millis(1000), successor: Some(NodeId(3)) }),
    }
}

fn node_up(at: Millis) -> NodeUp {
    let record = node(2);
    NodeUp {
        node: record.node,
        incarnation: record.incarnation,
        pop: record.pop,
        sip: record.sip,
        address_scope: record.address_scope,
        rpc: record.rpc,
        admin: record.admin,
        version: record.version,
        at,
        listeners: record.listeners,
        gossip: record.gossip,
        role: record.role,
    }
}

pub(crate) fn span() -> OwnerSpan {
    OwnerSpan {
        node: NodeId(2),
        epoch: Epoch(5),
        since: Millis(1_700_000_000_001),
        reason: TransferReason::Failure,
    }
}

pub(crate) fn slot(slot: u16) -> SlotRecord {
    SlotRecord {
        slot: SlotId(slot),
        preferred_owner: NodeId(1),
        owner: NodeId(2),
        epoch: Epoch(5),
        history: vec![span()],
        origin: NodeId(3),
    }
}

pub(crate) fn cluster() -> ClusterRecord {
    let entry = RosterEntry {
        node: NodeId(4),
        state: MemberState::Removed,
        rpc: addr(7000).into(),
        pop: "fra".into(),
        role: NodeRole::Witness,
        manual_promotion: true,
        at: Millis(1000),
    };
    ClusterRecord {
        identifier_key: identifier_key(),
        cluster: ClusterId(77),
        slots: 64,
        formed_at: Millis(1_700_000_000_000),
        roster: Roster { highest: NodeId(5), entries: vec![entry] },
    }
}

pub(crate) fn disabled_trunks() -> DisabledTrunks {
    DisabledTrunks {
        trunks: vec![DisabledTrunk {
            trunk: "t1".into(),
            since: Millis(1000),
            direction: holdline_model::TrunkDirection::Both,
        }]
        .into(),
    }
}

pub(crate) fn config_version() -> ConfigVersion {
    ConfigVersion {
        version: 5,
        text: "# c".to_owned(),
        at: Millis(1000),
        author: "a".to_owned(),
        comment: "b".to_owned(),
        confirm_by: Some(Millis(2000)),
    }
}

fn set_config() -> holdline_model::SetConfig {
    holdline_model::SetConfig {
        tenants: access::tenants(),
        customers: customer::limits(),
        config: config_version(),
        limits: holdline_model::limit::LimitConfig::default(),
        trunks: vec![holdline_model::TrunkIdentity { name: "t1".into(), address: "h".into() }],
        spend_limits: balance::limits(),
        cdr_keep_ms: 2,
        sinks: vec![("s1".into(), CursorStart::Now)],
        webhooks: delivery::filters(),
        profiles: tenant::profiles(),
        deck_currencies: [("retail".into(), "EUR".parse().unwrap())].into(),
        tenant_revision: Some(8),
        if_unconfirmed: true,
        at: Millis(1_000),
    }
}

pub(crate) fn dialog() -> Dialog {
    Dialog {
        call_id: "c@h".to_owned(),
        local: "<sip:a@h>;tag=1".to_owned(),
        remote: "<sip:b@h>;tag=2".to_owned(),
        local_cseq: 3,
        own_cseq: 2,
        lacks_refer: false,
        shift: CseqShift { before: -1, pivot: 5, after: 2 },
        remote_cseq: 4,
        remote_target: "sip:b@h:5070".to_owned(),
        route_set: vec!["<sip:p;lr>".to_owned()],
        flow: Flow::new(Transport::Tls, addr(5060), addr(5070)).of_trunk("carrier"),
    }
}

pub(crate) fn cause() -> Cause {
    EndReason::Busy.cause_with(486, "busy")
}

pub(crate) fn cdr(index: u64, position: u32) -> Cdr {
    Cdr {
        id: CdrId { index, position },
        call: call_id(7, 0xfeed),
        tenant: "acme".into(),
        trunk_in: "t1".into(),
        trunk_out: Some("t2".into()),
        from: "sip:a@h".to_owned(),
        to: "sip:b@h".to_owned(),
        caller_call_id: "x".to_owned(),
        callee_call_id: "y".to_owned(),
        details: holdline_model::CdrDetails {
            kind: Some(holdline_model::TransferKind::Forward),
            caller_address: Some(addr(5070)),
            callee_address: Some(addr(5080)),
            sent_caller: Some("a".to_owned()),
            sent_callee: Some("77b".to_owned()),
            diverted_by: Some("sip:d@h".to_owned()),
            q850: Some(17),
            is_end_estimated: true,
            silent_ms: Some(60_000),
            media: Some(Box::new(holdline_model::media::CdrMedia {
                callee: media::QUALITY,
                callee_codec: Some("PCMA".to_owned()),
                ..Default::default()
            })),
            user: Some(aor()),
            program: Some(Box::new(holdline_model::CdrProgram {
                tenant: "acme".into(),
                origin: holdline_model::program::Origin::Api,
                application: Some("ivr".into()),
                child: Some(2),
                from: "a".to_owned(),
                to: "b".to_owned(),
                metadata: [("order".to_owned(), "17".to_owned())].into(),
            })),
        },
        rating: holdline_model::Rating::new(
            Some(&terms().decision),
            3000,
            Some(rate()),
            Some(Millis(2000)..Millis(5000)),
        ),
        started_at: Millis(1000),
        admitted_at: Millis(1001),
        answered_at: Some(Millis(2000)),
        ended_at: Millis(5000 + index),
        duration_ms: 3000,
        disposition: Disposition::Answered,
        cause: cause(),
        hangup_by: HangupBy::Callee,
        owners: vec![span()],
        takeovers: 1,
        relocation: Relocation::Rejected,
        pop: "fra".into(),
        decision: None,
        attempts: attempts(),
        utc_offset: holdline_model::UtcOffset(0),
    }
}

pub(crate) fn target() -> Target {
    Target {
        trunk: "t2".into(),
        flow: Flow::new(Transport::Tcp, addr(5060), addr(5080)),
        uri: "sip:b@t2".to_owned(),
        parallel: true,
        routes: vec!["<sip:p;lr>".to_owned()],
        fields: vec!["X-A: b".to_owned()].into(),
        removed_fields: vec!["X-B*".to_owned()],
        signature: Some(1),
        device: Some(3),
        user: Some(aor()),
        from: Some("<sip:c@h>".to_owned()),
        to: Some("<sip:d@h>".to_owned()),
        redirects: 2,
        is_lookup: true,
        is_reoffered: true,
        asleep: Some(Box::new(holdline_model::SleepingDevice {
            aor: aor(),
            device: 7,
            registered_at: Millis(1000),
        })),
        party: 3,
        cost: Some(rate()),
    }
}

fn rate() -> std::sync::Arc<holdline_model::Rate> {
    use holdline_model::{Price, Rate, RateTerms};
    let per_minute = Price::from_millionths(4_200);
    let connect_fee = Price::from_millionths(10);
    std::sync::Arc::new(Rate {
        deck: "retail".into(),
        version: holdline_model::deck::RatesId([7; 16]),
        prefix: "49".into(),
        terms: RateTerms { per_minute, connect_fee, minimum_s: 30, increment_s: 6 },
        exchange_rate: Some(Price::ONE),
        currency: "EUR".parse().ok(),
    })
}

fn best() -> BranchFailure {
    BranchFailure { attempt: 2, status: 486, response: Bytes::from_static(b"486") }
}

fn dial() -> Dial {
    let invite = Bytes::from_static(b"INVITE");
    let targets = vec![target()];
    let transfer = Some(Box::new(transfer::transfer()));
    Dial {
        side: Side::Callee,
        invite,
        targets,
        answer_by: Millis(62_000),
        transfer,
        recordings: call_recordings::planned(),
    }
}

const EXCHANGE: Exchange =
    Exchange { from: LegId::Outbound(1), cseq: 22, to: LegId::Inbound, sent_cseq: 23 };
const LOCAL_REQUEST: LocalRequest = LocalRequest { to: LegId::Outbound(1), cseq: 7, seen: 5 };

fn offer() -> Offer {
    Offer {
        request: LOCAL_REQUEST,
        sdp: Bytes::from_static(b"v=0"),
        of: LegId::Outbound(2),
        session_s: Some(1_800),
        authorization: Some("Authorization: Digest".to_owned()),
    }
}

fn leg(id: LegId, state: LegState, ack: fn(Bytes) -> AckBody) -> LegRecord {
    let [early, local, remote] = ["183", "v=0 ours", "v=0 theirs"].map(Bytes::from);
    let reliable =
        ReliableProvisional { attempt: 1, rseq: 5, response: early.clone(), acked: true };
    LegRecord {
        id,
        state,
        early: Some(Box::new(EarlyState { status: 183, response: early, ringing: "180".into() })),
        dialog: Some(Box::new(dialog())),
        ack: Some(Box::new(ack(Bytes::from_static(b"ACK")))),
        sdp: Sdp { local, remote, owns_origin: true },
        relocation: Relocation::Moved,
        contact: Some(Box::new(addr(5070))),
        former: Some(Box::new(new_target().flow.into())),
        session: Some(Box::new(SessionState {
            reinvite: Some(reinvite(22)),
            previous: Some(reinvite(21)),
            early_target: Some(new_target()),
            reliable: vec![reliable],
            offer: Some(offer()),
            offer_cseq: Some(8),
            offers: 2,
        })),
    }
}

fn recorder_session() -> holdline_model::RecorderSession {
    let party =
        |leg| holdline_model::MetadataParty { leg, aor: "sip:a@h".to_owned(), since: Millis(2000) };
    holdline_model::RecorderSession {
        recording: 1,
        target: target(),
        leg: leg(LegId::recorder(0), LegState::Releasing, AckBody::Sdp),
        opened_at: Millis(2000),
        step: Step(3),
        changed_at: Millis(2100),
        parties: [party(Some(LegId::Inbound)), party(None)],
        update: Some(1002),
        served: Some(4),
        served_at: Millis(2050),
        keepalive_ms: Some(30_000),
        is_moved_to_tcp: true,
        failures: 2,
        setback: Some(holdline_model::Setback::Failed("hung up".to_owned())),
    }
}

pub(crate) fn call(id: CallId, phase: Phase) -> CallRecord {
    CallRecord {
        call: id,
        step: Step(3),
        epoch: Epoch(5),
        admit_epoch: Epoch(4),
        phase,
        admission: Admission {
            at: Millis(1000),
            tenant: "acme".into(),
            trunk: "t1".into(),
            from: "sip:a@h".to_owned(),
            to: "sip:b@h".to_owned(),
            caller_id: "<sip:c@h>".to_owned(),
            presentation: transfer::presentation(),
            call_id: "x".to_owned(),
            branch: "z9hG4bKq".to_owned(),
            from_tag: "ft".to_owned(),
            cseq: 21,
            flow: Flow::udp(addr(5060), addr(5070)),
            demand: demand(),
            permit: LimitPermit {
                marks: vec!["X-Limit: a".into()],
                hold_ms: 7,
                first: 1,
                late_ms: 9,
            },
            timer: SessionTimer::Insert,
            advertised: node(2).listeners,
            signing_key: identifier_key().for_call(id),
            redirect: Some(Bytes::from_static(b"302")),
            terms: Some(terms().into()),
            utc_offset: holdline_model::UtcOffset(0),
        },
        invite: Bytes::from_static(b"INVITE"),
        targets: vec![target()],
        attempt: 1,
        attempts: attempts(),
        answer_by: Millis(61_000),
        legs: vec![
            leg(LegId::Inbound, LegState::Closed, AckBody::Relayed),
            leg(LegId::Outbound(1), LegState::Releasing, AckBody::Sdp),
        ],
        controller: Controller::Join(Side::Caller),
        ends: [Some(LegId::Inbound), Some(LegId::Outbound(1))],
        best: Some(Box::new(best())),
        cancel: Some(CancelCause::NoAnswer),
        transfers: Some(Box::new(transfer::transfers())),
        late: Some(Box::new(holdline_model::LateAnswers {
            billed: vec![holdline_model::AnswerId { attempt: 1, fork: 9 }],
            unsettled: vec![2],
        })),
        funds: Some(balance::funds()),
        recordings: Some(Box::new(call_recordings::recordings())),
        answer: Some(Box::new(AnswerState {
            interim_at: Millis(2000),
            at: Millis(2000),
            verified_at: Millis(3000),
            response: Bytes::from_static(b"200"),
            end_by: Some(Millis(7_202_000)),
            session_by: Some(Millis(92_000)),
        })),
        end: Some(Box::new(EndState {
            at: Millis(5000),
            by: HangupBy::Timer,
            cause: cause(),
            response: Bytes::from_static(b"486"),
            ack_timed_out: true,
            cdr: CdrId { index: 4711, position: 3 },
        })),
        merged: vec![77],
        siprec: Some(Box::new(holdline_model::Siprec {
            opened: 1,
            sessions: vec![recorder_session()],
        })),
        program: Some(script::program()),
        orders: Some(Box::new(Orders {
            ids: vec![7],
            is_held: true,
            outdated: vec![LegId::Inbound],
            digits: PendingDigit::new(LegId::Inbound, '#').into_iter().collect(),
            next_digit_at: Millis(3300),
        })),
        media: Some(media::call_media()),
    }
}

pub(crate) fn aor() -> Aor {
    Aor::new("alice", "example.com").unwrap()
}

pub(crate) fn user() -> UserRecord {
    UserRecord {
        aor: aor(),
        tenant: "acme".into(),
        ha1: Ha1 { md5: [0x11; 16], sha256: [0x22; 32] },
        login_ha1: vec![Ha1 { md5: [0x33; 16], sha256: [0x44; 32] }],
        max_bindings: Some(3),
        changed_at: Millis(1000),
    }
}

fn trunk_registration() -> holdline_model::SetTrunkRegistration {
    let record = holdline_model::TrunkRegistration {
        id: holdline_model::RegistrationId { account: 7, pop: Some("fra".into()) },
        trunk: "t2".into(),
        version: 4,
        request: Bytes::from_static(b"REGISTER"),
        flow: Flow::udp(addr(5060), addr(5080)),
        holder: Incarnation(9),
        round: 2,
        at: Millis(1000),
        expires_at: Some(Millis(61_000)),
        min_expires_s: 60,
        failures: 1,
        failure: Some("403 Forbidden".to_owned()),
    };
    holdline_model::SetTrunkRegistration {
        slot: SlotId(3),
        epoch: Epoch(2),
        record,
        is_over: false,
    }
}

pub(crate) fn binding() -> Binding {
    Binding {
        key: "k".to_owned(),
        contact: "sip:alice@h".to_owned(),
        q: 700,
        path: vec!["<sip:p;lr>".to_owned()],
        instance: Some("<urn:uuid:1>".to_owned()),
        reg_id: Some(2),
        call_id: "r".to_owned(),
        cseq: 5,
        flow: Flow::udp(addr(5060), addr(5070)),
        at: Millis(1000),
        granted_s: 60,
        push: Some(Box::new(holdline_model::PushAddress {
            provider: "apns".to_owned(),
            prid: "00fc".to_owned(),
            param: Some("team.app".to_owned()),
        })),
        until: Millis(91_000),
    }
}

pub(crate) fn location() -> LocationRecord {
    LocationRecord {
        aor: aor(),
        bindings: vec![binding()],
        requests: vec![7, u128::MAX],
        former: Vec::new(),
    }
}

fn user_import_commands(at: Millis) -> [(&'static str, Command); 3] {
    use holdline_model::user_import::{ImportedUser, UserChunk, UserImportCommand as Step};
    let chunk = UserChunk(vec![ImportedUser { record: user(), replace: true, is_md5_only: true }]);
    [
        ("stage_users", Step::Stage { change: 7, index: 1, chunks: 2, chunk, at }),
        ("move_users", Step::Move { change: 7, index: 1, at }),
        ("discard_users", Step::Discard { change: 7 }),
    ]
    .map(|(name, step)| (name, Command::UserImport(Box::new(step))))
}

fn registrar_commands() -> Vec<(&'static str, Command)> {
    let put = PutUser { record: user(), replace: true };
    let remove = BindingChange::Remove { key: "k".to_owned() };
    let register = Register {
        aor: aor(),
        slot: SlotId(7),
        epoch: Epoch(5),
        at: Millis(1000),
        request: 9,
        call_id: "r".to_owned(),
        cseq: 5,
        changes: vec![BindingChange::Put(Box::new(binding())), remove, BindingChange::RemoveAll],
        bounds: RegisterBounds { per_aor: 4, replace_oldest: true, total: 5 },
    };
    let remove = RemoveBindings { aor: aor(), key: Some("k".to_owned()), at: Millis(5) };
    vec![
        ("put_user", Command::PutUser(Box::new(put))),
        ("remove_user", Command::RemoveUser(RemoveUser { aor: aor(), at: Millis(5) })),
        ("register", Command::Register(Box::new(register))),
        ("remove_bindings", Command::RemoveBindings(remove)),
        ("sweep_bindings", Command::SweepBindings(SweepBindings { up_to: Millis(1000) })),
    ]
}

fn reinvite(cseq: u32) -> Reinvite {
    Reinvite {
        exchange: Exchange { cseq, ..EXCHANGE },
        flow: dialog().flow,
        request: Bytes::from_static(b"INVITE"),
        status: 200,
        response: Bytes::from_static(b"200"),
        answered_at: Millis(3000),
        acked: true,
        ack: Bytes::from_static(b"ACK"),
    }
}

fn new_target() -> NewTarget {
    NewTarget { uri: "sip:b@h:5090".to_owned(), flow: dialog().flow }
}

pub(crate) fn demand() -> Demand {
    Demand {
        foreign_caller: Some(Box::new(holdline_model::limit::ForeignCaller {
            tenant: "other".into(),
            called: "+493".to_owned(),
        })),
        pop: "fra".into(),
        caller: "+491".to_owned(),
        called: "+492".to_owned(),
        is_emergency: false,
        emergency_throttled: false,
    }
}

fn lease_tokens(at: Millis) -> LeaseTokens {
    LeaseTokens {
        node: NodeId(2),
        incarnation: Incarnation(0xabcdef),
        class: "acme".into(),
        request: 4,
        spent: Tokens(5),
        returned: Tokens(6),
        want: Tokens::ONE,
        at,
    }
}

/// Returns a limit configuration with every field set.
pub(crate) fn limits() -> LimitConfig {
    let matches = || Match {
        operation: vec![Operation::Invite, Operation::Api],
        pop: vec!["fra".into()],
        tenant: vec!["acme".into()],
        trunk: vec!["t1".into()],
        trunk_out: vec![],
        source: vec!["192.0.2.0/24".to_owned()],
        caller: vec!["+49".into()],
        called: vec!["+1".into()],
    };
    let class = |name: &str, parent: Option<Name>, assured, burst| ClassConfig {
        name: name.into(),
        parent,
        matches: Match::default(),
        assured,
        burst: Tokens::whole(burst),
        ceiling: Some(Rate::per_second(200)),
        ceiling_burst: Some(Tokens::whole(burst + 9)),
        debt: Tokens::ONE,
        borrow: Borrow::Sibling,
        priority: 3,
        weight: 4,
        action: LimitAction::Mark,
        status: Some(429),
        max_wait_ms: 500,
        mark: Some("X-Limit: a".into()),
    };
    LimitConfig {
        status: 429,
        emergency: vec!["112".to_owned()],
        cost: [(Operation::Register, Tokens(500_000_000))].into(),
        class: vec![
            class("all", None, Rate::per_second(100), 40),
            ClassConfig {
                matches: matches(),
                ..class("acme", Some("all".into()), Rate::Share(2_500), 10)
            },
        ],
        per_key: vec![PerKeyConfig {
            name: "source".into(),
            matches: matches(),
            by: Dimension::Source,
            rate: Rate::per_second(1),
            burst: Tokens::whole(2),
            debt: Tokens(0),
            action: LimitAction::Reject,
            status: None,
            mark: None,
        }],
        concurrent: vec![ConcurrentConfig {
            name: "out".into(),
            matches: Match { trunk_out: vec!["t2".into()], ..matches() },
            by: Some(Dimension::TrunkOut),
            calls: 30,
            status: Some(503),
        }],
    }
}

/// Returns one of each kind of limit record, produced by exercising a limit table.
pub(crate) fn limit_changes() -> Vec<(&'static str, TableChange)> {
    let mut table = LimitTable::default();
    let mut config = limits();
    config.per_key.iter_mut().for_each(|each| each.matches = Match::default());
    table.set(&config, Millis(1000)).unwrap();
    table.set_customers(&customer::limits(), Millis(1000));
    table.suspend(&customer::user(), customer::suspension());
    table.tick(NodeId(2), Millis(1000));
    table.accounts_mut().top_up(&"prepaid".into(), Money::ONE, Millis(1000), 3);
    table.lease(&LeaseTokens { class: "all".into(), ..lease_tokens(Millis(1001)) }).unwrap();
    let (_, command) = commands().swap_remove(0);
    let Command::Call(command) = command else { panic!("the first sample must be a call command") };
    let CallChange::Admit(admit) = command.change else {
        panic!("the first sample must be an admission")
    };
    for cseq in 0..3 {
        let admit = Admit { cseq, ..(*admit).clone() };
        table.admit(NodeId(2), Millis(1002), command.call, &admit);
    }
    table.set_tenants(holdline_limit::DocumentTenants::of(&set_config()), 4);
    let name = |change: &TableChange| match change {
        TableChange::Settings(_) => "settings",
        TableChange::Levels(..) => "levels",
        TableChange::Bucket(..) => "bucket",
        TableChange::Lease(..) => "lease",
        TableChange::Account(..) => "account",
        TableChange::Rejection(..) => "rejection",
        TableChange::Tenants(_) => "tenants",
        TableChange::Trunks(..) => "trunks",
        TableChange::Suspension(..) => "suspension",
        TableChange::Fraud(..) => "fraud",
        TableChange::Port(..) => "port",
    };
    let changes = table.take_changes().into_iter().filter_map(|(_, change)| change);
    let changes = changes.chain([TableChange::Port(addr(20_000), 7)]);
    changes.map(|change| (name(&change), change)).collect()
}

pub(crate) fn identifier_key() -> IdentifierKey {
    IdentifierKey::new(std::array::from_fn(|at| u8::try_from(at).unwrap()))
}

/// Returns the end of a call among these commands, with a closing.
fn closing_call(commands: &[(&'static str, Command)]) -> Option<(&'static str, Command)> {
    let mut calls = commands.iter().filter_map(|(_, command)| command.call());
    let end = calls.find(|command| matches!(command.change, CallChange::End(_)))?.clone();
    let closing = holdline_model::Closing { priced_until: Some(Millis(900)), rejects_offers: true };
    Some(("closing_call", CallCommand { closing, ..end }.into()))
}

/// Returns every command variant, including every call change.
pub(crate) fn commands() -> Vec<(&'static str, Command)> {
    let at = Millis(1000);
    let mut all: Vec<_> = changes()
        .into_iter()
        .map(|(name, change)| {
            let call = call_id(7, 0xfeed);
            let epoch = Epoch(5);
            let step = Step(2);
            (
                name,
                Command::Call(CallCommand {
                    call,
                    epoch,
                    step,
                    at,
                    waited_ms: 700,
                    change,
                    attempts: Some(attempts()),
                    media: Some(media::call_media()),
                    ports: Some(16_384..=32_767),
                    closing: holdline_model::Closing::default(),
                }),
            )
        })
        .collect();
    let moves = vec![SlotMove { slot: SlotId(7), expected: Epoch(5), to: NodeId(3) }];
    let node = NodeId(2);
    let incarnation = Incarnation(0xabcdef);
    let form = FormCluster {
        identifier_key: identifier_key(),
        cluster: ClusterId(77),
        slots: 64,
        members: vec![node, NodeId(1)],
        at,
    };
    let reason = TransferReason::Failback;
    all.extend([
        ("transfer_slots", Command::TransferSlots(TransferSlots { moves, reason, at })),
        ("node_up", Command::NodeUp(Box::new(node_up(at)))),
        ("trunk_registration", Command::TrunkRegistration(Box::new(trunk_registration()))),
        (
            "set_failed",
            Command::SetFailed(SetFailed { at, node, incarnation, failed: true, since: at }),
        ),
        ("set_draining", Command::SetDraining(SetDraining { node, draining: true, at })),
        ("form_cluster", Command::FormCluster(form)),
        ("noop", Command::Noop),
        (
            "start_replica_check",
            Command::ReplicaCheck(Box::new(
                holdline_model::replica_check::ReplicaCheckCommand::Start { at },
            )),
        ),
        ("in_service", Command::InService(at)),
        (
            "ban",
            Command::Ban(Box::new(holdline_model::ban::ManualBan {
                block: "192.0.2.0/24".parse().unwrap(),
                until: Millis(9000),
                at,
                by: node,
                drops_all: true,
                is_lifted: false,
            })),
        ),
        (
            "address_holders",
            Command::AddressHolders(Box::new(holdline_model::holders::AddressHolders(
                [([192, 0, 2, 7].into(), "pbx.example.com".to_owned())].into(),
            ))),
        ),
        ("isolated_cdr", Command::IsolatedCdr(node, Box::new(cdr(1, 0)))),
        ("reset_limits", Command::ResetLimits(ResetLimits { class: Some("all".into()), at })),
        ("lease_tokens", Command::LeaseTokens(lease_tokens(at))),
        ("limit_tick", Command::LimitTick(LimitTick { node, at })),
        ("top_up", Command::TopUp(Box::new(balance::top_up()))),
        ("set_format", Command::SetFormat(SetFormat { format: Format(3), at })),
        ("set_config", Command::SetConfig(Box::new(set_config()))),
        ("confirm_config", Command::ConfirmConfig(ConfirmConfig { version: 5, at })),
        ("set_trunk", Command::SetTrunk(SetTrunk { trunk: "t1".into(), disabled: None, at })),
    ]);
    all.extend(membership_commands(at));
    all.extend(closing_call(&all));
    all.extend(registrar_commands());
    all.extend(user_import_commands(at));
    all.extend(cdr_commands(at));
    all.extend(access::commands());
    all.extend(customer::commands());
    all.extend(deck::commands());
    all.extend(prompt::commands());
    all.extend(conference::commands());
    all.extend(recording::commands());
    all.extend(rejected::commands());
    all.extend(standalone::commands());
    all.extend(number::commands());
    all.extend(media::commands());
    all.extend(alarm::commands());
    all.extend(delivery::commands());
    all.extend(stream::commands());
    all.extend(tenant::commands());
    all
}

/// Returns the replies and rejections.
pub(crate) fn replies() -> Vec<Reply> {
    let permit = LimitPermit { marks: vec!["X-A: b".into()], hold_ms: 3, first: 1, late_ms: 9 };
    let class = "a".into();
    let shortage = LimitReason::Ceiling;
    let rejection = LimitRejection { class, shortage, status: 429, retry_after_ms: 8 };
    let granted = Tokens(4);
    let version = 7;
    let grant = TokenGrant { granted, valid_ms: 5, retry_after_ms: 6, version };
    let call = call_id(7, 1);
    let slot = SlotId(7);
    let proposed = Epoch(1);
    let current = Epoch(2);
    let stale = Rejection::StaleEpoch { slot, proposed, current, owner: NodeId(3) };
    let CdrRetention { floor, .. } = cdr_retention();
    let cursor = CdrId { index: 5, position: 6 };
    let gap = Rejection::StepGap { call, committed: Step(1), proposed: Step(3) };
    let rejections = [
        stale,
        Rejection::UnknownSlot { slot },
        Rejection::UnknownCall { call },
        gap,
        Rejection::WrongPhase { call, phase: Phase::Answered },
        Rejection::OutOfBounds { what: "x".to_owned() },
        Rejection::UnknownNode { node: NodeId(3) },
        Rejection::Duplicate { call, is_same_request: true },
        Rejection::AlreadyFormed,
        Rejection::NotFormed,
        Rejection::UnknownTenant { tenant: "a".into() },
        Rejection::Suspended,
        Rejection::UnknownUser,
        Rejection::UserExists,
        Rejection::OldCSeq { committed: 5, proposed: 4 },
        Rejection::TooManyBindings { limit: 3 },
        Rejection::RegistrarFull { what: "x".to_owned(), limit: 3 },
        Rejection::Limits(Box::new(LimitConfigError::UnknownClass { class: "a".into() })),
        Rejection::StaleIncarnation { node: NodeId(3) },
        Rejection::NodeUsed { node: NodeId(3), highest: NodeId(4) },
        Rejection::AddressTaken { rpc: addr(7).into(), node: NodeId(3) },
        Rejection::NodeRemoved { node: NodeId(3) },
        Rejection::StillOwner { node: NodeId(3), slots: 5 },
        Rejection::CdrRetention { expected: 4, current: 5 },
        Rejection::CdrHeld { name: "a".into(), position: cursor },
        Rejection::CursorMoved { name: "a".into(), position: cursor },
        Rejection::UnknownCursor { name: "a".into() },
        Rejection::CursorExists { name: "a".into() },
        Rejection::CdrsPurged { floor },
        Rejection::ConfigVersion { proposed: 4, current: 5 },
        Rejection::TenantsChanged,
        Rejection::TenantsNotStaged,
        Rejection::UsersNotStaged,
        Rejection::ProfileInUse { profile: "p".into(), tenants: 3 },
        Rejection::UnknownProfile { tenant: "a".into(), profile: "p".into() },
        Rejection::OverLimit { what: "x".to_owned(), limit: 3 },
    ];
    let replies = [
        Reply::Done,
        Reply::Ended(CdrId { index: 5, position: 6 }),
        Reply::Count(7),
        Reply::At(7),
        Reply::from(holdline_model::CallGrant {
            permit: Some(permit),
            funds: Some(balance::funds()),
            media: Some(media::call_media()),
            conference: Some(conference::seat().conference),
        }),
        Reply::Limited(rejection),
        Reply::Leased(grant),
        Reply::Node(NodeId(4)),
    ];
    replies.into_iter().chain(rejections.map(Reply::Rejected)).collect()
}

fn membership_commands(at: Millis) -> Vec<(&'static str, Command)> {
    let node = NodeId(4);
    let admit = AdmitNode {
        node: Some(node),
        expected: true,
        rpc: addr(7000).into(),
        pop: "fra".into(),
        role: NodeRole::Witness,
        manual_promotion: true,
        at,
    };
    let preferred_owner =
        PreferredOwnerChange { slot: SlotId(7), expected: NodeId(1), preferred_owner: node };
    vec![
        ("admit_node", Command::AdmitNode(Box::new(admit))),
        ("remove_node", Command::RemoveNode(RemoveNode { node, successor: Some(NodeId(1)), at })),
        (
            "set_preferred_owners",
            Command::SetPreferredOwners(SetPreferredOwners {
                preferred_owners: vec![preferred_owner],
                at,
            }),
        ),
        (
            "set_manual_promotion",
            Command::SetManualPromotion(SetManualPromotion { node, manual_promotion: true, at }),
        ),
    ]
}

fn cdr_commands(at: Millis) -> [(&'static str, Command); 6] {
    let before = CdrId { index: 5, position: 6 };
    let floor = CdrId { index: 1, position: 2 };
    let change = CursorChange::Commit { from: floor, to: before, run: 8 };
    let cursor = Box::new(CursorCommand { name: "s1".into(), change, at });
    let purge = PurgeCdrs { before, records: 7, floor, version: 3, forced: true, manual: true, at };
    let range = CdrRange { from: floor, to: before };
    [
        ("cdr_cursor", Command::Cdr(CdrCommand::Cursor(cursor))),
        ("purge_cdrs", Command::Cdr(CdrCommand::Purge(purge))),
        ("lose_cdrs", Command::Cdr(CdrCommand::Lose { range, at })),
        ("accept_cdr_loss", Command::Cdr(CdrCommand::AcceptLoss(range))),
        ("cdrs_loaded", Command::Cdr(CdrCommand::Loaded(range))),
        ("await_cdrs", Command::Cdr(CdrCommand::Await(range))),
    ]
}

pub(crate) fn cdr_retention() -> CdrRetention {
    let floor = CdrId { index: 1, position: 2 };
    let cursor = CdrId { index: 5, position: 6 };
    let cursors = vec![CdrCursor {
        kind: CursorKind::Sink,
        name: "s1".into(),
        position: cursor,
        at: Millis(1000),
        epoch: 4,
        fence: 8,
        filter: CdrFilter { tenants: vec!["t".into()], ..CdrFilter::default() },
        planned: Some(PlannedBatch { first: floor, last: cursor, date: Millis(9) }),
        missed_before: Some(floor),
        quarantine: holdline_model::Quarantine {
            ranges: vec![CdrRange::of(floor)],
            replay_from: Some(floor),
            reason: "HTTP status 422".into(),
        },
    }];
    let range = CdrRange { from: floor, to: cursor };
    let lost = vec![LostCdrs { range, at: Millis(2000), accepted: true }];
    let pending = Some(holdline_model::PendingRetention { keep_ms: 60_000, due: Millis(7) });
    CdrRetention {
        version: 3,
        keep_ms: 90_000,
        pending,
        is_paused: true,
        floor,
        manual_floor: CdrId { index: 2, position: 1 },
        purged: 9,
        cursors,
        lost,
        awaited: vec![CdrRange::of(cursor)],
        ancestors: vec![holdline_model::Ancestor {
            cluster: holdline_model::ClusterId(11),
            end: CdrRange::of(cursor).to,
            at: Millis(1500),
        }],
    }
}

fn attempts() -> TrunkAttempts {
    let trunk = "a".into();
    let rang_ms = Some(3);
    let over_ms = Some(4);
    let status = Some(200);
    [TrunkAttempt {
        target: 1,
        trunk,
        sent_ms: 2,
        rang_ms,
        over_ms,
        status,
        end_reason: Some(EndReason::NoRinging),
    }]
    .into()
}

pub(crate) fn terms() -> CallTerms {
    let seconds = std::time::Duration::from_secs;
    let alive = Some(DialogKeepalive { interval: seconds(10), failures: 3.try_into().unwrap() });
    CallTerms {
        decision: RouteDecision {
            has_foreign_caller: true,
            is_forward: true,
            is_redirected: true,
            hides_caller: true,
            version: 7,
            route: Some("r".into()),
            is_emergency: true,
            verification: Some(Box::new(Verification {
                result: StirResult::Failed,
                number: Some("1".into()),
                origid: Some("o".into()),
                failure: Some(EndReason::NotVerified.cause_with(438, "s")),
            })),
            attestation: Some(Attestation::B),
            received_from: None,
            received_to: Some("t".into()),
            pricing: holdline_model::Pricing::Rated(rate()),
            currency: "EUR".parse().ok(),
        },
        max_duration: Some(seconds(60)),
        interim_interval: Some(seconds(30)),
        calling_user: "a@h".parse().ok(),
        sounds: Some(Box::new(balance::sounds())),
        number: Some(Box::new(holdline_model::NumberTerms {
            forwards: vec![holdline_model::NumberForward {
                number: "+4930555100".parse().unwrap(),
                tenant: "acme".into(),
                to: "+4917012".parse().unwrap(),
            }],
            is_forwarded: true,
            charges: vec![holdline_model::SideCharge {
                kind: holdline_model::TransferKind::Inbound,
                tenant: "acme".into(),
                number: "+4930555100".into(),
                pricing: holdline_model::Pricing::Rated(rate()),
                currency: "EUR".parse().ok(),
                cost: Some(rate()),
            }],
        })),
        rejection: Some(EndReason::Barred.cause_with(403, "b")),
        trunks: vec![TrunkTerms {
            is_carrier: true,
            rejects_refer: true,
            advertise: Some("sbc.example.com".into()),
            name: "a".into(),
            trust: Trust::Internal,
            alive,
            follows_redirects: true,
        }],
    }
}
