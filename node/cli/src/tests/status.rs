//! Tests of `status` and other commands that report on the cluster.

use super::*;

#[test]
fn a_download_does_not_replace_a_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for command in [vec!["support-bundle", path], vec!["call", "trace", "+4930", "--pcap", path]] {
        let arguments = [command, vec!["--url", "http://127.0.0.1:9"]].concat();
        let (_, error) = holdline(&arguments).error();
        assert!(error.contains("already exists"), "{error}");
    }
}

#[test]
fn status_shows_health_and_nodes() {
    let cluster = TestCluster::of(3);
    cluster.wait_until_green();
    let text = shown(&cluster, &["status"]);
    let status = cluster.control.cluster.status_without_calls();
    let leader = status.leader.unwrap().0;
    let term = status.term;
    let id = status.cluster_id.unwrap();
    let head = format!(
        "cluster test is green\nleader {leader}, term {term}, 0 active calls, failure tolerance 1\n\
         cluster ID {id}\n\nNODE  POP  STATE   SLOTS  PREFERRED  CALLS  LAG  VERSION  SIP\n"
    );
    assert!(text.starts_with(&head), "{text}");
    for text in [&text, &shown(&cluster, &["doctor"])] {
        assert!(!text.contains("OUTAGE") && !text.contains("is lost"), "{text}");
    }
    let zone = shown(&cluster, &["pop", "dns", "sip.example.com"]);
    has(&zone, &[&cluster.fill_in("_sip._udp.fra.sip.example.com. 300 IN SRV 10 10 PORT ip-")]);
    has(&zone, &[&cluster.fill_in("fra.sip.example.com. 300 IN A NET.13")]);
    for node in 1..=3 {
        let state = if node == leader { "leader" } else { "up" };
        let end = cluster.fill_in(&format!("{} NET.1{node}:PORT", env!("CARGO_PKG_VERSION")));
        has(&text, &[&format!("{node} fra {state} 2 2 0 "), &end]);
    }
}

#[test]
fn a_single_node_is_green_and_counts_the_alerts_of_customers() {
    let cluster = TestCluster::of(1);
    cluster.wait_until_green();
    cluster.raise_alerts();
    let text = shown(&cluster, &["status"]);
    has(&text, &["cluster test is green", "0 active calls, single node", "3 customer alerts ("]);
    has(&shown(&cluster, &["alert", "list", "--tenant", "acme"]), &["acme balance_low"]);
    let (_, error) =
        holdline(&["alert", "list", "--kind", "low_balance", "--url", &cluster.url]).error();
    has(&error, &["unknown alert kind", "did you mean \"balance_low\"?"]);
    assert!(!error.contains("no_quorum"), "{error}");
    assert!(shown(&cluster, &["doctor"]).contains("1 of 1 node checked"));
}

#[test]
fn an_emergency_number_without_a_route_needs_confirmation_and_is_an_advisory() {
    let cluster = TestCluster::of(1);
    cluster.wait_until_green();
    let run = |command: &str| shown(&cluster, &command.split(' ').collect::<Vec<_>>());
    let advisory = || {
        let text = run("doctor");
        text.lines()
            .find(|line| line.contains("emergency calls"))
            .map(|line| line.trim().to_owned())
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let to_customer = "prefix = \"+\"\ntrunks = [\"carrier-a\"]";
    std::fs::write(
        path,
        run("config show").replace("prefix = \"\"\ntrunks = [\"a\"]", to_customer),
    )
    .unwrap();
    let (_, error) = holdline(&["config", "apply", path, "--url", &cluster.url]).error();
    has(&error, &["leaves emergency calls to 112, 911 without a route"]);
    assert_eq!(advisory(), None);
    run(&format!("config apply {path} --yes"));
    assert_eq!(advisory().unwrap(), "emergency calls to 112, 911 have no route");
    run("route add 112 trunks=a emergency=true");
    assert_eq!(advisory(), None, "all emergency calls can take that route");
}

#[test]
fn a_red_status_shows_its_reasons_unless_another_node_has_a_quorum() {
    let cut_off = TestCluster::without_quorum();
    let other = TestCluster::of(3);
    let ran = holdline(&["status", "--url", &cut_off.url]);
    assert_eq!(ran.result.unwrap(), ExitCode::from(UNHEALTHY));
    assert!(ran.out.starts_with("cluster test is red\n"), "{}", ran.out);
    has(&ran.out, &["red: no quorum: ", "2 fra down "]);

    other.wait_until_green();
    let urls = format!("{},{},http://127.0.0.1:9", cut_off.url, other.url);
    let ran = holdline(&["status", "--url", &urls]);
    assert_eq!(ran.result.unwrap(), ExitCode::SUCCESS);
    assert!(ran.out.starts_with("cluster test is green\n"), "{}", ran.out);
    assert!(ran.out.contains("  no response from http://127.0.0.1:9: "), "{}", ran.out);
}

#[test]
fn member_list_shows_the_outcome_of_membership_changes() {
    let cluster = TestCluster::of(3);
    shown(&cluster, &["member", "remove", "3", "--yes"]);
    let text = shown(&cluster, &["member", "list"]);
    has(&text, &["REQUESTED CHANGE OUTCOME 20"]);
    assert!(text.ends_with("  remove node 3  done\n"), "{text}");
}

#[test]
fn doctor_reports_a_problem_and_sets_the_exit_code() {
    let mut cluster = TestCluster::of(3);
    cluster.wait_until_green();
    let text = shown(&cluster, &["doctor"]);
    assert!(text.ends_with(": no problems found\n"), "{text}");
    cluster.kill_last_node();
    let ran = holdline(&["doctor", "--url", &cluster.url]);
    assert_eq!(ran.result.unwrap(), ExitCode::from(UNHEALTHY));
    has(&ran.out, &["node_down (reported by node 1) node 3 is down", "2 of 3 nodes checked"]);
}

#[test]
fn doctor_names_a_diverged_replica_until_it_agrees_again_and_never_one_that_is_down() {
    use holdline_model::{State as _, UserCount};

    let mut cluster = TestCluster::of(3);
    cluster.wait_until_green();
    let url = cluster.url.clone();
    let compare = |code: u8| {
        let ran = holdline(&["doctor", "--compare-replicas", "--url", &url]);
        assert_eq!(ran.result.unwrap(), ExitCode::from(code), "{}", ran.out);
        ran.out
    };
    has(&compare(0), &["replicas last agreed at 20"]);

    cluster.node(3).tamper(|tables| tables.put_keyed(b"intruder", &UserCount(1)).unwrap());
    let cause = "the state of node 3 differs from that of the majority at log index ";
    has(&compare(UNHEALTHY), &["replicas_diverged", cause, "in: meta", "stop node 3"]);
    let status = holdline(&["status", "--url", &url]).out;
    has(&status, &["cluster test is red", "diverged: node 3", cause]);

    cluster.node(3).tamper(|tables| tables.delete_keyed::<UserCount>(b"intruder").unwrap());
    assert!(!compare(0).contains("diverged"));

    cluster.kill_last_node();
    let text = compare(UNHEALTHY);
    assert!(text.contains("not compared: node 3") && !text.contains("diverged"), "{text}");
}

#[test]
fn version_1_cannot_be_rolled_back() {
    let cluster = TestCluster::of(1);
    let (_, text) = holdline(&["config", "rollback", "--url", &cluster.url]).error();
    assert!(text.starts_with("there is no earlier version"), "{text}");
}
