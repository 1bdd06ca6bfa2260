//! Checks that the CLI commands shown in the web console are valid.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};

use super::*;

#[test]
fn every_command_shown_in_the_console_parses() {
    let cluster = TestCluster::of(2);
    cluster.raise_alarms();
    let (agent, bearer) =
        (ureq::Agent::config_builder().proxy(None).build().new_agent(), format!("Bearer {TOKEN}"));
    let limits = r#"{"class": [{"name": "all", "assured": "1/s", "burst": 1, "match": {"operation": ["invite"]}}]}"#;
    agent
        .put(format!("{}/v1/limits", cluster.url))
        .header("authorization", &bearer)
        .send(limits)
        .unwrap();
    let plan = |form: &str| {
        let plan = agent.post(format!("{}/console/plan", cluster.url));
        let plan = plan.header("authorization", &bearer).send(form);
        plan.unwrap().into_body().read_to_string().unwrap()
    };
    let rollback = plan("version=2&rollback_to=1");
    assert!(rollback.contains("removes 1 of 1 limit classes"), "{rollback}");
    assert!(rollback.contains("&quot;yes&quot;:true"), "{rollback}");
    let mut html = rollback + &plan("version=2&text=%5Bsip%5D&comment=-why&confirm_within_s=300");
    let mut read = |page: &str| {
        let request = agent
            .get(format!("{}/console/live/{page}", cluster.url))
            .header("authorization", &bearer);
        let lines = BufReader::new(request.call().unwrap().into_body().into_reader()).lines();
        html.extend(lines.map(Result::unwrap).find(|line| line.starts_with("data: ")));
    };
    let pages = "calls?number=49 numbers trunks stats?trunk=a limits config config/edit alarms audit?actor=a";
    pages.split(' ').for_each(&mut read);
    read(&format!("calls/{}", cluster.call("49691", 200)));
    for line in ["node drain 2", "barring remove premium -y"] {
        shown(&cluster, &line.split(' ').collect::<Vec<_>>());
    }
    ["overview", "nodes", "config"].into_iter().for_each(read);

    let html = html.replace(['\\', '\''], "").replace("Copy\">", "");
    let lines = html.split("title=\"holdline ").skip(1);
    let lines: BTreeSet<_> = lines.filter_map(|rest| rest.split(['"', '<']).next()).collect();
    for line in &lines {
        let parsed = Args::try_parse_from(["holdline"].into_iter().chain(line.split(' ')));
        assert_eq!(parsed.err().map(|error| error.to_string()), None, "{line}");
    }
    for action in
        ["node undrain", "config apply", "config rollback", "call hangup", "limit reset", "alarm "]
    {
        assert!(lines.iter().any(|line| line.starts_with(action)), "no {action} in {lines:#?}");
    }
}
