//! `holdline media-relay`, `audio-worker` and `audio-decode`: the child processes that relay and process
//! a node's media. They are not part of the command tree, because only a node runs them.

use std::num::{NonZeroU64, NonZeroUsize};
use std::process::ExitCode;

use holdline_server::ChildRelay;

use super::child;
use crate::output::Console;

/// Returns the command that runs this binary as one of up to `workers` workers of the relay.
pub(crate) fn command(workers: NonZeroUsize) -> std::io::Result<ChildRelay> {
    Ok(ChildRelay::new(child::program()?, workers))
}

/// Runs one of these processes if the command line asks for it.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    let (name, run): (_, fn() -> std::io::Result<()>) =
        match std::env::args_os().nth(1)?.to_str()? {
            ChildRelay::RELAY => (c"holdline-media", holdline_relay::run),
            ChildRelay::AUDIO_WORKER => (c"holdline-audio", holdline_audio::run_worker),
            ChildRelay::AUDIO_DECODER => (c"holdline-decode", holdline_audio::run_decoder),
            _ => return None,
        };
    child::prepare(name);
    // If this fails, the process keeps the node's coarse timers.
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(TIMER_SLACK_NS));
    let Err(error) = run() else { return Some(ExitCode::SUCCESS) };
    Console::standard().error(&error.to_string());
    Some(ExitCode::FAILURE)
}

/// The kernel's default.
const TIMER_SLACK_NS: u64 = 50_000;
