//! Process-wide logging and metrics.
//!
//! This crate installs the `tracing` subscriber, the Prometheus recorder and the [`panic_hook`], and
//! reports the kernel's metrics of the [`process`]. All other metrics are declared in
//! `holdline-metrics` and recorded by the crates that they describe.

pub mod cgroup;
mod escape;
mod events;
mod log;
mod metrics;
mod otlp;
pub mod panic_hook;
pub mod process;
#[cfg(test)]
mod reference;

pub use escape::escape;
pub use events::recent_events;
pub use log::{LogConfig, LogFilter, LogFormat, LogSetupError, init as init_log};
pub use metrics::{MetricsError, install as install_metrics, upkeep};
