//! An operator's daily tasks in Chromium: set up a customer with forms, then follow its calls from
//! a graph to their price. Each change is checked through the CLI.

use std::path::Path;

use holdline_api as api;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan};

use super::browser::Browser;
use super::pages::{confirm, sign_in};
use super::run;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Chromium; run with make interop"]
async fn a_customer_is_set_up_with_forms_and_its_calls_are_found_and_priced() {
    // Nothing listens at the sink's address.
    let more =
        "[[sink]]\nname = \"billing\"\ntype = \"https\"\nurl = \"https://127.0.0.1:9/cdrs\"\n";
    let options = ClusterOptions { nodes: 1, more: more.to_owned(), ..ClusterOptions::default() };
    let mut stage = Stage::open_at(Site::claim(1).unwrap(), &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let ann = run(&stage.cluster, "token create ann --role admin");
    let mut tab = Browser::start(stage.cluster.dir()).await;
    tab.open(stage.cluster.admin(1).url()).await;
    sign_in(&mut tab, &ann).await;

    upload_decks(&mut tab, &stage.cluster).await;
    set_up_the_tenant(&mut tab, &stage.cluster).await;
    add_a_trunk_and_a_route(&mut tab, &stage.cluster).await;
    add_a_user_and_numbers(&mut tab, &stage.cluster).await;
    let answered = place_calls(&mut tab, &mut stage).await;
    search(&mut tab, stage.cluster.dir(), &answered).await;
    drill_down(&mut tab, &answered).await;
    close_the_month(&mut tab, &stage.cluster).await;
    edit_a_price(&mut tab, &stage.cluster).await;
    run(&stage.cluster, "cdr consumer create invoices");
    tab.click("nav a", "Sinks").await;
    tab.wait_for("#sink-billing", "failing").await;
    tab.wait_for("#sink-billing td:nth-child(4)", "4").await;
    tab.wait_for("#consumer-invoices", "").await;
    tab.inspect("sinks").await;
    let own = create_a_token(&mut tab).await;

    tab.click("button", "Sign out").await;
    sign_in(&mut tab, &own).await;
    tab.wait_for("#who", "portal: operator for caller").await;
    tab.click("nav a", "Calls").await;
    tab.click("[id^=cdr] a", &answered).await;
    tab.wait_for("#charges", "0.0600 EUR").await;
    let page = tab.eval("document.getElementById('charges').innerText").await.to_string();
    assert!(!page.contains("Cost") && !page.contains("wholesale"), "{page}");
    tab.click("nav a", "Your service").await;
    tab.wait_for("#money", "49.82 EUR").await;
    let offered = "document.querySelectorAll('[href*=edit]:not([href*=numbers]), [href*=top-up]')";
    assert_eq!(tab.eval(&format!("{offered}.length")).await, 0);
    tab.inspect("tenant-own").await;

    assert!(tab.errors.is_empty(), "{:#?}", tab.errors);
    drop(tab);
    stage.cluster.pass().unwrap();
}

/// Opens a form from a page of the navigation, and fills it in.
pub(super) async fn open(tab: &mut Browser, page: &str, button: &str, entries: &[(&str, &str)]) {
    tab.click("nav a", page).await;
    tab.wait_for("h1", page).await;
    tab.click("a.button", button).await;
    fill(tab, entries).await;
}

pub(super) async fn fill(tab: &mut Browser, entries: &[(&str, &str)]) {
    tab.wait_for("#draft", "").await;
    for (name, value) in entries {
        tab.set(&format!("#draft [name='{name}']"), value).await;
    }
}

pub(super) async fn plan(tab: &mut Browser, expected: &str) {
    tab.click("#draft button.primary", "").await;
    tab.wait_for("#plan", expected).await;
}

/// Applies the plan, and waits for the page that follows.
pub(super) async fn apply(tab: &mut Browser, selector: &str, text: &str) {
    tab.click("#plan [data-click=apply]", "").await;
    tab.wait_for(selector, text).await;
}

pub(super) async fn upload(tab: &mut Browser, cluster: &Cluster, name: &str, text: &str) {
    let path = cluster.dir().join(name);
    std::fs::write(&path, text).unwrap();
    tab.attach("[type=file]", &path).await;
}

async fn upload_decks(tab: &mut Browser, cluster: &Cluster) {
    const HEADER: &str = "prefix,rate (EUR),minimum,increment\n";
    open(tab, "Rate decks", "Add a deck", &[("name", "wholesale"), ("trunks", "callee")]).await;
    upload(tab, cluster, "broken.csv", &format!("{HEADER}1,0.O2,60,60\n")).await;
    plan(tab, "the letter O").await;
    upload(tab, cluster, "cost.csv", &format!("{HEADER}1,0.02,60,60\n")).await;
    plan(tab, "1 added").await;
    assert!(!run(cluster, "deck list").contains("wholesale"));
    apply(tab, "#deck-wholesale", "callee").await;

    open(tab, "Rate decks", "Add a deck", &[("name", "retail")]).await;
    let rates = format!("{HEADER}1,0.05,60,60\n33,0.04,60,60\n49,0.03,60,60\n");
    upload(tab, cluster, "sell.csv", &rates).await;
    plan(tab, "3 added").await;
    apply(tab, "#deck-retail", "EUR").await;
    tab.click("#deck-retail a", "Update").await;
    fill(tab, &[("merge", "true")]).await;
    upload(tab, cluster, "changes.csv", &format!("{HEADER}1,0.06,60,60\n")).await;
    plan(tab, "1 increased").await;
    tab.inspect("deck-merge").await;
    apply(tab, "#deck-retail", "EUR").await;
    assert!(run(cluster, "deck lookup 4930 --deck retail").contains("0.03"));
    tab.set("[name=number]", "12025550100").await;
    tab.press(&["Enter"]).await;
    tab.wait_for("#rates", "0.06").await;
    tab.inspect("decks").await;
}

async fn close_the_month(tab: &mut Browser, cluster: &Cluster) {
    tab.click("nav a", "Billing").await;
    tab.wait_for("#by-customer", "caller").await;
    tab.wait_for("#by-carrier", "callee").await;
    tab.inspect("billing").await;
    let month = tab.eval("document.querySelector('[name=month]').value").await;
    let file = |name: &str| cluster.dir().join(name.replace("MONTH", month.as_str().unwrap()));
    let totals = tab.download("Download CSV", &file("MONTH-by-tenant.csv")).await;
    assert!(totals.starts_with("tenant,answered,") && totals.contains(",0.1800,"), "{totals}");
    let statement = tab.download("Statement", &file("caller-MONTH.csv")).await;
    assert!(
        statement.starts_with(api::STATEMENT_HEADER) && statement.contains(",0.0600,EUR"),
        "{statement}"
    );
}

async fn edit_a_price(tab: &mut Browser, cluster: &Cluster) {
    tab.click("nav a", "Rate decks").await;
    tab.click("#deck-retail a", "retail").await;
    tab.wait_for("#rates", "0.0400 EUR").await;
    tab.inspect("deck").await;
    tab.set("#search", "+33 1 23").await;
    tab.press(&["Enter"]).await;
    tab.wait_for("#rates tbody:not(:has(tr + tr))", "33").await;
    tab.click("#rates a", "Edit").await;
    fill(tab, &[("price", "0.045 30/6")]).await;
    plan(tab, "deck set retail 33 0.0450 30/6").await;
    tab.inspect("deck-price").await;
    apply(tab, "#rates", "0.0450 EUR per minute, billed 30/6").await;
    let file = tab.download("Download CSV", &cluster.dir().join("retail.csv")).await;
    assert_eq!(file, run(cluster, "deck export retail").trim_end().to_owned() + "\n");
}

async fn set_up_the_tenant(tab: &mut Browser, cluster: &Cluster) {
    tab.click("nav a", "Customers").await;
    tab.click("#tenant-caller a", "Edit").await;
    fill(tab, &[("key.sell_deck", "retail"), ("key.channels", "3O"), ("key.prepaid", "true")])
        .await;
    plan(tab, "channels").await;
    assert_eq!(
        tab.eval("document.querySelector('[data-click=apply]')").await,
        serde_json::Value::Null
    );
    fill(tab, &[("key.channels", "30")]).await;
    plan(tab, "tenant set caller channels=30 prepaid=true sell_deck=retail").await;
    tab.inspect("tenant-form").await;
    // An edit discards the plan.
    fill(tab, &[("key.description", "Caller Ltd")]).await;
    tab.wait_for("#plan:empty", "").await;
    plan(tab, "Caller Ltd").await;
    apply(tab, "#tenant-caller", "0 of 30").await;
    tab.inspect("tenants").await;

    tab.click("#tenant-caller a", "caller").await;
    tab.click("a.button", "Top up").await;
    fill(tab, &[("amount", "50"), ("key", "invoice-7")]).await;
    plan(tab, "add 50").await;
    apply(tab, "#top-ups", "invoice-7").await;
    tab.click("a.button", "Top up").await;
    fill(tab, &[("amount", "50"), ("key", "invoice-7")]).await;
    plan(tab, "Nothing would change").await;
    tab.accepts_leaving = true;
    tab.click("#draft a", "Back").await;
    tab.wait_for("#money", "50.00 EUR").await;
    tab.accepts_leaving = false;
    let account = cluster.admin(1).fetch(api::get_balance("caller")).await.unwrap();
    assert_eq!(account.balance.to_string(), "50.0000");
}

async fn add_a_trunk_and_a_route(tab: &mut Browser, cluster: &Cluster) {
    open(tab, "Trunks", "Add a trunk", &[("name", "paris"), ("key.address", "127.0.9.9:5060")])
        .await;
    tab.click("summary", "Login and registration").await;
    let login =
        [("key.credentials.username", "noc"), ("key.credentials.password", "open sesame 1234")];
    fill(tab, &login).await;
    plan(tab, "credentials.password=@FILE").await;
    assert_eq!(
        tab.eval("document.getElementById('plan').innerHTML.includes('sesame')").await,
        false
    );
    apply(tab, "#trunk-paris", "127.0.9.9").await;
    // The password is kept when another key is changed.
    tab.click("#trunk-paris a", "Edit").await;
    fill(tab, &[("key.cps", "5")]).await;
    plan(tab, "trunk set paris cps=5").await;
    tab.inspect("trunk-form").await;
    apply(tab, "#trunk-paris", "").await;
    let shown = run(cluster, "config show");
    assert!(shown.contains("cps = 5") && shown.contains("<unchanged>"), "{shown}");

    open(tab, "Routes", "Add a route", &[("key.prefix", "+33"), ("key.trunks", "paris, backup")])
        .await;
    plan(tab, "route add +33").await;
    apply(tab, "[id='route-+33']", "paris, backup").await;
    tab.inspect("routes").await;
    open(tab, "Routes", "Test a route", &[("to", "+33123456789"), ("trunk", "caller")]).await;
    plan(tab, "127.0.9.9").await;
    tab.inspect("route-test").await;
    tab.click("#draft a", "Back").await;
    tab.click("[id='route-+33'] a", "Edit").await;
    tab.click("#draft button", "Plan removal").await;
    tab.wait_for("#plan button", "Confirm and apply").await;
    tab.inspect("route-removal").await;
    apply(tab, "#heading", "Routes").await;
    assert!(!run(cluster, "route list").contains("+33"));
}

async fn add_a_user_and_numbers(tab: &mut Browser, cluster: &Cluster) {
    open(tab, "Users", "Add a domain", &[("name", "caller.test"), ("key.tenant", "caller")]).await;
    plan(tab, "domain add caller.test").await;
    apply(tab, "tbody", "caller.test").await;
    open(tab, "Users", "Add a user", &[("name", "bob@caller.test")]).await;
    plan(tab, "password: generated").await;
    apply(tab, "#secret", "").await;
    tab.click("#draft a", "Back").await;
    tab.wait_for("[id='user-bob@caller.test']", "caller").await;
    tab.inspect("users").await;

    let entries = [("name", "+49305551XX"), ("target1", "user:bob@caller.test")];
    open(tab, "Numbers", "Assign a number", &entries).await;
    plan(tab, "100 added").await;
    apply(tab, "tbody", "user:bob@caller.test").await;
    open(tab, "Numbers", "Import a file", &[]).await;
    let file = "number,tenant,target\n+4930555100,caller,trunk:caller\n";
    upload(tab, cluster, "numbers.csv", file).await;
    plan(tab, "1 changed").await;
    apply(tab, "tbody", "trunk:caller").await;
    tab.inspect("numbers").await;
    assert!(run(cluster, "number show +4930555100").contains("trunk:caller"));
}

/// Places three calls that a suspension ends, one that is busy and one that is rejected. Returns
/// the number of an answered one.
async fn place_calls(tab: &mut Browser, stage: &mut Stage) -> String {
    let fail = async |stage: &mut Stage| {
        let numbers = stage.numbers(1, CalleeScript::reject(486)).await.unwrap();
        stage.place(vec![CallerPlan::hold(&numbers[0], stage.cluster.sip(1))]).await.unwrap();
        numbers
    };
    let up = stage.bring_up(3, 1).await.unwrap();
    run(&stage.cluster, "tenant set caller channels=3");
    tab.click("nav a", "Limits").await;
    tab.click("#limited a", "caller").await;
    tab.wait_for("#notices", "limit on concurrent calls is reached").await;
    tab.wait_for("#concurrent rect", "").await;
    run(&stage.cluster, "tenant set caller channels=30");
    let busy = fail(stage).await;
    stage.wait_over(&busy).await.unwrap();
    tab.click("nav a", "Customers").await;
    tab.click("#tenant-caller a", "caller").await;
    tab.click("a.button", "Suspend").await;
    fill(tab, &[("reason", "unpaid invoice")]).await;
    tab.click("[name=hang_up]", "").await;
    plan(tab, "hangs up 3 active calls").await;
    tab.inspect("suspend").await;
    apply(tab, "#suspended", "by ann: unpaid invoice").await;
    stage.wait_over(&up).await.unwrap();
    fail(stage).await;
    tab.wait_for("#money", "49.82 EUR").await;
    tab.wait_for("#money [title='49.8200 EUR']", "").await;
    tab.wait_for("#recent [id^=cdr]", "486 busy").await;
    tab.wait_for("#spend-EUR a", "").await;
    tab.inspect("tenant").await;
    tab.click("a.button", "Calls").await;
    tab.wait_for("[id^=rejected]", "403 rejected").await;
    tab.eval("history.back()").await;
    tab.click("#heading button", "Resume").await;
    confirm(tab, "holdline tenant resume caller").await;
    tab.wait_for("#heading .badge", "active").await;
    up[0].clone()
}

async fn search(tab: &mut Browser, dir: &Path, answered: &str) {
    tab.click("nav a", "Calls").await;
    tab.wait_for("[id^=rejected] .reason", "suspended").await;
    tab.inspect("search").await;
    tab.screen(360, "light").await;
    tab.wait_for("#menu[aria-expanded=false]", "").await;
    assert_eq!(tab.eval("document.getElementById('nav').checkVisibility()").await, false);
    tab.point("#menu").await;
    tab.wait_for("nav a", "Rate decks").await;
    tab.inspect("menu").await;
    tab.click("nav a", "Calls").await;
    tab.set("[name=status]", "failed").await;
    tab.set("[name=trunk]", "caller").await;
    tab.set("[name=address]", "127.0.0.0/8").await;
    tab.press(&["Enter"]).await;
    tab.wait_for("#results .command", "--status failed").await;
    assert_eq!(tab.eval("document.querySelectorAll('tbody tr').length").await, 2);
    let file = tab.download("Download CSV", &dir.join("calls.csv")).await;
    let lines: Vec<_> = file.lines().collect();
    assert!(lines.len() == 3 && !file.contains(answered), "{file}");
    assert!(lines[1].contains(",rejected,403,") && lines[2].contains(",busy,486,"), "{file}");
}

async fn drill_down(tab: &mut Browser, answered: &str) {
    tab.click("nav a", "Statistics").await;
    tab.wait_for("#rejections", "suspended").await;
    tab.wait_for("#asr a", "").await;
    tab.wait_for("#pdd a", "").await;
    tab.inspect("graphs").await;
    // The three answered calls ended at the same time, but perhaps in two different minutes.
    for bar in ["first-of-type", "last-of-type"] {
        tab.click("nav a", "Statistics").await;
        tab.point(&format!("#spend-EUR a:{bar}")).await;
        tab.wait_for("#results .command", "--from").await;
        tab.wait_for("[id^=cdr]", "").await;
    }
    tab.click("a.button", "Clear").await;
    tab.wait_for(".search:not(:has(a.button))", "").await;
    tab.click("[id^=cdr] a", answered).await;
    for amount in ["0.0600 EUR", "0.0200 EUR", "0.0400 EUR"] {
        tab.wait_for("#charges", amount).await;
    }
    tab.inspect("call-price").await;
}

/// Returns a token for the tenant, after one that is revoked again.
async fn create_a_token(tab: &mut Browser) -> String {
    let mut secret = String::new();
    for name in ["temporary", "portal"] {
        let entries = [("name", name), ("role", "operator"), ("tenant", "caller")];
        open(tab, "Tokens", "Create a token", &entries).await;
        plan(tab, "operator for tenant caller").await;
        apply(tab, "#secret", "hlt_").await;
        let shown = tab.eval("document.getElementById('secret').textContent").await;
        shown.as_str().unwrap().clone_into(&mut secret);
    }
    tab.inspect("token-created").await;
    tab.click("#draft a", "Back").await;
    tab.click("[id='token-caller/temporary'] button", "Revoke").await;
    confirm(tab, "holdline token revoke temporary --tenant caller").await;
    tab.wait_for("tbody:not(:has([id$=temporary]))", "portal").await;
    tab.inspect("tokens").await;
    secret
}
