//! Rate decks: least-cost routing, and persistence of rates across rollbacks, restarts, snapshots
//! and backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use holdline_api::CdrView;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Joiner, RPC_PORT};
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use tokio::time::{Instant, sleep};

use crate::configuration::{cli, run_ok};

const LIMIT: Duration = Duration::from_secs(60);
const PREFIXES: &str = "holdline_deck_prefixes";

fn apply(cluster: &Cluster, deck: &str, csv: &str) -> String {
    fs::write(cluster.dir().join("deck.csv"), csv).unwrap();
    cli(cluster, &format!("deck apply {deck} deck.csv"))
}

/// Generates a deck with realistic prefix lengths and a default rate.
fn deck_of(prefixes: usize) -> String {
    let mut rng = SplitMix64::seed_from_u64(1);
    let mut random = |below: u64| rng.random_range(0..below);
    let mut codes = BTreeSet::from(["*".to_owned()]);
    while codes.len() < prefixes {
        let below = 10_u64.pow(4 + random(4) as u32);
        codes.insert(format!("{}{}", 30 + random(20), random(below)));
    }
    let mut csv = "prefix,destination,rate,minimum,increment,effective_date\n".to_owned();
    for code in codes {
        let steps = ["1,1", "6,6", "30,6", "60,60"][random(4) as usize];
        writeln!(csv, "{code},Zone {code:.3},0.{:04},{steps},2020-11-01", 10 + random(9_000))
            .unwrap();
    }
    csv
}

