//! `sim`: runs the deterministic simulation.

use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, ValueEnum};
use holdline_sim::faults::Mutant;
use holdline_sim::invariants::NOT_CHECKED;
use holdline_sim::os;
use holdline_sim::run::{self, MediaPath, Plan, Scenario};
use holdline_sim::sites::SiteFault;
use parking_lot::Mutex;

/// Simulates Holdline clusters under faults on virtual time. A seed determines each run.
#[derive(Debug, Parser)]
struct Args {
    /// The seed, or the first seed of a batch.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run this many seeds, each in its own process.
    #[arg(long)]
    seeds: Option<u64>,
    /// Run seeds until this many seconds have passed.
    #[arg(long, conflicts_with = "seeds")]
    seconds: Option<u64>,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: u64,
    /// Cluster size [default: 3 or 5, chosen by the seed].
    #[arg(long)]
    nodes: Option<usize>,
    /// Inject no faults.
    #[arg(long)]
    calm: bool,
    /// Inject one scripted fault instead of random ones, and require that no call suffers.
    #[arg(long, conflicts_with_all = ["seeds", "seconds"])]
    scenario: Option<Scenario>,
    /// Spread the nodes over distant sites, and inject this fault instead of random ones.
    #[arg(long, conflicts_with_all = ["calm", "scenario", "wild_clocks", "work_ms"])]
    sites: Option<SiteFault>,
    /// Run each seed of a batch twice: on a LAN, and with `--sites any`.
    #[arg(long, conflicts_with_all = ["sites", "calm", "wild_clocks", "work_ms"])]
    also_sites: bool,
    /// The path of the calls' media [default: relayed for two of five seeds].
    #[arg(long)]
    media: Option<MediaPath>,
    /// Step wall clocks by up to a minute instead of up to a second.
    #[arg(long)]
    wild_clocks: bool,
    /// How long calls are placed, in simulated milliseconds.
    #[arg(long, default_value_t = 15_000)]
    work_ms: u64,
    /// Print the event trace.
    #[arg(long)]
    trace: bool,
    /// Inject a known bug that the run must detect.
    #[arg(long)]
    mutant: Option<Mutant>,
    /// Print the nodes' logs to standard error, with this level or `RUST_LOG` filter.
    #[arg(long)]
    log: Option<String>,
}

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    anyhow::ensure!(
        os::in_place(),
        "runs would not be reproducible: this binary was linked without the clock and random source from src/os.rs"
    );
    if args.seeds.is_none() && args.seconds.is_none() { one(args) } else { many(&args) }
}

/// Set by the panic hook, because a panic in a node's task ends only that task.
static PANICKED: AtomicBool = AtomicBool::new(false);

fn one(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(filter) = &args.log {
        let filter = tracing_subscriber::EnvFilter::try_new(filter)?;
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANICKED.store(true, Ordering::SeqCst);
        report(info);
    }));
    let plan = Plan {
        seed: args.seed,
        nodes: args.nodes,
        faults: !args.calm && args.scenario.is_none() && args.sites.is_none(),
        scenario: args.scenario,
        sites: args.sites,
        media: args.media,
        work_ms: args.work_ms,
        trace: args.trace,
        wild_clocks: args.wild_clocks,
        mutant: args.mutant,
    };
    let began = os::real_time();
    // Use a new thread, because this one may already have cached unseeded randomness.
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let run = thread.spawn(move || run::run(&plan)).context("a thread")?.join();
    let mut outcome = run.map_err(|_| anyhow::anyhow!("the simulation itself panicked"))??;
    if PANICKED.load(Ordering::SeqCst) {
        outcome.violations.push("panic: a node's task panicked (see above)".to_owned());
    }
    let took = os::real_time().saturating_sub(began);
    println!("seed {}: {outcome}; took {:.1} s", args.seed, took.as_secs_f64());
    if outcome.violations.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    for planned in &outcome.planned {
        println!("  planned: {planned}");
    }
    for incident in &outcome.incidents {
        println!("  {incident:?}");
    }
    for violation in outcome.violations.iter().take(SHOWN) {
        println!("  VIOLATION: {violation}");
    }
    let replay = options(&args, args.seed, args.sites).join(" ");
    println!("  {} violations; replay with: cargo sim {replay} --trace", outcome.violations.len());
    Ok(ExitCode::FAILURE)
}

/// Returns the command-line options of a single run.
fn options(args: &Args, seed: u64, sites: Option<SiteFault>) -> Vec<String> {
    fn name(value: Option<impl ValueEnum>) -> Option<String> {
        Some(value?.to_possible_value()?.get_name().to_owned())
    }
    let values = [
        ("--seed", Some(seed.to_string())),
        ("--nodes", args.nodes.map(|nodes| nodes.to_string())),
        ("--work-ms", sites.is_none().then(|| args.work_ms.to_string())),
        ("--mutant", name(args.mutant)),
        ("--scenario", name(args.scenario)),
        ("--sites", name(sites)),
        ("--media", name(args.media)),
    ];
    let values = values.into_iter().filter_map(|(option, value)| Some([option.to_owned(), value?]));
    let flags = [args.calm.then_some("--calm"), args.wild_clocks.then_some("--wild-clocks")];
    values.flatten().chain(flags.into_iter().flatten().map(str::to_owned)).collect()
}

/// Runs a batch of seeds in parallel child processes.
fn many(args: &Args) -> anyhow::Result<ExitCode> {
    let began = os::real_time();
    let limit = args.seconds.map(Duration::from_secs);
    let next = Mutex::new(args.seed);
    let counts = Mutex::new((0_u64, Vec::new()));
    let binary = std::env::current_exe()?;
    let work = || -> anyhow::Result<()> {
        loop {
            let seed = {
                let mut next = next.lock();
                let over =
                    limit.is_some_and(|limit| os::real_time().saturating_sub(began) >= limit);
                let all = args.seeds.is_some_and(|seeds| *next >= args.seed + seeds);
                if over || all {
                    return Ok(());
                }
                let seed = *next;
                *next += 1;
                seed
            };
            let again = args.also_sites.then_some(Some(SiteFault::Any));
            for sites in std::iter::once(args.sites).chain(again) {
                let mut command = Command::new(&binary);
                command.args(options(args, seed, sites)).stdin(Stdio::null());
                let output = command.output().context("a run")?;
                let mut counts = counts.lock();
                counts.0 += 1;
                print!("{}", String::from_utf8_lossy(&output.stdout));
                if !output.status.success() {
                    eprint!("{}", String::from_utf8_lossy(&output.stderr));
                    counts.1.push(seed);
                }
            }
        }
    };
    std::thread::scope(|scope| -> anyhow::Result<()> {
        let workers: Vec<_> = (0..args.jobs.max(1)).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            worker.join().map_err(|_| anyhow::anyhow!("a worker panicked"))??;
        }
        Ok(())
    })?;
    let (runs, failed) = counts.into_inner();
    let took = os::real_time().saturating_sub(began).as_secs();
    println!("sim: {runs} seeds in {took} s, {} failed {failed:?}; {NOT_CHECKED}", failed.len());
    Ok(if runs > 0 && failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The maximum number of violations printed.
const SHOWN: usize = 20;

/// The stack size of the simulation thread, which polls the whole cluster.
const STACK_BYTES: usize = 64 << 20;
