//! `jepsen run`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use holdline_cluster_tests::cluster::SipTransport;
use jepsen::checker::Opinion;
use jepsen::history::History;
use jepsen::runner::{self, Plan, Request, Workload};
use jepsen::world::Place;
use jepsen::{checker, history, report};

#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Workload to run during the faults.
    #[arg(long, value_enum, default_value = "calls")]
    workload: Workload,
    /// Faults to inject (comma-separated); `all` for each fault in turn, `mix` for random faults.
    #[arg(long, default_value = "mix", value_delimiter = ',')]
    fault: Vec<String>,
    /// Approximate duration, excluding setup and teardown.
    #[arg(long, default_value_t = 5.0)]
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
    /// Use loopback addresses even if network namespaces are available.
    #[arg(long)]
    loopback: bool,
    /// Directory for the history and reports [default: target/jepsen].
    #[arg(long)]
    out: Option<PathBuf>,
}

pub(super) fn carry_out(args: RunArgs) -> anyhow::Result<bool> {
    let place = Place::choose(jepsen::world::NODES, args.loopback);
    match &place {
        // Enter the namespace before any thread is spawned, so that all threads inherit it.
        Place::Lan(lan) => lan.enter("client")?,
        Place::Loopback { why } => println!(
            "jepsen: running on loopback addresses ({why}): partitions, packet loss, delay, \
             bandwidth limits and gratuitous ARP are SKIPPED"
        ),
    }
    let RunArgs { workload, fault: faults, minutes, seed, rate, transport, .. } = args;
    let request = Request { workload, faults, minutes, seed, rate, transport };
    let plan = Plan::make(&request, place.word())?;
    for left_out in &plan.left_out {
        println!("jepsen: SKIPPED: {left_out}");
    }
    println!("jepsen: {}", plan.command());
    let mut say = |line: &str| println!("jepsen: {line}");
    let history = block_on(runner::run(place, &plan, &mut say))?;
    let folder = args.out.unwrap_or_else(out_folder);
    let name = format!("{}-{}", request.faults.join("+"), plan.seed);
    let opinions = keep(&folder, &name, &history)?;
    Ok(checker::passed(&opinions))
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
pub(super) fn out_folder() -> PathBuf {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    target.join("jepsen")
}

/// Checks a history, prints the results, and saves the history and its reports.
pub(super) fn keep(folder: &Path, name: &str, history: &History) -> anyhow::Result<Vec<Opinion>> {
    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    let edn = folder.join(format!("{name}.edn"));
    history::write(&edn, history)?;
    let opinions = checker::check_all(history);
    std::fs::write(folder.join(format!("{name}.html")), report::html(history, &opinions))?;
    std::fs::write(folder.join(format!("{name}.json")), report::json(history, &opinions))?;
    print!("{}", report::text(history, &opinions));
    println!("history: {} (and .html, .json)", edn.display());
    Ok(opinions)
}
