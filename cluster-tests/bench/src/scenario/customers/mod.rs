//! The `customers` scenario: a cluster with very many tenants, compared with one that has 50.
//!
//! Both clusters run throughout, and take calls in turn. Each step records its results at once, and
//! one that fails does not prevent the next.

mod platform;
mod population;
mod reads;
mod traffic;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_api::MemberKind;
use holdline_cluster_tests::cluster::Admin;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use self::platform::{Platform, REQUEST_TIMEOUT, timed};
use self::population::{Customer, PROFILE};
use super::Recorder;
use crate::args::Args;
use crate::report::{self, Sample};
use crate::rig::Load;
use crate::stats::{median, percentile_ms};

/// The size of the cluster that serves as the reference.
const FEW_TENANTS: u32 = 50;
/// The interval at which one customer is added, and another one changed.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a restarted or rebuilt node may take before the measurement is abandoned.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// A value that a measurement should not exceed.
#[derive(Clone, Copy)]
struct Target {
    what: &'static str,
    unit: &'static str,
    limit: f64,
}

const ADDED_CPU: Target = Target { what: "added CPU per call", unit: "%", limit: 10.0 };
const ADD: Target = Target { what: "add a customer, p99", unit: "ms", limit: 100.0 };
const CHANGE: Target = Target { what: "change a customer, p99", unit: "ms", limit: 100.0 };
const IMPORT: Target = Target { what: "import all", unit: "s", limit: 300.0 };
const RESTART: Target = Target { what: "restart a node", unit: "s", limit: 15.0 };
const REBUILD: Target = Target { what: "rebuild a node", unit: "s", limit: 120.0 };
const LIST: Target = Target { what: "slowest list", unit: "ms", limit: 500.0 };
const PAGE: Target = Target { what: "slowest console page", unit: "ms", limit: 500.0 };

impl Target {
    fn check(self, value: f64, recorder: &mut Recorder<'_>) {
        let Self { what, unit, limit } = self;
        let goal = format!("many customers: {what} [{unit}]");
        recorder.goal(&goal, report::Target::AtMost(limit), Some(value));
    }
}

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    // Each customer that takes part in a run has a socket of its own.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let load = |full, quick| Load { cps: args.rate.unwrap_or(200), ..args.load(full, quick) };
    let tenants = args.value(args.tenants, 50_000, 500);

    let mut few = Platform::start(args, FEW_TENANTS).await?;
    few.import(recorder).await?;
    let mut many = Platform::start(args, tenants).await?;
    IMPORT.check(many.import(recorder).await?.as_secs_f64(), recorder);
    for platform in [&mut few, &mut many] {
        let outcome = Box::pin(platform.register(recorder)).await;
        recorder.ok(outcome.context("registering"));
        let outcome = Box::pin(platform.warm_up(load(2, 2), recorder)).await;
        recorder.ok(outcome.context("warming up"));
    }

    let rounds = args.value(args.runs, 3, 1);
    let outcome = Box::pin(compare([&mut few, &mut many], rounds, load(8, 4), recorder)).await;
    recorder.ok(outcome.context("comparing the CPU time"));
    few.record_memory("after the calls", recorder)?;
    many.record_memory("after the calls", recorder)?;

    let outcome = Box::pin(change_customers(&mut few, load(12, 4), recorder)).await;
    recorder.ok(outcome.context("changing one of few customers"));
    recorder.ok(few.system.stop());
    let outcome = Box::pin(change_customers(&mut many, load(12, 4), recorder)).await;
    if let Some([add, change]) = recorder.ok(outcome.context("changing one of many customers")) {
        ADD.check(add, recorder);
        CHANGE.check(change, recorder);
    }

    let admin = many.admin()?;
    let last = Customer(tenants - 1);
    let outcome = reads::lists(&admin, last, recorder).await;
    if let Some(slowest) = recorder.ok(outcome.context("reading the lists")) {
        LIST.check(slowest, recorder);
    }
    let outcome = reads::pages(&admin, last, recorder).await;
    if let Some(slowest) = recorder.ok(outcome.context("opening the console")) {
        PAGE.check(slowest, recorder);
    }

    let outcome = Box::pin(change_profile(&mut many, load(15, 4), recorder)).await;
    recorder.ok(outcome.context("changing the profile"));
    for (target, is_wiped) in [(RESTART, false), (REBUILD, true)] {
        let outcome = Box::pin(recover(&mut many, target, is_wiped, load(2, 2), recorder)).await;
        recorder.ok(outcome.context(target.what));
    }
    many.system.stop()
}

