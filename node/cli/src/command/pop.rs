//! `holdline pop list`: the PoPs and the round-trip times between them.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::PopView;

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum PopCommand {
    /// List PoPs and the round-trip times between nodes
    List,
}

pub(crate) fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(view) = target.fetch(api::list_pops(), output)? else { return Ok(()) };
    for warning in &view.warnings {
        output.line(warning)?;
    }
    let header = ["POP", "NODES", "UP", "VOTERS", "WITNESSES", "LEADER", "RTT"];
    output.table(&header, &[2, 3, 4], view.pops.iter().map(row).collect())?;
    output.line("")?;
    let trips = view
        .round_trips
        .iter()
        .map(|it| vec![it.from.to_string(), it.to.to_string(), millis(it.round_trip_us)]);
    output.table(&["FROM", "TO", "RTT"], &[0, 1, 2], trips.collect())?;
    output.line("")?;
    let fit = view.max_round_trip_ms;
    output.line(&format!(
        "This node's election and lease timeouts allow round-trip times of up to {fit} ms."
    ))?;
    Ok(())
}

fn row(pop: &PopView) -> Vec<String> {
    let nodes: Vec<_> = pop.nodes.iter().map(ToString::to_string).collect();
    let trips: Vec<_> =
        pop.round_trips_us.iter().map(|(to, us)| format!("{to} {}", millis(*us))).collect();
    vec![
        pop.pop.clone(),
        nodes.join(","),
        pop.alive.to_string(),
        pop.voters.to_string(),
        pop.witnesses.to_string(),
        if pop.has_leader { "yes" } else { "no" }.to_owned(),
        if trips.is_empty() { "-".to_owned() } else { trips.join(", ") },
    ]
}

/// Formats microseconds as milliseconds with two decimals.
pub(super) fn millis(micros: u64) -> String {
    format!("{}.{:02} ms", micros / 1_000, micros % 1_000 / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_shown_in_milliseconds() {
        assert_eq!(millis(0), "0.00 ms");
        assert_eq!(millis(87), "0.08 ms");
        assert_eq!(millis(12_345), "12.34 ms");
    }
}
