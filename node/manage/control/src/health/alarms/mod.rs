//! Raises and clears alarms and alerts. `node/records/delivery` then notifies the receivers.
//!
//! - `reporter` runs on every node. It checks local conditions and exports the alarm metrics.
//! - `customers` adds the problems of single customers to that report.
//! - `reviewer` runs on the leader. It collects the reports, and commits the changes that
//!   `hysteresis` derives from each [`crate::health::rules::Observation`].

mod customers;
mod hysteresis;
mod reporter;
mod reviewer;
#[cfg(test)]
mod tests;

pub(crate) use reporter::Reporter;
pub(crate) use reviewer::Reviewer;
