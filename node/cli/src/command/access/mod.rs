//! Access control and auditing: `holdline login`, `logout`, `context`, `whoami`, `token` and
//! `audit`.

mod audit;
mod login;
mod syslog;
mod token;
mod verify;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{IdentityView, ToCell as _};

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Log in to a cluster and save the connection as the current context
    ///
    /// Name the cluster with --url. The token is read from a prompt or from standard input, unless
    /// --token-file or --client-cert is given.
    Login {
        /// Context name
        #[arg(default_value = "default")]
        name: String,
    },
    /// Delete a context. Its token stays valid until it is revoked
    Logout {
        /// Context name. Defaults to the current context
        name: Option<String>,
    },
    /// List saved cluster connections (contexts) and switch between them
    #[command(subcommand)]
    Context(login::ContextCommand),
    /// Show the name, role and tenant that you are authenticated as
    Whoami,
    /// Manage API tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// List, export and verify the audit log
    #[command(subcommand)]
    Audit(audit::AuditCommand),
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &AccessCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        AccessCommand::Login { name } => login::login(target, name, output)?,
        AccessCommand::Logout { name } => {
            login::logout(name.as_ref().or(target.trust.context.as_ref()), output)?
        }
        AccessCommand::Context(command) => login::context(target, command, output)?,
        AccessCommand::Token(command) => token::run(target, command, output)?,
        AccessCommand::Audit(command) => audit::run(target, command, output)?,
        AccessCommand::Whoami => {
            if let Some(identity) = target.fetch(api::whoami(), output)? {
                output.line(&describe(&identity))?;
            }
        }
    }
    Ok(())
}

fn describe(identity: &IdentityView) -> String {
    let tenant = identity
        .tenant
        .as_ref()
        .map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"));
    let until = identity.expires_at.as_ref().map(|at| format!(", expires {}", at.to_cell()));
    format!(
        "{}: {} for {tenant}{}",
        identity.name,
        identity.role.as_str(),
        until.unwrap_or_default()
    )
}
