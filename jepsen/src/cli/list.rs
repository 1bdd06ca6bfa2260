//! `jepsen list`.

use std::fmt::Write as _;
use std::io::Write as _;

use clap::ValueEnum as _;
use jepsen::runner::Workload;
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
    for value in Workload::value_variants().iter().filter_map(Workload::to_possible_value) {
        let about = value.get_help().map(ToString::to_string).unwrap_or_default();
        writeln!(out, "  {:22} {about}", value.get_name())?;
    }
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
    for checker in checker::ALL.iter().chain(&checker::sites::CHECKERS).chain([&checker::FLAT]) {
        writeln!(out, "  {:22} {}", checker.name, checker.about)?;
    }
    writeln!(out, "\nNot covered by this harness")?;
    for (what, why) in fault::NOT_COVERED {
        writeln!(out, "  {what}: {why}")?;
    }
    Ok(())
}
