//! `holdline pop`: the PoPs, the round-trip times between them, and their drains.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::PopLossView;

use super::{drain, pop_dns};
use crate::error::CliError;
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum PopCommand {
    /// List PoPs and the round-trip times between nodes
    List,
    /// Print the DNS records that let peers fail over between PoPs
    ///
    /// Prints NAPTR, SRV, A and AAAA records in zone file format. DOMAIN lists all PoPs as equals,
    /// and POP.DOMAIN prefers one PoP.
    Dns(pop_dns::DnsArgs),
    /// Move the slots and calls of all nodes in a PoP to other PoPs
    ///
    /// With --wait, waits until the nodes can be stopped.
    Drain {
        /// PoP name
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Return the nodes of a drained PoP to service
    ///
    /// With --wait, waits until they own their slots again.
    Undrain {
        /// PoP name
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &PopCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        PopCommand::List => list(target, output),
        PopCommand::Dns(args) => pop_dns::run(target, args, output),
        PopCommand::Drain { name, wait } => {
            drain::run(target, &nodes_in(target, name)?, true, *wait, output)
        }
        PopCommand::Undrain { name, wait } => {
            drain::run(target, &nodes_in(target, name)?, false, *wait, output)
        }
    }
}

fn nodes_in(target: &ClusterTarget, name: &str) -> Result<Vec<u64>, CliError> {
    let pops = target.client()?.fetch(api::list_pops())?.pops;
    let pop = pops.into_iter().find(|pop| pop.pop.as_str() == name);
    pop.map(|pop| pop.nodes).ok_or_else(|| CliError::UnknownPop(name.to_owned()))
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(view) = target.fetch(api::list_pops(), output)? else { return Ok(()) };
    for warning in &view.warnings {
        output.line(warning)?;
    }
    output.table(&view.pops)?;
    output.line("")?;
    output.table(&view.round_trips)?;
    output.line("")?;
    let fit = view.max_round_trip_ms;
    output.line(&format!(
        "This node's election and lease timeouts allow round-trip times of up to {fit} ms."
    ))?;
    Ok(())
}

/// Prints what the loss of each PoP would do, followed by each distinct note.
pub(super) fn show_losses(losses: &[PopLossView], output: &mut Console) -> Result<(), CliError> {
    if losses.is_empty() {
        return Ok(());
    }
    output.line("If a PoP is lost now:")?;
    let width = losses.iter().map(|loss| loss.pop.len()).max().unwrap_or(0);
    for loss in losses {
        output.line(&format!("  {:width$}  {}", loss.pop.as_str(), loss.summary))?;
    }
    for note in PopLossView::notes_of(losses) {
        output.line(note)?;
    }
    Ok(())
}
