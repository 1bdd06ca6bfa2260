//! The `--clusters` option, with which one command addresses several clusters (ADR 27).
//!
//! Invariant: a cluster is reached only with the URLs and the credentials of its own context. The
//! environment cannot override them, because it would send one cluster's token to another.

use std::thread;

use holdline_api::Client;

use crate::contexts::{ClusterContext, Contexts};
use crate::error::{CliError, USAGE};
use crate::target::ClusterTarget;

/// The name that stands for every saved context.
const ALL: &str = "all";

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ClustersArgs {
    /// Run on the clusters of these contexts, comma-separated and in this order. `all` means every
    /// saved context
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    clusters: Vec<String>,
}

/// A cluster, named by a saved context.
pub(crate) struct Cluster {
    pub(crate) name: String,
    context: ClusterContext,
}

/// Why the clusters cannot be selected.
#[derive(Debug, thiserror::Error)]
enum SelectionError {
    #[error("{0} cannot be combined with --clusters, which uses the saved contexts; remove it")]
    Overridden(&'static str),
    #[error("--clusters names \"{0}\" twice; name each cluster once")]
    Repeated(String),
    #[error("there are no saved contexts; create one for each cluster with: holdline login NAME")]
    NoContexts,
}

impl From<SelectionError> for CliError {
    fn from(error: SelectionError) -> Self {
        Self::Command { exit_code: USAGE, error: error.into() }
    }
}

impl ClustersArgs {
    pub(crate) const fn is_set(&self) -> bool {
        !self.clusters.is_empty()
    }

    pub(crate) fn is_all(&self) -> bool {
        self.clusters == [ALL]
    }

    /// Returns the clusters in the given order, or all in the order of their names.
    pub(crate) fn select(&self, target: &ClusterTarget) -> Result<Vec<Cluster>, CliError> {
        if let Some(option) = target.connection_option() {
            return Err(SelectionError::Overridden(option).into());
        }
        let contexts = Contexts::load()?;
        if contexts.context.is_empty() {
            return Err(SelectionError::NoContexts.into());
        }
        let names: Vec<&String> = match self.is_all() {
            true => contexts.context.keys().collect(),
            false => self.clusters.iter().collect(),
        };
        let mut clusters: Vec<Cluster> = Vec::new();
        for name in names {
            if clusters.iter().any(|cluster| cluster.name == *name) {
                return Err(SelectionError::Repeated(name.clone()).into());
            }
            clusters.push(Cluster { name: name.clone(), context: contexts.named(name)?.clone() });
        }
        Ok(clusters)
    }
}

impl Cluster {
    pub(crate) fn client(&self, target: &ClusterTarget) -> Result<Client, CliError> {
        target.client_for(self.context.clone())
    }
}

/// Runs `work` for all clusters at once, and returns the results in the same order.
pub(crate) fn in_parallel<T: Send>(
    clusters: &[Cluster],
    work: impl Fn(&Cluster) -> T + Sync,
) -> Vec<T> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> =
            clusters.iter().map(|cluster| scope.spawn(move || work(cluster))).collect();
        let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
        joined
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// Describes the failure of one cluster, without advice about options that `--clusters` rejects.
pub(crate) fn cause(error: &CliError) -> String {
    match error {
        CliError::Client(error) => error.to_string(),
        other => other.to_string(),
    }
}
