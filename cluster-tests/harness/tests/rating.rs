//! Rated CDRs and interim records, configured and read as an operator does.

use std::fs;
use std::time::Duration;

use holdline_api::{self as api, CSV_HEADER, CdrKind, InterimQuery};
use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Entry, Order};
use holdline_model::Money;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::configuration::{assert_rejected, cli};
use crate::until;

const LIMIT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_keeps_its_rates_when_the_decks_change() {
    let more = "[sip]\ninterim_interval_ms = 1000".to_owned();
    let mut stage =
        Stage::open(&ClusterOptions { more, ..ClusterOptions::default() }, 1).await.unwrap();
    let import = |stage: &Stage, words: &str, row: &str| {
        let file = format!("prefix,rate,increment\n{row}\n");
        fs::write(stage.cluster.dir().join("deck.csv"), file).unwrap();
        cli(&stage.cluster, &format!("deck apply {words}"));
    };
    import(&stage, "retail deck.csv --currency=EUR", "1,0.12,60/60");
    import(&stage, "callee deck.csv --currency=USD", "10,0.05,120/60");
    assert_rejected(&stage.cluster, "tenant set caller sell_deck=retail", "mixed currencies");
    import(&stage, "callee deck.csv --exchange-rate=0.9", "10,0.05,120/60");
    cli(&stage.cluster, "tenant set caller sell_deck=retail");
    assert_rejected(&stage.cluster, "deck remove retail", "retail");
    let steps = cli(&stage.cluster, "route test 1001000 --trunk caller");
    assert!(steps.contains("sell price: deck \"retail\" has +1 at 0.1200 EUR"), "{steps}");

    stage.cluster.settle().await.unwrap();
    let numbers = stage.bring_up(1, 2).await.unwrap();
    import(&stage, "retail deck.csv", "1,0.13,60/60");
    let admin = stage.cluster.admin(3);
    let interim = async || {
        admin.fetch(api::list_interim_records(&InterimQuery::default())).await.unwrap().items
    };
    until("an interim record", async || !interim().await.is_empty()).await;
    let record = interim().await.remove(0);
    assert_eq!((record.record_type.as_str(), record.price), ("interim", "0.12".parse().ok()));
    assert!(admin.cdrs().await.unwrap().is_empty());

    stage.hang_up(&numbers).await.unwrap();
    let cdrs = stage.cdrs_of(&numbers).await.unwrap();
    assert_eq!(cdrs.len(), 1);
    let csv = cli(&stage.cluster, "cdr export --format csv");
    let (header, line) = csv.split_once('\n').unwrap();
    assert_eq!((header, line.trim_end()), (CSV_HEADER.trim_end(), &*cdrs[0].csv()));
    let json = serde_json::to_value(&cdrs[0]).unwrap();
    let fields = ["record_type", "price", "cost", "currency", "sell_prefix", "cost_prefix"];
    let found = fields.map(|name| json[name].as_str().unwrap());
    assert_eq!(found, ["cdr", "0.1200", "0.0900", "EUR", "1", "10"]);
    assert_eq!((cdrs[0].billed_seconds, cdrs[0].cost_seconds), (Some(60), Some(120)));

    a_fallback_is_charged_once_across_a_takeover(&mut stage).await;
    stage.cluster.pass().unwrap();
}

/// Calls a rated number whose PBX is dead, and kills the call's owner before it tries the mobile.
async fn a_fallback_is_charged_once_across_a_takeover(stage: &mut Stage) {
    const MOBILE: &str = "+4915112345678";
    let dialed = ["+4930555100".to_owned()];
    let address = stage.cluster.site().address(61, 5060);
    let pbx = UdpSocket::bind(address).await.unwrap();
    for (name, price) in [("inbound", "0.04"), ("mobile", "0.30"), ("callee", "0.10")] {
        let file = format!("prefix,rate,increment\n49,{price},60/60\n");
        fs::write(stage.cluster.dir().join("deck.csv"), file).unwrap();
        let currency = if name == "callee" { "USD" } else { "EUR" };
        cli(&stage.cluster, &format!("deck apply {name} deck.csv --currency={currency}"));
    }
    for line in [
        "tenant set caller unpriced=pass",
        "tenant add acme sell_deck=mobile inbound_deck=inbound prepaid=true",
        "tenant top-up acme 10",
        &format!("trunk add office address={address} tenant=acme"),
        "route add +4915 trunks=callee",
        &format!("number add {} trunk:office {MOBILE}", dialed[0]),
    ] {
        cli(&stage.cluster, line);
    }
    stage.cluster.settle().await.unwrap();
    let script = Order::Script(MOBILE.into(), CalleeScript::answer_after_ms(20));
    stage.callee.order(vec![script]).await.unwrap();
    stage.place(vec![CallerPlan::hold(dialed[0].clone(), stage.cluster.sip(2))]).await.unwrap();
    timeout(LIMIT, pbx.recv(&mut [0; 64])).await.unwrap().unwrap();
    stage.kill(2).await.unwrap();
    Stage::all(&stage.caller, &dialed, LIMIT, "the mobile's answer", Entry::up).await.unwrap();
    // A caller that hangs up at once after a failover counts as having abandoned the attempt.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    stage.hang_up_callers(&dialed).await.unwrap();

    let mut cdrs = stage.cdrs_of(&dialed).await.unwrap();
    cdrs.retain(|cdr| cdr.tenant.as_str() == "acme");
    cdrs.sort_by_key(|cdr| cdr.price);
    let charges: Vec<_> = cdrs.iter().map(|cdr| (cdr.kind, cdr.price)).collect();
    let money = |text: &str| text.parse::<Money>().ok();
    assert_eq!(
        charges,
        [(CdrKind::Inbound, money("0.04")), (CdrKind::Forward, money("0.30"))],
        "{cdrs:?}"
    );
    assert_eq!(cdrs[0].call, cdrs[1].call);
    assert!(cdrs[0].owners.len() > 1, "{:?}", cdrs[0]);
    assert_eq!(stage.callee.ledger().calls(MOBILE).count(), 1);
    let account = stage.cluster.admin(1).fetch(api::get_balance("acme")).await.unwrap();
    assert_eq!((Some(account.balance), account.reserved), (money("9.66"), Money::ZERO));
}
