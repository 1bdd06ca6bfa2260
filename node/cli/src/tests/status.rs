//! What `holdline status` makes of the answers of several nodes.

use super::*;

#[test]
fn status_shows_verdict_and_nodes() {
    let text = shown(&serve(Fake::populated()), &["status"]);
    assert_eq!(
        text,
        "\
cluster test is green
leader 1, term 3, 5 calls, 1 more node may fail

NODE  POP  STATE   SLOTS  HOME  CALLS  LAG  VERSION  SIP
   1  fra  leader      2     2      2    0  0.1.0    127.0.0.11:5060
   2  fra  up          2     2      2    0  0.1.0    127.0.0.12:5060
   3  fra  up          2     2      1    0  0.1.0    127.0.0.13:5060
"
    );
}

#[test]
fn status_is_red_with_reasons_and_its_own_exit_code() {
    let served = serve(Fake { dead: [NodeId(3)].into(), ..Fake::populated() });
    let ran = holdline(&["status", "--url", &served.url]);
    assert_eq!(ran.result.unwrap(), ExitCode::from(RED));
    assert!(ran.out.starts_with("cluster test is red\n"), "{}", ran.out);
    let reason = "  red: 2 slots are owned by nodes that are down, and their calls are waiting for takeover\n";
    assert!(ran.out.contains(reason), "{}", ran.out);
    assert!(ran.out.contains("   3  fra  down "), "{}", ran.out);
}

#[test]
fn all_nodes_are_asked_and_what_one_sees_otherwise_is_shown() {
    let (one, two) =
        (serve(Fake::populated()), serve(Fake { dead: [NodeId(3)].into(), ..Fake::populated() }));
    let urls = format!("{},{},http://127.0.0.1:9", one.url, two.url);
    let ran = holdline(&["status", "--url", &urls]);
    assert_eq!(ran.result.unwrap(), ExitCode::SUCCESS, "the leader's word counts");
    assert!(ran.out.starts_with("cluster test is yellow\n"), "{}", ran.out);
    for part in [
        "  yellow: node 1 says: node 3 is down\n    start it, ",
        "  not asked: http://127.0.0.1:9: ",
    ] {
        assert!(ran.out.contains(part), "{}", ran.out);
    }
    assert_eq!(ran.out.matches("NODE  POP").count(), 1);
}

#[test]
fn what_became_of_a_change_of_the_members_can_be_asked() {
    let text = shown(&serve(Fake::populated()), &["member", "list"]);
    let change =
        "ASKED HERE           CHANGE         OUTCOME\n2026-11-23 00:00:00  remove node 4  done\n";
    assert!(text.ends_with(change), "{text}");
}

#[test]
fn doctor_names_an_address_that_is_on_two_hosts() {
    let (well, ill) = (Fake::populated(), Fake { addresses_elsewhere: 1, ..Fake::populated() });
    let (well, ill) = (serve(well), serve(ill));
    assert!(shown(&well, &["doctor"]).ends_with(": nothing to mend\n"));
    let ran = holdline(&["doctor", "--url", &ill.url]);
    assert_eq!(ran.result.unwrap(), ExitCode::from(RED));
    assert!(ran.out.contains("virtual IPs are also in use on another host"), "{}", ran.out);
}

#[test]
fn version_1_cannot_be_rolled_back() {
    let fake = Fake::populated().shared();
    fake.configs.lock().truncate(1);
    let served = serve_shared(&fake);
    let (_, text) = holdline(&["config", "rollback", "--url", &served.url]).error();
    assert!(text.starts_with("there is no earlier version"), "{text}");
}
