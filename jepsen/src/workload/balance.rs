//! The balance workload: the caller's tenant is prepaid, and its calls through all nodes want more
//! money than it is given. Every top-up is sent to two nodes at once, and repeated until one
//! acknowledges it.

use std::sync::Arc;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{Money, PagingQuery, TopUpBody};
use holdline_cluster_tests::cluster::{Admin, Cluster};
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Order};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_xoshiro::SplitMix64;

use super::Ingress;
use crate::fact::{Prepaid, TopUpFact};
use crate::history::{OpType, Recorder};
use crate::world::{Agents, World, operate, write_file};

/// The tenant of the balance workload.
pub const PREPAID: &str = "caller";
/// The number prefixes that cost money. No other scenario uses them.
const PREFIXES: [&str; 2] = ["103", "104"];
/// All other numbers are free, so the calls that the faults target go on without money.
const DECK: &str = "prefix,rate,connect fee,duration,increment\n\
                    1,0,0,1,1\n7,0,0,1,1\n103,0.60,0,1,1\n104,0.2971,0.0013,3,2\n";
/// The most that one increment of that deck costs.
const INCREMENT: &str = "0.01";
/// The first process number of the top-ups. Lower numbers belong to calls.
pub(super) const TOP_UPS_FROM: u64 = 900_000_000;

/// Returns the first process number of a round's top-ups, which is part of their idempotency keys.
const fn first_top_up(round: u64) -> u64 {
    TOP_UPS_FROM + round * 10_000
}

/// Gives the caller's tenant the sell deck and makes it prepaid.
///
/// # Errors
/// Fails if the cluster rejects that.
pub fn make_prepaid(cluster: &Cluster, recorder: &Recorder) -> anyhow::Result<()> {
    prepay(cluster, recorder, PREPAID, DECK)
}

/// Makes a tenant prepaid. No increment of its sell `deck` may cost more than [`INCREMENT`].
pub(super) fn prepay(
    cluster: &Cluster,
    recorder: &Recorder,
    tenant: &str,
    deck: &str,
) -> anyhow::Result<()> {
    let file = write_file(cluster, "retail.csv", deck)?;
    operate(cluster, &["deck", "apply", "retail", &file, "--currency", "EUR"])?;
    operate(cluster, &["tenant", "set", tenant, "sell_deck=retail", "prepaid=true"])?;
    let fact = Prepaid { tenant: tenant.into(), increment: INCREMENT.into() };
    recorder.fact("run", "prepaid", &fact);
    Ok(())
}

/// Places about eight calls per second, of up to eight seconds, until dropped.
pub async fn spend(agents: Arc<Agents>, to: Vec<Ingress>, mut rng: SplitMix64) {
    let script = |prefix: &str| Order::Script(prefix.into(), CalleeScript::answer_after_ms(200));
    let mut orders = agents.callee.order(PREFIXES.map(script).into()).await;
    for (sequence, prefix) in (0_u64..).zip(PREFIXES.into_iter().cycle()) {
        let Some(via) = to.choose(&mut rng).copied().filter(|_| orders.is_ok()) else { return };
        let plan = CallerPlan::hold(format!("{prefix}{sequence:06}"), via.address);
        let plan = plan.hang_up_after_ms(rng.random_range(200..=8_000));
        orders = agents.caller.order(vec![Order::Place(plan)]).await;
        tokio::time::sleep(Duration::from_millis(rng.random_range(50..=200))).await;
    }
}

/// Pays in about half of what the calls would spend, until dropped.
pub async fn pay(admins: Vec<(u64, Admin)>, recorder: Recorder, round: u64, mut rng: SplitMix64) {
    for process in first_top_up(round)..u64::MAX {
        // Between 0.1 and 0.5, with all twelve decimal places.
        let amount = Money(rng.random_range(100_000_000_000_u64..500_000_000_000).into());
        top_up(&admins, &recorder, PREPAID, process, amount, &mut rng).await;
        tokio::time::sleep(Duration::from_millis(rng.random_range(500..=3_500))).await;
    }
}

/// Sends a top-up to two nodes at once, until one acknowledges it.
pub(super) async fn top_up(
    admins: &[(u64, Admin)],
    recorder: &Recorder,
    tenant: &str,
    process: u64,
    amount: Money,
    rng: &mut SplitMix64,
) {
    let fact = TopUpFact { key: format!("payment-{process}"), amount: amount.to_string() };
    let key = Some(fact.key.clone());
    let body = TopUpBody { amount, key, note: String::new() };
    recorder.invoke(process, "top-up", &fact);
    loop {
        let both = admins.choose(rng).zip(admins.choose(rng));
        let Some(((_, one), (_, other))) = both else { return };
        let request = || api::top_up(tenant, &body);
        let (one, other) = tokio::join!(one.fetch(request()), other.fetch(request()));
        if one.is_ok() || other.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    recorder.end(process, OpType::Ok, "top-up", &fact, None);
}

/// Records the balance as one node reports it, until dropped.
pub async fn watch_balance(admin: Admin, tenant: &'static str, recorder: Recorder) {
    loop {
        if let Ok(balance) = admin.fetch(api::get_balance(tenant)).await {
            recorder.fact("probe", "balance", &balance);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// Records the balance on each node, and the top-ups. All calls must have ended.
///
/// # Errors
/// Fails if a node does not respond.
pub async fn final_balances(world: &World, tenant: &str) -> anyhow::Result<()> {
    for (_, admin) in world.admins() {
        let balance = admin.fetch(api::get_balance(tenant)).await?;
        world.recorder.fact("probe", "final-balance", &balance);
    }
    let admin = world.cluster.admin(1);
    let is_earlier = |key: &str| {
        let process = key.strip_prefix("payment-").and_then(|process| process.parse::<u64>().ok());
        process.is_some_and(|process| process < first_top_up(world.round))
    };
    let mut query = PagingQuery::default();
    loop {
        let page = admin.fetch(api::list_top_ups(tenant, &query)).await?;
        for top_up in page.items.into_iter().filter(|top_up| !is_earlier(&top_up.key)) {
            let fact = TopUpFact { key: top_up.key, amount: top_up.amount.to_string() };
            world.recorder.fact("probe", "ledger", &fact);
        }
        let Some(next) = page.next else { return Ok(()) };
        query.cursor = Some(next);
    }
}
