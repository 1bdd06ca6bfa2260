//! `holdline registration show` and `remove`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::BindingQuery;

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RegistrationCommand {
    /// Show a user's registered contacts
    Show {
        /// Address of record: user@domain
        aor: String,
    },
    /// Remove a user's registrations. Its devices can register again
    Remove {
        /// Address of record: user@domain
        aor: String,
        /// Only the binding with this key, as shown by `registration show`
        #[arg(long)]
        key: Option<String>,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &RegistrationCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        RegistrationCommand::Show { aor } => show(target, aor, output),
        RegistrationCommand::Remove { aor, key } => {
            let request = api::remove_registration(aor, &BindingQuery { key: key.clone() });
            let done = format!("removed registrations of {aor}; its devices can register again");
            target.perform(request, &done, output)
        }
    }
}

fn show(target: &ClusterTarget, aor: &str, output: &mut Console) -> Result<(), CliError> {
    let Some(registration) = target.fetch(api::show_registration(aor), output)? else {
        return Ok(());
    };
    if registration.bindings.is_empty() {
        output.line(&format!("user {} is not registered", registration.aor))?;
    }
    Ok(output.details(&registration.bindings)?)
}
