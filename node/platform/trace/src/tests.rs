//! End-to-end tests from observations to ladders, through rings on a real disk.

use std::fs;
use std::net::SocketAddr;

use holdline_model::limit::Demand;
use holdline_model::{
    Admit, CallId, CallIdentifier, CallIdentifiers, CallRecord, EndReason, Epoch, Flow, Millis,
    NodeId, SlotId, Step, Target, TransferReason,
};

use crate::*;

const MIB: u64 = 1 << 20;

struct TracingNode {
    recorder: Recorder,
    writer: TraceWriter,
    reader: TraceReader,
    now: Millis,
    _directory: tempfile::TempDir,
}

fn flow(host: u8) -> Flow {
    Flow::udp(SocketAddr::from(([192, 0, 2, 1], 5060)), SocketAddr::from(([192, 0, 2, host], 5060)))
}

const fn id(nonce: u64) -> CallId {
    CallId { slot: SlotId(1), nonce }
}

fn message(start: &str, n: u64, to_tag: &str) -> bytes::Bytes {
    let tag = if to_tag.is_empty() { String::new() } else { format!(";tag={to_tag}") };
    let head =
        format!("{start}\r\nVia: SIP/2.0/UDP h;branch=z9hG4bK{n}\r\nFrom: <sip:alice@h>;tag=f");
    format!("{head}\r\nTo: <sip:+49{n}@h>{tag}\r\nCall-ID: call-{n}\r\nCSeq: 1 INVITE\r\n\r\n")
        .into()
}

fn admit(n: u64) -> Admit {
    Admit {
        tenant: if n.is_multiple_of(2) { "even" } else { "odd" }.into(),
        trunk: "office".into(),
        call_id: format!("call-{n}"),
        from_tag: "f".into(),
        invite: message(&format!("INVITE sip:+49{n}@h SIP/2.0"), n, ""),
        targets: vec![Target::new(format!("carrier-{}", n % 4).into(), flow(8), String::new())],
        demand: Demand { caller: "alice".into(), called: format!("+49{n}"), ..Demand::default() },
        ..Admit::blank(flow(7))
    }
}

impl TracingNode {
    fn new(options: TraceOptions) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let keys = TraceKeys { hashing: [1; 16], encryption: vec![[2; 32]] };
        let mut writer = TraceWriter::open(directory.path(), keys.clone()).unwrap();
        writer.set_limits(MIB, Millis(0)).unwrap();
        let reader = TraceReader { directory: directory.path().to_owned(), keys: keys.clone() };
        Self {
            recorder: Recorder::new(keys, options),
            writer,
            reader,
            now: Millis(1_000),
            _directory: directory,
        }
    }

    fn round(&mut self, observed: impl IntoIterator<Item = Observation>) {
        self.now = self.now.plus_ms(1);
        observed.into_iter().for_each(|observation| self.recorder.observe(self.now, observation));
        for batch in self.recorder.finish(self.now) {
            self.writer.write(self.now, &batch).unwrap();
        }
    }

    fn begin(&mut self, n: u64) {
        let admitted = Box::new(AdmittedCall::new(id(n), &admit(n)));
        self.round([Observation::Received(flow(7), admit(n).invite), Observation::Began(admitted)]);
    }

    fn end(&mut self, n: u64, status: u16, reason: &str) {
        let cause = match status {
            200 => EndReason::CallerHangup.cause(status),
            _ => EndReason::of_response(status).cause_with(status, reason),
        };
        let ending = Box::new(CallEnding::rejected(cause));
        let tag = CallIdentifiers {
            call: id(n),
            signing_key: holdline_model::IdentifierKey::new([7; 16]).for_call(id(n)),
        }
        .caller_tag();
        let response = message(&format!("SIP/2.0 {status} {reason}"), n, &tag);
        self.round([
            Observation::Call(id(n), TraceEvent::Ended(ending)),
            Observation::Sent(flow(7), response),
        ]);
    }

    fn reject(&mut self, n: u64, status: u16, reason: EndReason) {
        let response =
            message(&format!("SIP/2.0 {status} No"), n, &CallIdentifier::stateless_tag());
        let (trace, status) = self.reader.keys.rejected_invite(flow(7), &response).unwrap();
        let ending = Box::new(CallEnding::rejected(reason.cause_with(status, "")));
        let invite = Observation::Received(flow(7), admit(n).invite);
        self.round([
            invite,
            Observation::Rejected(trace, ending, None),
            Observation::Sent(flow(7), response),
        ]);
    }

    fn search(&self, search: TraceSearch) -> NodeTraces {
        self.reader.query(&TraceRequest::SearchTraces(search), Millis(0), || false).unwrap()
    }

    fn find(&self, text: &str) -> NodeTraces {
        self.search(TraceSearch {
            text: Some(text.to_owned()),
            limit: 9_999,
            ..TraceSearch::default()
        })
    }

    fn files(&self) -> Vec<std::path::PathBuf> {
        let mut files: Vec<_> = fs::read_dir(&self.reader.directory)
            .unwrap()
            .map(|file| file.unwrap().path())
            .collect();
        files.sort();
        files
    }
}

