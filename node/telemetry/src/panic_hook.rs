//! Aborts the process on any panic.
//!
//! A node that lost one task would keep its lease and virtual IPs while doing only part of its
//! work. If it exits instead, another node takes over within a second.

use std::backtrace::Backtrace;
use std::panic::{self, PanicHookInfo};

/// Installs a hook that logs a panic in any thread or task and then aborts the process.
///
/// Call it after logging is set up. It replaces the previous hook.
pub fn install() {
    panic::set_hook(Box::new(|info| {
        report(info);
        std::process::abort();
    }));
}

fn report(info: &PanicHookInfo<'_>) {
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    tracing::error!(
        event = "node.panicked",
        message = info.payload_as_str().unwrap_or("non-string panic payload"),
        location,
        thread,
        backtrace = %Backtrace::force_capture(),
        "panic: aborting so that another node takes over; please report this bug",
    );
}
