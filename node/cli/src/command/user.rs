//! `holdline user add`, `list`, `show`, `remove` and `import`.
//!
//! A password is read from standard input or a file, or generated locally. It is never an argument,
//! which other users could see in the process list. Only its digest hashes (HA1) are sent to the
//! cluster.

use std::io::Read;
use std::path::Path;
use std::process::ExitCode;

use holdline_api::{MIN_PASSWORD, UserView};
use holdline_model::Aor;
use holdline_sip::digest::ha1;
use serde_json::json;

use super::paged;
use crate::args::{ClusterTarget, OutputFormat, PageArgs, PasswordArgs, UserAddArgs, UserCommand};
use crate::client::{AdminClient, encoded};
use crate::output::Console;
use crate::{CliError, human, require_confirmation};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &UserCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match command {
        UserCommand::Add(args) => add(target, args, output)?,
        UserCommand::List(page) => list(target, page, output)?,
        UserCommand::Show { aor } => show(target, aor, output)?,
        UserCommand::Remove { aor } => {
            require_confirmation(
                target,
                output,
                &format!("Remove user {aor} and its registrations?"),
            )?;
            AdminClient::new(target)?.delete(&path(aor))?;
            if target.output == OutputFormat::Table {
                output.line(&format!("user {aor} and its registrations removed"))?;
            }
        }
        UserCommand::Import { file, replace } => import(target, file, *replace, output)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn path(aor: &str) -> String {
    format!("/v1/users/{}", encoded(aor))
}

fn add(target: &ClusterTarget, args: &UserAddArgs, output: &mut Console) -> Result<(), CliError> {
    let aor = read_aor(&args.aor)?;
    let made = args.password.generate.then(generate).transpose()?;
    let password = match &made {
        Some(made) => made.clone(),
        None => read_password(&args.password)?,
    };
    let user = NewUser {
        password: &password,
        tenant: args.tenant.as_deref(),
        max_bindings: args.max_bindings,
        replace: args.replace,
    };
    let response = user.send(&AdminClient::new(target)?, &aor)?;
    if target.output == OutputFormat::Json && made.is_none() {
        return Ok(output.line(&response)?);
    }
    match made {
        Some(made) => output.line(&made)?,
        None => output.line(&format!("user {aor} saved"))?,
    }
    Ok(())
}

struct NewUser<'a> {
    password: &'a str,
    tenant: Option<&'a str>,
    max_bindings: Option<u16>,
    replace: bool,
}

impl NewUser<'_> {
    fn send(&self, client: &AdminClient, aor: &Aor) -> Result<String, CliError> {
        let length = self.password.chars().count();
        if length < MIN_PASSWORD {
            return Err(CliError::Password { aor: aor.to_string(), length, min: MIN_PASSWORD });
        }
        let ha1 = ha1(aor.user(), aor.domain(), self.password);
        let mut body = json!({
            "ha1_md5": hex::encode(ha1.md5),
            "ha1_sha256": hex::encode(ha1.sha256),
            "replace": self.replace,
        });
        if let Some(tenant) = self.tenant {
            body["tenant"] = tenant.into();
        }
        if let Some(max) = self.max_bindings {
            body["max_bindings"] = max.into();
        }
        Ok(client.put(&path(aor.as_str()), &body.to_string())?.body)
    }
}

fn read_aor(text: &str) -> Result<Aor, CliError> {
    let text = text.strip_prefix("sip:").unwrap_or(text);
    text.parse().map_err(|error| CliError::User { found: text.to_owned(), error })
}

fn read_password(args: &PasswordArgs) -> Result<String, CliError> {
    let text = match &args.password_file {
        Some(file) => read_file(file)?,
        None => {
            let mut text = String::new();
            std::io::stdin()
                .take(MAX_FILE)
                .read_to_string(&mut text)
                .map_err(|error| CliError::File { path: "standard input".into(), error })?;
            text
        }
    };
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

fn read_file(path: &Path) -> Result<String, CliError> {
    let unreadable = |error| CliError::File { path: path.to_owned(), error };
    let file = std::fs::File::open(path).map_err(unreadable)?;
    let mut text = String::new();
    file.take(MAX_FILE).read_to_string(&mut text).map_err(unreadable)?;
    Ok(text)
}

/// Generates a password of 24 characters from an alphabet of 32, which gives 120 bits.
fn generate() -> Result<String, CliError> {
    let mut bytes = [0_u8; 24];
    getrandom::fill(&mut bytes).map_err(|error| CliError::Output(error.into()))?;
    let alphabet = b"abcdefghijkmnpqrstuvwxyz23456789";
    Ok(bytes.iter().map(|byte| char::from(alphabet[usize::from(byte & 31)])).collect())
}

fn list(target: &ClusterTarget, page: &PageArgs, output: &mut Console) -> Result<(), CliError> {
    let query = page.query();
    let row = |user: &UserView| {
        let changed = human::time(&user.changed_at);
        vec![vec![user.aor.clone(), user.tenant.clone(), human::dash(user.max_bindings), changed]]
    };
    let header = ["USER", "TENANT", "MAX BINDINGS", "UPDATED"];
    paged::print(target, ("/v1/users", &query), (&header, &[2]), row, output)
}

fn show(target: &ClusterTarget, aor: &str, output: &mut Console) -> Result<(), CliError> {
    let response = AdminClient::new(target)?.get(&path(aor), &[])?;
    if target.output == OutputFormat::Json {
        return Ok(output.line(&response.body)?);
    }
    let user: UserView = response.read()?;
    for (name, value) in [
        ("user", user.aor),
        ("tenant", user.tenant),
        ("bindings", user.max_bindings.map_or("default".to_owned(), |max| max.to_string())),
        ("updated", human::time(&user.changed_at)),
    ] {
        output.line(&format!("{name:<10} {value}"))?;
    }
    Ok(())
}

/// Imports lines of the form `user@domain,password[,tenant]`. All lines are validated first. The
/// import is not atomic: users that were saved before a failure remain.
fn import(
    target: &ClusterTarget,
    file: &Path,
    replace: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    let text = read_file(file)?;
    let mut users = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim_end_matches('\r');
        if line.is_empty() || line.starts_with('#') || (number == 1 && line.starts_with("aor,")) {
            continue;
        }
        let mut fields = line.split(',');
        let (Some(aor), Some(password), tenant, None) =
            (fields.next(), fields.next(), fields.next(), fields.next())
        else {
            return Err(CliError::Line { path: file.to_owned(), line: number });
        };
        let aor = read_aor(aor)?;
        let length = password.chars().count();
        if length < MIN_PASSWORD {
            return Err(CliError::Password { aor: aor.to_string(), length, min: MIN_PASSWORD });
        }
        users.push((aor, password, tenant.filter(|tenant| !tenant.is_empty())));
    }
    let client = AdminClient::new(target)?;
    if replace && !target.yes {
        let mut existing = 0;
        for (aor, ..) in &users {
            match client.get(&path(aor.as_str()), &[]) {
                Ok(_) => existing += 1,
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.into()),
            }
        }
        if existing > 0 {
            let question =
                format!("Replace the passwords and settings of {existing} existing users?");
            require_confirmation(target, output, &question)?;
        }
    }
    for (aor, password, tenant) in &users {
        let user = NewUser { password, tenant: *tenant, max_bindings: None, replace };
        user.send(&client, aor)?;
    }
    output.line(&format!("{} users imported", users.len()))?;
    Ok(())
}

/// Maximum number of bytes read from a password or import file.
const MAX_FILE: u64 = 64 << 20;
