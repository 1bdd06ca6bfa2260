//! Administrators who write and read the cluster's configuration at the same time, through all nodes.
//!
//! Each text has a mark of its own, in a trunk, in a limit and in the retention. The first is read beside apply, the
//! others by it: a reader looks at all three where they act.

use std::time::Duration;

use holdline_cluster_tests::cluster::{Admin, AdminError};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_xoshiro::SplitMix64;
use serde_json::{Value, json};

use crate::fact::ConfigFact;
use crate::history::{OpType, Recorder};

/// How many work at the same time.
pub const ADMINISTRATORS: u64 = 3;

/// Numbers of processes, and marks, of each; the first ones are those of calls.
const EACH: u64 = 100_000_000;
/// Where the marked part of a text begins.
const MARKED: &str = "\n# mark ";

type Failure = (OpType, String);

/// Administrator `number`, from 1, until dropped.
pub async fn administer(
    number: u64,
    admins: Vec<(u64, Admin)>,
    recorder: Recorder,
    mut rng: SplitMix64,
) {
    let (mut base, mut seen) = (String::new(), 0);
    // Each operation is a process of its own.
    for mark in number * EACH.. {
        let Some((via, admin)) = admins.choose(&mut rng) else { return };
        let writes = !base.is_empty() && rng.random_range(0..=2) == 0;
        let expected = (writes && rng.random_range(0..=1) == 0).then_some(seen);
        let mut fact = ConfigFact { via: *via, mark, expected, ..ConfigFact::default() };
        let f = if writes { "config-write" } else { "config-read" };
        recorder.invoke(mark, f, &fact);
        let outcome = match writes {
            true => write(admin, &admins, &base, &mut fact).await,
            false => {
                read(admin, &mut base, &mut fact).await.map_err(|it| (OpType::Fail, it.to_string()))
            }
        };
        seen = seen.max(fact.version);
        let (ty, error) =
            outcome.map_or_else(|(ty, error)| (ty, Some(error)), |()| (OpType::Ok, None));
        recorder.end(mark, ty, f, &fact, error);
        tokio::time::sleep(Duration::from_millis(rng.random_range(5..=400))).await;
    }
}

async fn write(
    admin: &Admin,
    all: &[(u64, Admin)],
    base: &str,
    fact: &mut ConfigFact,
) -> Result<(), Failure> {
    let mark = fact.mark;
    let text = format!(
        "{base}{MARKED}{mark}\n[[trunk]]\nname = \"marked\"\naddress = \"127.0.0.1:9\"\nsources = []\n\
         tenant = \"{mark}\"\n[[limits.concurrent]]\nname = \"{mark}\"\ncalls = 100000\n[retention]\ncdrs = \"{mark}s\"\n"
    );
    let only = fact.expected.map(|version| format!("&version={version}")).unwrap_or_default();
    let answer = admin.put(&format!("/v1/config?force=true{only}"), &json!({ "text": text })).await;
    let answer = answer.map_err(|error| (OpType::Info, error.to_string()))?;
    let set: Value = match answer.status {
        200 => serde_json::from_str(&answer.body).map_err(|it| (OpType::Info, it.to_string()))?,
        400..=499 => return Err((OpType::Fail, answer.body)),
        _ => return Err((OpType::Info, answer.body)),
    };
    fact.version = number(&set["version"]);
    let behind = set["nodes_behind"].as_array().cloned().unwrap_or_default();
    for (_, admin) in all.iter().filter(|(node, _)| !behind.contains(&json!(node))) {
        // One that was started again meanwhile replays its log, and takes no calls without its lease.
        if let Ok(metrics) = admin.metrics().await
            && metrics.sum("holdline_lease_held", &[]) > 0.0
        {
            fact.acting.push(metrics.sum("holdline_config_version", &[]) as u64);
        }
    }
    Ok(())
}

async fn read(admin: &Admin, base: &mut String, fact: &mut ConfigFact) -> Result<(), AdminError> {
    let config = admin.document("/v1/config").await?;
    let text = config["text"].as_str().unwrap_or_default();
    let (unmarked, marked) = text.split_once(MARKED).unwrap_or((text, ""));
    unmarked.clone_into(base);
    (fact.version, fact.mark) = (number(&config["version"]), number(&marked.lines().next().into()));
    if fact.mark > 0 {
        let parts = vec![
            number(&admin.document("/v1/trunks/marked").await?["tenant"]),
            number(&admin.document("/v1/limits").await?["config"]["concurrent"][0]["name"]),
            number(&admin.document("/v1/cdrs/retention").await?["retention_s"]),
        ];
        // They are of this version if there was no other meanwhile.
        if admin.document("/v1/config").await?["version"] == fact.version {
            fact.parts = parts;
        }
    }
    Ok(())
}

/// 0 for what is none, which no write has.
fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}
