//! The configuration workload: concurrent clients write and read the cluster configuration through
//! all nodes.
//!
//! Each document carries a unique mark in a trunk, a limit and the CDR retention. Trunks are
//! activated outside the state machine, and the other two inside it, so a reader checks each one
//! through its own endpoint.

use std::time::Duration;

use holdline_api as api;
use holdline_api::ClientError;
use holdline_cluster_tests::cluster::Admin;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_xoshiro::SplitMix64;

use crate::fact::ConfigFact;
use crate::history::{OpType, Recorder};

/// The number of concurrent clients.
pub const ADMINISTRATORS: u64 = 3;

/// The size of each client's range of process numbers, which are also its marks. The first range
/// belongs to calls.
const EACH: u64 = 100_000_000;
/// The start of the marked part of a document.
const MARKED: &str = "\n# mark ";

type Failure = (OpType, String);

/// Runs client `number` (starting at 1) until dropped.
pub async fn administer(
    number: u64,
    admins: Vec<(u64, Admin)>,
    recorder: Recorder,
    mut rng: SplitMix64,
) {
    let mut base = String::new();
    let mut seen = 0;
    // Each operation is a separate Jepsen process.
    for mark in number * EACH.. {
        let Some((via, admin)) = admins.choose(&mut rng) else { return };
        let writes = !base.is_empty() && rng.random_range(0..=2) == 0;
        let expected = (writes && rng.random_range(0..=1) == 0).then_some(seen);
        let mut fact = ConfigFact { via: *via, mark, expected, ..ConfigFact::default() };
        let f = if writes { "config-write" } else { "config-read" };
        recorder.invoke(mark, f, &fact);
        let outcome = match writes {
            true => write(admin, &admins, &base, &mut fact).await,
            false => read(admin, &mut base, &mut fact)
                .await
                .map_err(|error| (OpType::Fail, error.to_string())),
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
        "{base}{MARKED}{mark}\n[[tenant]]\nname = \"{mark}\"\n\
         [[trunk]]\nname = \"marked\"\naddress = \"127.0.0.1:9\"\nsources = []\n\
         tenant = \"{mark}\"\n[[limits.concurrent]]\nname = \"{mark}\"\ncalls = 100000\n[retention]\ncdrs = \"{mark}s\"\n"
    );
    let set = admin.set_config(&text, fact.expected).await.map_err(|error| {
        // A node rejects a write only before it proposes it, or after it has seen another write
        // take that version. It reports every other outcome as 5xx.
        let is_rejected = matches!(error.status(), Some(400..=499));
        (if is_rejected { OpType::Fail } else { OpType::Info }, error.to_string())
    })?;
    fact.version = set.version;
    for (_, admin) in all.iter().filter(|(node, _)| !set.nodes_behind.contains(node)) {
        // Skip a node without a lease: it may be replaying its log after a restart, and it accepts
        // no calls.
        if let Ok(metrics) = admin.metrics().await
            && metrics.sum("holdline_lease_held", &[]) > 0.0
        {
            fact.acting.push(metrics.sum("holdline_config_version", &[]) as u64);
        }
    }
    Ok(())
}

async fn read(admin: &Admin, base: &mut String, fact: &mut ConfigFact) -> Result<(), ClientError> {
    let config = admin.fetch(api::get_config()).await?;
    let (unmarked, marked) = config.text.split_once(MARKED).unwrap_or((&config.text, ""));
    unmarked.clone_into(base);
    fact.version = config.version;
    fact.mark = number(marked.lines().next());
    if fact.mark > 0 {
        let retention = admin.fetch(api::get_cdr_retention()).await?;
        let trunk = admin.fetch(api::get_trunk("marked")).await?.trunk;
        let limits = admin.fetch(api::get_limits()).await?.config.concurrent;
        let parts = vec![
            number(Some(&trunk.tenant)),
            number(limits.first().map(|limit| limit.name.as_str())),
            retention.pending.map_or(retention.retention_s, |pending| pending.retention_s),
        ];
        // The parts belong to this version only if the version has not changed in the meantime.
        if admin.fetch(api::get_config()).await?.version == fact.version {
            fact.parts = parts;
        }
    }
    Ok(())
}

/// Parses a number. Returns 0 if there is none, which no write uses as its mark.
fn number(text: Option<&str>) -> u64 {
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}
