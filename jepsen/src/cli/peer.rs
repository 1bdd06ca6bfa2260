//! `jepsen peer`.

use std::path::PathBuf;

use jepsen::runner;
use jepsen::world::Place;

use super::run::{block_on, keep, out_folder};

#[derive(Debug, clap::Args)]
pub(super) struct PeerArgs {
    /// Number of times to kill a node.
    #[arg(long, default_value_t = 6)]
    kills: u64,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory for the history and reports [default: target/jepsen].
    #[arg(long)]
    out: Option<PathBuf>,
}

pub(super) fn carry_out(args: &PeerArgs) -> anyhow::Result<bool> {
    let place = Place::choose(jepsen::world::NODES, false);
    if let Place::Lan(lan) = &place {
        lan.enter("client")?;
    }
    let mut say = |line: &str| println!("jepsen: {line}");
    let outcome = block_on(runner::run_peer(place, args.kills, args.seed, &mut say));
    match outcome {
        Ok(history) => {
            let folder = args.out.clone().unwrap_or_else(out_folder);
            keep(&folder, &format!("kamailio-{}", args.seed), &history)?;
            // Calls that Kamailio loses do not fail this command.
            Ok(true)
        }
        Err(error) if error.is::<runner::PeerMissing>() => {
            println!("jepsen: SKIPPED: comparison with Kamailio: {error}");
            Ok(true)
        }
        Err(error) => Err(error),
    }
}
