//! Trunk groups, OPTIONS pings and circuit breakers.

use std::time::Duration;

use holdline_api as api;
use holdline_api::{TrunkRegistrationState, TrunkState, TrunkView};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{Agent, CalleeScript, CallerPlan, Order};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(20);

/// Returns a trunk's status on node `id`.
pub(super) async fn trunk(cluster: &Cluster, id: u64, name: &str) -> TrunkView {
    crate::stats::once(&cluster.admin(id), api::get_trunk(name), |_| true).await.trunk
}

/// Waits until a trunk's status on each of the nodes satisfies `met`.
async fn wait(
    cluster: &Cluster,
    ids: &[u64],
    name: &str,
    what: &str,
    met: impl Fn(&TrunkView) -> bool,
) {
    let until = Instant::now() + LIMIT;
    loop {
        let mut all = Vec::new();
        for id in ids {
            all.push(trunk(cluster, *id, name).await);
        }
        if all.iter().all(&met) {
            return;
        }
        assert!(Instant::now() < until, "{name} is not {what}: {all:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// One trunk points at a node's address, which responds to OPTIONS. The other points at an unused
/// address.
#[tokio::test]
async fn one_node_pings_for_the_cluster_and_a_disabled_trunk_stays_disabled() {
    let mut options = ClusterOptions::default();
    let site = holdline_cluster_tests::cluster::Site::claim(3).unwrap();
    let mirror = site.node(2, 5060);
    let unused = site.address(60, 5060);
    options.more = format!(
        "[[trunk]]\nname = \"mirror\"\naddress = \"{mirror}\"\nsources = []\nprobe = true\n\
         [[trunk]]\nname = \"silent\"\naddress = \"{unused}\"\nsources = []\nprobe = true\n\
         [probe]\ninterval_ms = 1000\nsuspect_interval_ms = 200\ntimeout_ms = 500\ndown_after = 2\n"
    );
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    let all = [1, 2, 3];
    wait(&cluster, &all, "silent", "down", |is| is.state == TrunkState::Down).await;
    wait(&cluster, &all, "mirror", "measured", |is| is.latency_ms.is_some()).await;
    wait(&cluster, &all, "mirror", "up", |is| is.state == TrunkState::Up).await;
    let prober = trunk(&cluster, 1, "silent").await.prober.unwrap();
    wait(&cluster, &all, "silent", "pinged by one node", |is| is.prober == Some(prober)).await;
    for id in all {
        let metrics = cluster.admin(id).metrics().await.unwrap();
        let count = metrics.sum("holdline_trunk_probes_total", &["trunk=\"silent\""]);
        assert_eq!(
            count > 0.0,
            id == prober,
            "node {id} sent {count} pings, and the prober is node {prober}"
        );
    }
    // Another node takes over the pings, and the trunk stays down.
    cluster.kill(prober).unwrap();
    let others: Vec<u64> = all.into_iter().filter(|id| *id != prober).collect();
    wait(&cluster, &others, "silent", "pinged by another node", |is| {
        is.prober.is_some_and(|node| node != prober) && is.state == TrunkState::Down
    })
    .await;
    cluster.restart(prober).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();
    // Disabling a trunk applies to all nodes and survives a restart.
    let disabled = cluster.admin(1).request("POST", "/v1/trunks/mirror/disable").await.unwrap();
    assert_eq!(disabled.status, 202);
    wait(&cluster, &all, "mirror", "disabled", |is| is.state == TrunkState::Disabled).await;
    cluster.kill(3).unwrap();
    cluster.restart(3).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();
    wait(&cluster, &[3], "mirror", "disabled", |is| is.disabled_since.is_some()).await;
    let enabled = cluster.admin(2).request("DELETE", "/v1/trunks/mirror/disable").await.unwrap();
    assert_eq!(enabled.status, 202);
    wait(&cluster, &all, "mirror", "up", |is| is.state == TrunkState::Up).await;
    cluster.pass().unwrap();
}

/// Round robin would send half of the calls to a dead trunk. After two failures, the breaker opens
/// and later calls skip it.
#[tokio::test]
async fn circuit_breaker_opens_and_later_calls_skip_the_dead_trunk() {
    const CALLS: u32 = 60;
    let site = holdline_cluster_tests::cluster::Site::claim(3).unwrap();
    let unused = site.address(60, 5060);
    let options = ClusterOptions {
        target_timeout_ms: Some(700),
        more: format!(
            "[[trunk]]\nname = \"silent\"\naddress = \"{unused}\"\nsources = []\n\
             [[trunk_group]]\nname = \"out\"\npolicy = \"round_robin\"\n\
             members = [{{ trunk = \"silent\" }}, {{ trunk = \"sipp-callee\" }}]\n\
             [[route]]\nprefix = \"8\"\ngroup = \"out\"\n\
             [circuit_breaker]\nfailures = 2\nopen_ms = 60000\n"
        ),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    let dir = cluster.dir().to_owned();
    let site = cluster.site();
    let callee = SippPlan::callee(Scenario::Ours("uas.xml"), site.sipp_callee());
    let callee = callee.start(&dir, "callee").unwrap();
    let scenario = Scenario::Ours("uac.xml");
    let mut plan = SippPlan::caller(scenario, site.sipp_caller(), cluster.sip(1), CALLS, 10);
    plan.number = "800".to_owned();
    let report = plan.start(&dir, "caller").unwrap().wait(LIMIT).await.unwrap();
    assert_eq!((report.failed, report.successful), (0, u64::from(CALLS)), "{}", report.errors);
    let report = callee.end().await.unwrap();
    assert_eq!((report.failed, report.unfinished), (0, 0), "{}", report.errors);
    wait(&cluster, &[1], "silent", "down", |is| is.state == TrunkState::Down).await;
    wait(&cluster, &[2, 3], "silent", "down on the other nodes", |is| is.state == TrunkState::Down)
        .await;
    let metrics = cluster.admin(1).metrics().await.unwrap();
    let failures = metrics.sum("holdline_trunk_failures_total", &["trunk=\"silent\""]);
    // Calls that were already in progress at the second failure fail over too.
    assert!((2.0..15.0).contains(&failures), "{failures} calls tried the dead trunk");
    let cdrs = cluster.wait_cdrs(usize::try_from(CALLS).unwrap(), LIMIT).await.unwrap();
    assert!(cdrs.iter().all(|cdr| cdr.disposition.as_str() == "ANSWERED"));
    cluster.pass().unwrap();
}

/// The carrier accepts every REGISTER. Each node is in a PoP of its own, so its address dies with it.
#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the carrier ends with the runtime of the test")]
async fn a_registration_with_a_carrier_moves_to_a_surviving_address() {
    let site = holdline_cluster_tests::cluster::Site::claim(3).unwrap();
    let address = site.address(60, 5060);
    let carrier = tokio::net::UdpSocket::bind(address).await.unwrap();
    let options = ClusterOptions {
        pops: ["a", "b", "c"].map(str::to_owned).into(),
        more: format!(
            "[[trunk]]\nname = \"itsp\"\naddress = \"{address}\"\nregister = true\nregistration.user = \"acme\"\n"
        ),
        ..ClusterOptions::default()
    };
    let (seen, requests) = tokio::sync::watch::channel(Vec::new());
    tokio::spawn(async move {
        let mut buffer = [0; 2048];
        while let Ok((length, from)) = carrier.recv_from(&mut buffer).await {
            let request = String::from_utf8_lossy(&buffer[..length]).into_owned();
            let response = format!("SIP/2.0 200 OK\r\n{}", request.split_once("\r\n").unwrap().1);
            seen.send_modify(|all| all.push(request));
            carrier.send_to(response.as_bytes(), from).await.unwrap();
        }
    });
    let mut cluster = Cluster::prepare_at(site, &options).unwrap();
    cluster.start_all().await.unwrap();
    let at = |is: &TrunkView| {
        is.registrations
            .iter()
            .find(|registration| registration.state == TrunkRegistrationState::Registered)?
            .local
    };
    wait(&cluster, &[1, 2, 3], "itsp", "registered", |is| at(is).is_some()).await;
    let first = at(&trunk(&cluster, 1, "itsp").await).unwrap();
    let (lost, others): (Vec<u64>, Vec<u64>) = (1..=3).partition(|id| cluster.sip(*id) == first);
    cluster.kill(lost[0]).unwrap();
    wait(&cluster, &others, "itsp", "moved", |is| at(is).is_some_and(|address| address != first))
        .await;
    let requests = requests.borrow().clone();
    let line = |index: usize, text: &str| requests[index].lines().find(|line| line.contains(text));
    let last = requests.len() - 1;
    assert_eq!(line(0, "Call-ID"), line(last, "Call-ID"));
    assert_ne!(line(0, "CSeq"), line(last, "CSeq"));
    assert!(
        line(last, ">;expires=0").is_some_and(|contact| contact.contains(&first.to_string())),
        "{requests:?}"
    );
    cluster.pass().unwrap();
}

/// Numbers that start with 2 are routed to the trunk `callee`, and then to `backup`.
#[tokio::test]
async fn a_backup_trunk_gets_calls_again_after_both_trunks_responded_with_503() {
    let more = "[circuit_breaker]\nfailures = 1\nopen_ms = 1000\nopen_max_ms = 1000\n".to_owned();
    let options = ClusterOptions { nodes: 1, more, ..ClusterOptions::default() };
    let stage = Stage::open(&options, 1).await.unwrap();
    let cluster = &stage.cluster;
    let mut placed = 0;
    let backup = Agent::start(cluster.site().backup(), 9).unwrap();
    // Places a call that the two trunks handle as given, and returns the trunk that answered it.
    let mut call = async |first: CalleeScript, second: CalleeScript| {
        placed += 1;
        let number = format!("2{placed:04}");
        for (agent, script) in [(&stage.callee, first), (&backup, second)] {
            agent.order(vec![Order::Script(number.clone(), script)]).await.unwrap();
        }
        let plan = CallerPlan::hold(number.clone(), cluster.sip(1)).hang_up_after_ms(10);
        stage.place(vec![plan]).await.unwrap();
        let cdrs = stage.cdrs_of(std::slice::from_ref(&number)).await.unwrap();
        let cdr = cdrs.into_iter().find(|cdr| cdr.number() == number)?;
        cdr.trunk_out.filter(|_| cdr.disposition.as_str() == "ANSWERED")
    };
    let fails = || CalleeScript::reject(503);
    let answers = || CalleeScript::answer_after_ms(10);
    crate::until("both circuit breakers open", async || {
        assert_eq!(call(fails(), fails()).await, None);
        trunk(cluster, 1, "callee").await.state != TrunkState::Up
            && trunk(cluster, 1, "backup").await.state != TrunkState::Up
    })
    .await;
    for name in ["callee", "backup"] {
        wait(cluster, &[1], name, "recovering", |is| is.state == TrunkState::Recovering).await;
    }
    assert_eq!(call(answers(), answers()).await.as_deref(), Some("callee"));
    wait(cluster, &[1], "callee", "up", |is| is.state == TrunkState::Up).await;
    assert_eq!(call(fails(), answers()).await.as_deref(), Some("backup"));
    wait(cluster, &[1], "backup", "up", |is| is.state == TrunkState::Up).await;
    stage.cluster.pass().unwrap();
}

/// Returns the path that enables a trunk or, with POST, disables it even if emergency calls need it.
pub(crate) fn disable_path(method: &str, trunk: &str) -> String {
    format!("/v1/trunks/{trunk}/disable{}", if method == "POST" { "?yes=true" } else { "" })
}
