//! `holdline media-relay`: a child process that relays a node's media. It is not part of the
//! command tree, because only a node runs it.

use std::num::{NonZeroU64, NonZeroUsize};
use std::process::ExitCode;

use holdline_server::ChildRelay;

use super::child;
use crate::output::Console;

const SUBCOMMAND: &str = "media-relay";

/// Returns the command that runs this binary as one of up to `workers` workers of the relay.
pub(crate) fn command(workers: NonZeroUsize) -> std::io::Result<ChildRelay> {
    Ok(ChildRelay { program: child::program()?, args: vec![SUBCOMMAND.to_owned()], workers })
}

/// Runs the relay if the command line asks for it.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    std::env::args_os().nth(1).filter(|argument| argument == SUBCOMMAND)?;
    child::prepare(c"holdline-media");
    // If this fails, the relay keeps the node's coarse timers.
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(TIMER_SLACK_NS));
    let Err(error) = holdline_media::run() else { return Some(ExitCode::SUCCESS) };
    Console::standard().error(&error.to_string());
    Some(ExitCode::FAILURE)
}

/// The kernel's default.
const TIMER_SLACK_NS: u64 = 50_000;
