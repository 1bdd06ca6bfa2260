//! Requests a node ID and membership, retrying until the node is admitted or rejected.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_model::{ClusterId, Millis, Name, NodeAddress, NodeId, NodeRole};

use crate::network::join_client::{JoinClient, rejection};
use crate::wire::{JoinRejection, JoinRequest, JoinResponse};

/// The identity of a node that wants to join.
#[derive(Clone, Debug)]
pub struct Joining {
    /// The name of the expected cluster, if one is configured.
    pub cluster: Option<String>,
    /// The node ID that the node has or wants, if any.
    pub node: Option<NodeId>,
    /// The node is a member that lost its data.
    pub is_rejoin: bool,
    /// The node knows that it once had a store, which was quarantined or rolled back.
    pub had_store: bool,
    /// The node's RPC address.
    pub rpc: NodeAddress,
    pub pop: Name,
    pub role: NodeRole,
}

/// The result of a successful join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's ID.
    pub id: ClusterId,
    /// The ID of the admitted node.
    pub node: NodeId,
    /// The gossip addresses of the other members.
    pub gossip: Vec<SocketAddr>,
}

/// The cluster rejected the node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster at {seed} rejected this node: {rejection}")]
pub struct JoinError {
    /// The address of the rejecting member.
    pub seed: NodeAddress,
    pub rejection: JoinRejection,
}

/// Retries until it receives a final response. Cancel-safe: a repeated request gets the same node
/// ID.
///
/// # Errors
/// The cluster rejected the node.
pub async fn join(
    join_client: &JoinClient,
    seeds: &[NodeAddress],
    joining: &Joining,
    now: impl Fn() -> Millis + Send + Sync,
) -> Result<Joined, JoinError> {
    let mut attempts = 0;
    loop {
        if let Some(joined) = try_join(join_client, seeds, joining, &now, &mut attempts).await? {
            return Ok(joined);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends the request to each seed and to the leader that it names. Returns `None` if a later
/// attempt may succeed.
pub(super) async fn try_join(
    join_client: &JoinClient,
    seeds: &[NodeAddress],
    joining: &Joining,
    now: &(impl Fn() -> Millis + Sync),
    attempts: &mut u32,
) -> Result<Option<Joined>, JoinError> {
    let mut contacted: Vec<NodeAddress> = Vec::new();
    let mut next: Vec<NodeAddress> = seeds.to_vec();
    let mut why = "no seed address is configured".to_owned();
    // A reason from a member is more useful to log than a failure to reach another one.
    let mut member_reason = None;
    while let Some(seed) = next.pop() {
        if contacted.contains(&seed) {
            continue;
        }
        contacted.push(seed.clone());
        let rejected_by = |rejection| JoinError { seed: seed.clone(), rejection };
        match join_client.join(&seed, request(joining, now())).await {
            Ok(JoinResponse::Admitted { cluster, id, node, gossip }) => {
                tracing::info!(event = "join.accepted", %node, %cluster, "this node was admitted to the cluster");
                return Ok(Some(Joined { cluster, id, node, gossip }));
            }
            Ok(JoinResponse::Redirect(Some(leader))) => {
                why = format!("{seed} is not the leader");
                next.push(leader);
            }
            Ok(JoinResponse::Redirect(None)) => why = format!("{seed} has no leader"),
            Ok(JoinResponse::Retry(text)) => member_reason = Some(format!("{seed}: {text}")),
            Ok(JoinResponse::Rejected(rejection)) => return Err(rejected_by(rejection)),
            Err(status) => match rejection(&status) {
                Some(rejection) => return Err(rejected_by(rejection)),
                None => why = format!("{seed}: {}", status.message()),
            },
        }
    }
    if attempts.is_multiple_of(LOG_EVERY) {
        let why = member_reason.unwrap_or(why);
        tracing::warn!(
            event = "join.waiting", %why,
            "waiting to be admitted to the cluster; if this node had data, check that its volume is mounted"
        );
    }
    *attempts = attempts.wrapping_add(1);
    Ok(None)
}

fn request(joining: &Joining, at: Millis) -> JoinRequest {
    let Joining { cluster, node, is_rejoin, had_store, rpc, pop, role } = joining.clone();
    JoinRequest { cluster, node, is_rejoin, had_store, rpc, pop, role, at }
}

const PAUSE: Duration = Duration::from_millis(200);
const LOG_EVERY: u32 = 25;
