//! Tests of the console in Chromium, following an operator's workflow.

use holdline_api as api;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan};
use serde_json::json;

use super::browser::Browser;
use super::provider::Provider;
use super::run;

const SCRIPT: &str = "<script>alert(1)</script><img src=//foreign.example>";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; run with make interop"]
async fn every_page_works_through_a_config_change_a_drain_a_takeover_and_as_a_viewer() {
    let pops = ["fra", "ams", "par"].map(Into::into).into();
    let options =
        ClusterOptions { pops, address_scope: Some("cluster"), ..ClusterOptions::default() };
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let [ann, vic] = ["ann --role admin", "vic --role viewer"]
        .map(|arguments| run(&stage.cluster, &format!("token create {arguments}")));
    let mut tab = Browser::start(stage.cluster.dir()).await;
    tab.open(stage.cluster.admin(1).url()).await;
    sign_in(&mut tab, "hlt_wrong").await;
    tab.wait_for("#sign-in-error", "the token is unknown").await;
    tab.inspect("sign-in").await;
    sign_in(&mut tab, &ann).await;
    tab.wait_for(".verdict", "3 of 3 nodes up").await;

    configure(&mut tab, &stage.cluster).await;
    drain(&mut tab).await;
    let up = traffic(&mut stage).await;
    look_around(&mut tab).await;
    watch_a_takeover(&mut tab, &mut stage, &up[0]).await;

    tab.click("button", "Sign out").await;
    sign_in(&mut tab, &vic).await;
    tab.wait_for("#who", "vic: viewer").await;
    for (page, text) in
        [("Nodes", "Round-trip times"), ("Trunks", "backup"), ("Configuration", "History")]
    {
        tab.click("nav a", page).await;
        tab.wait_for("#main", text).await;
        let offered = "document.querySelectorAll('[data-action], [href*=edit], [href$=calls], [href$=audit]').length";
        assert_eq!(tab.eval(offered).await, 0, "{page}");
    }
    stage.cluster.admin(2).request("DELETE", "/v1/tokens/vic?yes=true").await.unwrap();
    tab.wait_for("#sign-in-error", "revoked").await;

    let nodes = [1, 2, 3].map(|id| format!("{}/", stage.cluster.admin(id).url()));
    assert!(tab.requests.len() > 20);
    // The browser draws the icon of a date field from a data: URL.
    for url in tab.requests.iter().filter(|url| !url.starts_with("data:")) {
        assert!(nodes.iter().any(|node| url.starts_with(node)) && !url.contains("hlt_"), "{url}");
    }
    assert!(tab.errors.is_empty(), "{:#?}", tab.errors);
    // The Content-Security-Policy is enforced.
    let violation = "new Promise(done => { onsecuritypolicyviolation = it => done(it.violatedDirective); \
                     fetch('http://127.0.0.1:8/') })";
    assert_eq!(tab.eval(violation).await, "connect-src");
    drop(tab);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; run with make interop"]
async fn single_sign_on_over_https_survives_a_hung_node_and_loss_of_quorum() {
    let provider = Provider::start().await;
    let options = ClusterOptions {
        more_per_node: provider.section(),
        admin_token: None,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare(&options).unwrap();
    cluster.start_all().await.unwrap();
    let mut tab = Browser::start(cluster.dir()).await;
    let url = cluster.admin(1).url().replace("http:", "https:");
    tab.open(&format!("{url}/console/?code=planted&state=planted")).await;
    tab.wait_for("#sign-in-error", "was not started in this tab").await;
    tab.click("button", "single sign-on").await;
    tab.wait_for("#who", "ann@example.com~").await;
    assert_eq!(tab.eval("location.search + document.cookie").await, "");
    tab.wait_for("#link", "Live · node 1").await;
    cluster.node(1).unwrap().pause().await.unwrap();
    tab.wait_for(".verdict", "2 of 3 nodes up").await;
    cluster.kill(1).unwrap();
    cluster.kill(2).unwrap();
    tab.wait_for("#stale", "Node 3 cannot reach a quorum").await;
    tab.wait_for(".verdict", "No quorum").await;
    tab.inspect("no-quorum").await;
    cluster.kill(3).unwrap();
    tab.wait_for("#link", "No response · as of").await;
    cluster.restart(2).unwrap();
    cluster.restart(3).unwrap();
    tab.wait_for("#link", "Live").await;
    cluster.restart(1).unwrap();
    tab.wait_for(".verdict", "3 of 3 nodes up").await;

    cluster.wait_healthy(std::time::Duration::from_secs(60)).await.unwrap();
    // The other nodes reject node 1's root token, which must not sign the user out.
    tab.click("button", "Sign out").await;
    sign_in(&mut tab, &cluster.admin(1).token().unwrap()).await;
    tab.wait_for("#link", "Live · node 1").await;
    assert!(tab.errors.is_empty(), "{:#?}", tab.errors);
    drop(tab);
    cluster.pass().unwrap();
}

pub(super) async fn sign_in(tab: &mut Browser, token: &str) {
    tab.write("#token", token).await;
    tab.press(&["Enter"]).await;
}

/// Checks the dialog's command, and confirms with the keyboard.
pub(super) async fn confirm(tab: &mut Browser, command: &str) {
    tab.wait_for("#command", command).await;
    tab.press(&["Tab", "Enter"]).await;
    tab.wait_for("#toast", command).await;
    tab.eval("document.getElementById('toast').replaceChildren()").await;
}

async fn configure(tab: &mut Browser, cluster: &Cluster) {
    tab.click("nav a", "Configuration").await;
    tab.click("a", "Edit").await;
    tab.write(
        "#field-text",
        &format!("\n# </textarea>{SCRIPT}\n[[route]]\nprefix = \"+33\"\ntrunks = ["),
    )
    .await;
    tab.click("button.primary", "Plan").await;
    tab.wait_for("#plan .bad", "").await;
    assert_eq!(tab.eval("getSelection().toString()").await, "trunks = [");
    tab.write("#field-text", "\"backup\"]\n").await;
    tab.write("[name=comment]", SCRIPT).await;
    tab.eval("document.querySelector('select').value = 1800").await;
    tab.press(&["Enter"]).await;
    tab.wait_for("#plan li", "+33").await;
    tab.inspect("plan").await;
    assert!(!run(cluster, "config show").contains("+33"));
    tab.click("#plan button", "Apply").await;
    tab.wait_for("#toast", "holdline config apply").await;
    tab.wait_for("#version-2", SCRIPT).await;
    tab.inspect("config").await;
    tab.click("#unconfirmed button", "Confirm").await;
    confirm(tab, "holdline config confirm").await;
    let config = cluster.admin(3).fetch(api::get_config()).await.unwrap();
    assert!(config.author == "ann" && config.confirm_by.is_none(), "{config:?}");
    assert!(config.text.ends_with("\"+33\"\ntrunks = [\"backup\"]\n"), "{config:?}");
}

async fn drain(tab: &mut Browser) {
    tab.press(&["g", "n"]).await;
    tab.click("#node-3 button", "Drain").await;
    tab.inspect("question").await;
    confirm(tab, "holdline node drain 3").await;
    tab.wait_for("#node-3 label:has(progress)", "can be stopped").await;
    tab.inspect("drain").await;
    tab.click("#node-3 button", "Undrain").await;
    confirm(tab, "holdline node undrain 3").await;
    tab.wait_for(".pops:not(:has(.taken-over, progress))", "").await;
}

/// Places answered, rejected and active calls. Returns the numbers of the active ones.
async fn traffic(stage: &mut Stage) -> Vec<String> {
    let over = stage.bring_up(12, 2).await.unwrap();
    for status in [486, 502] {
        let numbers = stage.numbers(2, CalleeScript::reject(status)).await.unwrap();
        let plans = numbers.iter().map(|number| CallerPlan::hold(number, stage.cluster.sip(3)));
        stage.place(plans.collect()).await.unwrap();
        stage.wait_over(&numbers).await.unwrap();
    }
    stage.hang_up(&over).await.unwrap();
    let limits = json!({
        "class": [{"name": "all", "assured": "200/s", "burst": 100}],
        "per_key": [{"name": "per-source", "by": "source", "rate": "1/h", "burst": 4}],
        "concurrent": [{"name": "lines", "by": "trunk_out", "calls": 4}],
    });
    stage.cluster.admin(1).put("/v1/limits", &limits).await.unwrap();
    run(&stage.cluster, "ban add 198.51.100.0/24");
    stage.bring_up(4, 1).await.unwrap()
}

async fn look_around(tab: &mut Browser) {
    for (page, selector, text) in [
        ("Overview", ".tiles", "80.0 %"),
        ("Nodes", "#load-1:has(rect)", "CPU usage"),
        ("Trunks", "#trunk-callee", "2×486"),
        ("Audit", "td", "POST /v1/nodes/3/drain"),
        ("Statistics", "td", "2×502"),
        ("Limits", "td", "no tokens"),
        ("Bans", "tbody", "198.51.100.0/24"),
        ("Calls", "td", "486 busy"),
    ] {
        tab.click("nav a", page).await;
        tab.wait_for(selector, text).await;
        tab.inspect(&page.to_lowercase()).await;
    }
    tab.set("[name=status]", "5xx").await;
    tab.press(&["Enter"]).await;
    tab.wait_for("#results .command", "5xx").await;
    tab.click("[id^=cdr] a", "100300001").await;
    tab.wait_for("#verdict", "502").await;
    tab.click("summary", "502").await;
    tab.wait_for("details pre", "SIP/2.0 502").await;
    tab.inspect("failed").await;
}

/// Node 1 both owns the call and serves the page.
async fn watch_a_takeover(tab: &mut Browser, stage: &mut Stage, number: &str) {
    tab.open(stage.cluster.admin(1).url()).await;
    tab.wait_for(".verdict", "").await;
    tab.press(&["/"]).await;
    tab.write("#search:focus", number).await;
    tab.press(&["Enter"]).await;
    tab.wait_for("[id^=active]:only-child", number).await;
    tab.press(&["j", "Enter"]).await;
    tab.wait_for(".ladder", "ACK").await;
    tab.wait_for("#link", "Live · node 1").await;
    stage.cluster.kill(1).unwrap();
    tab.wait_for("#owners", "(failure)").await;
    tab.wait_for(".ladder .takeover", "").await;
    tab.wait_for(".ladder .gap", "node 1").await;
    tab.click("#main button", "Hang up").await;
    confirm(tab, "holdline call hangup").await;
    stage.wait_over(&[number.to_owned()]).await.unwrap();
    tab.wait_for(".ladder", "BYE").await;
    let ladder = tab.eval("location.hash").await;

    tab.click("nav a", "Nodes").await;
    tab.wait_for("#node-1.down", "0 slots").await;
    tab.inspect("nodes").await;
    tab.click("nav a", "Alarms").await;
    tab.click(".alarm button", "Acknowledge").await;
    confirm(tab, "holdline alarm ack").await;
    tab.wait_for(".alarm", "acknowledged by ann").await;
    tab.click(".alarm button", "Silence").await;
    confirm(tab, "holdline alarm silence").await;
    tab.wait_for("[id^=silence]", "ann").await;
    tab.inspect("alarms").await;
    tab.click("nav a", "Overview").await;
    tab.wait_for(".verdict", "failure tolerance 0").await;
    tab.inspect("node-down").await;

    // The dead node's part of the trace is available again after its restart.
    stage.cluster.restart(1).unwrap();
    tab.eval(&format!("location.hash = {ladder}")).await;
    tab.wait_for(".ladder text", "INVITE").await;
    tab.inspect("ladder").await;
}
