//! Disks that fail. One that is really full, on a file system of its own, in a file: others take the node's calls and
//! new ones, all are billed, and all is well again when there is room. All full: nobody takes new calls. One that cannot
//! sync: the node stops, and does not try again.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Admin, ClusterOptions, Site, Volume, faulty_sync};
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

use crate::until;

const LIMIT: Duration = Duration::from_secs(20);
const VOLUME_BYTES: u64 = 256 << 20;
const RESERVE_BYTES: u64 = 16 << 20;

fn options() -> ClusterOptions {
    let storage = vec![("reserve_bytes".to_owned(), RESERVE_BYTES)];
    ClusterOptions { storage, ..ClusterOptions::default() }
}

/// Waits until `/readyz` says of the room that it is as `well` as this.
async fn wait_room(admin: &Admin, well: bool) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let said = admin.request("GET", "/readyz?verbose").await.unwrap().body;
        let line = said.lines().find(|line| line.contains("disk_full")).unwrap_or_default().to_owned();
        if line.contains("nearly full") != well && !line.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "well: {well}, /readyz: {said}");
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

/// Waits until a node owns that many slots, as another one says.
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

/// What a node answers to an INVITE of the caller's trunk that nobody follows up.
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
async fn a_full_disk_leaves_its_calls_and_new_ones_to_nodes_that_have_room() {
    if let Some(why) = Volume::unavailable() {
        eprintln!("LEFT OUT: the full disk: {why}");
        return;
    }
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &options(), 1).unwrap();
    let at = stage.cluster.node(1).unwrap().data_dir.clone();
    let image = stage.cluster.dir().join("disk-1.img");
    let volume = Volume::make(&image, &at, VOLUME_BYTES).unwrap();
    stage.cluster.start_all().await.unwrap();
    let admin = stage.cluster.admin(1);
    wait_room(&admin, true).await;
    let held = stage.bring_up(30, 1).await.unwrap();

    let all = volume.free_bytes().unwrap().max(VOLUME_BYTES * 9 / 10);
    volume.fill("to-85", all * 15 / 100).unwrap();
    wait_log(&mut stage, "is filling up").await;
    assert!(gauge(&admin, "holdline_disk_used_ratio").await >= 0.8);
    assert!(gauge(&admin, "holdline_disk_protection_active").await < 0.5, "it only warns");
    wait_room(&admin, true).await;

    volume.fill("to-94", all * 6 / 100).unwrap();
    wait_room(&admin, false).await;
    assert!(gauge(&admin, "holdline_disk_protection_active").await > 0.5);
    wait_slots(&stage, 1, |owned| owned == 0).await;
    // Its address has gone with its slots.
    let elsewhere = stage.bring_up(5, 1).await.unwrap();

    // Nothing at all is left; the reserve is what the calls end with.
    volume.fill("to-100", 0).unwrap();
    wait_log(&mut stage, "its reserve was released for active calls").await;
    assert!(!volume.path().join("RESERVE").exists());
    stage.hang_up(&held).await.unwrap();
    stage.hang_up(&elsewhere).await.unwrap();
    stage.cluster.check_alive().unwrap();
    for numbers in [held, elsewhere] {
        let verdict = stage.verify_answered(numbers).await.unwrap();
        assert!(verdict.clean(), "{verdict:#?}");
    }
    let (here, there) = (admin.cdrs().await.unwrap(), stage.cluster.admin(2).cdrs().await.unwrap());
    assert_eq!(here.len(), there.len(), "the full node has every record that the others have");

    for name in ["to-85", "to-94", "to-100"] {
        volume.empty(name).unwrap();
    }
    wait_room(&admin, true).await;
    wait_log(&mut stage, "disk usage is back to normal").await;
    assert!(volume.path().join("RESERVE").exists(), "it is taken anew");
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let after = stage.bring_up(5, 1).await.unwrap();
    bill(stage, vec![volume], after).await;
}

