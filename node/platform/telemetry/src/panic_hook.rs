//! Aborts the process on any panic.
//!
//! A node that lost one task would keep its lease and virtual IPs while doing only part of its
//! work. If it exits instead, another node takes over within a second.

use std::backtrace::Backtrace;
use std::panic::{self, PanicHookInfo};

/// Installs a hook that logs a panic in any thread or task and then aborts the process.
///
/// Call it after logging is set up. It replaces the previous hook. `applying_entry` returns the index
/// of the Raft log entry that the calling thread is applying.
pub fn install(applying_entry: fn() -> Option<u64>) {
    panic::set_hook(Box::new(move |info| {
        report(info, applying_entry());
        std::process::abort();
    }));
}

fn report(info: &PanicHookInfo<'_>, entry: Option<u64>) {
    let consequence = match entry {
        Some(index) => format!(
            "panic while applying Raft log entry {index}: if the other nodes stop too, see \
             docs/how-to/recover-from-a-crash-loop.md"
        ),
        None => "panic: aborting so that another node takes over".to_owned(),
    };
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    tracing::error!(
        event = "node.panicked",
        cause = info.payload_as_str().unwrap_or("non-string panic payload"),
        location,
        entry,
        thread,
        backtrace = %Backtrace::force_capture(),
        "{consequence}; please report this bug",
    );
}
