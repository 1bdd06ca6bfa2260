//! `jepsen list`.

use std::fmt::Write as _;
use std::io::Write as _;

use jepsen::world::Network;
use jepsen::{checker, fault, workload};

#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// List what is available on loopback addresses, as when running without root.
    #[arg(long)]
    loopback: bool,
}

pub(super) fn execute(args: &ListArgs) -> anyhow::Result<bool> {
    let network = Network::choose(jepsen::world::NODES, args.loopback);
    let mut text = String::new();
    write(&mut text, &network)?;
    // A closed pipe (`jepsen list | head`) is not an error.
    let _read_enough = std::io::stdout().write_all(text.as_bytes());
    Ok(true)
}

fn write(out: &mut String, network: &Network) -> std::fmt::Result {
    match network {
        Network::Lan(_) => writeln!(out, "Network: one namespace per node\n")?,
        Network::Loopback { why } => writeln!(out, "Network: loopback addresses ({why})\n")?,
    }
    writeln!(out, "Workloads (--workload NAME)")?;
    writeln!(out, "  {:22} calls in every phase, and a CDR consumer", "calls")?;
    writeln!(
        out,
        "  {:22} calls, and concurrent writes and reads of each node's drain flag",
        "admin"
    )?;
    writeln!(out, "  {:22} calls, and concurrent configuration changes", "configuration")?;
    writeln!(out, "  {:22} calls, and a rate-limited class under overload", "limits")?;
    writeln!(out, "  {:22} calls, and a prepaid tenant that runs out of money", "balance")?;
    writeln!(out, "  {:22} calls, and alarms delivered to a webhook", "alarms")?;
    writeln!(out, "  {:22} calls, and CDRs pushed to PostgreSQL, S3 and a webhook", "sinks")?;
    writeln!(out, "  {:22} calls whose media is relayed", "media")?;
    let phases: Vec<&str> = workload::Kind::PHASES.iter().map(|kind| kind.phase).collect();
    writeln!(out, "\nCall phases that every fault hits: {}", phases.join(", "))?;
    writeln!(out, "(and admin writes, with --workload admin)\n")?;
    writeln!(out, "Faults (--fault NAME[,NAME...]; all: each fault in turn; mix: random faults)")?;
    for spec in fault::all() {
        match spec.available(network.word()) {
            Ok(()) => writeln!(out, "  {:22} {}", spec.name, spec.about)?,
            Err(why) => writeln!(out, "  {:22} SKIPPED: {why}", spec.name)?,
        }
    }
    writeln!(
        out,
        "\nFaults between sites (jepsen sites --fault NAME[,NAME...]; all: each in turn)"
    )?;
    for spec in fault::site::SPECS {
        writeln!(out, "  {:22} {}", spec.name, spec.about)?;
    }
    writeln!(out, "\nCheckers")?;
    for checker in checker::ALL.iter().chain(&checker::sites::CHECKERS) {
        writeln!(out, "  {:22} {}", checker.name, checker.about)?;
    }
    writeln!(out, "\nNot covered by this harness")?;
    for (what, why) in fault::NOT_COVERED {
        writeln!(out, "  {what}: {why}")?;
    }
    Ok(())
}
