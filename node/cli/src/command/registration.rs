//! `holdline registration list`, `show` and `remove`.

use std::process::ExitCode;

use holdline_api::{BindingView, RegistrationView};

use super::paged;
use crate::args::{ClusterTarget, OutputFormat, PageArgs, RegistrationCommand};
use crate::client::{AdminClient, encoded};
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &RegistrationCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match command {
        RegistrationCommand::List(page) => list(target, page, output)?,
        RegistrationCommand::Show { aor } => show(target, aor, output)?,
        RegistrationCommand::Remove { aor, key } => remove(target, aor, key.as_ref(), output)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn path(aor: &str) -> String {
    format!("/v1/registrations/{}", encoded(aor))
}

fn list(target: &ClusterTarget, page: &PageArgs, output: &mut Console) -> Result<(), CliError> {
    let query = page.query();
    let rows = |registration: &RegistrationView| {
        registration.bindings.iter().map(|binding| row(registration, binding)).collect()
    };
    let header = ["USER", "CONTACT", "SOURCE", "EXPIRES"];
    paged::print(target, ("/v1/registrations", &query), (&header, &[]), rows, output)
}

fn row(registration: &RegistrationView, binding: &BindingView) -> Vec<String> {
    let from = format!("{} {}", binding.transport, binding.peer);
    vec![registration.aor.clone(), binding.contact.clone(), from, human::time(&binding.expires_at)]
}

fn show(target: &ClusterTarget, aor: &str, output: &mut Console) -> Result<(), CliError> {
    let response = AdminClient::new(target)?.get(&path(aor), &[])?;
    if target.output == OutputFormat::Json {
        return Ok(output.line(&response.body)?);
    }
    let registration: RegistrationView = response.read()?;
    if registration.bindings.is_empty() {
        output.line(&format!("user {} is not registered", registration.aor))?;
    }
    for binding in &registration.bindings {
        for (name, value) in [
            ("contact", binding.contact.clone()),
            ("key", binding.key.clone()),
            ("source", format!("{} {} to {}", binding.transport, binding.peer, binding.local)),
            ("path", human::dash(Some(binding.path.join(", ")).filter(|path| !path.is_empty()))),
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

fn remove(
    target: &ClusterTarget,
    aor: &str,
    key: Option<&String>,
    output: &mut Console,
) -> Result<(), CliError> {
    let key = key.map_or(String::new(), |key| format!("?key={}", encoded(key)));
    AdminClient::new(target)?.delete(&format!("{}{key}", path(aor)))?;
    if target.output == OutputFormat::Table {
        output.line(&format!("removed registrations of {aor}; its devices can register again"))?;
    }
    Ok(())
}
