//! Options for managing virtual IPs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// Options of [`super::VirtualIps`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualIpOptions {
    /// Addresses that a killed earlier run of this node may have left on the host. They are
    /// released at startup unless they are desired by then, so list every address that this node
    /// could ever hold.
    pub leftovers: BTreeSet<IpAddr>,
    /// The delay after the first failure. It doubles with each further failure.
    pub retry_delay: Duration,
    /// The maximum delay between attempts.
    pub max_retry_delay: Duration,
    /// The maximum number of moves in flight.
    pub concurrent_moves: usize,
    /// The time allowed for releasing all addresses at shutdown.
    pub release_timeout: Duration,
}

impl Default for VirtualIpOptions {
    fn default() -> Self {
        Self {
            leftovers: BTreeSet::new(),
            retry_delay: Duration::from_millis(50),
            max_retry_delay: Duration::from_secs(5),
            concurrent_moves: 16,
            release_timeout: Duration::from_secs(3),
        }
    }
}