fn ladder(nodes: &[&TracingNode], n: u64) -> Ladder {
    let found =
        nodes.iter().find_map(|node| node.find(&format!("call-{n}")).summaries.pop()).unwrap();
    let request = TraceRequest::ReadTrace(found.trace, found.started);
    let responses =
        nodes.iter().map(|node| node.reader.query(&request, Millis(0), || false).unwrap());
    Ladder::new(&GatheredTraces {
        nodes: (1..).map(NodeId).zip(responses).collect(),
        silent: Vec::new(),
    })
    .unwrap()
}

fn texts(ladder: &Ladder, kind: RowKind) -> Vec<&str> {
    ladder.rows.iter().filter(|row| row.kind == kind).map(|row| row.text.as_str()).collect()
}

#[test]
fn keeps_only_the_selected_calls_and_frees_all_memory() {
    let all = TraceOptions::default;
    for (options, kept) in [
        (all(), 100..=100),
        (TraceOptions { tenants: vec!["odd".into()], ..all() }, 50..=50),
        (TraceOptions { trunks: vec!["office".into()], ..all() }, 100..=100),
        (TraceOptions { trunks: vec!["carrier-3".into()], ..all() }, 25..=25),
        (TraceOptions { numbers: vec!["+491*".parse().unwrap()], ..all() }, 11..=11),
        (TraceOptions { failures_only: true, tenants: vec!["odd".into()], ..all() }, 3..=3),
        (TraceOptions { one_in: 5.try_into().unwrap(), ..all() }, 10..=30),
    ] {
        let mut node = TracingNode::new(options.clone());
        (0..100).for_each(|n| node.begin(n));
        (0..100).for_each(|n| node.end(n, if n < 6 { 503 } else { 200 }, "X"));
        let found = node.find("alice").summaries;
        assert!(kept.contains(&found.len()), "{} by {options:?}", found.len());
        assert_eq!(texts(&ladder(&[&node], found[0].id().nonce), RowKind::Message).len(), 2);
        assert!(node.recorder.finish(Millis(60_000)).is_empty() && node.recorder.is_idle());
    }
}

#[test]
fn failures_only_works_across_takeovers() {
    for (reason, gaps) in [(TransferReason::Drain, 0), (TransferReason::Failure, 2)] {
        let options = TraceOptions { failures_only: true, ..TraceOptions::default() };
        let [mut old, mut new] = [options.clone(), options].map(TracingNode::new);
        old.begin(1);
        assert!(old.files().is_empty());
        let record = CallRecord::admitted(id(1), Step(1), Epoch(1), old.now, &admit(1));
        old.round((reason == TransferReason::Drain).then_some(Observation::Lost(SlotId(1))));
        new.now = old.now;
        new.round([Observation::Gained(
            SlotId(1),
            Handover { from: NodeId(1), reason },
            vec![(&record).into()],
        )]);
        new.end(1, 503, "No");
        let ladder = ladder(&[&old, &new], 1);
        assert_eq!(texts(&ladder, RowKind::Message), ["INVITE", "503 No"]);
        assert_eq!(
            [RowKind::Takeover, RowKind::Gap].map(|kind| texts(&ladder, kind).len()),
            [1, gaps]
        );
        assert!(ladder.verdict.unwrap().failed);
    }
}

#[test]
fn a_flood_from_unknown_sources_is_limited_but_a_challenged_call_is_fully_traced() {
    let mut node = TracingNode::new(TraceOptions::default());
    (0..1_000).for_each(|n| node.reject(n, 403, EndReason::UnknownSource));
    assert!((200..=210).contains(&node.find("alice").summaries.len()));
    node.reject(5_000, 407, EndReason::Challenged);
    node.begin(5_000);
    node.reject(5_000, 482, EndReason::Merged);
    let ladder = ladder(&[&node], 5_000);
    assert_eq!(
        texts(&ladder, RowKind::Message),
        ["INVITE", "407 No", "INVITE", "INVITE", "482 No"]
    );
    assert_eq!((ladder.call.id(), ladder.verdict), (id(5_000), None));
}

