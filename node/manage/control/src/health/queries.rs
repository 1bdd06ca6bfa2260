//! The queries with which the leader collects reports, and serves its verdict.

use holdline_cluster::forward::Query;
use serde::{Deserialize, Serialize};

use super::rules::alerts::AlertReport;
use super::rules::{HealthVerdict, NodeReport};
use crate::queries::queries;

queries! {
    /// Returns the node's alarm report, with its readiness at this moment.
    GetAlarmReport() -> NodeReport;
    /// Returns the problems of customers that the node sees, if its report is current.
    GetAlertReport() -> Option<AlertReport>;
    /// Returns the health verdict, if the node is the leader.
    GetHealth() -> Option<HealthVerdict>;
}
