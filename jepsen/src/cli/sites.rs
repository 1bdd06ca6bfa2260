//! `jepsen sites`, which `make regions` runs.

use std::path::PathBuf;

use anyhow::Context as _;
use holdline_cluster_tests::cluster::SipTransport;
use jepsen::fault::site::SPECS;
use jepsen::runner::{self, SitesRequest};
use jepsen::world::Lan;
use jepsen::{fact, report};

use super::run::{block_on, check_and_save, out_dir, verdict};

#[derive(Debug, clap::Args)]
pub(super) struct SitesArgs {
    /// Faults to inject (comma-separated), each into a new cluster; `all` for each in turn.
    #[arg(long, default_value = "power", value_delimiter = ',')]
    fault: Vec<String>,
    /// Faults to leave out (comma-separated).
    #[arg(long, value_delimiter = ',')]
    except: Vec<String>,
    /// Number of established calls at the targeted site.
    #[arg(long, default_value_t = 100)]
    calls: usize,
    /// Target a follower's site instead of the Raft leader's.
    #[arg(long)]
    follower: bool,
    /// SIP transport of callers and callees.
    #[arg(long, value_enum, default_value = "udp")]
    transport: SipTransport,
    /// Random seed of the user agents.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory for the histories and reports [default: target/jepsen].
    #[arg(long)]
    out: Option<PathBuf>,
}

pub(super) fn execute(args: &SitesArgs) -> anyhow::Result<bool> {
    for name in args.fault.iter().filter(|name| *name != "all").chain(&args.except) {
        anyhow::ensure!(
            SPECS.iter().any(|spec| spec.name == name),
            "unknown fault \"{name}\": run `jepsen list` to see all faults"
        );
    }
    let named = args
        .fault
        .iter()
        .flat_map(|name| SPECS.iter().filter(move |spec| name == "all" || name == spec.name));
    let faults: Vec<_> =
        named.filter(|spec| args.except.iter().all(|not| not != spec.name)).collect();
    anyhow::ensure!(!faults.is_empty(), "--except leaves no fault to run");
    let SitesArgs { calls, follower, transport, seed, .. } = *args;
    let dir = args.out.clone().unwrap_or_else(out_dir);
    let mut passed = true;
    for &fault in faults {
        let request = SitesRequest { fault, calls, follower, transport, seed };
        fault
            .available(fact::SITES)
            .map_err(anyhow::Error::msg)
            .context("cannot inject the fault")?;
        let lan = Lan::sites(request.sites())
            .context("cannot create the sites, which needs root, nftables and iptables")?;
        // Enter the namespace before the runtime's threads are spawned, so that they inherit it.
        lan.enter("client")?;
        let history = block_on(runner::run_sites(lan, request, &mut |line| println!("{line}")))?;
        println!("\n{}", report::sites(&history));
        let name = format!("sites-{}-{}-{seed}", fault.name, transport.param());
        passed &= verdict(&check_and_save(&dir, &name, &history)?)?;
    }
    Ok(passed)
}
