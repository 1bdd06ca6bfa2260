//! The process's log and metrics.
//!
//! What it is: setting up `tracing` and `metrics` once, the list of all metrics ([`catalog`]), and
//! what the kernel knows of the process ([`process`]), and a panic's end ([`panic_hook`]). What it is not: where things are counted;
//! each crate counts its own.

pub mod catalog;
mod events;
mod log;
mod metrics;
mod otlp;
pub mod panic_hook;
pub mod process;

pub use events::recent_events;
pub use log::{LogSetupError, init as init_log};
pub use metrics::{MetricsError, install as install_metrics, upkeep};
