//! Clusters with many CDRs, written directly into the nodes' tables. A long-absent node must not
//! make the leader scan them repeatedly, and an empty node must backfill them all. Commit latency
//! during a join is measured by `bench --only join`.

use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, UNIX_EPOCH};

use holdline_api::MemberKind;
use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions, Joiner, RPC_PORT};
use holdline_model::{
    CallId, Cdr, CdrId, Disposition, EndReason, GroupId, HangupBy, Millis, Relocation, SlotId,
    State as _,
};
use holdline_storage::{RocksEngine, RocksOptions, SnapshotStore, StateStore};
use tokio::time::Instant;

use crate::until;

const LIMIT: Duration = Duration::from_secs(60);
const PROCESSED: &str = "holdline_cdrs_processed_total";
const BY_STATISTICS: &str = "task=\"statistics\"";

/// The CDR IDs use the first log indexes, which precede any call.
const ENTRIES: u64 = 4;

/// Returns the number of CDRs per log index. Set `HOLDLINE_RECORDS` for more.
fn records_per_entry() -> u32 {
    std::env::var("HOLDLINE_RECORDS").map_or(5_000, |text| text.parse().unwrap())
}

/// The timestamp of all generated CDRs.
static NOW: LazyLock<Millis> = LazyLock::new(|| UNIX_EPOCH.elapsed().unwrap().into());

fn record(id: CdrId) -> Cdr {
    let at = *NOW;
    let number = id.index * 100_000 + u64::from(id.position);
    Cdr {
        id,
        call: CallId { slot: SlotId(1), nonce: number },
        tenant: "acme".into(),
        trunk_in: "carrier".into(),
        trunk_out: Some("carrier".into()),
        from: format!("sip:+4930{number:08}@192.0.2.1:5060;user=phone"),
        to: format!("sip:+4989{number:08}@192.0.2.2:5060;user=phone"),
        caller_call_id: format!("{number:032x}@192.0.2.1"),
        callee_call_id: format!("hl{number:020x}c"),
        details: holdline_model::CdrDetails::default(),
        rating: holdline_model::Rating::default(),
        started_at: at,
        admitted_at: at,
        answered_at: None,
        ended_at: at,
        duration_ms: 0,
        disposition: Disposition::Failed,
        cause: EndReason::Busy.cause_with(486, "Busy Here"),
        hangup_by: HangupBy::Callee,
        owners: Vec::new(),
        takeovers: 0,
        relocation: Relocation::None,
        pop: "fra".into(),
        decision: None,
        attempts: [].into(),
        utc_offset: holdline_model::UtcOffset(0),
    }
}

/// Writes the CDRs into the tables of a stopped node.
pub(crate) fn put_records(data_dir: &Path) {
    put_changed_records(data_dir, |cdr| cdr);
}

pub(crate) fn put_changed_records(data_dir: &Path, change: impl Fn(Cdr) -> Cdr) {
    let engine = RocksEngine::open(&data_dir.join("db"), &RocksOptions::default()).unwrap();
    let snapshots = SnapshotStore::open(&data_dir.join("snapshots")).unwrap();
    let state = StateStore::open(Arc::new(engine), GroupId(0), &snapshots).unwrap();
    let mark = state.applied().unwrap();
    for index in 0..ENTRIES {
        for chunk in 0..records_per_entry() / 1_000 {
            let mut batch = state.batch();
            for position in chunk * 1_000..(chunk + 1) * 1_000 {
                batch.put_cdr(&change(record(CdrId { index, position }))).unwrap();
            }
            batch.commit(&mark).unwrap();
        }
    }
    state.flush().unwrap();
}

/// Returns the number of CDRs that [`cluster`] starts with.
pub(crate) fn total() -> u64 {
    ENTRIES * u64::from(records_per_entry())
}

/// Starts three nodes with many CDRs, which an empty node fetches at `bytes_per_s`.
pub(crate) async fn cluster(bytes_per_s: u64) -> Cluster {
    let raft =
        [("snapshot_threshold", 60), ("trailing_logs", 10), ("cdr_fetch_bytes_per_s", bytes_per_s)];
    let raft = raft.map(|(key, value)| (key.to_owned(), value)).to_vec();
    let mut cluster =
        Cluster::start(&ClusterOptions { raft, ..ClusterOptions::default() }).await.unwrap();
    for id in 1..=3 {
        cluster.node(id).unwrap().terminate(LIMIT).await.unwrap();
    }
    let dirs: Vec<_> = cluster.nodes().map(|node| node.data_dir.clone()).collect();
    std::thread::scope(|threads| {
        dirs.iter().for_each(|dir| drop(threads.spawn(move || put_records(dir))));
    });
    cluster.start_all().await.unwrap();
    for id in 1..=3 {
        // Wait for the initial statistics scan, which must not be part of the measurement.
        crate::stats::complete(&cluster.admin(id), None).await;
    }
    cluster
}

/// Commits `count` entries sequentially.
pub(crate) async fn commits(admin: &Admin, count: u64) {
    for _ in 0..count {
        assert_eq!(admin.request("POST", "/v1/limits/reset").await.unwrap().status, 200);
    }
}

