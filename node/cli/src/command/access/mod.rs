//! Access control and auditing: `holdline login`, `logout`, `context`, `whoami`, `token` and
//! `audit`.

mod audit;
mod login;
mod syslog;
mod token;
mod verify;

use std::process::ExitCode;

use holdline_api::IdentityView;

pub(crate) use verify::ChainError;

use crate::args::access::AccessCommand;
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &AccessCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match command {
        AccessCommand::Login { name } => login::login(target, name, output)?,
        AccessCommand::Logout { name } => {
            login::logout(name.as_ref().or(target.trust.context.as_ref()), output)?
        }
        AccessCommand::Context(command) => login::context(target, command, output)?,
        AccessCommand::Token(command) => token::run(target, command, output)?,
        AccessCommand::Audit(command) => audit::run(target, command, output)?,
        AccessCommand::Whoami => {
            let response = AdminClient::new(target)?.get(WHOAMI, &[])?;
            match target.output {
                OutputFormat::Json => output.line(&response.body)?,
                OutputFormat::Table => output.line(&describe(&response.read()?))?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(identity: &IdentityView) -> String {
    let tenant = identity
        .tenant
        .as_ref()
        .map_or_else(|| "all tenants".to_owned(), |it| format!("tenant {it}"));
    let until = identity.expires_at.as_ref().map(|at| format!(", expires {}", human::time(at)));
    format!(
        "{}: {} for {tenant}{}",
        identity.name,
        identity.role.as_str(),
        until.unwrap_or_default()
    )
}

const WHOAMI: &str = "/v1/whoami";
