//! Failover scenarios: a cluster, a caller and a callee, with the calls' owner killed in a chosen
//! call phase. The demo, the benchmarks and the tests share them.

mod calls;
mod error;
mod phase;
mod scene;
mod setting;

pub use error::StageError;
pub use phase::StagePhase;
pub use scene::Scene;
pub use setting::{Progress, Stage, Victim};
