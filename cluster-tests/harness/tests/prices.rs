//! Prices are checked before an import and after the calls, as an operator does.

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;

use crate::configuration::{assert_needs_confirmation, assert_rejected, cli, write};

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    parts.iter().for_each(|part| assert!(words.contains(part), "{part} is not in\n{text}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn past_calls_are_priced_again_and_each_difference_is_booked_once() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    write(
        &stage.cluster,
        "sell.csv",
        "prefix,EUR,increment\n1,0.10,60/60\n4900000-4919999,0.1,1/1\n",
    );
    write(&stage.cluster, "cost.csv", "prefix,EUR,increment\n1,0.04,60/60\n");
    for line in [
        "deck apply retail sell.csv",
        "deck apply callee cost.csv",
        "tenant set caller sell_deck=retail",
    ] {
        cli(&stage.cluster, line);
    }
    stage.cluster.settle().await.unwrap();
    let numbers = stage.bring_up(2, 2).await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    let cdrs = stage.cdrs_of(&numbers).await.unwrap();
    let cluster = &stage.cluster;
    let month = format!("--month {:.7}", cdrs[0].ended_at.to_string());
    let rerate = |options: &str| {
        cli(cluster, format!("cdr rerate {month} --format csv {options}").trim_end())
    };

    has(&rerate(""), &["caller,2,0,0,0.2000,0.2000,0.0000,0.0800,0.0800,EUR"]);
    has(
        &cli(cluster, &format!("cdr summary {month} --by carrier --format csv")),
        &["callee,2,2,0,", "0.2000,0.0800,0.1200,EUR"],
    );
    let statement = cli(cluster, &format!("cdr export {month} --tenant caller --format statement"));
    assert!(
        statement.lines().count() == 3 && statement.ends_with(",60,0.1000,0.0000,0.1000,EUR\n"),
        "{statement}"
    );

    write(cluster, "change.csv", "prefix,rate\n1,0.07\n");
    has(
        &cli(cluster, "deck apply retail change.csv --merge --dry-run"),
        &[
            "0.0700 EUR per minute, billed 60/60 2 -0.0600",
            "the 2 calls of the last 30 days would have cost 0.0600 less",
        ],
    );
    write(
        cluster,
        "other.toml",
        &cli(cluster, "config show").replace("sell_deck = \"retail\"", "sell_deck = \"callee\""),
    );
    has(&rerate("--with-config other.toml"), &["caller,2,2,0,0.2000,0.0800,-0.1200"]);
    has(&rerate("--deck callee"), &["caller,2,2,0,0.2000,0.0800,-0.1200"]);
    assert_rejected(cluster, "cdr rerate --deck wholesale", "does not exist");

    // More changes than a deck has stored versions: all are layers on the first.
    for price in ["0.09", "0.08", "0.06", "0.07"] {
        cli(cluster, &format!("deck set retail 1 {price}"));
    }
    assert_needs_confirmation(cluster, &format!("cdr rerate {month} --book"), "0.0600 EUR");
    has(&rerate("--book"), &["0.0800,0.0800,0.0600,EUR"]);
    has(&rerate("--book"), &["0.0800,0.0800,0.0000,EUR"]);
    cli(cluster, "deck set retail 1 0.08");
    has(&rerate("--book"), &["0.0800,0.0800,-0.0200,EUR"]);
    has(&cli(cluster, "tenant balance caller"), &["-0.1600"]);
    assert_eq!(stage.cdrs_of(&numbers).await.unwrap(), cdrs);

    let foreign = "calldate;src;dst;billsec;Carrier;Charge\n24.12.2026 10:00;100;1001000;61;callee;0,16\n\
        24.12.2026 10:05;100;1001001;30;other;0,05\n24.12.2026 10:06;100;+999123456;30;callee;0,05\n";
    write(cluster, "old.csv", foreign);
    let compared = cli(cluster, "cdr rerate old.csv --trunk-in caller");
    has(
        &compared,
        &[
            "caller 3 1 1 1",
            "goes to callee, not other; is priced at 0.0800, not 0.0500",
            "4 caller +999123456 rejected with",
        ],
    );

    for (heading, expected) in [
        ("Price (EUR)", "is priced at 0.1600, not 9.9900"),
        ("Charged amount USD", "is priced in EUR, not USD"),
        ("Fee", "prices are not compared"),
    ] {
        let file = format!("start,callee,seconds,{heading}\n2026-12-24 10:00,1001000,61,9.99\n");
        write(cluster, "one.csv", &file);
        has(&cli(cluster, "cdr rerate one.csv --trunk-in caller"), &[expected]);
    }
    assert_rejected(cluster, "tenant top-up caller 1 --key rerate-2026-12-1", "kept for");
    assert_rejected(cluster, "cdr export --format statement", "for one tenant");

    // A later price displaces that of the calls, which must not fall back to a shorter prefix.
    let ends = cdrs.iter().filter_map(|cdr| holdline_api::time::parse(&cdr.ended_at));
    let later = holdline_api::time::format(ends.max().unwrap().plus_ms(1_000));
    write(cluster, "later.csv", &format!("prefix,rate,effective date\n*,0.05,\n1,0.09,{later}\n"));
    cli(cluster, "deck apply retail later.csv --merge");
    has(&rerate(""), &["caller,2,0,2,0.2000,0.2000,0.0000,"]);

    // The leader collects the old versions, but a node that starts needs the first.
    let has_dropped = async || {
        let history = cli(cluster, "deck history retail -o json");
        history.replace(' ', "").contains("\"stored\":false")
    };
    crate::until("an old version is dropped", has_dropped).await;
    stage.cluster.kill(1).unwrap();
    stage.cluster.start_all().await.unwrap();
    has(&cli(&stage.cluster, "deck lookup +49100001 --deck retail"), &["4910000", "0.1000 EUR"]);
    stage.cluster.pass().unwrap();
}
