//! Twilio's Python SDK and the `standardwebhooks` library, against a cluster.

use std::fs;
use std::process::Command;

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, InDialog, Order};

use crate::configuration::cli;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs twilio and standardwebhooks from PyPI; run by make interop"]
async fn the_sdk_controls_calls_and_accepts_our_callbacks() {
    let more = "[[route]]\nprefix = '+49'\ntrunks = ['callee']\n\
                [call_api]\nallow_networks = ['127.0.0.0/8']"
        .to_owned();
    let stage =
        Stage::open(&ClusterOptions { more, ..ClusterOptions::default() }, 1).await.unwrap();
    let answers =
        CalleeScript { in_dialog: Some(InDialog::ACCEPTS), ..CalleeScript::answer_after_ms(10) };
    let scripts = [
        ("+491", answers),
        ("+492", CalleeScript::ring_only()),
        ("+493", CalleeScript::reject(486)),
    ];
    let scripts = scripts.map(|(prefix, script)| Order::Script(prefix.into(), script));
    stage.callee.order(scripts.into()).await.unwrap();

    let cluster = &stage.cluster;
    fs::write(cluster.dir().join("deck.csv"), "prefix,rate,increment\n49,0.05,60/60\n").unwrap();
    cli(cluster, "deck apply retail deck.csv --currency=EUR");
    cli(cluster, "tenant set caller sell_deck=retail");
    cli(cluster, "number add +4930555100 trunk:caller");
    let secrets: serde_json::Value =
        serde_json::from_str(&cli(cluster, "tenant auth-token caller -o json")).unwrap();
    let names = ["account_sid", "auth_token", "webhook_secret"];
    let token = cli(cluster, "token create app --role operator --tenant caller");

    let mut python =
        Command::new(std::env::var("TWILIO_PYTHON").expect("TWILIO_PYTHON has twilio"));
    python.args(["-c", include_str!("twilio_sdk.py"), cluster.admin(2).url()]);
    python.arg(cluster.site().callee().ip().to_string()).env("API_TOKEN", token.trim());
    python.envs(names.map(|name| (name.to_uppercase(), secrets[name].as_str().unwrap())));
    assert!(tokio::task::block_in_place(|| python.status()).unwrap().success());
    stage.cluster.pass().unwrap();
}