#[test]
fn a_call_id_shared_by_two_tenants_belongs_to_neither() {
    let mut node = TracingNode::new(TraceOptions::default());
    node.begin(1);
    let other = Admit { tenant: "thief".into(), ..admit(1) };
    node.round([Observation::Began(Box::new(AdmittedCall::new(id(2), &other)))]);
    assert_eq!(ladder(&[&node], 1).call.tenant.as_deref(), Some("*"));
}

#[test]
fn the_ring_respects_its_size_and_age_limits_across_restarts() {
    let mut node = TracingNode::new(TraceOptions::default());
    for n in 0..400 {
        if n % 150 == 0 {
            node.writer =
                TraceWriter::open(&node.reader.directory, node.reader.keys.clone()).unwrap();
            node.writer.set_limits(MIB / 16, Millis(0)).unwrap();
        }
        node.begin(n);
        let bytes: u64 = node.files().iter().map(|file| fs::metadata(file).unwrap().len()).sum();
        assert!(bytes <= MIB / 16 && bytes == node.writer.bytes(), "{bytes}");
    }
    assert_eq!(
        ["491", "49299", "+49399"].map(|number| node.find(number).summaries.len()),
        [0, 1, 1]
    );
    assert!(node.find("491").since > Some(Millis(1_100)));
    let all = TraceRequest::SearchTraces(TraceSearch { limit: 9, ..TraceSearch::default() });
    assert_eq!(node.reader.query(&all, node.now, || false).unwrap().summaries.len(), 1);
    let late = node.reader.query(&all, node.now, || true).unwrap();
    assert!(late.is_cut && late.summaries.is_empty());
    node.writer.set_limits(MIB, node.now.plus_ms(700_000)).unwrap();
    assert!(node.files().is_empty());
}

#[test]
fn blocks_are_encrypted_and_a_search_reads_only_matching_ones() {
    let mut node = TracingNode::new(TraceOptions::default());
    (0..10).for_each(|n| node.begin(n));
    let [data, index] = &node.files()[..] else { panic!() };
    let [mut blocks, lines] = [data, index].map(|file| fs::read(file).unwrap());
    assert!(
        ![&blocks, &lines].iter().any(|bytes| String::from_utf8_lossy(bytes).contains("alice"))
    );
    blocks[..1_000].fill(0);
    fs::write(data, blocks).unwrap();
    fs::write(index, &lines[..lines.len() - 3]).unwrap();
    let found = |node: &TracingNode, number| {
        (node.find(number).summaries.len(), node.find(number).is_damaged)
    };
    assert_eq!(
        ["490", "498", "499"].map(|number| found(&node, number)),
        [(0, true), (1, false), (0, false)]
    );
    node.reader.keys.encryption = vec![[3; 32], [2; 32]];
    assert_eq!(found(&node, "498"), (1, false));
    node.reader.keys.encryption.pop();
    assert_eq!(found(&node, "498"), (0, true));
}

#[test]
fn pagination_returns_each_call_once_with_its_final_status() {
    let mut node = TracingNode::new(TraceOptions::default());
    (0..10).for_each(|n| node.begin(n));
    (0..10).rev().for_each(|n| node.end(n, 486, "Busy"));
    let mut found: Vec<CallSummary> = Vec::new();
    for _ in 0..5 {
        let before = found.last().map(CallSummary::position);
        found.extend(
            node.search(TraceSearch { before, limit: 3, ..TraceSearch::default() }).summaries,
        );
    }
    assert!(
        found
            .iter()
            .map(|summary| (summary.id(), summary.status))
            .eq((0..10).rev().map(|n| (id(n), Some(486))))
    );
}

#[test]
fn dropped_entries_are_a_gap_only_in_calls_active_at_the_time() {
    let mut node = TracingNode::new(TraceOptions::default());
    (1..3).for_each(|n| node.begin(n));
    node.end(1, 486, "Busy");
    node.round([]);
    node.writer.write_loss(node.now, TraceLoss { from: node.now, until: node.now }).unwrap();
    node.begin(3);
    assert_eq!([1, 2, 3].map(|n| texts(&ladder(&[&node], n), RowKind::Gap).len()), [0, 1, 0]);
}

