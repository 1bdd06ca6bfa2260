//! Starts the tasks of protection.

use std::sync::Arc;

use holdline_cluster::gossip::Gossip;
use holdline_model::Incarnation;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_sip::digest::NonceKey;
use holdline_storage::Space;
use holdline_transport::Ports;
use tokio::sync::watch;

use crate::disk::{DiskFill, DiskGuard};
use crate::token_leases::{self, LeaseRenewer};
use crate::{Protection, ban_sync, overload};

/// The components that protection is built on.
#[derive(Debug)]
pub struct ProtectionParts<'a> {
    pub replica: &'a Replica,
    pub gossip: &'a Gossip,
    pub ports: &'a Ports,
    pub active: &'a ActiveConfig,
    pub incarnation: Incarnation,
    pub nonce_key: NonceKey,
}

/// Creates the protection of a node, and starts its tasks.
///
/// # Errors
/// Fails if the operating system provides no random numbers.
pub fn start(
    runtime: &NodeRuntime,
    parts: ProtectionParts<'_>,
) -> Result<Arc<Protection>, getrandom::Error> {
    let NodeRuntime { config, clock, tasks, halt, .. } = runtime;
    let (protection, ban_events) = Protection::new(
        config.node.id,
        clock.clone(),
        parts.active.shared.protection.clone(),
        config.sip.shards.get(),
        parts.nonce_key,
        getrandom::u64()?,
    );
    protection.follow_limits(&parts.replica.state);
    let renewer = LeaseRenewer {
        me: config.node.id,
        incarnation: parts.incarnation,
        protection: Arc::clone(&protection),
        raft: parts.replica.raft.clone(),
    };
    let broadcast = parts.gossip.broadcast();
    let state = parts.replica.state.clone();
    // A failed read is repeated at the next tick.
    let committed = move || state.keyed(&[]).ok().flatten().unwrap_or_default();
    tasks.spawn(ban_sync::run(
        Arc::clone(&protection),
        ban_events,
        broadcast,
        committed,
        halt.clone(),
    ));
    let ports = parts.ports.clone();
    let raft = parts.replica.raft.clone();
    tasks.spawn(overload::run(Arc::clone(&protection), ports, raft, halt.clone()));
    tasks.spawn(token_leases::run(renewer, halt.clone()));
    Ok(protection)
}

/// Starts the guard of the data disk, and returns its fill level.
pub fn guard_disk(
    runtime: &NodeRuntime,
    protection: &Arc<Protection>,
    space: Space,
) -> watch::Receiver<DiskFill> {
    let NodeRuntime { config, tasks, halt, failed, .. } = runtime;
    let guard = DiskGuard { space, marks: config.storage.watermarks };
    guard.start(Arc::clone(protection), failed.clone(), tasks, halt.clone())
}