/// Offers the same calls to both clusters in turn, and compares the medians of their CPU time.
async fn compare(
    platforms: [&mut Platform; 2],
    rounds: u32,
    load: Load,
    recorder: &mut Recorder<'_>,
) -> Result<()> {
    let mut cpu = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        // The order alternates, so that a drift of the machine cancels out.
        for index in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let calls = platforms[index].calls("alone", load, recorder).await?;
            cpu[index].push(calls.get("cpu").context("no call was placed")?);
        }
    }
    ADDED_CPU.check((median(&cpu[1]) / median(&cpu[0]) - 1.0) * 100.0, recorder);
    Ok(())
}

/// Adds and changes customers beside calls. Returns the p99 of each in milliseconds. Adding a
/// customer takes two requests, one for its tenant and one for its trunk.
async fn change_customers(
    platform: &mut Platform,
    load: Load,
    recorder: &mut Recorder<'_>,
) -> Result<[f64; 2]> {
    let admin = platform.admin()?;
    let tenants = platform.tenants;
    let mut times: [Vec<Duration>; 4] = Default::default();
    let changes = async {
        let end = Instant::now() + load.span();
        let mut ticks = interval(CHANGE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for number in (0_u32..).take_while(|_| Instant::now() < end) {
            ticks.tick().await;
            let new = Customer(tenants + number);
            let path = format!("/v1/tenants/{}", new.tenant());
            let tenant = timed(admin.put(&path, &json!({ "profile": PROFILE }))).await?;
            let path = format!("/v1/trunks/{}", new.trunk());
            let keys = json!({ "tenant": new.tenant(), "address": new.pbx() });
            let trunk = timed(admin.put(&path, &keys)).await?;
            let path = format!("/v1/tenants/{}", Customer::pick(number, tenants).tenant());
            let change = timed(admin.patch(&path, &json!({ "channels": 1_000 + number }))).await?;
            for (list, time) in times.iter_mut().zip([tenant, trunk, tenant + trunk, change]) {
                list.push(time);
            }
        }
        anyhow::Ok(())
    };
    let (calls, changes) = tokio::join!(platform.calls("beside changes", load, recorder), changes);
    let mut sample = Sample::default();
    sample.add("changes", "customers", times[0].len() as f64);
    for (name, list) in ["add_tenant", "add_trunk", "add", "change"].into_iter().zip(&times) {
        sample.add_latency(name, list);
    }
    recorder.record(&json!({ "tenants": tenants, "change": "one customer" }), &sample);
    calls.and(changes)?;
    let p99 = |list: &[Duration]| percentile_ms(list, 99).context("no change was made");
    Ok([p99(&times[2])?, p99(&times[3])?])
}

/// Changes the profile of all customers beside calls, which continue while the nodes merge it again.
async fn change_profile(
    platform: &mut Platform,
    load: Load,
    recorder: &mut Recorder<'_>,
) -> Result<()> {
    let admin = platform.admin()?;
    let change = async {
        sleep(Duration::from_secs(1)).await;
        timed(admin.patch(&format!("/v1/profiles/{PROFILE}"), &json!({ "cps": 200 }))).await
    };
    let (calls, change) =
        tokio::join!(platform.calls("beside a profile change", load, recorder), change);
    let mut sample = Sample::default();
    sample.add("profile", "s", change?.as_secs_f64());
    recorder.record(&json!({ "tenants": platform.tenants, "change": "the profile" }), &sample);
    calls.map(drop)
}

/// Kills the node that takes the calls, and measures from its start until it is a ready voter that has
/// the last customer. It must then connect calls again.
async fn recover(
    platform: &mut Platform,
    target: Target,
    is_wiped: bool,
    load: Load,
    recorder: &mut Recorder<'_>,
) -> Result<()> {
    recorder.progress(target.what);
    let last = format!("/v1/tenants/{}", Customer(platform.tenants - 1).tenant());
    let id = platform.system.ingress_node()?;
    let cluster = platform.system.cluster()?;
    cluster.kill(id)?;
    if is_wiped {
        cluster.wipe(id)?;
    }
    let admin = cluster.admin(id);
    let start = Instant::now();
    cluster.restart(id)?;
    while !is_serving(&admin, id, &last).await {
        cluster.check_alive()?;
        ensure!(start.elapsed() < RECOVERY_TIMEOUT, "not ready within {RECOVERY_TIMEOUT:?}");
        sleep(POLL_INTERVAL).await;
    }
    target.check(start.elapsed().as_secs_f64(), recorder);
    cluster.wait_healthy(REQUEST_TIMEOUT).await?;
    let step = if is_wiped { "after a rebuild" } else { "after a restart" };
    platform.calls(step, load, recorder).await?;
    platform.record_memory(step, recorder)
}

async fn is_serving(admin: &Admin, id: u64, tenant_path: &str) -> bool {
    admin.ready().await
        && admin.members().await.is_ok_and(|members| members.state(id) == Some(MemberKind::Voter))
        && timed(admin.request("GET", tenant_path)).await.is_ok()
}
