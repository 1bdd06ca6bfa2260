//! Access control and auditing: `holdline login`, `logout`, `context`, `whoami`, `token` and
//! `audit`.

mod audit;
mod login;
mod syslog;
mod token;
mod verify;

use std::process::ExitCode;

use holdline_admin::view::IdentityView;

pub(crate) use verify::ChainFault;

use crate::args::access::AccessArgs;
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &AccessArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match command {
        AccessArgs::Login { name } => login::login(target, name, output)?,
        AccessArgs::Logout { name } => {
            login::logout(name.as_ref().or(target.trust.context.as_ref()), output)?
        }
        AccessArgs::Context(command) => login::context(target, command, output)?,
        AccessArgs::Token(command) => token::run(target, command, output)?,
        AccessArgs::Audit(command) => audit::run(target, command, output)?,
        AccessArgs::Whoami => {
            let answer = AdminClient::new(target)?.get(WHOAMI, &[])?;
            match target.output {
                OutputFormat::Json => output.line(&answer.body)?,
                OutputFormat::Table => output.line(&described(&answer.read()?))?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn described(who: &IdentityView) -> String {
    let tenant =
        who.tenant.as_ref().map_or_else(|| "all tenants".to_owned(), |it| format!("tenant {it}"));
    let until = who.expires_at.as_ref().map(|at| format!(", expires {}", human::time(at)));
    format!("{}: {} for {tenant}{}", who.name, who.role.as_str(), until.unwrap_or_default())
}

const WHOAMI: &str = "/v1/whoami";
