//! Rated CDRs and interim records, configured and read as an operator does.

use std::fs;

use holdline_api::{self as api, CSV_HEADER, InterimQuery};
use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;

use crate::configuration::{assert_rejected, cli};
use crate::until;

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
    stage.cluster.pass().unwrap();
}
