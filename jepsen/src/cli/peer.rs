//! `jepsen peer`.

use std::path::PathBuf;

use jepsen::runner;
use jepsen::world::Network;

use super::run::{block_on, check_and_save, out_dir};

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

pub(super) fn execute(args: &PeerArgs) -> anyhow::Result<bool> {
    let network = Network::choose(jepsen::world::NODES, false);
    if let Network::Lan(lan) = &network {
        lan.enter("client")?;
    }
    let mut progress = |line: &str| println!("jepsen: {line}");
    let outcome = block_on(runner::run_peer(network, args.kills, args.seed, &mut progress));
    match outcome {
        Ok(history) => {
            let dir = args.out.clone().unwrap_or_else(out_dir);
            check_and_save(&dir, &format!("kamailio-{}", args.seed), &history)?;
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