#[test]
fn control_characters_from_the_network_are_escaped() {
    let mut node = TracingNode::new(TraceOptions::default());
    node.begin(1);
    node.end(1, 500, "\u{1b}[2J\u{9b}\u{202e}");
    let ladder = ladder(&[&node], 1);
    let file = String::from_utf8_lossy(&ladder.pcapng().unwrap()).into_owned();
    for text in [file, texts(&ladder, RowKind::Message).concat(), ladder.verdict.unwrap().text] {
        assert!(text.contains(r"\u{1b}[2J\u{9b}\u{202e}") && !text.contains("\u{1b}["), "{text}");
    }
}

#[test]
fn one_unknown_source_cannot_fill_the_ring() {
    let mut node = TracingNode::new(TraceOptions::default());
    (0..50).for_each(|_| node.reject(1, 403, EndReason::UnknownSource));
    let bytes = node.writer.bytes();
    (0..50).for_each(|_| node.reject(1, 403, EndReason::UnknownSource));
    assert_eq!(node.writer.bytes(), bytes);
    assert_eq!(texts(&ladder(&[&node], 1), RowKind::Gap).len(), 1);
}

/// Returns the ladder of a call whose callee sends one response, and whose caller then cancels.
fn canceled(response: &str) -> Ladder {
    let mut node = TracingNode::new(TraceOptions::default());
    let tag = CallIdentifiers {
        call: id(1),
        signing_key: holdline_model::IdentifierKey::new([7; 16]).for_call(id(1)),
    }
    .outbound_tag(holdline_model::Target::CALLEE);
    let of_leg =
        |start| format!("{start}\r\nf: <sip:secret>;tag={tag}\r\nCSeq: 1 INVITE\r\n\r\n").into();
    node.begin(1);
    node.round([
        Observation::Sent(flow(8), of_leg("INVITE sip:1 SIP/2.0")),
        Observation::Received(flow(8), of_leg(response)),
    ]);
    let ended = TraceEvent::Ended(Box::new(CallEnding::rejected(EndReason::Canceled.cause(487))));
    let committed = TraceEvent::Committed { change: "Cancel".into(), took_us: 1 };
    node.round([committed, ended].map(|event| Observation::Call(id(1), event)));
    ladder(&[&node], 1)
}

#[test]
fn the_verdict_names_a_failed_verification() {
    use holdline_model::{CdrId, EndState, HangupBy};
    for status in [428, 436, 437, 438] {
        let admit = Admit { targets: Vec::new(), ..admit(1) };
        let mut record = CallRecord::admitted(id(1), Step(0), Epoch(0), Millis(0), &admit);
        record.end = Some(Box::new(EndState {
            at: Millis(1),
            by: HangupBy::Switch,
            cause: EndReason::NotVerified.cause_with(status, "why"),
            response: bytes::Bytes::new(),
            ack_timed_out: false,
            cdr: CdrId { index: 1, position: 0 },
        }));
        let ended = TraceEvent::Ended(Box::new(CallEnding::of(&record).unwrap()));
        let mut node = TracingNode::new(TraceOptions::default());
        node.begin(1);
        node.round([Observation::Call(id(1), ended)]);
        let verdict = ladder(&[&node], 1).verdict.unwrap();
        assert_eq!(verdict.blame, Blame::Caller);
        assert!(verdict.text.contains("STIR/SHAKEN verification failed: why"), "{verdict:?}");
    }
}

#[test]
fn an_originated_call_shows_each_party_in_its_own_column() {
    let mut node = TracingNode::new(TraceOptions::default());
    let signing_key = holdline_model::IdentifierKey::new([7; 16]).for_call(id(1));
    node.round([Observation::Began(Box::new(AdmittedCall::new(id(1), &admit(1))))]);
    for (party, host) in [(0, 7), (1, 8), (2, 9)] {
        let tag = CallIdentifiers { call: id(1), signing_key }.outbound_tag(party);
        let of_leg =
            |start| format!("{start}\r\nf: <sip:a>;tag={tag}\r\nCSeq: 1 INVITE\r\n\r\n").into();
        let dialed = TraceEvent::Dialed(vec![(format!("party-{party}").into(), flow(host).peer)]);
        node.round([
            Observation::Call(id(1), dialed),
            Observation::Sent(flow(host), of_leg("INVITE sip:1 SIP/2.0")),
            Observation::Received(flow(host), of_leg("SIP/2.0 200 OK")),
        ]);
    }
    let ladder = ladder(&[&node], 1);
    let arrows: Vec<_> = ladder.rows.iter().filter_map(|row| Some((row.from, row.to?))).collect();
    assert_eq!(arrows, [(1, 0), (0, 1), (1, 2), (2, 1), (1, 3), (3, 1)]);
    assert!(ladder.for_tenant(is_callers_trunk).rows.iter().all(|row| row.message.is_none()));
}

