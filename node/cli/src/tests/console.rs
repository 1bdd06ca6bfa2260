//! Checks that the CLI commands shown in the web console are valid.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};

use super::*;

/// The path and the body of a plan for each kind of form.
const FORMS: [&str; 22] = [
    "calls/transfer name=003f0123456789abcdef&to=%2B4930555103&caller=true",
    "config/edit version=2&text=%5Bsip%5D&comment=-why&confirm_within_s=300",
    "trunks/edit new=true&name=b&key.address=127.0.0.9&comment=why",
    "trunks/carrier new=true&name=c&key.address=127.0.0.10&key.probe=true",
    "tenants/add name=globex&description=Globex&address=192.0.2.9&number=%2B493055520X",
    "tenants/import?replace=true name,channels\ninitech,30\n",
    "profiles/edit new=true&name=small&key.cps=2&key.trunk.channels=5",
    "barrings/edit name=premium&key.status=603",
    "fraud/edit new=true&name=satellite&key.prefixes=%2B881&key.max_concurrent=2",
    "applications/edit new=true&name=ivr&key.url=https://example.com/calls",
    "bans/add name=203.0.113.0/24&for=1d&all=true",
    "routes/group name=carriers&remove=true",
    "routes/test to=49&from=1&trunk=carrier-a&at=2026-11-23",
    "tenants/suspend name=acme&hang_up=true&reason=why",
    "tenants/top-up name=acme&amount=-5&key=k&note=why",
    "numbers/edit name=%2B4930555100&target1=trunk:carrier-a&target2=%2B4915112345678&tenant=default",
    "numbers/import number,tenant,target\n+4930555100,default,trunk:carrier-a\n",
    "decks/upload?name=carrier-a&trunks=a&currency=EUR&dates=day_first&country_code=1 prefix,rate\n202,0.01\n",
    "users/edit name=alice@example.com&tenant=acme&max_bindings=2",
    "users/edit name=alice@example.com&remove=true",
    "tokens/create name=t&role=viewer&tenant=acme&ttl=forever",
    "tokens/renew name=t&tenant=acme&ttl=1d&rotate=true",
];

#[test]
fn every_command_shown_in_the_console_parses() {
    let cluster = TestCluster::of(2);
    cluster.raise_alarms();
    let agent = ureq::Agent::config_builder().proxy(None).build().new_agent();
    let bearer = format!("Bearer {TOKEN}");
    let limits = r#"{"class": [{"name": "all", "assured": "1/s", "burst": 1, "match": {"operation": ["invite"]}}]}"#;
    agent
        .put(format!("{}/v1/limits", cluster.url))
        .header("authorization", &bearer)
        .send(limits)
        .unwrap();
    let plan = |line: &str| {
        let (form, body) = line.split_once(' ').unwrap();
        let plan = agent.post(format!("{}/console/plan/{form}", cluster.url));
        let plan = plan.header("authorization", &bearer).send(body);
        let plan = plan.unwrap().into_body().read_to_string().unwrap();
        assert!(plan.contains("Copy\">holdline "), "{line}: {plan}");
        plan
    };
    let rollback = plan("config/rollback rollback_to=1");
    assert!(rollback.contains("removes 1 of 1 limit class"), "{rollback}");
    assert!(rollback.contains("version=2&amp;yes=true"), "{rollback}");
    let mut html = rollback + &FORMS.map(plan).concat();
    let mut read = |page: &str| {
        let request = agent
            .get(format!("{}/console/live/{page}", cluster.url))
            .header("authorization", &bearer);
        let lines = BufReader::new(request.call().unwrap().into_body().into_reader()).lines();
        html.extend(lines.map(Result::unwrap).find(|line| line.starts_with("data: ")));
    };
    let pages = "calls?number=49&status=5xx&tenant=t&trunk=a&address=::1&call_id=c&from=2026-11-23 \
                 calls?state=active&address=::1 calls?state=rejected numbers trunks limits config \
                 stats?trunk=a&tenant=acme tenants tenants/show?name=acme routes decks?number=49 \
                 tenants?search=a&profile=p applications?search=a&tenant=acme webhooks profiles \
                 barrings fraud bans alerts users tokens sinks alarms audit?actor=a";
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
