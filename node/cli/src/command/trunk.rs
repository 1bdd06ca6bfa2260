//! `holdline trunk list`, `show`, `disable` and `enable`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    Cell, DisableQuery, Grid, TrunkChangedView, TrunkDetailView, TrunkDirection, TrunkQuery,
    TrunkRole, TrunkState,
};

use super::options::PageArgs;
use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum TrunkCommand {
    /// List trunks with their state: up, down, recovering or disabled
    List {
        /// Only trunks with this text in their name or address, or with this IP address as a source
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Only the customer trunks of this tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// Only carriers, or only customers
        #[arg(long, value_parser = human::one_of::<TrunkRole>(["carrier", "customer"]))]
        role: Option<TrunkRole>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show a trunk's state, resolved addresses and configuration
    Show {
        /// Trunk name
        name: String,
    },
    /// Stop new calls from and to a trunk
    ///
    /// Active calls, and emergency calls from the trunk, are not affected. The trunk stays disabled
    /// on all nodes, also after a restart, until it is enabled. Disabling the last trunk for emergency
    /// calls needs confirmation.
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
        TrunkCommand::List { search, tenant, role, page } => {
            let query = TrunkQuery {
                search: search.clone(),
                tenant: tenant.clone(),
                role: *role,
                stored_in: None,
                limit: Some(page.limit),
                cursor: page.cursor.clone(),
            };
            list(target, &query, output)
        }
        TrunkCommand::Show { name } => show(target, name, output),
        TrunkCommand::Disable { name, direction } => set(target, name, Some(*direction), output),
        TrunkCommand::Enable { name } => set(target, name, None, output),
        TrunkCommand::Change(change) => resource::change(target, resource::TRUNKS, change, output),
    }
}

fn list(target: &ClusterTarget, query: &TrunkQuery, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_trunks(query), output)? else { return Ok(()) };
    let mut grid = Grid::new(&page.items).without_empty(&["Registration"]);
    let state = grid.position("State");
    for (row, trunk) in grid.rows.iter_mut().zip(&page.items) {
        if trunk.state == TrunkState::Up
            && !trunk.probed
            && let Some(Cell::State(_, words)) = row.get_mut(state)
        {
            words.push_str(" (not monitored)");
        }
    }
    output.grid(&grid)?;
    for trunk in &page.items {
        let mut registrations = trunk.registrations.iter();
        if let Some(cause) = registrations.find_map(|registration| registration.failure.as_ref()) {
            output.line(&format!("trunk {} cannot register: {cause}", trunk.name))?;
        }
        if let Some(cause) = &trunk.unusable_cause {
            output.line(&format!("trunk {} is unusable on this node: {cause}", trunk.name))?;
        }
    }
    Ok(output.next_page(page.next.as_deref())?)
}

fn show(target: &ClusterTarget, name: &str, output: &mut Console) -> Result<(), CliError> {
    let Some(TrunkDetailView { trunk, config, .. }) = target.fetch(api::get_trunk(name), output)?
    else {
        return Ok(());
    };
    let optional = ["Down until", "Disabled since", "DNS error", "Unusable here", "Registration"];
    output.pairs(&Grid::wide(&[&trunk]).without_empty(&optional))?;
    let registrations = Grid::new(&trunk.registrations).without_empty(&["PoP", "Failure"]);
    for grid in [registrations, Grid::new(&trunk.resolves_to)] {
        if !grid.rows.is_empty() {
            output.line("")?;
            output.grid(&grid)?;
        }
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
    let request = |yes| match disabled {
        None => api::enable_trunk(name),
        Some(direction) => api::disable_trunk(name, &DisableQuery { direction, yes }),
    };
    let Some(TrunkChangedView { nodes_behind, .. }) = target.fetch_confirmed(request, output)?
    else {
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
