//! A black-box test harness for Holdline, with its own SIP user agents.
//!
//! The library shares no code with the switch. It starts `holdline` processes, talks to them over
//! SIP and HTTP, kills them, and compares three independent records: the caller's ledger, the
//! callee's ledger and the CDRs.
//!
//! The `demo` binary, the tests in `tests/`, the benchmarks and jepsen are built on it.

/// Implements `Debug` as `Display`, so that `unwrap` prints a readable message.
macro_rules! debug_as_display {
    ($($error:ty),+) => {$(
        impl std::fmt::Debug for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
    )+};
}

pub mod audio;
pub mod cluster;
pub mod cpu_time;
pub mod limited;
pub mod peers;
pub mod phone;
pub mod reconcile;
pub mod relay;
pub mod sipp;
pub mod sockets;
pub mod stage;
pub mod ua;
pub mod webhook;
