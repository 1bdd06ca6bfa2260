//! `holdline media-relay`: the child process that relays a node's media. It is not part of the
//! command tree, because only a node runs it.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::process::ExitCode;

use holdline_server::ChildRelay;
use rustix::thread::{CapabilitySet, CapabilitySets};

use crate::output::Console;

const SUBCOMMAND: &str = "media-relay";

/// Returns the command that runs this binary as a relay.
pub(crate) fn command() -> std::io::Result<ChildRelay> {
    // This link still names the running version after an upgrade has replaced the file.
    let link = PathBuf::from("/proc/self/exe");
    let program = if link.exists() { link } else { std::env::current_exe()? };
    Ok(ChildRelay { program, args: vec![SUBCOMMAND.to_owned()] })
}

/// Runs the relay if the command line asks for it.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    std::env::args_os().nth(1).filter(|it| it == SUBCOMMAND)?;
    // The relay works even if these fail. It would be named `exe`, and inherit the node's coarse
    // timers and its capabilities, which a parser of untrusted packets should not have.
    let _ = rustix::thread::set_name(c"holdline-media");
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(TIMER_SLACK_NS));
    let none = CapabilitySet::empty();
    let none = CapabilitySets { effective: none, permitted: none, inheritable: none };
    let _ = rustix::thread::set_capabilities(None, none);
    let Err(error) = holdline_media::run() else { return Some(ExitCode::SUCCESS) };
    Console::standard().error(&error.to_string());
    Some(ExitCode::FAILURE)
}

/// The kernel's default.
const TIMER_SLACK_NS: u64 = 50_000;
