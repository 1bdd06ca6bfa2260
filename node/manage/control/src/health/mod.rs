//! Health, from what a node sees to the one verdict and to the alarms.
//!
//! | module | purpose |
//! |---|---|
//! | `status` | the plain values that describe a node, a trunk and the cluster |
//! | `monitor` | reads them from the running node |
//! | [`rules`] | evaluates them, without I/O: readiness, alarm conditions and the verdict |
//! | `service`, `queries` | collects the nodes' reports on the leader, and serves the verdict |
//! | `alarms` | keeps this node's report, and raises and clears alarms |

pub(crate) mod alarms;
pub(crate) mod monitor;
pub(crate) mod queries;
pub mod rules;
pub(crate) mod service;
pub(crate) mod status;