/// A cluster whose nodes have a small disk each.
async fn on_volumes(options: &ClusterOptions) -> Option<(Stage, Vec<Volume>)> {
    if let Some(why) = Volume::unavailable() {
        eprintln!("LEFT OUT: full disks: {why}");
        return None;
    }
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), options, 1).unwrap();
    let mut volumes = Vec::new();
    for id in 1..=3 {
        let at = stage.cluster.node(id).unwrap().data_dir.clone();
        let image = stage.cluster.dir().join(format!("disk-{id}.img"));
        volumes.push(Volume::make(&image, &at, VOLUME_BYTES).unwrap());
    }
    stage.cluster.start_all().await.unwrap();
    Some((stage, volumes))
}

/// Ends the calls, looks that each is billed, and ends the test.
async fn bill(mut stage: Stage, volumes: Vec<Volume>, calls: Vec<String>) {
    stage.hang_up(&calls).await.unwrap();
    let verdict = stage.verify_answered(calls).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    stage.cluster.check_alive().unwrap();
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    drop(volumes);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_disks_are_filled_to_the_last_byte_at_once_and_calls_are_billed() {
    let Some((mut stage, volumes)) = on_volumes(&options()).await else { return };
    let held = stage.bring_up(30, 1).await.unwrap();
    volumes.iter().for_each(|volume| volume.fill("all", 0).unwrap());
    bill(stage, volumes, held).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_on_a_disk_that_filled_while_it_was_down() {
    let storage = vec![("reserve_bytes".to_owned(), 64 << 20)];
    let options = ClusterOptions { storage, ..options() };
    let Some((mut stage, volumes)) = on_volumes(&options).await else { return };
    let held = stage.bring_up(10, 2).await.unwrap();
    stage.cluster.kill(1).unwrap();
    volumes[0].fill("all", 0).unwrap();
    stage.cluster.restart(1).unwrap();
    stage.cluster.leader().await.unwrap();
    bill(stage, volumes, held).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_fill_in_turn_and_snapshots_without_room_raise_an_alarm_and_end_no_node() {
    let raft = vec![("snapshot_threshold".to_owned(), 20), ("trailing_logs".to_owned(), 19)];
    // Less than snapshots leave for the log.
    let storage = vec![("reserve_bytes".to_owned(), RESERVE_BYTES / 2)];
    let options = ClusterOptions { raft, storage, ..options() };
    let Some((mut stage, volumes)) = on_volumes(&options).await else { return };
    let held = stage.bring_up(60, 1).await.unwrap();
    for (id, volume) in (1..).zip(&volumes) {
        volume.fill("most", RESERVE_BYTES / 2).unwrap();
        wait_room(&stage.cluster.admin(id), false).await;
        volume.fill("all", 0).unwrap();
    }
    for call in held.chunks(1).take(30) {
        stage.hang_up(call).await.unwrap();
    }
    until("an alarm says what is missing", async || {
        let alarms = stage.cluster.admin(1).request("GET", "/v1/alarms").await.unwrap();
        alarms.body.contains("more disk space for a snapshot")
    })
    .await;
    let verdict = stage.verify_answered(held[..30].to_vec()).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    ["most", "all"].iter().for_each(|name| volumes[0].empty(name).unwrap());
    let snapshots = || {
        let files = fs::read_dir(volumes[0].path().join("snapshots")).unwrap().flatten();
        files.map(|it| it.path()).filter(|it| it.extension() == Some("snap".as_ref())).max()
    };
    let (before, admin) = (snapshots(), stage.cluster.admin(1));
    until("snapshots are made again", async || {
        admin.request("POST", "/v1/limits/reset").await.unwrap();
        snapshots() != before
    })
    .await;
    bill(stage, volumes, held[30..].to_vec()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn where_every_disk_is_full_nothing_moves_and_new_calls_are_refused_until_there_is_room() {
    let Some((mut stage, volumes)) = on_volumes(&options()).await else { return };
    for (id, volume) in (1..).zip(&volumes) {
        let all = volume.free_bytes().unwrap().max(VOLUME_BYTES * 9 / 10);
        volume.fill("to-94", all * 6 / 100).unwrap();
        wait_room(&stage.cluster.admin(id), false).await;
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
    let answer = invited(from, stage.cluster.sip(1));
    assert!(answer.starts_with("SIP/2.0 503") && answer.contains("Retry-After: "), "{answer}");
    // The leader plans a hundred times meanwhile.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(owners(&stage).await, before);
    volumes[0].empty("to-94").unwrap();
    wait_slots(&stage, 3, |owned| owned == 0).await;
    let calls = stage.bring_up(5, 3).await.unwrap();
    bill(stage, volumes, calls).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_sync_fails_stops_and_does_not_sync_again() {
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &ClusterOptions::default(), 1).unwrap();
    let dir = stage.cluster.dir().to_owned();
    let library = faulty_sync(&dir).unwrap();
    let trigger = dir.join("fail-sync");
    let node = stage.cluster.node(2).unwrap();
    let (data, text) = (node.data_dir.clone(), |path: &Path| path.to_str().unwrap().to_owned());
    node.env = vec![
        ("LD_PRELOAD".to_owned(), text(&library)),
        ("FAIL_SYNC".to_owned(), text(&trigger)),
        ("FAIL_SYNC_UNDER".to_owned(), text(&data)),
    ];
    stage.cluster.start_all().await.unwrap();
    let held = stage.bring_up(30, 2).await.unwrap();
    fs::write(&trigger, "").unwrap();
    // The calls' ends have to be synced.
    stage.hang_up(&held).await.unwrap();
    let status = stage.cluster.node(2).unwrap().wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "it ended as if all were well");
    let said = stage.cluster.node(2).unwrap().log_tail(5);
    assert!(said.contains("check the disk in the system log"), "{said}");
    let refused = fs::read_to_string(trigger.with_extension("refused")).unwrap();
    let logs = refused.lines().filter(|path| path.ends_with(".log")).count();
    assert_eq!(logs, 1, "the sync that failed is not tried again: {refused}");
    // Nobody missed anything, and with a good disk the node is back.
    fs::remove_file(&trigger).unwrap();
    stage.cluster.restart(2).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let verdict = stage.verify_answered(held).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    stage.cluster.pass().unwrap();
}

/// Everything about one node's disk stands still for a while, and the calls of all go on: they end, and new ones come.
async fn hang(leads: bool) {
    // With one thread everything of the node would hang, and others would find it dead.
    let options = ClusterOptions { threads: Some(4), ..ClusterOptions::shipped() };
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
    fs::write(&trigger, "15000").unwrap();
    let begun = Instant::now();
    // Something has to be committed for anybody to notice.
    let first = stage.bring_up(1, well).await.unwrap();
    loop {
        let slots = stage.cluster.admin(well).slots().await.unwrap_or_default();
        let left = slots.iter().filter(|slot| slot.owner == sick).count();
        if !slots.is_empty() && left == 0 {
            break;
        }
        assert!(begun.elapsed() < Duration::from_secs(8), "it still owns {left} slots");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    eprintln!("leads: {leads}; its slots were gone after {:?}", begun.elapsed());
    // The sick node may not know who leads.
    loop {
        let health = stage.cluster.admin(well).health().await.unwrap();
        if health.leader.is_some_and(|leader| leader != sick) {
            let health = stage.cluster.admin(health.leader.unwrap()).health().await.unwrap();
            assert_ne!(health.status, "green");
            break;
        }
        assert!(begun.elapsed() < LIMIT, "it still leads");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stage.hang_up(&held).await.unwrap();
    let after = stage.bring_up(5, sick).await.unwrap();
    stage.hang_up(&after).await.unwrap();
    stage.hang_up(&first).await.unwrap();
    fs::remove_file(&trigger).unwrap();
    stage.cluster.wait_healthy(Duration::from_secs(60)).await.unwrap();
    for numbers in [held, first, after] {
        let verdict = stage.verify_answered(numbers).await.unwrap();
        assert!(verdict.clean(), "{verdict:#?}");
    }
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_loses_its_slots_and_no_call() {
    hang(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_loses_its_slots_and_no_call() {
    hang(true).await;
}
