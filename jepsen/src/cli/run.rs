//! `jepsen run`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use holdline_cluster_tests::cluster::SipTransport;
use jepsen::checker::{CheckResult, Outcome};
use jepsen::history::History;
use jepsen::runner::{self, Plan, Request, Workload};
use jepsen::world::Network;
use jepsen::{checker, history, report};

#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Workload to run during the faults.
    #[arg(long, value_enum, default_value = "calls")]
    workload: Workload,
    /// Faults to inject (comma-separated); `all` for each fault in turn, `mix` for random faults.
    /// `slow-disk+kill-leader` injects the second fault while the first lasts.
    /// The default for `api-calls`, `events` and `hostile` is to kill the leader and a follower in turn.
    #[arg(long, default_value = "mix", value_delimiter = ',')]
    #[arg(default_value_ifs = for_api_calls("kill-leader,kill-follower"))]
    #[arg(default_value_if("workload", "hostile", "kill-leader,kill-follower"))]
    fault: Vec<String>,
    /// Approximate duration, excluding setup and teardown. The default for `api-calls` and `events`
    /// is 2.5, which is enough for 1,000 calls. For `hostile` it is 0.75, which is three kills.
    #[arg(long, default_value_t = 5.0, default_value_ifs = for_api_calls("2.5"))]
    #[arg(default_value_if("workload", "hostile", "0.75"))]
    minutes: f64,
    /// Random seed. The same seed gives the same fault schedule.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Background call rate, in CPS.
    #[arg(long, default_value_t = runner::RATE)]
    rate: u64,
    /// SIP transport of the callers. Over a connection, a request is resent only if the connection
    /// breaks.
    #[arg(long, value_enum, default_value = "udp")]
    transport: SipTransport,
    /// Give each node an address that no other can take over, as on Kubernetes. Only stalls, cuts,
    /// slow disks and CPU quotas are available; `jepsen sites` covers the loss of such a node.
    #[arg(long)]
    fixed_addresses: bool,
    /// Move the addresses with `sip.virtual_ip.command`, as in a cloud, instead of by netlink.
    #[arg(long, conflicts_with_all = ["fixed_addresses", "loopback"])]
    move_by_script: bool,
    /// Use loopback addresses even if network namespaces are available.
    #[arg(long)]
    loopback: bool,
    /// Directory for the history and reports [default: target/jepsen].
    #[arg(long)]
    out: Option<PathBuf>,
}

/// Returns the conditions under which an option has the default `value`.
fn for_api_calls(value: &'static str) -> [(&'static str, &'static str, &'static str); 2] {
    ["api-calls", "events"].map(|workload| ("workload", workload, value))
}

/// Builds the network, and moves this thread to the client's host.
pub(super) fn enter_network(loopback: bool) -> anyhow::Result<Network> {
    let network = Network::choose(jepsen::world::NODES, loopback);
    match &network {
        // Enter the namespace before any thread is spawned, so that all threads inherit it.
        Network::Lan(lan) => lan.enter("client")?,
        Network::Loopback { why } => println!(
            "jepsen: running on loopback addresses ({why}): partitions, packet loss, delay, \
             bandwidth limits, NAT and gratuitous ARP are SKIPPED"
        ),
    }
    Ok(network)
}

pub(super) fn execute(args: RunArgs) -> anyhow::Result<bool> {
    let network = enter_network(args.loopback)?;
    let RunArgs {
        workload,
        fault: faults,
        minutes,
        seed,
        rate,
        transport,
        fixed_addresses,
        move_by_script,
        ..
    } = args;
    let request = Request {
        workload,
        faults,
        minutes,
        seed,
        rate,
        transport,
        fixed_addresses,
        move_by_script,
    };
    let plan = Plan::make(&request, network.word())?;
    for skipped in &plan.skipped {
        println!("jepsen: SKIPPED: {skipped}");
    }
    println!("jepsen: {}", plan.command());
    let mut progress = |line: &str| println!("jepsen: {line}");
    let history = block_on(runner::run(network, &plan, &mut progress))?;
    let dir = args.out.unwrap_or_else(out_dir);
    let name = format!("{}-{}", request.faults.join("+"), plan.seed);
    verdict(&check_and_save(&dir, &name, &history)?)
}

/// Returns whether a run passed, or an error if the harness aborted it.
pub(super) fn verdict(results: &[CheckResult]) -> anyhow::Result<bool> {
    let outcome = Outcome::of(results);
    anyhow::ensure!(outcome != Outcome::Aborted, "the harness could not complete the run");
    Ok(outcome == Outcome::Passed)
}

/// Runs a future on a new runtime. Ctrl-C drops the future, which stops the nodes.
pub(super) fn block_on<T>(run: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            outcome = run => outcome,
            _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        }
    })
}

/// Returns the default directory for histories and reports.
pub(super) fn out_dir() -> PathBuf {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    target.join("jepsen")
}

/// Checks a history, prints the results, and saves the history and its reports.
pub(super) fn check_and_save(
    dir: &Path,
    name: &str,
    history: &History,
) -> anyhow::Result<Vec<CheckResult>> {
    std::fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    let file = dir.join(format!("{name}.jsonl"));
    history::write(&file, history)?;
    let results = checker::check_all(history);
    std::fs::write(dir.join(format!("{name}.html")), report::html(history, &results))?;
    std::fs::write(dir.join(format!("{name}.json")), report::json(history, &results))?;
    print!("{}", report::text(history, &results));
    println!("history: {} (and .html, .json)", file.display());
    Ok(results)
}
