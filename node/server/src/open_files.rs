//! The open file limit. Connections count against it, so they are limited to leave enough file
//! descriptors for the store.

use holdline_admin::AdminLimits;
use holdline_config::Config;
use holdline_storage::RocksEngine;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::rpc::QUOTA;

/// The open file limit is too low to run a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the open file limit is {limit}, but this node needs {least}: raise it \
     (LimitNOFILE=65536 in the systemd unit, or `ulimit -Hn 65536` in the shell)"
)]
pub struct TooFewFiles {
    /// The hard limit.
    limit: usize,
    /// The minimum that the node needs.
    least: usize,
}

/// Raises the soft limit to the hard limit, and lowers the maximum number of SIP connections to fit
/// within it.
///
/// # Errors
/// Returns [`TooFewFiles`] if even the hard limit is too low.
pub fn raise_limit(config: &mut Config) -> Result<(), TooFewFiles> {
    let limits = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limits.maximum, maximum: limits.maximum };
    // If this fails, the old soft limit applies.
    let _without = setrlimit(Resource::Nofile, raised);
    let available = for_connections(getrlimit(Resource::Nofile).current)?;
    let connections = &mut config.sip.connections;
    if connections.max_connections > available {
        let wanted = connections.max_connections;
        tracing::info!(
            event = "connections.limited",
            wanted,
            available,
            "the open file limit reduces the maximum number of SIP connections"
        );
        connections.max_connections = available;
    }
    Ok(())
}

fn for_connections(limit: Option<u64>) -> Result<usize, TooFewFiles> {
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    let store = usize::from(RocksEngine::MAX_OPEN_FILES);
    let own = store + QUOTA.total + AdminLimits::default().connections + OTHER_FILES;
    let least = own + MIN_CONNECTIONS;
    if limit < least { Err(TooFewFiles { limit, least }) } else { Ok(limit - own) }
}

/// File descriptors for the log, snapshots, sockets, and connections to other nodes and name
/// servers.
const OTHER_FILES: usize = 256;

const MIN_CONNECTIONS: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserves_the_files_of_the_store_at_any_limit() {
        assert_eq!(for_connections(Some(65_536)).unwrap(), 63_744);
        assert_eq!(for_connections(Some(2_048)).unwrap(), MIN_CONNECTIONS);
        assert!(for_connections(None).unwrap() > 1_000_000);
        let error = for_connections(Some(1_024)).unwrap_err().to_string();
        assert!(error.starts_with("the open file limit is 1024, but this node needs 2048:"));
    }
}
