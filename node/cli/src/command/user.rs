//! `holdline user add`, `remove`, `suspend`, `resume` and `import`.
//!
//! A password is read from standard input or a file, or generated locally. It is never an argument,
//! which other users could see in the process list. Only its digest hashes (HA1) are sent to the
//! cluster.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{Aor, Client, ClientError, MIN_PASSWORD, UserBody, YesQuery, counted};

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
    /// Add users from a file
    Import {
        /// File with one user per line: user@domain,password or user@domain,password,tenant
        file: PathBuf,
        /// Replace existing users
        #[arg(long)]
        replace: bool,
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
        UserCommand::Import { file, replace } => import(target, file, *replace, output)?,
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
        let cause = format!("it exceeds the limit of {MAX_FILE} bytes; split it");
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
    let mut lines = BTreeMap::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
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
        let tenant = tenant.filter(|tenant| !tenant.is_empty()).map(str::to_owned);
        if let Some(first) = lines.insert(aor.clone(), number) {
            let path = file.to_owned();
            let aor = aor.to_string();
            return Err(CliError::DuplicateUser { path, aor, line: number, first });
        }
        let user = UserBody { tenant, replace, ..hashed(&aor, password)? };
        users.push((aor, user));
    }
    let client = target.client()?;
    if replace && !target.yes {
        let mut existing = 0;
        let mut moved = 0;
        let show = |aor: &Aor, _: &UserBody| client.fetch(api::show_user(aor.as_str()));
        let shown = users.chunks(CONCURRENT_REQUESTS).flat_map(|batch| concurrently(batch, show));
        for ((_, user), old) in users.iter().zip(shown) {
            match old {
                Ok(old) => {
                    existing += 1;
                    moved +=
                        usize::from(user.tenant.as_deref().is_some_and(|new| new != &*old.tenant));
                }
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.into()),
            }
        }
        if existing > 0 {
            let moves = (moved > 0).then(|| format!(", and move {moved} to another tenant"));
            let moves = moves.unwrap_or_default();
            let question = format!("Replace the passwords of {existing} existing users{moves}?");
            target.confirm(&question, output)?;
        }
    }
    save(&client, &users, &lines, output)?;
    output.line(&format!("{} imported", counted(users.len(), "user")))?;
    Ok(())
}

/// Saves users in batches, and stops after the first batch with a failure. All users before the line
/// that it then names have been saved.
fn save(
    client: &Client,
    users: &[(Aor, UserBody)],
    lines: &BTreeMap<Aor, usize>,
    output: &mut Console,
) -> Result<(), CliError> {
    let put = |aor: &Aor, user: &UserBody| client.send(api::put_user(aor.as_str(), user));
    let mut saved = 0;
    for batch in users.chunks(CONCURRENT_REQUESTS) {
        let results = concurrently(batch, put);
        saved += results.iter().filter(|result| result.is_ok()).count();
        for ((aor, _), result) in batch.iter().zip(results) {
            result.inspect_err(|_| {
                let line = lines[aor];
                let total = counted(users.len(), "user");
                output.note(&format!(
                    "the import stopped at line {line} ({aor}), after saving {saved} of {total}, \
                     including all before that line"
                ));
            })?;
        }
    }
    Ok(())
}

/// Sends one request for each user at the same time, and returns the results in order. A request that
/// exceeds a quota is repeated.
fn concurrently<T: Send>(
    users: &[(Aor, UserBody)],
    send: impl Fn(&Aor, &UserBody) -> Result<T, ClientError> + Sync,
) -> Vec<Result<T, ClientError>> {
    let send_patiently = |aor: &Aor, user: &UserBody| {
        for _ in 0..MAX_RETRIES {
            match send(aor, user) {
                Err(error) if error.status() == Some(429) => crate::repeat::pause(RETRY_AFTER),
                result => return result,
            }
        }
        send(aor, user)
    };
    thread::scope(|scope| {
        let threads: Vec<_> = users
            .iter()
            .map(|(aor, user)| scope.spawn(move || send_patiently(aor, user)))
            .collect();
        let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
        joined
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// An idle node lets any token have this many requests in progress.
const CONCURRENT_REQUESTS: usize = 12;

const MAX_RETRIES: usize = 10;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Maximum number of bytes read from a password or import file.
const MAX_FILE: u64 = 64 << 20;
