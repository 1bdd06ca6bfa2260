//! `holdline ban add`, `list` and `remove`.

use std::process::ExitCode;

use holdline_api::{BanView, PageView};

use crate::args::{BanCommand, ClusterTarget, OutputFormat};
use crate::client::{AdminClient, encoded};
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &BanCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    match command {
        BanCommand::List => list(&client, target, output)?,
        BanCommand::Add { cidr, duration_s, all } => {
            let scope = if *all { "all" } else { "new" };
            let path = format!("/v1/bans/{}?duration_s={duration_s}&scope={scope}", encoded(cidr));
            let response = client.post(&path)?;
            if target.output == OutputFormat::Json {
                output.line(&response.body)?;
            } else {
                let ban: BanView = response.read()?;
                output.line(&format!(
                    "{} is banned until {} UTC; active calls {}",
                    ban.cidr,
                    human::time(&ban.until),
                    if *all { "are blocked too" } else { "are not affected" }
                ))?;
            }
        }
        BanCommand::Remove { cidr } => {
            client.delete(&format!("/v1/bans/{}", encoded(cidr)))?;
            if target.output == OutputFormat::Table {
                output.line(&format!("ban of {cidr} lifted"))?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn list(
    client: &AdminClient,
    target: &ClusterTarget,
    output: &mut Console,
) -> Result<(), CliError> {
    let response = client.get("/v1/bans", &[])?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(());
    }
    let page: PageView<BanView> = response.read()?;
    let row = |ban: &BanView| {
        vec![
            ban.cidr.clone(),
            human::time(&ban.until),
            ban.reason.clone(),
            ban.scope.clone(),
            ban.node.to_string(),
        ]
    };
    let header = ["ADDRESS", "UNTIL", "REASON", "SCOPE", "NODE"];
    output.table(&header, &[4], page.items.iter().map(row).collect())?;
    Ok(())
}
