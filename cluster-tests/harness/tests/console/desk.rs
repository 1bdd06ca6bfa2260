//! A support desk's tasks in Chromium, with customers that are rows, and a customer's self-service.
//! Each change is checked through the CLI.

use std::path::Path;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};

use super::browser::Browser;
use super::pages::{confirm, sign_in};
use super::run;
use super::tasks::{apply, fill, open, plan, upload};

const NUMBER: &str = "+4930555100";
const MOBILE: &str = "+4915112345678";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; run with make interop"]
async fn the_desk_adds_finds_and_changes_a_customer_who_then_serves_itself() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let cluster = Cluster::start(&options).await.unwrap();
    let ann = run(&cluster, "token create ann --role admin");
    let mut tab = Browser::start(cluster.dir()).await;
    tab.open(cluster.admin(1).url()).await;
    sign_in(&mut tab, &ann).await;

    add_a_carrier_a_deck_and_a_profile(&mut tab, &cluster).await;
    add_a_customer(&mut tab, &cluster).await;
    find_it_among_many(&mut tab, &cluster).await;
    change_it(&mut tab, &cluster).await;
    protect(&mut tab, &cluster).await;
    let own = run(&cluster, "token create miller --role admin --tenant miller");
    tab.click("button", "Sign out").await;
    sign_in(&mut tab, &own).await;
    serve_itself(&mut tab, &cluster).await;

    assert!(tab.errors.is_empty(), "{:#?}", tab.errors);
    drop(tab);
    cluster.pass().unwrap();
}

async fn add_a_carrier_a_deck_and_a_profile(tab: &mut Browser, cluster: &Cluster) {
    let carrier = [
        ("name", "paris"),
        ("key.address", "127.0.9.9"),
        // Nothing listens there, and a carrier that is down would make the cluster unhealthy.
        ("key.probe", "false"),
        ("key.credentials.username", "noc"),
        ("key.credentials.password", "open sesame 1234"),
    ];
    open(tab, "Trunks", "Add a carrier", &carrier).await;
    plan(tab, "trunk add paris").await;
    tab.inspect("carrier-form").await;
    apply(tab, "#trunk-paris", "carrier").await;
    assert!(run(cluster, "trunk list --role carrier").contains("paris"));

    open(tab, "Rate decks", "Add a deck", &[("name", "retail")]).await;
    let workbook = "../../node/core/deck/tests/rates/files/origins.xlsx";
    let workbook = Path::new(env!("CARGO_MANIFEST_DIR")).join(workbook).canonicalize().unwrap();
    tab.attach("[type=file][accept*=xlsx]", &workbook).await;
    plan(tab, "XLSX").await;
    apply(tab, "#deck-retail", "EUR").await;

    let profile = [("name", "small"), ("key.channels", "4"), ("key.sell_deck", "retail")];
    open(tab, "Profiles", "Add a profile", &profile).await;
    tab.click("summary", "Trunks: Limits").await;
    fill(tab, &[("key.trunk.cps", "2")]).await;
    plan(tab, "profile add small channels=4 sell_deck=retail trunk.cps=2").await;
    tab.inspect("profile-form").await;
    apply(tab, "#profile-small", "retail").await;
    tab.inspect("profiles").await;
}

async fn add_a_customer(tab: &mut Browser, cluster: &Cluster) {
    let entries = [
        ("name", "miller"),
        ("description", "Miller's Bakery"),
        ("profile", "small"),
        ("address", "127.0.9.10"),
        ("number", "+4930555099"),
    ];
    open(tab, "Customers", "Add a customer", &entries).await;
    plan(tab, "assign +4930555099 to trunk:miller-pbx").await;
    tab.inspect("customer-form").await;
    // The number is taken before the plan is applied.
    run(cluster, "number add +4930555099 trunk:caller");
    apply(tab, "#rejection", "miller has been added, but its number has not").await;
    fill(tab, &[("number", NUMBER)]).await;
    plan(tab, "has already been added").await;
    apply(tab, "#numbers", NUMBER).await;
    tab.wait_for("#trunk-miller-pbx", "127.0.9.10").await;
    tab.wait_for("#usage", "limit 4").await;
    tab.wait_for("#registrations", "No devices").await;
    assert!(run(cluster, "tenant list --stored-in row").contains("miller"));
}

async fn find_it_among_many(tab: &mut Browser, cluster: &Cluster) {
    let lines: Vec<_> = (0..60).map(|number| format!("garage{number:02},small")).collect();
    open(tab, "Customers", "Import a file", &[]).await;
    upload(tab, cluster, "customers.csv", &format!("name,profile\n{}\n", lines.join("\n"))).await;
    plan(tab, "60 tenants added").await;
    apply(tab, "#tenant-garage00", "small").await;
    tab.inspect("customers").await;
    tab.click("a.more", "Next").await;
    tab.wait_for("#tenant-miller", "Miller's Bakery").await;
    tab.press(&["/"]).await;
    tab.write("#search:focus", NUMBER).await;
    tab.press(&["Enter"]).await;
    tab.click("#tenant-miller:only-child a", "miller").await;
    tab.wait_for("#heading", "Customer miller").await;
}