/// Returns the bytes that a node has read from files and sockets.
fn bytes_read(cluster: &mut Cluster, id: u64) -> u64 {
    let pid = cluster.node(id).unwrap().pid().unwrap();
    let io = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap();
    io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

/// Waits until a node lists the last CDR, which may come from another member.
async fn wait_records(admin: &Admin) {
    let last = CdrId { index: ENTRIES - 1, position: records_per_entry() - 2 };
    let deadline = Instant::now() + LIMIT;
    loop {
        let response = admin.request("GET", &format!("/v1/cdrs?cursor={last}")).await;
        match response {
            Ok(response) if response.status == 200 => {
                assert!(response.body.contains(&format!(
                    "\"{}.{}\"",
                    last.index,
                    last.position + 1
                )));
                return;
            }
            response => assert!(Instant::now() < deadline, "{response:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Checks that backfilled CDRs are in the node's statistics and are not scanned again after a
/// restart.
async fn counts_them_once(cluster: &mut Cluster, id: u64) {
    let admin = cluster.admin(id);
    let all = ENTRIES * u64::from(records_per_entry());
    let counted = async || {
        let stats = crate::stats::complete(&admin, None).await;
        assert_eq!(stats.total.stats.attempts, all);
    };
    counted().await;
    cluster.kill(id).unwrap();
    cluster.restart(id).unwrap();
    counted().await;
    assert_eq!(admin.metrics().await.unwrap().sum(PROCESSED, &[BY_STATISTICS]), 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_node_causes_no_cdr_scans_and_an_empty_node_backfills_all_cdrs() {
    let mut cluster = cluster(2 << 20).await;
    let leader = cluster.leader().await.unwrap();
    let away = (1..=3).find(|id| *id != leader).unwrap();
    let admin = cluster.admin(leader);
    cluster.kill(away).unwrap();
    let read = bytes_read(&mut cluster, leader);
    commits(&admin, 60).await;
    let read_before = bytes_read(&mut cluster, leader) - read;
    // After these commits, the log is purged beyond the dead node's position.
    commits(&admin, 100).await;
    let read = bytes_read(&mut cluster, leader);
    commits(&admin, 60).await;
    let read_after = bytes_read(&mut cluster, leader) - read;
    // Both counts include traffic from peers and from this test. Scanning all CDRs on each attempt
    // to reach the dead node would read a hundred times as much.
    assert!(
        read_after < read_before * 3,
        "the leader read {read_after} bytes, compared with {read_before} before"
    );

    // With an empty disk, the node gets a small snapshot and backfills the CDRs, even if it is
    // interrupted.
    std::fs::remove_dir_all(&cluster.node(away).unwrap().data_dir).unwrap();
    cluster.restart(away).unwrap();
    let deadline = Instant::now() + LIMIT;
    loop {
        // The backfill takes only seconds, and the node does not respond until it is a member.
        match cluster.admin(away).request("GET", "/v1/cdrs").await {
            Ok(response) if response.status == 200 => break,
            Ok(response) if response.body.contains("is still fetching CDRs") => {
                assert_eq!(response.status, 503);
                break;
            }
            response => assert!(Instant::now() < deadline, "{response:?}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    commits(&admin, 10).await;
    cluster.kill(away).unwrap();
    cluster.restart(away).unwrap();
    wait_records(&cluster.admin(away)).await;
    let export = |id| {
        let mut export = cluster.operator(&["cdr", "export", "--format", "csv"]);
        export.args(["--url", cluster.admin(id).url()]).output().unwrap().stdout
    };
    let whole = export(leader);
    let lines = whole.iter().filter(|byte| **byte == b'\n').count();
    assert_eq!(lines as u64, 1 + ENTRIES * u64::from(records_per_entry()));
    assert!(export(away) == whole, "the exports differ");
    counts_them_once(&mut cluster, away).await;
    cluster.wait_healthy(LIMIT).await.unwrap();
    joins_beside_a_dead_voter(&mut cluster).await;
    cluster.pass().unwrap();
}

/// With one voter dead, every commit would wait for a fourth voter, so the new node must finish its
/// backfill before it is promoted.
async fn joins_beside_a_dead_voter(cluster: &mut Cluster) {
    cluster.kill(3).unwrap();
    let leader = cluster.leader().await.unwrap();
    let admin = cluster.admin(leader);
    until("one voter is reported as dead", async || {
        admin.members().await.is_ok_and(|members| members.votes.alive == 2)
    })
    .await;
    cluster.join(4, &Joiner::by(cluster.site().node(leader, RPC_PORT))).unwrap();
    until("node 4 is a voter", async || {
        admin.members().await.is_ok_and(|members| members.state(4) == Some(MemberKind::Voter))
    })
    .await;
    let warnings = admin.members().await.unwrap().warnings;
    assert!(warnings[0].contains("member remove 3"), "{warnings:?}");
    let metrics = cluster.admin(4).metrics().await.unwrap();
    for task in ["task=\"index\"", BY_STATISTICS] {
        let done = metrics.sum(PROCESSED, &[task]);
        assert!(done > 0.99 * ENTRIES as f64 * f64::from(records_per_entry()), "{task} {done}");
    }
}
