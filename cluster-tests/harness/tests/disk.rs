//! Disk failures. A node with a full disk gives its slots to other nodes until space is freed, and
//! all calls are billed. If all disks are full, new calls are rejected. A node whose `fsync` fails
//! exits without retrying, and one whose disk hangs loses its slots.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use holdline_api::HealthStatus;
use holdline_check::Condition;
use holdline_cluster_tests::cluster::{Admin, ClusterOptions, Site, Volume, faulty_sync};
use holdline_cluster_tests::stage::Stage;
use holdline_model::{CdrId, Millis};
use holdline_storage::engine::{Durability, EngineBatch};
use holdline_storage::{Engine, RocksEngine, RocksOptions, Space, Table};
use tokio::time::Instant;

use crate::until;

const LIMIT: Duration = Duration::from_secs(20);
const VOLUME_BYTES: u64 = 256 << 20;
const RESERVE_BYTES: u64 = 16 << 20;
const YEAR_2200_MS: u64 = 7_258_118_400_000;

fn options() -> ClusterOptions {
    let storage = vec![("reserve_bytes".to_owned(), RESERVE_BYTES)];
    ClusterOptions { storage, ..ClusterOptions::default() }
}

/// Waits until the `disk_full` check in `/readyz` passes (`well`) or fails.
async fn wait_disk_check(admin: &Admin, well: bool) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let printed = admin.request("GET", "/readyz?verbose").await.unwrap().body;
        let line =
            printed.lines().find(|line| line.contains("disk_full")).unwrap_or_default().to_owned();
        if line.contains("nearly full") != well && !line.is_empty() {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "expected the disk check to pass: {well}; /readyz: {printed}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn gauge(admin: &Admin, name: &str) -> f64 {
    admin.metrics().await.unwrap().sum(name, &[])
}

