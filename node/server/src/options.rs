//! Converts a node's configuration into the options of its components.

use std::sync::Arc;

use holdline_cluster::forward::ForwardOptions;
use holdline_config::{Config, ConfiguredMember, VirtualIpConfig};
use holdline_model::{Format, GroupId, Incarnation, Millis, NodeUp};
use holdline_raft::{Member, RaftHandle, RaftOptions, RaftTuning, WallClock};
use holdline_rpc::{ActiveFormat, Connect};
use holdline_runtime::NodeRuntime;
use holdline_runtime::clock::ClusterClock;
use holdline_storage::DataDir;
use holdline_transport::virtual_ip::{
    AddressMover, Bind, CommandMover, CommandOptions, Netlink, NetlinkOptions,
};

use crate::NodeError;
use crate::enroll::JoinState;
use crate::keys::cluster_secret;

pub(crate) fn raft(
    runtime: &NodeRuntime,
    join_state: JoinState,
    data_dir: &DataDir,
    connect: Connect,
) -> RaftOptions {
    let config = &runtime.config;
    let member = |member: &ConfiguredMember| Member {
        rpc: member.rpc.clone(),
        pop: member.pop.clone(),
        role: member.role,
    };
    RaftOptions {
        node: config.node.id,
        cluster: join_state.admitted_to.map(Into::into).unwrap_or_default(),
        name: config.cluster.name.clone(),
        group: GROUP,
        members: config
            .cluster
            .members
            .iter()
            .map(|configured| (configured.id, member(configured)))
            .collect(),
        member: member(&config.this_member()),
        seeds: join_state.seeds,
        quarantined: data_dir.has_quarantined_store(),
        wall: WallClock::new(ClusterClock::new(runtime.clock.clone(), data_dir.path())),
        secret: cluster_secret(&config.cluster.key),
        tuning: RaftTuning {
            pause_disk_percent: config.storage.watermarks.pause_percent(),
            ..config.cluster.raft.clone()
        },
        connect,
    }
}

pub(crate) fn forwarding(config: &Config, connect: Connect, raft: &RaftHandle) -> ForwardOptions {
    let state = raft.state();
    let secret = cluster_secret(&config.cluster.key);
    ForwardOptions {
        connect,
        active_format: ActiveFormat::new(move || state.format()),
        ..ForwardOptions::new(raft.cluster_id(), config.node.id, secret)
    }
}

pub(crate) fn mover(mode: &VirtualIpConfig) -> Arc<dyn AddressMover> {
    match mode {
        VirtualIpConfig::Bind => Arc::new(Bind),
        VirtualIpConfig::Netlink { interface, prefix } => {
            let mut options = NetlinkOptions::new(interface.clone());
            options.prefix = *prefix;
            Arc::new(Netlink::new(options))
        }
        VirtualIpConfig::Command { program, args, timeout, .. } => {
            let program = program.clone();
            let args = args.clone();
            let timeout = *timeout;
            Arc::new(CommandMover::new(CommandOptions { program, args, timeout }))
        }
    }
}

/// Returns the entry that announces a new incarnation of this node.
pub(crate) fn announcement(config: &Config) -> Result<NodeUp, NodeError> {
    Ok(NodeUp {
        node: config.node.id,
        incarnation: Incarnation(getrandom::u64()?),
        pop: config.node.pop.clone(),
        sip: config.sip.addresses.clone(),
        address_scope: config.sip.address_scope,
        rpc: config.cluster.advertise.clone(),
        admin: config.admin.listen,
        version: version(),
        at: Millis(0),
        listeners: config.sip.listeners.clone(),
        gossip: config.cluster.gossip,
        role: config.node.role,
    })
}

/// Returns the version that this node reports. `holdline-next`, which stands in for a future release
/// in tests, is recognized by its format.
fn version() -> String {
    let suffix = if Format::newest() == Format::TEST { "+next" } else { "" };
    format!("{}{suffix}", env!("CARGO_PKG_VERSION"))
}

/// The only Raft group so far. Its ID is part of every storage key and every RPC.
pub(crate) const GROUP: GroupId = GroupId(0);
