//! Tenants that are stored as rows, in a real cluster: imports whose node is killed, calls through a
//! restarted and a rebuilt node, and the time that a change takes.

use std::fs;
use std::process::{Child, Stdio};
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::ua::{Agent, CallerPlan, Ledger, Order};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::configuration::cli;
use crate::numbers::written_bytes;
use crate::until;

const LIMIT: Duration = Duration::from_secs(30);
/// Enough for three chunks.
const ROWS: usize = 600;
const NUMBER: &str = "+4930555100";

/// Starts to import the tenants `batchN-000` and so on at a node, followed by the lines in `more`.
fn start_import(cluster: &Cluster, node: u64, batch: u8, more: &str) -> Child {
    let line = |row: usize| {
        format!(
            "batch{batch}-{row:03},pbx{batch}-{row:03},10.{batch}.{}.{}\n",
            row / 200,
            row % 200 + 1
        )
    };
    let lines: String = (0..ROWS).map(line).collect();
    let path = cluster.dir().join("tenants.csv");
    fs::write(&path, format!("name,trunk.name,trunk.address\n{lines}{more}")).unwrap();
    let mut command = cluster.command();
    command.args(["tenant", "import", "--yes", "--url", cluster.admin(node).url()]).arg(path);
    command.stdout(Stdio::null()).spawn().unwrap()
}

/// Returns how many tenants of a batch a node lists, or `None` if it cannot respond.
async fn count(cluster: &Cluster, node: u64, batch: u8) -> Option<usize> {
    let path = format!("/v1/tenants?limit=1000&search=batch{batch}-");
    let page: Value = cluster.admin(node).request("GET", &path).await.ok()?.body.parse().ok()?;
    Some(page["items"].as_array()?.len())
}

/// Imports a batch at the leader, and kills the leader as soon as `is_due` holds for another node.
async fn interrupt_import(
    cluster: &mut Cluster,
    batch: u8,
    more: &str,
    is_due: impl AsyncFn(&Cluster, u64, f64) -> bool,
) -> u64 {
    let leader = cluster.leader().await.unwrap();
    let other = leader % 3 + 1;
    let before = written_bytes(cluster, other).await;
    let mut import = start_import(cluster, leader, batch, more);
    let deadline = Instant::now() + LIMIT;
    while !is_due(cluster, other, before).await {
        assert!(Instant::now() < deadline, "the import of batch {batch} did not progress");
        sleep(Duration::from_millis(10)).await;
    }
    cluster.kill(leader).unwrap();
    // The command must not repeat the import when the node is back.
    import.kill().unwrap();
    import.wait().unwrap();
    leader
}

async fn connect(from: &Agent, to: &Agent, plan: CallerPlan) {
    let calls = [from, to].map(|agent| agent.ledger().entries().len());
    from.order(vec![Order::Place(plan.hang_up_after_ms(20))]).await.unwrap();
    for (agent, index) in [from, to].into_iter().zip(calls) {
        let is_over = |ledger: &Ledger| ledger.entries().get(index).is_some_and(|call| call.over);
        agent.wait(LIMIT, "the call has ended", is_over).await.unwrap();
        assert_eq!(from.ledger().entries()[calls[0]].final_status(), Some(200));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_is_all_or_nothing_and_restarted_and_rebuilt_nodes_serve_its_rows() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let pbx = Agent::start(cluster.site().address(61, 5060), 1).unwrap();
    let carrier = Agent::start(cluster.site().callee(), 2).unwrap();

    // The first chunk is staged. Unless this test stalls, the import is never committed.
    let is_staging = async |cluster: &Cluster, node: u64, before: f64| {
        written_bytes(cluster, node).await > before + 15e3
    };
    let restarted = interrupt_import(&mut cluster, 1, "", is_staging).await;
    cluster.restart(restarted).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();

    // The first chunk is in the table, so the next leader must finish the import.
    let is_moving = async |cluster: &Cluster, node: u64, _: f64| {
        let response = cluster.admin(node).request("GET", "/v1/tenants/batch2-000").await;
        response.is_ok_and(|response| response.status == 200)
    };
    let office = format!("office,office,{}\n", pbx.local());
    let rebuilt = interrupt_import(&mut cluster, 2, &office, is_moving).await;
    let other = rebuilt % 3 + 1;
    until("the import is finished", async || count(&cluster, other, 2).await == Some(ROWS)).await;
    cluster.wipe(rebuilt).unwrap();
    cluster.restart(rebuilt).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();
    // This node reads the rows from its own disk.
    cluster.kill(other).unwrap();
    cluster.restart(other).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();

    cli(&cluster, &format!("number add {NUMBER} trunk:office"));
    let first = count(&cluster, other, 1).await.unwrap();
    assert!([0, ROWS].contains(&first), "{first} rows of the first import");
    for node in 1..=3 {
        assert_eq!(count(&cluster, node, 1).await, Some(first), "node {node}");
        assert_eq!(count(&cluster, node, 2).await, Some(ROWS), "node {node}");
        let outbound = CallerPlan::hold(format!("1555000{node}"), cluster.sip(node));
        connect(&pbx, &carrier, CallerPlan { caller_id: Some(NUMBER.into()), ..outbound }).await;
        connect(&carrier, &pbx, CallerPlan::hold(NUMBER, cluster.sip(node))).await;
    }
    cluster.pass().unwrap();
}

/// Returns the median time of consecutive changes to a tenant, in a new cluster whose follower outside
/// the quorum gets its entries in batches of this interval.
async fn median_change(batch_ms: u64) -> Duration {
    let raft = vec![("non_quorum_delay_ms".to_owned(), batch_ms)];
    let mut cluster = Cluster::start(&ClusterOptions { raft, ..Default::default() }).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let admin = cluster.admin(leader);
    let mut times = Vec::new();
    for cps in 1..=15 {
        let start = Instant::now();
        let response = admin.put("/v1/tenants/acme", &json!({ "cps": cps })).await.unwrap();
        times.push(start.elapsed());
        assert_eq!(response.status, 200, "{}", response.body);
    }
    cluster.pass().unwrap();
    times.sort();
    times[times.len() / 2]
}

/// A change is acknowledged once every node has it. The comparison is repeated, because the load on the
/// machine can differ between its halves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_does_not_wait_for_the_batches_of_a_follower() {
    const BATCH_MS: u64 = 90;
    let deadline = Instant::now() + LIMIT;
    loop {
        let unbatched = median_change(0).await;
        let batched = median_change(BATCH_MS).await;
        if batched < unbatched + Duration::from_millis(BATCH_MS / 3) {
            break;
        }
        assert!(Instant::now() < deadline, "{batched:?} with batches, and {unbatched:?} without");
    }
}