async fn change_it(tab: &mut Browser, cluster: &Cluster) {
    tab.click("a.button", "Top up").await;
    fill(tab, &[("amount", "20.004")]).await;
    plan(tab, "add 20.004").await;
    apply(tab, "#money [title='20.0040 EUR']", "20.00 EUR").await;

    tab.click("#heading a", "Edit").await;
    tab.wait_for("[placeholder='4 (from the profile)']", "").await;
    fill(tab, &[("key.channels", "8"), ("key.prepaid", "true"), ("key.low_balance", "50")]).await;
    plan(tab, "tenant set miller channels=8").await;
    run(cluster, "tenant set miller cps=3");
    apply(tab, "#rejection", "miller").await;
    plan(tab, "tenant set miller channels=8").await;
    apply(tab, "#usage", "limit 8").await;

    tab.click("#trunks a", "Add a trunk").await;
    fill(tab, &[("name", "miller-spare"), ("key.address", "127.0.9.11")]).await;
    plan(tab, "tenant=miller").await;
    apply(tab, "#trunk-miller-spare", "127.0.9.11").await;
    tab.click("#numbers a", "Assign a number").await;
    tab.wait_for("#draft:has(option[value='trunk:miller-spare'])", "").await;
    let targets =
        [("target1", "trunk:miller-pbx"), ("target2", "trunk:miller-spare"), ("target3", MOBILE)];
    fill(tab, &[("name", "+4930555101")]).await;
    fill(tab, &targets).await;
    plan(tab, "1 added").await;
    tab.inspect("number-form").await;
    apply(tab, "#numbers", "then trunk:miller-spare").await;
    assert!(run(cluster, "number show +4930555101").contains(MOBILE));

    tab.wait_for("[id^=alert-]", "left for new calls").await;
    tab.inspect("customer").await;
    tab.click("nav a", "Customer alerts").await;
    tab.wait_for("tbody", "balance_low").await;
    tab.inspect("alerts").await;
    tab.click("tbody a", "miller").await;
}

async fn protect(tab: &mut Browser, cluster: &Cluster) {
    tab.click("#services a", "Add a barring rule").await;
    fill(tab, &[("name", "premium"), ("key.prefixes", "+49900, +49137")]).await;
    plan(tab, "tenants=miller").await;
    apply(tab, "#services dd", "premium").await;
    tab.click("nav a", "Barring").await;
    tab.wait_for("[id='barring-premium@miller']", "+49137").await;
    tab.inspect("barring").await;
    assert!(run(cluster, "barring list --tenant miller").contains("+49900"));

    let rule = [("name", "satellite"), ("key.prefixes", "+881"), ("key.max_concurrent", "2")];
    open(tab, "Fraud rules", "Add a fraud rule", &rule).await;
    plan(tab, "fraud add satellite").await;
    apply(tab, "#fraud-satellite", "+881").await;
    tab.inspect("fraud").await;
    assert!(run(cluster, "fraud list").contains("satellite"));

    open(tab, "Bans", "Ban an address", &[("name", "198.51.100.0/24"), ("for", "1d")]).await;
    plan(tab, "ban add 198.51.100.0/24 --for 1d").await;
    apply(tab, "tbody", "198.51.100.0/24").await;
    assert!(run(cluster, "ban list").contains("198.51.100.0/24"));
    tab.click("tbody button", "Lift").await;
    confirm(tab, "holdline ban remove 198.51.100.0/24").await;
    tab.wait_for("#page .empty", "No active bans").await;
}

async fn serve_itself(tab: &mut Browser, cluster: &Cluster) {
    tab.wait_for("#who", "admin for miller").await;
    tab.click("nav a", "Your service").await;
    tab.click("#services a", "Add an application").await;
    fill(tab, &[("name", "ivr"), ("key.url", "https://miller.example.com/calls")]).await;
    plan(tab, "application add ivr").await;
    apply(tab, "#services dd", "ivr").await;
    tab.click("#numbers tbody a", "Edit").await;
    fill(tab, &[("target1", "application:ivr")]).await;
    plan(tab, "1 changed").await;
    apply(tab, "#numbers", "application:ivr").await;
    tab.inspect("self-service").await;
    assert_eq!(tab.eval("document.body.textContent.includes('garage')").await, false);

    let webhook = [
        ("name", "crm"),
        ("key.url", "https://miller.example.com/events"),
        ("key.events", "call.completed"),
        ("key.secret", "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0"),
    ];
    open(tab, "Webhooks", "Add a webhook", &webhook).await;
    plan(tab, "secret=@FILE").await;
    apply(tab, "#webhook-crm", "miller.example.com").await;
    tab.inspect("webhooks").await;
    tab.click("nav a", "Applications").await;
    tab.wait_for("#application-ivr", "miller.example.com").await;
    assert!(run(cluster, "webhook list --tenant miller").contains("crm@miller"));
    assert!(run(cluster, &format!("number show {NUMBER}")).contains("application:ivr"));
}
