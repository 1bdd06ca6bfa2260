//! Converts a node's configuration into the options of its components.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_cluster::forward::ForwardOptions;
use holdline_config::{ClusterConfig, Config, VirtualIpConfig};
use holdline_model::{GroupId, Millis, NodeId, NodeRole, NodeUp};
use holdline_raft::{Member, RaftHandle, WallClock};
use holdline_rpc::{ActiveFormat, ClusterSecret};
use holdline_storage::DataDir;
use holdline_switch::clock::ClusterClock;
use holdline_switch::context::NodeContext;
use holdline_switch::ownership;
use holdline_transport::virtual_ip::{
    AddressMover, Bind, CommandMover, CommandOptions, Netlink, NetlinkOptions,
};

use crate::NodeError;
use crate::keys::rpc_token;
use crate::start::JoinState;

pub(crate) fn raft_options(
    context: &NodeContext,
    join_state: &JoinState,
    data_dir: &DataDir,
    connect: holdline_rpc::Connect,
) -> Result<holdline_raft::RaftOptions, NodeError> {
    let config = &context.config;
    let member = |member: &holdline_config::ConfiguredMember| {
        let holdline_config::ConfiguredMember { rpc, pop, role, .. } = member.clone();
        Member { rpc, pop, role }
    };
    let members = config.cluster.members.iter();
    let members: BTreeMap<NodeId, Member> = members.map(|it| (it.id, member(it))).collect();
    Ok(holdline_raft::RaftOptions {
        node: config.node.id,
        cluster: join_state.admitted_to.map(Into::into).unwrap_or_default(),
        name: config.cluster.name.clone(),
        group: GROUP,
        members,
        member: member(&config.this_member()),
        seeds: join_state.seeds.clone(),
        quarantined: data_dir.has_quarantined_store(),
        wall: WallClock::new(ClusterClock::new(context.clock.clone(), data_dir.path())),
        secret: rpc_token(&config.cluster.key)
            .parse::<ClusterSecret>()
            .map_err(|e| NodeError::Failed(e.to_string()))?,
        tuning: config.cluster.raft.clone(),
        connect,
    })
}

pub(crate) fn forward_options(
    config: &Config,
    connect: holdline_rpc::Connect,
    raft: &RaftHandle,
) -> Result<ForwardOptions, NodeError> {
    let secret = rpc_token(&config.cluster.key)
        .parse::<ClusterSecret>()
        .map_err(|e| NodeError::Failed(e.to_string()))?;
    let state = raft.state();
    let options = ForwardOptions::new(raft.cluster_id(), config.node.id, secret);
    Ok(ForwardOptions {
        connect,
        active_format: ActiveFormat::new(move || state.format()),
        ..options
    })
}

/// Returns the initial members that may own slots, in order.
pub(crate) fn owners(cluster: &ClusterConfig) -> Vec<NodeId> {
    let full = cluster.members.iter().filter(|member| member.role == NodeRole::Full);
    full.map(|member| member.id).collect()
}

pub(crate) fn mover(floating: &VirtualIpConfig) -> Arc<dyn AddressMover> {
    match floating {
        VirtualIpConfig::Bind => Arc::new(Bind),
        VirtualIpConfig::Netlink { interface, prefix } => {
            let mut options = NetlinkOptions::new(interface.clone());
            options.prefix = *prefix;
            Arc::new(Netlink::new(options))
        }
        VirtualIpConfig::Command { program, args, timeout } => {
            let (program, args, timeout) = (program.clone(), args.clone(), *timeout);
            Arc::new(CommandMover::new(CommandOptions { program, args, timeout }))
        }
    }
}

pub(crate) fn announcement(config: &Config) -> Result<NodeUp, NodeError> {
    Ok(NodeUp {
        node: config.node.id,
        incarnation: ownership::incarnation()?,
        pop: config.node.pop.clone(),
        sip: config.sip.addresses.clone(),
        rpc: config.cluster.advertise,
        admin: config.admin.listen,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        at: Millis(0),
        listeners: config.sip.listeners.clone(),
        gossip: config.cluster.gossip,
        role: config.node.role,
    })
}

/// The only Raft group so far. Its ID is part of every storage key and every RPC.
pub(crate) const GROUP: GroupId = GroupId(0);
