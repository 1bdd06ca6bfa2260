//! `holdline listener list`: the SIP listeners and their owners.

use std::process::ExitCode;

use holdline_api::{ListenerView, PageView};

use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn list(target: &ClusterTarget, output: &mut Console) -> Result<ExitCode, CliError> {
    let response = AdminClient::new(target)?.get("/v1/listeners", &[])?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let page: PageView<ListenerView> = response.read()?;
    let row = |listener: &ListenerView| {
        let advertised = listener.advertised.map(|address| format!(" (advertised as {address})"));
        vec![
            format!("{}{}", listener.address, advertised.unwrap_or_default()),
            listener.transport.clone(),
            listener.preferred_owner.to_string(),
            human::dash(listener.owner),
            if listener.open_here { "yes" } else { "no" }.to_owned(),
            human::dash(listener.connections),
        ]
    };
    let header = ["ADDRESS", "TRANSPORT", "PREFERRED", "OWNER", "BOUND HERE", "CONNECTIONS"];
    output.table(&header, &[2, 3, 5], page.items.iter().map(row).collect())?;
    Ok(ExitCode::SUCCESS)
}