#[test]
fn a_tenant_sees_what_its_application_returned() {
    let mut node = TracingNode::new(TraceOptions::default());
    node.begin(1);
    node.round([Observation::Call(id(1), TraceEvent::Application("failed: why".to_owned()))]);
    let ladder = ladder(&[&node], 1).for_tenant(is_callers_trunk);
    assert_eq!(texts(&ladder, RowKind::Application), ["failed: why"]);
}

#[test]
fn a_script_failure_is_shown_once_and_names_no_limit_to_a_tenant() {
    let mut node = TracingNode::new(TraceOptions::default());
    node.begin(1);
    let notes =
        ["url failed: why", "application failed: why", "not dialed: 1: rejected by limit a"];
    node.round(
        notes.map(|note| Observation::Call(id(1), TraceEvent::Application(note.to_owned()))),
    );
    let ladder = ladder(&[&node], 1).for_tenant(is_callers_trunk);
    let expected = ["url failed: why", "not dialed: 1: rejected by limit (hidden)"];
    assert_eq!(texts(&ladder, RowKind::Application), expected);
}

#[test]
fn a_rejected_api_request_is_found_by_its_number() {
    let mut node = TracingNode::new(TraceOptions::default());
    let ending = CallEnding::rejected(EndReason::ForeignCallerId.cause_with(403, "why"));
    let tenant = "odd".into();
    let from = "+1".into();
    let to = "+492".into();
    let call = UnplacedCall { key: [1; 32], tenant, from, to, ending };
    node.round([Observation::NotPlaced(Box::new(call))]);
    let found = node.find("+492").summaries.remove(0);
    assert_eq!((found.tenant, found.status), (Some("odd".into()), Some(403)));
}

fn is_callers_trunk(trunk: &str) -> bool {
    trunk == admit(1).trunk.as_str()
}

#[test]
fn a_tenant_does_not_see_the_messages_of_a_caller_that_its_number_has_forwarded() {
    for has_foreign_caller in [false, true] {
        let mut node = TracingNode::new(TraceOptions::default());
        let mut admit = admit(1);
        let mut terms = holdline_model::CallTerms::default();
        terms.decision.has_foreign_caller = has_foreign_caller;
        admit.terms = Some(terms.into());
        let admitted = Box::new(AdmittedCall::new(id(1), &admit));
        node.round([Observation::Received(flow(7), admit.invite), Observation::Began(admitted)]);
        node.end(1, 486, "Busy");
        let rows = ladder(&[&node], 1).for_tenant(is_callers_trunk).rows;
        assert_eq!(rows.iter().all(|row| row.message.is_none()), has_foreign_caller);
    }
}

#[test]
fn a_tenant_sees_only_the_arrows_of_the_callee_leg() {
    let shows = |ladder: &Ladder| {
        ["180 X", "secret", "192.0.2.8", "selected"]
            .map(|word| format!("{ladder:?}").contains(word))
    };
    let ladder = canceled("SIP/2.0 180 X");
    let reduced = ladder.clone().for_tenant(is_callers_trunk);
    assert!(texts(&reduced, RowKind::Message).contains(&"180 Ringing"));
    assert_eq!(
        [shows(&ladder), shows(&ladder.for_tenant(is_callers_trunk))],
        [[true; 4], [false; 4]]
    );
}

#[test]
fn a_failed_register_is_found_by_its_user_and_a_successful_one_is_not_traced() {
    let register = |start: &str, n| {
        let text = String::from_utf8(message(start, n, "").into()).unwrap();
        let credentials = "1 REGISTER\r\nAuthorization: Digest response=\"secret\"";
        bytes::Bytes::from(text.replace("1 INVITE", credentials))
    };
    let mut node = TracingNode::new(TraceOptions::default());
    let request = register("REGISTER sip:h SIP/2.0", 1);
    let ending = Box::new(CallEnding::of_register(EndReason::WrongPassword, 401, "bob@h".into()));
    node.round([
        Observation::Received(flow(7), register("REGISTER sip:h SIP/2.0", 2)),
        Observation::Sent(flow(7), register("SIP/2.0 200 OK", 2)),
        Observation::Received(flow(7), request.clone()),
        Observation::RegisterFailed(flow(7), request, ending, Some("acme".into())),
        Observation::Sent(flow(7), register("SIP/2.0 401 Unauthorized", 1)),
    ]);
    assert!(node.find("call-2").summaries.is_empty());
    for text in ["bob@h", "bob"] {
        let found = node.find(text).summaries.pop().unwrap();
        assert_eq!((found.is_failure, found.tenant.as_deref()), (true, Some("acme")));
    }
    let ladder = ladder(&[&node], 1);
    assert_eq!(texts(&ladder, RowKind::Message), ["REGISTER", "401 Unauthorized (REGISTER)"]);
    assert!(!format!("{:?}", ladder.rows).contains("secret"));
    assert!(ladder.verdict.unwrap().text.contains("bob@h could not register"));
}