async fn wait_log(stage: &mut Stage, words: &str) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let log = stage.cluster.node(1).unwrap().log_tail(400);
        if log.contains(words) {
            return;
        }
        assert!(Instant::now() < deadline, "\"{words}\" is not in {log}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until the number of slots that `node` owns, as reported by another node, satisfies
/// `wanted`.
async fn wait_slots(stage: &Stage, node: u64, wanted: impl Fn(usize) -> bool) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let slots = stage.cluster.admin(node % 3 + 1).slots().await.unwrap_or_default();
        let owned = slots.iter().filter(|slot| slot.owner == node).count();
        if !slots.is_empty() && wanted(owned) {
            return;
        }
        assert!(Instant::now() < deadline, "node {node} owns {owned} of {} slots", slots.len());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Sends one INVITE from the caller's trunk and returns the first response.
fn invited(from: SocketAddr, to: SocketAddr) -> String {
    let socket = UdpSocket::bind(from).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let body = "v=0\r\no=- 1 1 IN IP4 127.0.0.1\r\ns=-\r\nc=IN IP4 127.0.0.1\r\nt=0 0\r\n\
                m=audio 9 RTP/AVP 0\r\n";
    let invite = format!(
        "INVITE sip:1000@{to} SIP/2.0\r\nVia: SIP/2.0/UDP {from};branch=z9hG4bKfull\r\n\
         From: <sip:f@{from}>;tag=f\r\nTo: <sip:1000@{to}>\r\nCall-ID: full@{from}\r\n\
         CSeq: 1 INVITE\r\nContact: <sip:f@{from}>\r\nMax-Forwards: 70\r\n\
         Content-Type: application/sdp\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    socket.send_to(invite.as_bytes(), to).unwrap();
    let mut buffer = [0_u8; 2_048];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_full_disk_gives_its_calls_to_other_nodes() {
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &options(), 1).unwrap();
    let at = stage.cluster.node(1).unwrap().data_dir.clone();
    let image = stage.cluster.dir().join("disk-1.img");
    let volume = Volume::make(&image, &at, VOLUME_BYTES).unwrap();
    stage.cluster.start_all().await.unwrap();
    let admin = stage.cluster.admin(1);
    wait_disk_check(&admin, true).await;
    let held = stage.bring_up(30, 1).await.unwrap();

    let all = volume.free_bytes().unwrap().max(VOLUME_BYTES * 9 / 10);
    volume.fill("to-85", all * 15 / 100).unwrap();
    wait_log(&mut stage, "is filling up").await;
    assert!(gauge(&admin, "holdline_disk_used_ratio").await >= 0.8);
    assert!(
        gauge(&admin, "holdline_disk_protection_active").await < 0.5,
        "only a warning is expected"
    );
    wait_disk_check(&admin, true).await;

    stage.declare(Condition::Restarting);
    volume.fill("to-94", all * 6 / 100).unwrap();
    wait_disk_check(&admin, false).await;
    assert!(gauge(&admin, "holdline_disk_protection_active").await > 0.5);
    wait_slots(&stage, 1, |owned| owned == 0).await;
    // Its address follows its slots. Until then, it rejects new calls.
    wait_log(&mut stage, "socket.unbound").await;
    let elsewhere = stage.bring_up(5, 1).await.unwrap();

    // With no free space left, the node needs its reserve to end the calls.
    volume.fill("to-100", 0).unwrap();
    wait_log(&mut stage, "its reserve was released for active calls").await;
    assert!(!volume.path().join("RESERVE").exists());
    stage.hang_up(&held).await.unwrap();
    stage.hang_up(&elsewhere).await.unwrap();
    stage.cluster.check_alive().unwrap();
    stage.expect_unharmed([held, elsewhere].concat()).await.unwrap();
    let here = admin.cdrs().await.unwrap();
    let there = stage.cluster.admin(2).cdrs().await.unwrap();
    assert_eq!(here.len(), there.len(), "the full node must have all CDRs");

    for name in ["to-85", "to-94", "to-100"] {
        volume.empty(name).unwrap();
    }
    wait_disk_check(&admin, true).await;
    wait_log(&mut stage, "disk usage is back to normal").await;
    assert!(volume.path().join("RESERVE").exists(), "the reserve must be recreated");
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let after = stage.bring_up(5, 1).await.unwrap();
    bill(stage, vec![volume], after).await;
}

/// Starts a cluster with a small disk per node.
async fn on_volumes(options: &ClusterOptions) -> (Stage, Vec<Volume>) {
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), options, 1).unwrap();
    let mut volumes = Vec::new();
    for id in 1..=3 {
        let at = stage.cluster.node(id).unwrap().data_dir.clone();
        let image = stage.cluster.dir().join(format!("disk-{id}.img"));
        volumes.push(Volume::make(&image, &at, VOLUME_BYTES).unwrap());
    }
    stage.cluster.start_all().await.unwrap();
    (stage, volumes)
}

