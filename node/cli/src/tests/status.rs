//! Tests of `status` and other commands that report on the cluster.

use super::*;

#[test]
fn status_shows_health_and_nodes() {
    let text = shown(&serve(Fake::healthy()), &["status"]);
    assert_eq!(
        text,
        "\
cluster test is green
leader 1, term 3, 5 active calls, failure tolerance 1
cluster ID 77

NODE  POP  STATE   SLOTS  PREFERRED  CALLS  LAG  VERSION  SIP
   1  fra  leader      2          2      2    0  0.1.0    127.0.0.11:5060
   2  fra  up          2          2      2    0  0.1.0    127.0.0.12:5060
   3  fra  up          2          2      1    0  0.1.0    127.0.0.13:5060
"
    );
}

#[test]
fn a_red_status_shows_its_reasons_and_sets_the_exit_code() {
    let served = serve(Fake { dead: [NodeId(3)].into(), ..Fake::populated() });
    let ran = holdline(&["status", "--url", &served.url]);
    assert_eq!(ran.result.unwrap(), ExitCode::from(UNHEALTHY));
    assert!(ran.out.starts_with("cluster test is red\n"), "{}", ran.out);
    let reason = "  red: 2 slots have not been taken over from a failed node\n";
    assert!(ran.out.contains(reason), "{}", ran.out);
    assert!(ran.out.contains("   3  fra  down "), "{}", ran.out);
}

#[test]
fn status_prefers_a_node_that_has_a_quorum() {
    let (cut_off, other) =
        (serve(Fake { no_quorum: true, ..Fake::healthy() }), serve(Fake::healthy()));
    let urls = format!("{},{},http://127.0.0.1:9", cut_off.url, other.url);
    let ran = holdline(&["status", "--url", &urls]);
    assert_eq!(ran.result.unwrap(), ExitCode::SUCCESS);
    assert!(ran.out.starts_with("cluster test is green\n"), "{}", ran.out);
    assert!(ran.out.contains("  no response from http://127.0.0.1:9: "), "{}", ran.out);
}

#[test]
fn member_list_shows_the_outcome_of_membership_changes() {
    let text = shown(&serve(Fake::populated()), &["member", "list"]);
    let change =
        "REQUESTED            CHANGE         OUTCOME\n2026-11-23 00:00:00  remove node 4  done\n";
    assert!(text.ends_with(change), "{text}");
}

#[test]
fn doctor_reports_a_virtual_ip_conflict() {
    let (healthy, unhealthy) =
        (Fake::healthy(), Fake { addresses_elsewhere: 1, ..Fake::healthy() });
    let (healthy, unhealthy) = (serve(healthy), serve(unhealthy));
    assert!(shown(&healthy, &["doctor"]).ends_with(": no problems found\n"));
    let ran = holdline(&["doctor", "--url", &unhealthy.url]);
    assert_eq!(ran.result.unwrap(), ExitCode::from(UNHEALTHY));
    assert!(ran.out.contains("that is also in use on another host"), "{}", ran.out);
}

#[test]
fn version_1_cannot_be_rolled_back() {
    let fake = Fake::populated().shared();
    fake.configs.lock().truncate(1);
    let served = serve_shared(&fake);
    let (_, text) = holdline(&["config", "rollback", "--url", &served.url]).error();
    assert!(text.starts_with("there is no earlier version"), "{text}");
}
