//! The alarm logic, free of I/O. Cluster status becomes an [`Observation`], [`Hysteresis`] turns
//! observations into commands, and committed events become a [`Delivery`]. The tasks that run these
//! steps are in `node/control`.

mod delivery;
mod hysteresis;
mod kind;
mod observation;
mod retention;
#[cfg(test)]
mod tests;

pub use delivery::{Delivery, Notification};
pub use hysteresis::Hysteresis;
pub use kind::AlarmKind;
pub use observation::{NodeReport, NodeVitals, Observation};
pub use retention::of_retention;
