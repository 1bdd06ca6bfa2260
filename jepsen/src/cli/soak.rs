//! `jepsen soak`.

use std::path::PathBuf;

use jepsen::checker::{self, CheckResult};
use jepsen::history::{self, History};
use jepsen::report;
use jepsen::runner::{self, SoakRequest};

use super::run::{block_on, check_and_save, enter_network, out_dir};

#[derive(Debug, clap::Args)]
pub(super) struct SoakArgs {
    /// Time under load. The pauses between rounds come on top. The check for leaks needs about 40.
    #[arg(long, default_value_t = 120.0)]
    minutes: f64,
    /// Background call rate, in CPS.
    #[arg(long, default_value_t = runner::SOAK_RATE)]
    rate: u64,
    /// Random seed. The same seed gives the same fault schedule.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Use loopback addresses even if network namespaces are available.
    #[arg(long)]
    loopback: bool,
    /// Directory for the samples, and the histories of failed rounds [default: target/jepsen].
    #[arg(long)]
    out: Option<PathBuf>,
}

pub(super) fn execute(args: SoakArgs) -> anyhow::Result<bool> {
    let SoakArgs { minutes, rate, seed, loopback, out } = args;
    let network = enter_network(loopback)?;
    let dir = out.unwrap_or_else(out_dir);
    std::fs::create_dir_all(&dir)?;
    println!("jepsen: soak of {minutes} minutes at {rate} CPS, seed {seed}");
    let mut progress = |line: &str| println!("jepsen: {line}");
    let show = |round: u64, history: &History, results: &[CheckResult]| {
        println!("jepsen: results of round {round}:");
        if checker::passed(results) {
            print!("{}", report::text(history, results));
            return Ok(());
        }
        check_and_save(&dir, &format!("soak-{seed}-round-{round}"), history).map(drop)
    };
    let request = SoakRequest { minutes, rate, seed };
    let soak = block_on(runner::run_soak(network, request, &mut progress, show))?;
    history::write(&dir.join(format!("soak-{seed}.jsonl")), &soak.usage)?;
    let flat = [checker::FLAT.check(&soak.usage)];
    print!("{}", report::text(&soak.usage, &flat));
    let has_passed = soak.failed.is_empty() && checker::passed(&flat);
    println!(
        "soak {}: {} calls in {} minutes under load, {} harmed; failed rounds: {:?}",
        if has_passed { "PASSED" } else { "FAILED" },
        soak.calls,
        soak.loaded.as_secs() / 60,
        soak.harmed,
        soak.failed,
    );
    Ok(has_passed)
}
