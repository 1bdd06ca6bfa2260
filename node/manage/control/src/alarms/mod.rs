//! Raises and clears alarms and alerts. `node/records/delivery` then notifies the receivers.
//!
//! - `reporter` runs on every node. It checks local conditions and exports the alarm metrics.
//! - `customers` adds the problems of single customers to that report.
//! - `reviewer` runs on the leader. It collects the reports, and commits the changes that
//!   `hysteresis` derives from each [`crate::health::Observation`].

mod customers;
mod hysteresis;
mod reporter;
mod reviewer;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use holdline_runtime::NodeRuntime;
use holdline_transport::Tls;

use self::reporter::Reporter;
use self::reviewer::Reviewer;
use crate::components::Control;

/// Starts the tasks. `certificates` lists the certificates in use other than those for SIP. With
/// `watches_stalls`, the node reports its stalls, its CPU throttling and its CPU usage.
pub fn start(
    runtime: &NodeRuntime,
    control: &Control,
    certificates: Vec<(PathBuf, Tls)>,
    watches_stalls: bool,
) {
    let reporter = Reporter {
        replica: control.replica.clone(),
        services: control.services.clone(),
        switch: Arc::clone(&control.switch),
        node: Arc::clone(&control.node),
        cluster: Arc::clone(&control.cluster),
        trunks: Arc::clone(&control.trunks),
        listeners: Arc::clone(&control.listeners),
        certificates,
        watches_stalls,
    };
    runtime.spawn(reporter.run(control.alarm_report.clone()));
    let reviewer = Reviewer {
        replica: control.replica.clone(),
        config: control.services.config.clone(),
        health: Arc::clone(&control.health),
    };
    runtime.spawn(reviewer.run());
    runtime.spawn(
        Arc::clone(&control.load).run(Arc::clone(&control.services.protection), watches_stalls),
    );
    runtime.spawn(Arc::clone(&control.health).export_metrics());
}
