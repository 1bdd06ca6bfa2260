//! `jepsen restore`.

use std::path::PathBuf;

use jepsen::world::Network;
use jepsen::{checker, runner};

use super::run::{block_on, check_and_save, out_dir};

#[derive(Debug, clap::Args)]
pub(super) struct RestoreArgs {
    /// Number of times to destroy all disks and restore.
    #[arg(long, default_value_t = 3)]
    restores: u64,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory for the history and reports [default: target/jepsen].
    #[arg(long)]
    out: Option<PathBuf>,
}

pub(super) fn execute(args: &RestoreArgs) -> anyhow::Result<bool> {
    let network = Network::choose(jepsen::world::NODES, true);
    let mut progress = |line: &str| println!("jepsen: {line}");
    let history = block_on(runner::run_restore(network, args.restores, args.seed, &mut progress))?;
    let dir = args.out.clone().unwrap_or_else(out_dir);
    let results = check_and_save(&dir, &format!("restore-{}", args.seed), &history)?;
    Ok(checker::passed(&results))
}
