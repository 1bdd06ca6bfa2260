//! `holdline user add`, `remove`, `suspend`, `resume` and `import`.
//!
//! A password is read from standard input or a file, or generated locally. It is never an argument,
//! which other users could see in the process list. `add` sends only its digest hashes (HA1) to
//! the cluster.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{Aor, MAX_USER_FILE_BYTES, MIN_PASSWORD, UserBody, UserImportQuery, YesQuery};

use super::number::{TRANSFER_TIMEOUT, print_import};
use super::tenant;
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user
    ///
    /// The password is read from standard input unless --password-file or --generate is given.
    Add(UserAddArgs),
    /// Remove a user and its registrations
    Remove {
        /// Address of record: user@domain
        aor: String,
    },
    /// Reject a user's new calls, except emergency calls
    ///
    /// The user can still register and receive calls.
    Suspend {
        /// Address of record: user@domain
        aor: String,
        #[command(flatten)]
        options: tenant::SuspendArgs,
    },
    /// End the suspension of a user
    Resume {
        /// Address of record: user@domain
        aor: String,
    },
    /// Add the users in a file, all or none
    ///
    /// Their passwords may have any length. The weak ones are counted.
    Import {
        /// CSV or XLSX file with the columns user,password,tenant, or Kamailio's subscriber table, or - for
        /// standard input
        file: PathBuf,
        /// Replace existing users
        #[arg(long)]
        replace: bool,
        /// Show what would change, without changing it
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct UserAddArgs {
    /// Address of record: user@domain
    aor: String,
    /// Tenant that the user's calls belong to. Defaults to the domain's tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Maximum number of devices registered at the same time, up to 32. 0, the default for a new user,
    /// selects registrar.max_bindings_per_user
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=32))]
    max_bindings: Option<u16>,
    /// Replace the user if it exists. It keeps its tenant and device limit unless you give new ones
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    password: PasswordArgs,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PasswordArgs {
    /// Read the password from this file
    #[arg(long, value_name = "FILE", conflicts_with = "generate")]
    password_file: Option<PathBuf>,
    /// Generate a password and print it. It cannot be retrieved later
    #[arg(long)]
    generate: bool,
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &UserCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        UserCommand::Add(args) => add(target, args, output)?,
        UserCommand::Remove { aor } => {
            let done = format!("user {aor} and its registrations removed");
            target.perform_confirmed(
                |yes| api::remove_user(aor, &YesQuery { yes }),
                &done,
                output,
            )?;
        }
        UserCommand::Suspend { aor, options } => {
            tenant::suspend(target, options, |body| api::suspend_user(aor, body), output)?;
        }
        UserCommand::Resume { aor } => {
            target.perform(api::resume_user(aor), &format!("user {aor} is active"), output)?;
        }
        UserCommand::Import { file, replace, dry_run } => {
            import(
                target,
                file,
                UserImportQuery { replace: *replace, dry_run: *dry_run, yes: false },
                output,
            )?;
        }
    }
    Ok(())
}

fn add(target: &ClusterTarget, args: &UserAddArgs, output: &mut Console) -> Result<(), CliError> {
    let aor = read_aor(&args.aor)?;
    let made = args.password.generate.then(generate).transpose()?;
    let password = match &made {
        Some(made) => made.clone(),
        None => read_password(&args.password)?,
    };
    let tenant = args.tenant.clone();
    let max_bindings = args.max_bindings;
    let user = UserBody { tenant, max_bindings, replace: args.replace, ..hashed(&aor, &password)? };
    let response = target.client()?.send(api::put_user(aor.as_str(), &user))?;
    if target.is_json() && made.is_none() {
        return Ok(output.line(&response.body)?);
    }
    match made {
        Some(made) => output.line(&made)?,
        None => output.line(&format!("user {aor} saved"))?,
    }
    Ok(())
}

/// Validates a password, and returns a user that has only its hashes.
fn hashed(aor: &Aor, password: &str) -> Result<UserBody, CliError> {
    let length = password.chars().count();
    if length < MIN_PASSWORD {
        return Err(CliError::Password { aor: aor.to_string(), length, min: MIN_PASSWORD });
    }
    Ok(UserBody::hashed(aor, password))
}

fn read_aor(text: &str) -> Result<Aor, CliError> {
    let text = text.trim_prefix("sip:");
    text.parse().map_err(|error| CliError::User { found: text.to_owned(), error })
}

fn read_password(args: &PasswordArgs) -> Result<String, CliError> {
    let text = match &args.password_file {
        Some(file) => read_file(file)?,
        None => read_bounded(std::io::stdin())
            .map_err(|error| CliError::File { path: "standard input".into(), error })?,
    };
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

fn read_file(path: &Path) -> Result<String, CliError> {
    let text = std::fs::File::open(path).and_then(read_bounded);
    text.map_err(|error| CliError::File { path: path.to_owned(), error })
}

fn read_bounded(source: impl Read) -> std::io::Result<String> {
    let mut text = String::new();
    if source.take(MAX_FILE + 1).read_to_string(&mut text)? as u64 > MAX_FILE {
        let cause = format!("it exceeds the limit of {MAX_FILE} bytes");
        return Err(std::io::Error::other(cause));
    }
    Ok(text)
}

/// Generates a password of 24 characters from an alphabet of 32, which gives 120 bits.
fn generate() -> Result<String, CliError> {
    let mut bytes = [0_u8; 24];
    getrandom::fill(&mut bytes).map_err(|error| CliError::Output(error.into()))?;
    let alphabet = b"abcdefghijkmnpqrstuvwxyz23456789";
    Ok(bytes.iter().map(|byte| char::from(alphabet[usize::from(byte & 31)])).collect())
}

fn import(
    target: &ClusterTarget,
    file: &Path,
    query: UserImportQuery,
    output: &mut Console,
) -> Result<(), CliError> {
    let file = crate::file::read(file, MAX_USER_FILE_BYTES)?;
    let client = target.client()?.with_timeout(TRANSFER_TIMEOUT);
    let request = |yes, _| api::import_users(&UserImportQuery { yes, ..query }).csv(file.clone());
    let response = target.send_confirmed(&client, output, request)?;
    let Some(view) = target.view(&response, output)? else { return Ok(()) };
    for warning in &view.warnings {
        output.error(&format!("warning: {warning}"));
    }
    print_import(
        &view.understood,
        &view.summary(),
        query.dry_run.then_some(&view.effects),
        output,
    )?;
    if !query.dry_run {
        output.line(&format!("{} imported", api::counted(view.added + view.replaced, "user")))?;
    }
    Ok(())
}

/// Maximum number of bytes read from a password file.
const MAX_FILE: u64 = 1 << 20;
