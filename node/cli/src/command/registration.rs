//! `holdline registration list`, `show` and `remove`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{BindingQuery, BindingView, RegistrationView};

use super::options::PageArgs;
use super::paged;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RegistrationCommand {
    /// List registered contacts
    List(PageArgs),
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
        RegistrationCommand::List(page) => list(target, page, output)?,
        RegistrationCommand::Show { aor } => show(target, aor, output)?,
        RegistrationCommand::Remove { aor, key } => {
            let request = api::remove_registration(aor, &BindingQuery { key: key.clone() });
            let done = format!("removed registrations of {aor}; its devices can register again");
            target.perform(request, &done, output)?;
        }
    }
    Ok(())
}

fn list(target: &ClusterTarget, page: &PageArgs, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_registrations(&page.query()), output)? else {
        return Ok(());
    };
    let rows = |registration: &RegistrationView| {
        registration.bindings.iter().map(|binding| row(registration, binding)).collect()
    };
    let header = ["USER", "CONTACT", "SOURCE", "EXPIRES"];
    paged::print(&page, (&header, &[]), rows, output)
}

fn row(registration: &RegistrationView, binding: &BindingView) -> Vec<String> {
    let from = format!("{} {}", binding.transport, binding.peer);
    vec![registration.aor.clone(), binding.contact.clone(), from, human::time(&binding.expires_at)]
}

fn show(target: &ClusterTarget, aor: &str, output: &mut Console) -> Result<(), CliError> {
    let Some(registration) = target.fetch(api::show_registration(aor), output)? else {
        return Ok(());
    };
    if registration.bindings.is_empty() {
        output.line(&format!("user {} is not registered", registration.aor))?;
    }
    for binding in &registration.bindings {
        for (name, value) in [
            ("contact", binding.contact.clone()),
            ("key", binding.key.clone()),
            ("source", format!("{} {} to {}", binding.transport, binding.peer, binding.local)),
            ("path", human::dash(Some(binding.path.join(", ")).filter(|path| !path.is_empty()))),
            ("push", human::dash(binding.push_provider.as_ref())),
            ("registered", human::time(&binding.registered_at)),
            (
                "expires",
                format!("{} ({} s granted)", human::time(&binding.expires_at), binding.granted_s),
            ),
        ] {
            output.line(&format!("{name:<10} {value}"))?;
        }
    }
    Ok(())
}
