//! The number table in a real cluster: routing by it, an import that is killed halfway, and its
//! persistence across restarts, snapshots and backups.

use std::fmt::Write as _;
use std::fs;
use std::process::Stdio;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use tokio::time::{Instant, sleep};

use crate::configuration::cli;
use crate::decks::{call, commits, has_gauge, p99, restore_and_join};

const LIMIT: Duration = Duration::from_secs(120);
const ENTRIES: &str = "holdline_number_entries";

/// Writes a file of scattered numbers, every tenth a range, and returns its path.
fn write_numbers(cluster: &Cluster, entries: usize) -> String {
    let mut csv = "number,tenant,target\n".to_owned();
    for row in 0..entries {
        let end = if row % 10 == 0 { "X" } else { "7" };
        writeln!(csv, "+4960{:08}{end},,trunk:sipp-callee", row * 7_919 % 99_999_989).unwrap();
    }
    let path = cluster.dir().join("numbers.csv");
    fs::write(&path, csv).unwrap();
    fs::File::open(&path).unwrap().sync_all().unwrap();
    path.display().to_string()
}

/// Returns the bytes written to the log. The state is written only at checkpoints.
pub(crate) async fn written_bytes(cluster: &Cluster, id: u64) -> f64 {
    let metrics = cluster.admin(id).metrics().await.unwrap();
    metrics.sum("holdline_storage_written_bytes_total", &["store=\"log\""])
}

#[tokio::test]
async fn numbers_route_calls_and_an_import_is_all_or_nothing() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    cli(&cluster, "trunk set sipp-callee role=customer --yes");
    let address = cluster.site().address(61, 5060);
    cli(&cluster, "tenant add acme");
    cli(&cluster, &format!("trunk add office address={address} tenant=acme"));
    let office = SippPlan::callee(Scenario::Ours("uas.xml"), address);
    let office = office.start(cluster.dir(), "office").unwrap();
    cli(&cluster, "number add +49305551XX trunk:office");
    let tested = cli(&cluster, "route test +4930555117 --trunk caller");
    assert!(tested.contains("+4930555117 of tenant acme routes to trunk:office"), "{tested}");

    // Kill the importing node once another has stored the first few of about 100 pages.
    let file = write_numbers(&cluster, 100_000);
    let url = cluster.admin(3).url().to_owned();
    let before = written_bytes(&cluster, 1).await;
    let until = Instant::now() + LIMIT;
    let mut import = cluster.operator(&["number", "import", &file, "--url", &url]);
    let mut import = import.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    while written_bytes(&cluster, 1).await < before + 100e3 {
        assert!(Instant::now() < until, "no page was staged");
        sleep(Duration::from_millis(5)).await;
    }
    cluster.kill(3).unwrap();
    // The command would repeat the import at another node.
    import.kill().unwrap();
    import.wait().unwrap();
    cluster.restart(3).unwrap();
    cluster.leader().await.unwrap();
    let entries = cli(&cluster, "number export").lines().count() - 1;
    // The import completes only if this test stalls for a second before the kill.
    assert!([1, 100_001].contains(&entries), "{entries} entries");
    println!("{entries} entries after the kill");
    has_gauge(&cluster, 3, ENTRIES, entries).await;
    if entries > 1 {
        cli(&cluster, "number remove +4960XXXXXXXXX");
    }

    let file = write_numbers(&cluster, 5_000);
    assert!(cli(&cluster, &format!("number import {file}")).contains("9500 added"));
    restore_and_join(&mut cluster, ENTRIES, 5_001).await;
    assert_eq!(call(&cluster, 1, "+4930555117").await.unwrap().trunk_out, Some("office".into()));
    drop(office);
    cluster.pass().unwrap();
}

/// Set `HOLDLINE_NUMBERS` and `HOLDLINE_NUMBER_CALLS` for a smaller run.
#[tokio::test]
#[ignore = "needs an optimized build and an idle machine; run with make chaos or make bench"]
async fn a_million_numbers_are_imported_at_200_cps() {
    const SECONDS: u32 = 110;
    let size = |name, usual: u32| std::env::var(name).map_or(usual, |text| text.parse().unwrap());
    let entries = size("HOLDLINE_NUMBERS", 1_000_000) as usize;
    let rate = size("HOLDLINE_NUMBER_CALLS", 200);
    // Every commit of an on-net call is metered, and these calls exceed the default quota.
    let options = ClusterOptions { commits_per_second: Some(100_000), ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    cli(&cluster, "trunk set sipp-callee role=customer --yes");
    let dir = cluster.dir().to_owned();
    let site = cluster.site();
    let file = write_numbers(&cluster, entries);
    // The calls are routed by the table while it is replaced.
    cli(&cluster, "number add +4930555100 trunk:sipp-callee");
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), site.sipp_callee());
    let callee = callee.start(&dir, "callee").unwrap();
    let scenario = Scenario::Ours("uac.xml");
    let calls = SECONDS * rate;
    let mut caller = SippPlan::caller(scenario, site.sipp_caller(), cluster.sip(1), calls, rate);
    caller.number = "+4930555100".to_owned();
    let caller = caller.start(&dir, "caller").unwrap();
    let started = Instant::now();
    sleep(Duration::from_secs(3)).await;
    let warm = commits(&cluster).await;
    sleep(Duration::from_secs(7)).await;
    let before = commits(&cluster).await;
    let began = Instant::now();
    cli(&cluster, &format!("number import {file} --url {}", cluster.admin(1).url()));
    let imported = began.elapsed();
    let after = commits(&cluster).await;
    let began = Instant::now();
    cli(&cluster, "number add +4930555102 trunk:sipp-callee");
    let added = began.elapsed();
    if started.elapsed().as_secs() >= SECONDS.into() {
        println!("the calls ended before the import, so its last part ran without load");
    }
    let usual = p99(&warm, &before);
    let beside = p99(&before, &after);
    println!(
        "{entries} entries at {rate} CPS: imported in {imported:.1?}, one more added in {added:.1?}; \
         commit p99 {usual:.2} ms before, {beside:.2} ms during"
    );
    let report = caller.wait(LIMIT).await.unwrap();
    assert_eq!((report.failed, report.successful), (0, u64::from(calls)), "{}", report.errors);
    callee.end().await.unwrap();
    let killed = cluster.kill(2).unwrap();
    cluster.restart(2).unwrap();
    has_gauge(&cluster, 2, ENTRIES, entries + 2).await;
    println!("no call failed; ready with all entries {:.1?} after SIGKILL", killed.elapsed());
    restore_and_join(&mut cluster, ENTRIES, entries + 2).await;
    cluster.pass().unwrap();
}