/// Waits until a node is ready and a gauge has the given value.
pub(crate) async fn has_gauge(cluster: &Cluster, id: u64, name: &str, value: usize) {
    let admin = cluster.admin(id);
    let until = Instant::now() + LIMIT;
    loop {
        let found = admin.metrics().await.map(|metrics| metrics.sum(name, &[]) as usize);
        if found.as_ref().is_ok_and(|found| *found == value) && admin.ready().await {
            return;
        }
        assert!(Instant::now() < until, "node {id} has {name} {found:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Restores the cluster from a backup and adds a node. The restored log has no early entries, so
/// the new node needs a snapshot.
pub(crate) async fn restore_and_join(cluster: &mut Cluster, gauge: &str, value: usize) {
    let dir = cluster.dir().to_owned();
    let nodes = cluster.running().collect::<Vec<_>>();
    fs::write(dir.join("key"), "07".repeat(32)).unwrap();
    fs::set_permissions(dir.join("key"), fs::Permissions::from_mode(0o600)).unwrap();
    cli(cluster, "snapshot save backup --key-file key");
    for id in &nodes {
        cluster.kill(*id).unwrap();
        fs::remove_dir_all(&cluster.node(*id).unwrap().data_dir).unwrap();
    }
    let restore = "snapshot restore backup --key-file key --config node-1.toml";
    run_ok(cluster.command().args(restore.split(' ')).current_dir(&dir));
    cluster.start_all().await.unwrap();
    cli(cluster, "snapshot load-cdrs backup --key-file key");
    let joiner = nodes.len() as u64 + 1;
    let seed = cluster.site().node(1, RPC_PORT);
    cluster.join(joiner, &Joiner::by(seed)).unwrap();
    for id in cluster.running() {
        has_gauge(cluster, id, gauge, value).await;
    }
    assert!(cluster.node(joiner).unwrap().log_tail(1_000).contains("installing a snapshot"));
}

/// Calls a number through a node. Returns the CDR if the call was answered.
pub(crate) async fn call(cluster: &Cluster, through: u64, number: &str) -> Option<CdrView> {
    let scenario = Scenario::Ours("uac.xml");
    let from = cluster.site().sipp_caller();
    let mut plan = SippPlan::caller(scenario, from, cluster.sip(through), 1, 1);
    plan.number = number.to_owned();
    let report = plan.start(cluster.dir(), number).unwrap().wait(LIMIT).await.unwrap();
    let cdrs = cluster.admin(through).cdrs().await.unwrap();
    (report.successful == 1)
        .then(|| cdrs.into_iter().rfind(|cdr| cdr.kind == holdline_api::CdrKind::Call).unwrap())
}

#[tokio::test]
async fn calls_go_to_the_cheapest_carrier_and_the_rates_are_never_lost() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let carriers = [("a", 61), ("b", 62)].map(|(name, host)| {
        let address = cluster.site().address(host, 5060);
        cli(&cluster, &format!("trunk add {name} address={address}"));
        SippPlan::callee(Scenario::Ours("uas.xml"), address).start(cluster.dir(), name).unwrap()
    });
    cli(&cluster, "group add lcr members=a,b policy=least_cost");
    cli(&cluster, "route add 77 group=lcr");
    apply(&cluster, "a", "Code;EUR\n771;0,02\n772;0,01\n7729;blocked\n");
    apply(&cluster, "b", "prefix,EUR\n771,0.015\n7721,0.03\n");
    let first = call(&cluster, 1, "7711000").await.unwrap();
    assert_eq!((first.trunk_out.as_deref(), first.config_version), (Some("b"), Some(7)));
    assert_eq!(call(&cluster, 2, "7721000").await.unwrap().trunk_out.unwrap().as_str(), "a");
    assert_eq!(
        call(&cluster, 3, "7729000").await,
        None,
        "blocked by deck a and missing from deck b"
    );
    let tested = cli(&cluster, "route test 7711000 --trunk caller");
    assert!(tested.contains("deck \"a\" has +771 at 0.0200 EUR per minute"), "{tested}");

    // A deck that spans several chunks and raises the rate.
    fs::write(cluster.dir().join("new.csv"), deck_of(9_999) + "771,,0.5,1,1,\n").unwrap();
    let planned = cli(&cluster, "deck apply b new.csv --dry-run");
    assert!(planned.contains("1 increased") && planned.contains("b → a: 1"), "{planned}");
    cli(&cluster, "deck apply b new.csv");
    assert_eq!(call(&cluster, 3, "7712000").await.unwrap().trunk_out.unwrap().as_str(), "a");
    cli(&cluster, "config rollback");
    assert_eq!(call(&cluster, 2, "7713000").await.unwrap().trunk_out.unwrap().as_str(), "b");
    cli(&cluster, "config rollback");

    // Deck a's first upload is now its fourth newest, so it is garbage-collected and can no longer
    // be rolled back to.
    for cents in 3..6 {
        apply(&cluster, "a", &format!("Code;EUR\n771;0,0{cents}\n"));
    }
    restore_and_join(&mut cluster, PREFIXES, 10_001).await;
    assert_eq!(call(&cluster, 1, "7714000").await.unwrap().trunk_out.unwrap().as_str(), "a");
    let until = Instant::now() + LIMIT;
    let rejection =
        |args: &[&str]| String::from_utf8(cluster.operator(args).output().unwrap().stderr).unwrap();
    while !rejection(&["config", "rollback", "7", "--dry-run"]).contains("are not stored") {
        assert!(Instant::now() < until, "old rates were not garbage-collected");
        sleep(Duration::from_millis(200)).await;
    }
    assert!(rejection(&["config", "rollback", "7"]).contains("are not stored"));
    drop(carriers);
    cluster.pass().unwrap();
}

/// Returns the commit latency histogram summed over all nodes, keyed by upper bound in
/// microseconds.
pub(crate) async fn commits(cluster: &Cluster) -> BTreeMap<u64, f64> {
    let mut all = BTreeMap::new();
    for id in cluster.running() {
        for (bound, count) in
            cluster.admin(id).metrics().await.unwrap().buckets("holdline_commit_duration_seconds")
        {
            *all.entry((bound * 1e6) as u64).or_default() += count;
        }
    }
    all
}

/// Returns the p99 between two histograms in milliseconds, interpolated as in Prometheus.
pub(crate) fn p99(from: &BTreeMap<u64, f64>, to: &BTreeMap<u64, f64>) -> f64 {
    let counts = to.iter().map(|(bound, count)| (*bound as f64 / 1e3, count - from[bound]));
    let counts: Vec<_> = [(0.0, 0.0)].into_iter().chain(counts).collect();
    let rank = counts.last().unwrap().1 * 0.99;
    let at = counts.iter().position(|(_, count)| *count >= rank).unwrap();
    let (low, below) = counts[at - 1];
    let (high, within) = counts[at];
    low + (high - low) * (rank - below) / (within - below)
}

/// Set `HOLDLINE_DECK_PREFIXES` and `HOLDLINE_DECK_CALLS` for a smaller run.
#[tokio::test]
#[ignore = "needs an optimized build and an idle machine; run with make chaos or make bench"]
async fn a_million_prefixes_are_applied_at_200_cps() {
    let size = |name, usual: u32| std::env::var(name).map_or(usual, |text| text.parse().unwrap());
    let prefixes = size("HOLDLINE_DECK_PREFIXES", 1_000_000) as usize;
    let rate = size("HOLDLINE_DECK_CALLS", 200);
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let dir = cluster.dir().to_owned();
    let site = cluster.site();
    fs::write(dir.join("million.csv"), deck_of(prefixes)).unwrap();
    fs::File::open(dir.join("million.csv")).unwrap().sync_all().unwrap();
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), site.sipp_callee());
    let callee = callee.start(&dir, "callee").unwrap();
    let caller = SippPlan::caller(
        Scenario::Ours("uac.xml"),
        site.sipp_caller(),
        cluster.sip(1),
        55 * rate,
        rate,
    );
    let caller = caller.start(&dir, "caller").unwrap();
    let resident = |cluster: &Cluster| {
        cluster.nodes().map(|node| node.usage().rss_bytes >> 20).collect::<Vec<_>>()
    };
    sleep(Duration::from_secs(5)).await;
    let warm = commits(&cluster).await;
    let early = resident(&cluster);
    sleep(Duration::from_secs(15)).await;
    let before = commits(&cluster).await;
    let small = resident(&cluster);
    let began = Instant::now();
    // Upload to a node that owns no calls, because the owner's memory is still growing.
    let url = cluster.admin(3).url().to_owned();
    cli(
        &cluster,
        &format!(
            "deck apply sipp-callee million.csv --currency EUR --trunk sipp-callee --url {url}"
        ),
    );
    let applied = began.elapsed();
    let after = commits(&cluster).await;
    let usual = p99(&warm, &before);
    let beside = p99(&before, &after);
    sleep(Duration::from_secs(3)).await;
    let large = resident(&cluster);
    // Assume that memory for calls keeps growing at the rate of the previous 15 s.
    let of_calls =
        |node: usize| small[node].saturating_sub(early[node]) * began.elapsed().as_secs() / 15;
    let of_deck = [0, 1, 2].map(|node| large[node].saturating_sub(small[node] + of_calls(node)));
    println!(
        "{prefixes} prefixes at {rate} CPS: applied in {applied:.1?}; commit p99 {usual:.2} \
         ms before, {beside:.2} ms during"
    );
    println!(
        "RSS per node in MiB, including calls: {small:?} before, {large:?} after; deck alone: {of_deck:?}"
    );
    let report = caller.wait(LIMIT).await.unwrap();
    assert_eq!((report.failed, report.successful), (0, u64::from(55 * rate)), "{}", report.errors);
    callee.end().await.unwrap();
    let killed = cluster.kill(2).unwrap();
    cluster.restart(2).unwrap();
    has_gauge(&cluster, 2, PREFIXES, prefixes).await;
    let restart = killed.elapsed();
    println!("ready with all prefixes {restart:.1?} after SIGKILL");
    restore_and_join(&mut cluster, PREFIXES, prefixes).await;
    println!("the restored cluster and a joining node have all prefixes");
    assert!(of_deck.iter().all(|mib| *mib < 100), "the deck takes 100 MiB or more");
    cluster.pass().unwrap();
}