#[test]
fn an_erasure_removes_the_traces_of_a_number_and_no_others() {
    let mut node = TracingNode::new(TraceOptions::default());
    let erased = 30_123_456;
    let kept = 30_123_457;
    let diverted = 30_999_999;
    for n in [erased, kept, diverted] {
        node.begin(n);
    }
    let header = "INVITE sip:x@h SIP/2.0\r\nDiversion: <sip:030-123-456@h>";
    node.round([Observation::Received(flow(7), message(header, diverted, ""))]);
    [erased, kept, diverted].into_iter().for_each(|n| node.end(n, 486, "Busy"));
    let number = "+4930123456".parse().unwrap();
    let before = ladder(&[&node], kept).rows;
    let erasure = node.reader.find_number(&number).unwrap();
    assert_eq!((erasure.traces(), erasure.segments()), (2, 1));
    node.writer.erase(&erasure, 0).unwrap();
    assert_eq!(node.reader.find_number(&number).unwrap().traces(), 0);
    assert_eq!(ladder(&[&node], kept).rows.len(), before.len());
    node.begin(1);
    assert_eq!(node.search(TraceSearch { limit: 9, ..TraceSearch::default() }).summaries.len(), 2);
}

#[test]
fn a_restart_during_an_erasure_discards_all_traces() {
    let mut node = TracingNode::new(TraceOptions::default());
    node.begin(1);
    node.reader.begin_erasure(7).unwrap().unwrap();
    TraceWriter::open(&node.reader.directory, node.reader.keys.clone()).unwrap();
    assert!(node.files().is_empty());
}

#[test]
fn collectors_get_the_audio_quality_of_traced_calls_only() {
    use holdline_model::LegId;
    use holdline_model::media::{MediaQuality, MediaState};

    let collector = HepCollector {
        name: "homer".into(),
        host: "localhost".to_owned(),
        port: 9060,
        transport: HepTransport::Udp,
        password: None,
        capture_id: None,
        tls_ca: Default::default(),
    };
    let tenants = vec!["even".into()];
    let collectors = vec![collector.clone()];
    let mut node = TracingNode::new(TraceOptions { tenants, collectors, ..Default::default() });
    let heard = MediaQuality { packets: 950, lost: 50, jitter_us: 1_500, round_trip_us: Some(800) };
    let quality = vec![(LegId::Inbound, MediaQuality::default()), (LegId::Outbound(0), heard)];
    let learned = MediaState { quality, ..MediaState::default() };
    (1..=2).for_each(|n| node.begin(n));
    for n in 1..=2 {
        let record = CallRecord::admitted(id(n), Step(1), Epoch(1), node.now, &admit(n));
        for leg in LegQuality::all(&record, &learned) {
            let event = TraceEvent::Quality(Box::new(leg));
            node.recorder.observe(node.now, Observation::Call(id(n), event));
        }
    }
    let batch = node.recorder.finish(node.now).remove(0);
    let packets = HepEncoder::new(collector, NodeId(1)).packets(&batch);
    assert_eq!((packets.len(), batch.packet_count()), (1, 1));
    let packet = String::from_utf8_lossy(&packets[0]);
    for expected in [
        "\0\0\0\x0b\0\x07\x22",
        "\0\0\0\x11\0\x0ccall-2",
        r#""SRC_IP":"192.0.2.8""#,
        r#""TOTAL_PK":950,"EXPECTED_PK":1000,"PACKET_LOSS":50,"JITTER":1.500"#,
        r#""MOS":3.9"#,
        r#""RTT":0.800}"#,
    ] {
        assert!(packet.contains(expected), "{expected:?} in {packet:?}");
    }
}