/// Ends the calls, checks their CDRs and finishes the test.
async fn bill(mut stage: Stage, volumes: Vec<Volume>, calls: Vec<String>) {
    stage.hang_up(&calls).await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.check_alive().unwrap();
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    drop(volumes);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_billed_when_all_disks_fill_at_once() {
    let (mut stage, volumes) = on_volumes(&options()).await;
    let held = stage.bring_up(30, 1).await.unwrap();
    let leader = stage.cluster.leader().await.unwrap();
    volumes.iter().for_each(|volume| volume.fill("all", 0).unwrap());
    // A write to the log may need the reserve before the next periodic check of the disk.
    stage.cluster.admin(leader).request("POST", "/v1/limits/reset").await.unwrap();
    let reserves = volumes.iter().filter(|volume| volume.path().join("RESERVE").exists());
    assert!(reserves.count() <= 1, "a quorum has written an entry without releasing its reserve");
    bill(stage, volumes, held).await;
}

/// A new write-ahead log file, as after every flush, has no space allocated yet.
#[test]
fn a_write_and_a_flush_get_the_reserve_of_a_disk_that_has_just_filled() {
    for (table, durability) in [(Table::Log, Durability::Synced), (Table::Meta, Durability::State)]
    {
        let dir = tempfile::TempDir::new().unwrap();
        let at = dir.path().join("data");
        let volume = Volume::make(&dir.path().join("disk.img"), &at, VOLUME_BYTES).unwrap();
        let space = Space::of(&at);
        space.take_reserve(RESERVE_BYTES).unwrap();
        let engine = RocksEngine::open(&at.join("db"), &RocksOptions::default()).unwrap();
        let engine = engine.before_write(move |bytes| space.release_reserve_at(bytes).unwrap());
        let mut batch = EngineBatch::new();
        batch.put(table, b"key", vec![0; 100_000]);
        if durability == Durability::Synced {
            volume.fill("all", 0).unwrap();
            engine.write(batch, durability).unwrap();
        } else {
            engine.write(batch, durability).unwrap();
            volume.fill("all", 0).unwrap();
            engine.flush_state().unwrap();
        }
    }
}

/// The engine has found enough space before the flush, and another process then takes it.
#[test]
fn a_flush_outlasts_a_disk_that_is_filled_during_it() {
    let dir = tempfile::TempDir::new().unwrap();
    let at = dir.path().join("data");
    let volume = Volume::make(&dir.path().join("disk.img"), &at, VOLUME_BYTES).unwrap();
    let space = Space::of(&at);
    space.take_reserve(64 << 20).unwrap();
    let open = || RocksEngine::open(&at.join("db"), &RocksOptions::default()).unwrap();
    let engine = open().before_write(move |bytes| {
        if bytes == u64::MAX {
            space.release_reserve().unwrap();
        }
    });
    let put = |key: &'static [u8], table, durability| {
        let mut batch = EngineBatch::new();
        batch.put(table, key, vec![7; 100_000]);
        engine.write(batch, durability).unwrap();
    };
    put(b"before", Table::Cdrs, Durability::State);
    volume.fill("all", 0).unwrap();
    engine.flush_state().unwrap();
    put(b"after", Table::Cdrs, Durability::State);
    engine.flush_state().unwrap();
    drop(engine);
    for key in [&b"before"[..], b"after"] {
        assert!(holdline_storage::engine::Read::get(&open(), Table::Cdrs, key).unwrap().is_some());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_frees_space_on_full_disks_and_on_a_node_that_was_down() {
    let (mut stage, volumes) = on_volumes(&options()).await;
    for id in 1..=3 {
        let node = stage.cluster.node(id).unwrap();
        node.terminate(LIMIT).await.unwrap();
        // The CDRs that remain have to be compacted, with less space than the log's headroom.
        crate::records::put_changed_records(&node.data_dir, |mut cdr| {
            if cdr.id >= (CdrId { index: 3, position: 3_000 }) {
                cdr.ended_at = Millis(YEAR_2200_MS);
            }
            cdr
        });
    }
    stage.cluster.start_all().await.unwrap();
    let table_bytes = |volume: &Volume| -> u64 {
        let files = fs::read_dir(volume.path().join("db")).unwrap().flatten();
        let tables = files.filter(|file| file.path().extension() == Some("sst".as_ref()));
        tables.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    };
    let mut before = Vec::new();
    for (id, volume) in (1..).zip(&volumes) {
        crate::stats::complete(&stage.cluster.admin(id), None).await;
        volume.fill("most", RESERVE_BYTES / 2).unwrap();
        until("the reserve is released", async || !volume.path().join("RESERVE").exists()).await;
        before.push(table_bytes(volume));
    }
    stage.cluster.kill(3).unwrap();
    stage.cluster.leader().await.unwrap();
    let purge = ["cdr", "purge", "--before", "2126-01-01", "--yes"];
    let output = stage.cluster.operator(&purge).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    for line in ["CDRs purged", "node 1 has freed", "node 2 has freed", "node 3 is unreachable"] {
        assert!(printed.contains(line), "{output:?}");
    }
    stage.cluster.restart(3).unwrap();
    for (volume, before) in volumes.iter().zip(before) {
        until("the space is free", async || table_bytes(volume) < before / 2).await;
    }
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    drop(volumes);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cdrs_are_neither_indexed_nor_fetched_on_a_nearly_full_disk() {
    let raft = vec![("snapshot_threshold".to_owned(), 10), ("trailing_logs".to_owned(), 0)];
    // Far more than the headroom for the log stays free.
    let storage = vec![("reserve_bytes".to_owned(), 0), ("reject_percent".to_owned(), 50)];
    let options = ClusterOptions { raft, storage, ..options() };
    let (mut stage, volumes) = on_volumes(&options).await;
    let processed = async |stage: &Stage, id: u64, task: &str| {
        let metrics = stage.cluster.admin(id).metrics().await.unwrap();
        metrics.sum("holdline_cdrs_processed_total", &[&format!("task=\"{task}\"")])
    };
    let call = async |stage: &mut Stage| {
        for _ in 0..10 {
            let calls = stage.bring_up(1, 2).await.unwrap();
            stage.hang_up(&calls).await.unwrap();
        }
    };
    // The file alone exceeds the limit, because the node's own usage rises and falls.
    volumes[0].fill("half", volumes[0].free_bytes().unwrap() - VOLUME_BYTES / 2).unwrap();
    wait_slots(&stage, 1, |owned| owned == 0).await;
    call(&mut stage).await;
    until("node 2 has indexed the CDRs", async || processed(&stage, 2, "index").await > 9.5).await;
    assert!(processed(&stage, 1, "index").await < 0.5);

    stage.cluster.kill(1).unwrap();
    stage.cluster.leader().await.unwrap();
    call(&mut stage).await;
    stage.cluster.restart(1).unwrap();
    wait_log(&mut stage, "cdr.backfill_postponed").await;
    assert!(processed(&stage, 1, "backfill").await < 0.5);

    volumes[0].empty("half").unwrap();
    until("node 1 has indexed all CDRs", async || processed(&stage, 1, "index").await > 19.5).await;
    bill(stage, volumes, Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_on_a_disk_that_filled_while_it_was_down() {
    let storage = vec![("reserve_bytes".to_owned(), 64 << 20)];
    let options = ClusterOptions { storage, ..options() };
    let (mut stage, volumes) = on_volumes(&options).await;
    let held = stage.bring_up(10, 2).await.unwrap();
    stage.cluster.kill(1).unwrap();
    volumes[0].fill("all", 0).unwrap();
    stage.cluster.restart(1).unwrap();
    stage.cluster.leader().await.unwrap();
    bill(stage, volumes, held).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_without_disk_space_raise_an_alarm_and_stop_no_node() {
    let raft = vec![("snapshot_threshold".to_owned(), 20), ("trailing_logs".to_owned(), 19)];
    let storage = vec![
        // Less than the space that snapshots must leave free for the log.
        ("reserve_bytes".to_owned(), RESERVE_BYTES / 2),
        // As by default, a write-ahead log file allocates about half the size of the reserve.
        ("rocksdb.write_buffer_bytes".to_owned(), RESERVE_BYTES),
    ];
    let options = ClusterOptions { raft, storage, ..options() };
    let (mut stage, volumes) = on_volumes(&options).await;
    let held = stage.bring_up(60, 1).await.unwrap();
    let admin = stage.cluster.admin(1);
    // Filling a volume holds up its syncs.
    stage.declare(Condition::Slow);
    for (id, volume) in (1..).zip(&volumes) {
        // A running flush frees space when it ends.
        until("a snapshot waits for space", async || {
            if volume.free_bytes().unwrap() > RESERVE_BYTES * 3 / 4 {
                volume.fill("most", RESERVE_BYTES / 2).unwrap();
            }
            admin.request("POST", "/v1/limits/reset").await.unwrap();
            stage.cluster.node(id).unwrap().log_tail(400).contains("snapshot.no_space")
        })
        .await;
        wait_disk_check(&stage.cluster.admin(id), false).await;
        volume.fill("all", 0).unwrap();
    }
    for call in held.chunks(1).take(30) {
        stage.hang_up(call).await.unwrap();
    }
    until("an alarm reports the missing space", async || {
        let alarms = stage.cluster.admin(1).request("GET", "/v1/alarms").await.unwrap();
        alarms.body.contains("more disk space for a snapshot")
    })
    .await;
    stage.expect_unharmed(held[..30].to_vec()).await.unwrap();
    ["most", "all"].iter().for_each(|name| volumes[0].empty(name).unwrap());
    let snapshots = || {
        let files = fs::read_dir(volumes[0].path().join("snapshots")).unwrap().flatten();
        files.map(|file| file.path()).filter(|path| path.extension() == Some("snap".as_ref())).max()
    };
    let before = snapshots();
    until("snapshots resume", async || {
        admin.request("POST", "/v1/limits/reset").await.unwrap();
        snapshots() != before
    })
    .await;
    bill(stage, volumes, held[30..].to_vec()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_all_disks_are_full_slots_stay_and_new_calls_are_rejected() {
    let (mut stage, volumes) = on_volumes(&options()).await;
    for (id, volume) in (1..).zip(&volumes) {
        let all = volume.free_bytes().unwrap().max(VOLUME_BYTES * 9 / 10);
        volume.fill("to-94", all * 6 / 100).unwrap();
        wait_disk_check(&stage.cluster.admin(id), false).await;
        if id < 3 {
            wait_slots(&stage, id, |owned| owned == 0).await;
        }
    }
    let owners = async |stage: &Stage| {
        let slots = stage.cluster.admin(1).slots().await.unwrap();
        slots.iter().map(|slot| (slot.owner, slot.epoch)).collect::<Vec<_>>()
    };
    let before = owners(&stage).await;
    assert!(before.iter().all(|(owner, _)| *owner == 3), "{before:?}");
    let mut from = stage.cluster.site().caller();
    from.set_port(from.port() + 1);
    let response = invited(from, stage.cluster.sip(1));
    assert!(
        response.starts_with("SIP/2.0 503") && response.contains("Retry-After: "),
        "{response}"
    );
    // The leader re-plans about a hundred times in this period.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(owners(&stage).await, before);
    volumes[0].empty("to-94").unwrap();
    wait_slots(&stage, 3, |owned| owned == 0).await;
    let calls = stage.bring_up(5, 3).await.unwrap();
    bill(stage, volumes, calls).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_exits_after_a_failed_fsync_without_retrying() {
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &ClusterOptions::default(), 1).unwrap();
    let dir = stage.cluster.dir().to_owned();
    let library = faulty_sync(&dir).unwrap();
    let trigger = dir.join("fail-sync");
    let node = stage.cluster.node(2).unwrap();
    let data = node.data_dir.clone();
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    node.env = vec![
        ("LD_PRELOAD".to_owned(), text(&library)),
        ("FAIL_SYNC".to_owned(), text(&trigger)),
        ("FAIL_SYNC_UNDER".to_owned(), text(&data)),
    ];
    stage.cluster.start_all().await.unwrap();
    let held = stage.bring_up(30, 2).await.unwrap();
    stage.declare(Condition::Crashed);
    fs::write(&trigger, "").unwrap();
    // Ending the calls forces an fsync.
    stage.hang_up(&held).await.unwrap();
    let status = stage.cluster.node(2).unwrap().wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "the node must exit with an error");
    let printed = stage.cluster.node(2).unwrap().log_tail(5);
    assert!(printed.contains("check the disk in the system log"), "{printed}");
    let failed = fs::read_to_string(trigger.with_extension("failed")).unwrap();
    let logs = failed.lines().filter(|path| path.ends_with(".log")).count();
    assert_eq!(logs, 1, "a failed fsync must not be retried: {failed}");
    // With a working disk the node rejoins, and no call is lost.
    fs::remove_file(&trigger).unwrap();
    stage.cluster.restart(2).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    stage.expect_unharmed(held).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Hangs one node's disk. Existing calls must still end and new ones must succeed.
async fn hang(leads: bool) {
    // With one thread the whole node would hang, and its peers would simply consider it dead.
    let options = ClusterOptions { threads: Some(4), ..ClusterOptions::default() };
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &options, 1).unwrap();
    let dir = stage.cluster.dir().to_owned();
    let library = faulty_sync(&dir).unwrap();
    for id in 1..=3 {
        let trigger = dir.join(format!("slow-{id}")).display().to_string();
        stage.cluster.node(id).unwrap().env = vec![
            ("LD_PRELOAD".to_owned(), library.display().to_string()),
            ("SLOW_SYNC".to_owned(), trigger),
        ];
    }
    stage.cluster.start_all().await.unwrap();
    let leader = stage.cluster.leader().await.unwrap();
    let sick = if leads { leader } else { leader % 3 + 1 };
    let well = sick % 3 + 1;
    let held = stage.bring_up(20, sick).await.unwrap();
    let trigger = dir.join(format!("slow-{sick}"));
    stage.declare(Condition::Impaired);
    fs::write(&trigger, "15000").unwrap();
    let begun = Instant::now();
    // The hang is noticed only when an entry has to be committed.
    let first = stage.bring_up(1, well).await.unwrap();
    loop {
        let slots = stage.cluster.admin(well).slots().await.unwrap_or_default();
        let left = slots.iter().filter(|slot| slot.owner == sick).count();
        if !slots.is_empty() && left == 0 {
            break;
        }
        assert!(begun.elapsed() < Duration::from_secs(8), "the node still owns {left} slots");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    eprintln!("leader: {leads}; its slots moved after {:?}", begun.elapsed());
    // The affected node may not know the current leader.
    loop {
        let health = stage.cluster.admin(well).health().await.unwrap();
        if health.leader.is_some_and(|leader| leader != sick) {
            let health = stage.cluster.admin(health.leader.unwrap()).health().await.unwrap();
            assert_ne!(health.status, HealthStatus::Green);
            break;
        }
        assert!(begun.elapsed() < LIMIT, "the node is still the leader");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stage.hang_up(&held).await.unwrap();
    let after = stage.bring_up(5, sick).await.unwrap();
    stage.hang_up(&after).await.unwrap();
    stage.hang_up(&first).await.unwrap();
    fs::remove_file(&trigger).unwrap();
    stage.cluster.wait_healthy(Duration::from_secs(60)).await.unwrap();
    stage.expect_unharmed([held, first, after].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_a_hung_disk_loses_its_slots_but_no_call() {
    hang(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_hung_disk_loses_its_slots_but_no_call() {
    hang(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_stops_when_its_data_directory_is_emptied_and_rejoins_after_a_restart() {
    let mut stage = Stage::open(&options(), 1).await.unwrap();
    let node = stage.cluster.node(1).unwrap();
    for entry in fs::read_dir(&node.data_dir).unwrap().collect::<Vec<_>>() {
        let path = entry.unwrap().path();
        fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
    }
    assert!(!node.wait_exit(Duration::from_secs(5)).await.unwrap().success());
    wait_log(&mut stage, "the data directory was emptied, replaced or unmounted").await;
    stage.cluster.restart(1).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    stage.cluster.pass().unwrap();
}
