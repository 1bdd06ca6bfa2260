//! Alarms, as pure steps: facts become an [`Observation`], [`Hysteresis`] makes a command of observations, and
//! committed events become a [`Delivery`]. The server runs them; `docs/architecture/seeing.md` says why it is safe.

mod delivery;
mod hysteresis;
mod kind;
mod observation;
#[cfg(test)]
mod tests;

pub use delivery::{Delivery, Notification};
pub use hysteresis::Hysteresis;
pub use kind::AlarmKind;
pub use observation::{NodeReport, NodeVitals, Observation};
