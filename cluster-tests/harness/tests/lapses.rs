//! Messages that reach a node while it is stalled, has no lease or is losing their slot.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::cluster::{ClusterOptions, RPC_PORT, SipTransport, Site};
use holdline_cluster_tests::relay::Relay;
use holdline_cluster_tests::stage::{Stage, Victim};
use holdline_cluster_tests::ua::{
    CalleeScript, CallerPlan, Entry, Kind, Last, Trigger, UaMethod, When,
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

use crate::until;

const LIMIT: Duration = Duration::from_secs(20);

/// Starts a cluster of three sites, so that a node keeps its address without a lease.
async fn with_fixed_addresses(callee_over: SipTransport) -> Stage {
    let pops = ["fra", "ams", "lon"].map(str::to_owned).into();
    let options = ClusterOptions { pops, callee_over, ..ClusterOptions::default() };
    Stage::open(&options, 1).await.unwrap()
}

/// Hangs up at the callers, and waits until they have retransmitted their BYEs twice.
async fn hang_up_in_vain(stage: &Stage, numbers: &[String]) {
    stage.hang_up_callers(numbers).await.unwrap();
    sleep(Duration::from_millis(1_700)).await;
}

/// Asserts that each call is billed for its caller's talk time, within less than T1. Only an estimate
/// may be shorter, because it stops at the start of the gap.
async fn assert_billed_until_the_bye(stage: &Stage, numbers: &[String]) {
    stage.wait_over(numbers).await.unwrap();
    let cdrs = stage.cdrs_of(numbers).await.unwrap();
    assert_eq!(cdrs.len(), numbers.len());
    for cdr in cdrs {
        let call = stage.caller.ledger().call(cdr.number()).unwrap().clone();
        let answered = call.received(Kind::Response(200, UaMethod::Invite)).unwrap();
        let talked = call.sent(Kind::Request(UaMethod::Bye)).unwrap() - answered;
        let billed = Duration::from_millis(cdr.duration_ms);
        let error =
            if cdr.end_estimated { billed.saturating_sub(talked) } else { billed.abs_diff(talked) };
        assert!(error < Duration::from_millis(450), "{billed:?} for {talked:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bye_whose_commit_is_overtaken_by_a_move_ends_the_bill() {
    let site = Site::claim(3).unwrap();
    let mut relays = Vec::new();
    for id in 1..=3 {
        let way = (site.front(id), site.node(id, RPC_PORT));
        relays.push((id, Relay::start(&[way], Duration::ZERO).await.unwrap()));
    }
    // The address must stay with the owner.
    let pops = ["fra", "ams", "lon"].map(str::to_owned).into();
    let options = ClusterOptions { pops, fronts: true, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let leader = stage.choose(Victim::Leader).await.unwrap();
    let (owner, relay) = relays.iter().find(|(id, _)| *id != leader).unwrap();
    let numbers = stage.bring_up(5, *owner).await.unwrap();
    // The owner learns late that its slots have moved, and still proposes the ends of the calls.
    relay.set_one_way(Duration::from_millis(400));
    let admin = stage.cluster.admin(leader);
    let slots_of_others = async || {
        let mut slots = 0.0;
        for id in (1..=3).filter(|id| id != owner) {
            let metrics = stage.cluster.admin(id).metrics().await.unwrap();
            slots += metrics.sum("holdline_slots_owned", &[]);
        }
        slots
    };
    let before = slots_of_others().await;
    let hang_up = async {
        until("the slots move", async || slots_of_others().await > before).await;
        stage.hang_up_callers(&numbers).await.unwrap();
    };
    let (drained, ()) = tokio::join!(admin.send(api::drain_node(*owner)), hang_up);
    drained.unwrap();
    assert_billed_until_the_bye(&stage, &numbers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bye_that_arrives_without_a_lease_is_queued_and_ends_the_bill() {
    let mut stage = with_fixed_addresses(SipTransport::Udp).await;
    let numbers = stage.bring_up(5, 1).await.unwrap();
    for id in [2, 3] {
        stage.cluster.node(id).unwrap().pause().await.unwrap();
    }
    let admin = stage.cluster.admin(1);
    let has_expired = async || admin.metrics().await.unwrap().sum("holdline_lease_held", &[]) < 0.5;
    until("the lease expires", has_expired).await;
    hang_up_in_vain(&stage, &numbers).await;
    for id in [2, 3] {
        stage.cluster.node(id).unwrap().resume().unwrap();
    }
    assert_billed_until_the_bye(&stage, &numbers).await;
    stage.cluster.pass().unwrap();
}

/// The stall outlasts the lease, so the BYEs are forwarded to a successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bye_that_waits_in_the_socket_of_a_stalled_node_ends_the_bill() {
    let mut stage = with_fixed_addresses(SipTransport::Udp).await;
    let follower = stage.cluster.leader().await.unwrap() % 3 + 1;
    let numbers = stage.bring_up(5, follower).await.unwrap();
    stage.cluster.node(follower).unwrap().pause().await.unwrap();
    hang_up_in_vain(&stage, &numbers).await;
    stage.cluster.node(follower).unwrap().resume().unwrap();
    assert_billed_until_the_bye(&stage, &numbers).await;
    stage.cluster.pass().unwrap();
}

/// The node cannot know when within the stall the BYEs arrived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bye_that_is_read_from_a_connection_after_a_stall_counts_from_its_middle() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let follower = stage.cluster.leader().await.unwrap() % 3 + 1;
    let numbers = stage.bring_up(1, follower).await.unwrap();
    stage.cluster.node(follower).unwrap().pause().await.unwrap();
    sleep(Duration::from_millis(450)).await;
    stage.hang_up_callers(&numbers).await.unwrap();
    sleep(Duration::from_millis(500)).await;
    stage.cluster.node(follower).unwrap().resume().unwrap();
    assert_billed_until_the_bye(&stage, &numbers).await;
    stage.cluster.pass().unwrap();
}

/// A failure is not retransmitted over TCP, and a successor does not resend an INVITE that rings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_over_tcp_reaches_the_successor_of_a_stalled_node() {
    let mut stage = with_fixed_addresses(SipTransport::Tcp).await;
    let leader = stage.cluster.leader().await.unwrap();
    let follower = leader % 3 + 1;
    let last = Last::Reject(486, When::OnTrigger);
    let numbers =
        stage.numbers(5, CalleeScript { last, ..CalleeScript::ring_only() }).await.unwrap();
    let to = stage.cluster.sip(follower);
    stage.place(numbers.iter().map(|number| CallerPlan::hold(number, to)).collect()).await.unwrap();
    Stage::all(&stage.caller, &numbers, LIMIT, "ringing", Entry::rang).await.unwrap();
    let admin = stage.cluster.admin(leader);
    let calls = async || admin.calls().await.unwrap();
    until("the ringing is committed", async || {
        calls().await.iter().all(|call| call.status.as_str() == "ringing")
    })
    .await;
    stage.cluster.node(follower).unwrap().pause().await.unwrap();
    Stage::trigger_all(&stage.callee, &numbers, Trigger::Answer).await.unwrap();
    until("the slots move", async || calls().await.iter().all(|call| call.owner != Some(follower)))
        .await;
    stage.cluster.node(follower).unwrap().resume().unwrap();
    let is_busy = |call: &Entry| call.final_status() == Some(486);
    Stage::all(&stage.caller, &numbers, LIMIT, "the callers receive 486", is_busy).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Returns an INVITE. Those for one number are attempts at the same call.
fn invite(number: &str, transport: &str, from: SocketAddr) -> String {
    let id = number.trim_start_matches('+');
    let port = from.port();
    format!(
        "INVITE sip:{number}@switch SIP/2.0\r\nVia: SIP/2.0/{transport} {from};branch=z9hG4bK{id}-{port}\r\n\
         From: <sip:100@trunk>;tag=t\r\nTo: <sip:{number}@switch>\r\nCall-ID: {id}@trunk\r\n\
         CSeq: 1 INVITE\r\nContact: <sip:100@{from}>\r\nMax-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invite_that_its_caller_has_abandoned_during_a_stall_rings_no_callee() {
    let mut stage = with_fixed_addresses(SipTransport::Udp).await;
    let follower = stage.cluster.leader().await.unwrap() % 3 + 1;
    let numbers = stage.numbers(2, CalleeScript::ring_only()).await.unwrap();
    let socket = UdpSocket::bind((stage.cluster.site().caller().ip(), 0)).await.unwrap();
    let from = socket.local_addr().unwrap();
    let to = stage.cluster.sip(follower);
    stage.cluster.node(follower).unwrap().pause().await.unwrap();
    socket.send_to(invite(&numbers[0], "UDP", from).as_bytes(), to).await.unwrap();
    sleep(Duration::from_millis(2_500)).await;
    stage.cluster.node(follower).unwrap().resume().unwrap();
    stage.place(vec![CallerPlan::hold(&numbers[1], to)]).await.unwrap();
    Stage::all(&stage.caller, &numbers[1..], LIMIT, "a later call rings", Entry::rang)
        .await
        .unwrap();
    assert!(stage.callee.ledger().call(&numbers[0]).is_none());
    stage.cluster.pass().unwrap();
}

/// Sends an INVITE over a new connection from the trunk.
async fn invite_over_tcp(stage: &Stage, node: u64, number: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((stage.cluster.site().caller().ip(), 0).into()).unwrap();
    let mut stream = socket.connect(stage.cluster.sip(node)).await.unwrap();
    let invite = invite(number, "TCP", stream.local_addr().unwrap());
    stream.write_all(invite.as_bytes()).await.unwrap();
    stream
}

/// The retry waits for a quorum, so it has had no response either when the first attempt is read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invite_that_is_read_from_a_connection_after_a_stall_does_not_replace_its_retry() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let leader = stage.cluster.leader().await.unwrap();
    let stalled = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let numbers = stage.numbers(1, CalleeScript::ring_only()).await.unwrap();
    for id in stalled {
        stage.cluster.node(id).unwrap().pause().await.unwrap();
    }
    let abandoned = invite_over_tcp(&stage, stalled[0], &numbers[0]).await;
    let _retry = invite_over_tcp(&stage, leader, &numbers[0]).await;
    sleep(Duration::from_millis(700)).await;
    for id in stalled {
        stage.cluster.node(id).unwrap().resume().unwrap();
    }
    let mut responses = BufReader::new(abandoned).lines();
    let first = timeout(LIMIT, responses.next_line()).await.unwrap().unwrap().unwrap();
    assert!(first.starts_with("SIP/2.0 482"), "{first}");
    stage.cluster.pass().unwrap();
}

/// The responses leave from the successor, so the node that has read the BYEs never sees them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_lost_its_address_stops_redelivering_what_its_successor_has_received() {
    let caller_over = SipTransport::Tcp;
    let options =
        ClusterOptions { caller_over, failback_delay_ms: 600_000, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let leader = stage.cluster.leader().await.unwrap();
    let follower = leader % 3 + 1;
    let numbers = stage.bring_up(5, follower).await.unwrap();
    stage.caller.never_retransmit();
    stage.cluster.node(follower).unwrap().pause().await.unwrap();
    stage.hang_up_callers(&numbers).await.unwrap();
    let admin = stage.cluster.admin(leader);
    let has_moved =
        async || admin.calls().await.unwrap().iter().all(|call| call.owner != Some(follower));
    until("the slots move", has_moved).await;
    stage.cluster.node(follower).unwrap().resume().unwrap();
    stage.wait_over(&numbers).await.unwrap();
    let admin = stage.cluster.admin(follower);
    // The queue is reported periodically, so it also looks empty until the BYEs have been counted.
    let invites_and_byes = 2.0 * numbers.len() as f64;
    let is_done = async || {
        let metrics = admin.metrics().await.unwrap();
        let response = ["reason=\"response\""];
        metrics.sum("holdline_sip_waits_total", &response) >= invites_and_byes
            && metrics.sum("holdline_sip_queued_messages", &response) < 0.5
    };
    timeout(LIMIT, until("the redelivery ends", is_done)).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// By then the cluster would have forgotten a call that the caller had completed through another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes 40 s; run with make chaos"]
async fn an_invite_that_is_read_from_a_connection_after_a_long_pause_rings_no_callee() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let leader = stage.cluster.leader().await.unwrap();
    let follower = leader % 3 + 1;
    let numbers = stage.numbers(1, CalleeScript::ring_only()).await.unwrap();
    stage.cluster.node(follower).unwrap().pause().await.unwrap();
    let _connection = invite_over_tcp(&stage, follower, &numbers[0]).await;
    sleep(Duration::from_secs(32)).await;
    stage.cluster.node(follower).unwrap().resume().unwrap();
    let is_decided = async || {
        let mut rejected = 0.0;
        for id in 1..=3 {
            let metrics = stage.cluster.admin(id).metrics().await.unwrap();
            rejected += metrics.sum("holdline_sip_requests_rejected_total", &[]);
        }
        rejected > 0.5 || stage.callee.ledger().call(&numbers[0]).is_some()
    };
    until("the INVITE is handled", is_decided).await;
    assert!(stage.callee.ledger().call(&numbers[0]).is_none());
    stage.cluster.pass().unwrap();
}
