//! The first process of a container. When that process exits, the kernel kills all others, so the
//! exit monitor could not report a crash. `holdline node` therefore runs the node as its child.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// Returns whether this process is the first of its PID namespace.
pub(super) fn is_first_process() -> bool {
    std::process::id() == 1
}

/// Runs this command line again as a child, and forwards signals to it. Returns its exit code once
/// its own children have exited too.
pub(super) fn run() -> io::Result<ExitCode> {
    let mut command = Command::new(std::env::current_exe()?);
    // In the terminal's process group, the node would get Ctrl-C twice, and abort its drain.
    command.arg0("holdline").args(std::env::args_os().skip(1)).process_group(0);
    let node = Pid::from_raw(command.spawn()?.id().cast_signed());
    let signals: SigSet =
        [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGCHLD, Signal::SIGALRM]
            .into_iter()
            .collect();
    signals.thread_block()?;
    let mut code = None;
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, status)) if pid == node => code = Some(status),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == node => {
                code = Some(128 + signal as i32);
            }
            Ok(WaitStatus::StillAlive) => {
                if code.is_some() {
                    nix::unistd::alarm::set(ORPHAN_TIMEOUT_S);
                }
                match signals.wait()? {
                    Signal::SIGCHLD => {}
                    _ if code.is_some() => break,
                    signal => kill(node, signal)?,
                }
            }
            Ok(_) => {}
            // No child is left.
            Err(_) => break,
        }
    }
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// How long to wait for the node's children after it has exited.
const ORPHAN_TIMEOUT_S: u32 = 1;
