//! Polling: `--watch` repeats a command, `--wait` blocks until a condition holds, and `--follow`
//! outlasts an outage.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{ArgMatches, Args as ClapArgs};
use holdline_api::ClientError;

use crate::error::{CliError, READ_ONLY};
use crate::human::seconds;
use crate::output::Console;

/// The `--wait` option.
#[derive(Clone, Copy, Debug, ClapArgs)]
pub(crate) struct WaitArgs {
    /// Wait for completion, for 2m or the given time. Exits with code 7 on timeout
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "2m")]
    wait: Option<u64>,
}

impl WaitArgs {
    /// Waits for as long as `--wait` without a value does.
    pub(crate) const DEFAULT: Self = Self { wait: Some(120) };

    pub(crate) const fn seconds(seconds: u64) -> Self {
        Self { wait: Some(seconds) }
    }

    pub(crate) const fn is_set(self) -> bool {
        self.wait.is_some()
    }

    /// Returns the option for a command that waits even without it.
    pub(crate) const fn or_default(self) -> Self {
        if self.is_set() { self } else { Self::DEFAULT }
    }

    /// Polls `missing` until it returns `None`, retrying after transient errors. Returns
    /// immediately if `--wait` was not given.
    #[expect(clippy::disallowed_methods, reason = "a CLI command has no node clock")]
    pub(crate) fn until(
        self,
        mut missing: impl FnMut() -> Result<Option<String>, CliError>,
    ) -> Result<(), CliError> {
        let Some(seconds) = self.wait else { return Ok(()) };
        let began = Instant::now();
        loop {
            let missing = match missing() {
                Ok(None) => return Ok(()),
                Ok(Some(missing)) => missing,
                Err(CliError::Client(error)) if error.is_transient() => error.to_string(),
                Err(error) => return Err(error),
            };
            if began.elapsed().as_secs() >= seconds {
                return Err(CliError::WaitTimeout { seconds, missing });
            }
            pause(POLL);
        }
    }
}

/// Repeats a read-only command until it is interrupted or its output is closed.
pub(crate) fn watch(
    line: &ArgMatches,
    seconds: u64,
    output: &mut Console,
    mut run: impl FnMut(&mut Console) -> Result<ExitCode, CliError>,
) -> Result<ExitCode, CliError> {
    let words = std::iter::successors(line.subcommand(), |(_, line)| line.subcommand());
    if !words.last().is_some_and(|(word, _)| READ_ONLY.contains(&word)) {
        return Err(CliError::NotWatchable);
    }
    while output.new_screen()? {
        match run(output) {
            Ok(_) => {}
            Err(CliError::Client(error)) if error.is_transient() => {
                output.error(&error.to_string())
            }
            Err(error) => return Err(error),
        }
        pause(Duration::from_secs(seconds.max(1)));
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `attempt`. A command that `is_following` repeats it for as long as the cluster is
/// unavailable, and reports that once.
pub(crate) fn retrying<T>(
    is_following: bool,
    output: &mut Console,
    mut attempt: impl FnMut(&mut Console) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let mut is_reported = false;
    loop {
        match attempt(output) {
            Err(CliError::Client(error)) if is_following && is_outage(&error) => {
                if !std::mem::replace(&mut is_reported, true) {
                    output.note(&format!("waiting for the cluster: {error}"));
                }
                pause(RETRY_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}

/// A proxy in front of nodes that are down responds with something other than a problem document.
fn is_outage(error: &ClientError) -> bool {
    error.status().is_none_or(|status| status >= 429)
}

#[expect(clippy::disallowed_methods, reason = "CLI commands are synchronous")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

const POLL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A wait is explained after 2 s, and then every 30 s. These are numbers of polls.
pub(crate) const NOTE_AFTER: u32 = 8;
pub(crate) const NOTE_EVERY: u32 = 120;
