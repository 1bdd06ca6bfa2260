use crate::cluster::ClusterError;
use crate::reconcile::Verdict;
use crate::ua::AgentError;

#[derive(thiserror::Error)]
pub enum StageError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// Calls did not reach the expected state in time.
    #[error("{error}; {count} calls are pending, the first is: {first}")]
    Calls {
        error: AgentError,
        count: usize,
        /// The ledger entry of the first pending call.
        first: String,
    },
    #[error("calls were harmed: {0:#?}")]
    Harmed(Box<Verdict>),
}

debug_as_display!(StageError);
