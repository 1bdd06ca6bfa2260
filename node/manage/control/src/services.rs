//! The services that `node/server` starts before the control plane.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use holdline_history::stats::StatsService;
use holdline_history::traces::Traces;
use holdline_protect::Protection;
use holdline_protect::disk::DiskFill;
use holdline_recording::Recordings;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::applications::Applications;
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::pulse::Pulses;
use holdline_runtime::table::SharedTable;
use holdline_supervisor::{MediaHealth, Relay};
use holdline_transport::Ports;
use holdline_transport::dns::Locator;
use tokio::sync::watch;

/// The services of a node that management uses, besides the switch. Each field is cheap to clone.
#[derive(Clone, Debug)]
pub struct Services {
    pub config: watch::Receiver<Arc<ActiveConfig>>,
    pub table: SharedTable,
    pub ports: Ports,
    pub locator: Locator,
    /// Set once the host names of the trunks have been looked up.
    pub names_looked_up: Arc<AtomicBool>,
    pub pulses: Pulses,
    pub protection: Arc<Protection>,
    /// The disk fill level, if it is monitored.
    pub fill: Option<watch::Receiver<DiskFill>>,
    pub traces: Arc<Traces>,
    pub stats: Arc<StatsService>,
    pub auth_tokens: AuthTokens,
    pub applications: Arc<Applications>,
    pub media: Arc<MediaHealth>,
    /// `None` on a node without a relay.
    pub relay: Option<Arc<dyn Relay>>,
    pub recordings: Recordings,
}
