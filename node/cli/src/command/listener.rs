//! `holdline listener list`: the SIP listeners and their owners.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::ListenerView;

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum ListenerCommand {
    /// List SIP listeners and the node that currently owns each
    List,
}

pub(crate) fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_listeners(), output)? else { return Ok(()) };
    let row = |listener: &ListenerView| {
        let advertised = listener.advertised.map(|address| format!(" (advertised as {address})"));
        let name = listener.contact_host.as_ref().map(|host| format!(" (Contact {host})"));
        let aliases: String = advertised.into_iter().chain(name).collect();
        vec![
            format!("{}{aliases}", listener.address),
            listener.transport.clone(),
            listener.preferred_owner.to_string(),
            human::dash(listener.owner),
            if listener.open_here { "yes" } else { "no" }.to_owned(),
            human::dash(listener.connections),
        ]
    };
    let header = ["ADDRESS", "TRANSPORT", "PREFERRED", "OWNER", "BOUND HERE", "CONNECTIONS"];
    output.table(&header, &[2, 3, 5], page.items.iter().map(row).collect())?;
    Ok(())
}
