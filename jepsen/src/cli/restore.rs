//! `jepsen restore`.

use std::path::PathBuf;

use jepsen::world::Place;
use jepsen::{checker, runner};

use super::run::{block_on, keep, out_folder};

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

pub(super) fn carry_out(args: &RestoreArgs) -> anyhow::Result<bool> {
    let place = Place::choose(jepsen::world::NODES, true);
    let mut say = |line: &str| println!("jepsen: {line}");
    let history = block_on(runner::run_restore(place, args.restores, args.seed, &mut say))?;
    let folder = args.out.clone().unwrap_or_else(out_folder);
    let opinions = keep(&folder, &format!("restore-{}", args.seed), &history)?;
    Ok(checker::passed(&opinions))
}
