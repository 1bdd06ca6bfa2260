//! The list of a running node's components.
//!
//! Invariant: no component holds this list. Only wiring reads it, to give each user the handles that
//! it needs.

use std::sync::Arc;

use holdline_cluster::gossip::NodeTexts;
use holdline_config::Config;
use holdline_delivery::{Cursors, Queues};
use holdline_runtime::Replica;
use holdline_runtime::switch_handle::SwitchHandle;
use holdline_storage::DataDir;
use tokio::sync::{Mutex, watch};

use crate::access::AccessStore;
use crate::audit_trail::AuditTrail;
use crate::calls::Calls;
use crate::cdr_purge::CdrPurger;
use crate::configuration::Configuration;
use crate::decks::Decks;
use crate::diagnostics::Diagnostics;
use crate::health::monitor::{ClusterMonitor, Listeners, LoadHistory, NodeMonitor};
use crate::health::rules::NodeReport;
use crate::health::service::HealthMonitor;
use crate::join_tokens::JoinTokens;
use crate::key_rotation::KeyRotation;
use crate::membership::Membership;
use crate::peers::Peers;
use crate::services::Services;
use crate::tenants::Tenants;
use crate::trunks::Trunks;

/// The components of the control plane, and the handles below them that the admin API uses. Each
/// field is cheap to clone.
#[derive(Debug)]
pub struct Control {
    pub replica: Replica,
    pub node_file: Arc<Config>,
    pub services: Services,
    pub switch: Arc<dyn SwitchHandle>,
    pub data_dir: Arc<DataDir>,
    /// What the other nodes broadcast by gossip.
    pub gossiped: watch::Receiver<Arc<NodeTexts>>,
    /// Becomes true when a graceful shutdown begins.
    pub stopping: watch::Receiver<bool>,
    /// Held while a change to the number table must not conflict with another one on this node.
    pub number_changes: Arc<Mutex<()>>,
    /// This node's latest findings, which the leader collects. It is `None` just after startup.
    pub alarm_report: watch::Sender<Option<NodeReport>>,
    pub node: Arc<NodeMonitor>,
    pub cluster: Arc<ClusterMonitor>,
    pub load: Arc<LoadHistory>,
    pub listeners: Arc<Listeners>,
    pub trunks: Arc<Trunks>,
    pub health: Arc<HealthMonitor>,
    pub configuration: Arc<Configuration>,
    pub tenants: Arc<Tenants>,
    pub decks: Decks,
    pub membership: Membership,
    pub calls: Arc<Calls>,
    pub peers: Peers,
    pub purger: Arc<CdrPurger>,
    pub diagnostics: Arc<Diagnostics>,
    pub access: AccessStore,
    pub audit: Arc<AuditTrail>,
    pub join_tokens: Arc<JoinTokens>,
    pub keys: KeyRotation,
    pub cursors: Cursors,
    pub queues: Queues,
}
