//! `holdline trunk list`, `show`, `disable` and `enable`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{DisableQuery, TrunkChangedView, TrunkDetailView, TrunkServerView, TrunkView};
use holdline_model::TrunkDirection;

use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum TrunkCommand {
    /// List trunks with their state: up, down, recovering or disabled
    List,
    /// Show a trunk's state, resolved addresses and configuration
    Show {
        /// Trunk name
        name: String,
    },
    /// Stop new calls from and to a trunk
    ///
    /// Active calls, and emergency calls from the trunk, are not affected. The trunk stays disabled
    /// on all nodes, also after a restart, until it is enabled.
    Disable {
        /// Trunk name
        name: String,
        /// Stop only the calls from the trunk (inbound) or to it (outbound)
        #[arg(long, value_name = "DIRECTION", default_value = "both")]
        #[arg(value_parser = human::one_of::<TrunkDirection>(["both", "inbound", "outbound"]))]
        direction: TrunkDirection,
    },
    /// Accept and route the calls of a disabled trunk again
    Enable {
        /// Trunk name
        name: String,
    },
    #[command(flatten)]
    Change(ResourceCommand),
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &TrunkCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        TrunkCommand::List => list(target, output)?,
        TrunkCommand::Show { name } => show(target, name, output)?,
        TrunkCommand::Disable { name, direction } => set(target, name, Some(*direction), output)?,
        TrunkCommand::Enable { name } => set(target, name, None, output)?,
        TrunkCommand::Change(change) => {
            return resource::change(target, resource::TRUNKS, change, output);
        }
    }
    Ok(())
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_trunks(), output)? else { return Ok(()) };
    let mut header = vec!["NAME", "ADDRESS", "STATE", "PROBE", "PROBED BY", "LATENCY", "CALLS"];
    let mut rows: Vec<_> = page.items.iter().map(row).collect();
    if page.items.iter().any(|trunk| !trunk.registrations.is_empty()) {
        header.push("REGISTRATION");
        for (row, trunk) in rows.iter_mut().zip(&page.items) {
            let states: Vec<_> = trunk.registrations.iter().map(|it| it.summary()).collect();
            row.push(human::dash(Some(states.join(", ")).filter(|it| !it.is_empty())));
        }
    }
    output.table(&header, &[4, 5, 6], rows)?;
    for trunk in &page.items {
        if let Some(cause) = trunk.registrations.iter().find_map(|it| it.failure.as_ref()) {
            output.line(&format!("trunk {} cannot register: {cause}", trunk.name))?;
        }
        if let Some(cause) = &trunk.unusable_cause {
            output.line(&format!("trunk {} is unusable on this node: {cause}", trunk.name))?;
        }
    }
    Ok(())
}

fn row(trunk: &TrunkView) -> Vec<String> {
    vec![
        trunk.name.clone(),
        trunk.address.clone(),
        state(trunk),
        human::dash(trunk.probed.then_some(&trunk.reachability)),
        human::dash(trunk.prober),
        human::dash(trunk.latency_ms.map(|ms| format!("{ms} ms"))),
        trunk.calls.to_string(),
    ]
}

/// Returns the state, with the direction if only one is disabled.
fn state(trunk: &TrunkView) -> String {
    match trunk.disabled.as_deref() {
        Some("inbound") => format!("{} (inbound disabled)", trunk.state),
        Some("outbound") => format!("{} (outbound only)", trunk.state),
        _ => trunk.state.clone(),
    }
}

fn show(target: &ClusterTarget, name: &str, output: &mut Console) -> Result<(), CliError> {
    let Some(TrunkDetailView { trunk, config }) = target.fetch(api::get_trunk(name), output)?
    else {
        return Ok(());
    };
    let until = trunk
        .down_until
        .as_deref()
        .map(|at| format!(" until {}, then recovering", human::time(at)));
    let since = trunk.disabled_since.as_deref().map(|at| format!(" since {}", human::time(at)));
    let probes = match (trunk.probed, trunk.prober) {
        (true, Some(node)) => format!("{}, probed by node {node}", trunk.reachability),
        (true, None) => format!("{}, currently not probed by any node", trunk.reachability),
        (false, _) => "not probed".to_owned(),
    };
    let state = state(&trunk);
    let cause = trunk.unusable_cause.map(|cause| format!(" on this node: {cause}"));
    let state = state + &until.or(since).or(cause).unwrap_or_default();
    for (label, value) in [
        ("trunk", trunk.name),
        ("address", trunk.address),
        ("tenant", trunk.tenant),
        ("state", state),
        ("probe", probes),
        ("latency", human::dash(trunk.latency_ms.map(|ms| format!("{ms} ms")))),
        ("calls", trunk.calls.to_string()),
    ] {
        output.line(&format!("{label:<10} {value}"))?;
    }
    for it in &trunk.registrations {
        let details = [
            it.local.as_ref().map(|local| format!(" at {local}")),
            it.expires_at.as_deref().map(|at| format!(", expires {}", human::time(at))),
            it.next_attempt_at.as_deref().map(|at| format!(", next attempt {}", human::time(at))),
            it.failure.as_ref().map(|cause| format!(", last attempt: {cause}")),
        ];
        let details: String = details.into_iter().flatten().collect();
        output.line(&format!("account    {} {}{details}", it.aor, it.summary()))?;
    }
    for TrunkServerView { server, transport, addresses, priority, weight } in trunk.resolves_to {
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let addresses = addresses.join(", ");
        output.line(&format!(
            "server     {transport} {addresses} ({server}, priority {priority}, weight {weight})"
        ))?;
    }
    if let Some(why) = trunk.lookup_error {
        output.line(&format!("server     DNS lookup failed: {why}"))?;
    }
    if !config.is_empty() {
        output.line("")?;
    }
    Ok(resource::show(&config, output)?)
}

fn set(
    target: &ClusterTarget,
    name: &str,
    disabled: Option<TrunkDirection>,
    output: &mut Console,
) -> Result<(), CliError> {
    let request = match disabled {
        None => api::enable_trunk(name),
        Some(direction) => api::disable_trunk(name).query(&DisableQuery { direction }),
    };
    let Some(TrunkChangedView { nodes_behind, .. }) = target.fetch(request, output)? else {
        return Ok(());
    };
    let effect = disabled.map(|direction| match direction {
        TrunkDirection::Both => "no new calls are routed to it or accepted from it",
        TrunkDirection::Inbound => "no new calls are accepted from it",
        TrunkDirection::Outbound => "no new calls are routed to it",
    });
    let line = match effect {
        None => format!("trunk {name} enabled"),
        Some(effect) => format!("trunk {name} disabled: {effect}; active calls are not affected"),
    };
    output.line(&line)?;
    for node in nodes_behind {
        output.error(&format!(
            "warning: node {node} has not confirmed the change; it will apply it when it has caught up"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{TrunkView, row};

    #[test]
    fn probe_column_is_a_dash_for_a_trunk_that_is_not_probed() {
        let trunk = TrunkView {
            name: "office".to_owned(),
            tenant: "default".to_owned(),
            address: "127.0.0.1:5070".to_owned(),
            resolves_to: Vec::new(),
            lookup_error: None,
            unusable_cause: None,
            state: "up".to_owned(),
            down_until: None,
            disabled: None,
            disabled_since: None,
            probed: false,
            prober: None,
            reachability: "reachable".to_owned(),
            latency_ms: None,
            calls: 0,
            registrations: Vec::new(),
        };
        assert_eq!(row(&trunk), ["office", "127.0.0.1:5070", "up", "-", "-", "-", "0"]);
    }
}
