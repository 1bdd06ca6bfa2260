//! Requests a node ID and membership, retrying until the node is admitted or rejected.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_model::{ClusterId, Millis, Name, NodeId, NodeRole};

use crate::join::ask::refusal;
use crate::join::{JoinAnswer, JoinAsk, JoinClient, JoinRefusal};

/// The identity of a node that wants to join.
#[derive(Clone, Debug)]
pub struct Joining {
    /// The expected cluster, if one is configured.
    pub cluster: Option<ClusterId>,
    /// The node ID that the node has or wants, if any.
    pub node: Option<NodeId>,
    /// The node is a member that lost its data.
    pub again: bool,
    /// The node knows that it once had a store, which was quarantined or rolled back.
    pub had_store: bool,
    /// Distinguishes this join attempt from others. Must not be 0.
    pub nonce: u64,
    /// The node's RPC address.
    pub rpc: SocketAddr,
    pub pop: Name,
    pub role: NodeRole,
}

/// The result of a successful join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The cluster's name.
    pub cluster: String,
    /// The ID of the admitted node.
    pub node: NodeId,
    /// The gossip addresses of the other members.
    pub gossip: Vec<SocketAddr>,
}

/// The cluster rejected the node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster at {seed} rejected this node: {refusal}")]
pub struct JoinError {
    /// The address of the rejecting member.
    pub seed: SocketAddr,
    pub refusal: JoinRefusal,
}

/// Retries until it receives a final response. Cancel-safe: a repeated request gets the same node
/// ID.
///
/// # Errors
/// The cluster rejected the node.
pub async fn join(
    callers: &JoinClient,
    seeds: &[SocketAddr],
    joining: &Joining,
    now: impl Fn() -> Millis + Send,
) -> Result<Joined, JoinError> {
    let mut round = 0_u32;
    loop {
        let mut asked: Vec<SocketAddr> = Vec::new();
        let mut next: Vec<SocketAddr> = seeds.to_vec();
        let mut why = "no seed address is configured".to_owned();
        // A reason from a member is more useful to log than a failure to reach another one.
        let mut told = None;
        while let Some(seed) = next.pop() {
            if asked.contains(&seed) {
                continue;
            }
            asked.push(seed);
            let turned_away = |refusal| JoinError { seed, refusal };
            match callers.join(seed, ask(joining, now())).await {
                Ok(JoinAnswer::Welcome { cluster, node, gossip }) => {
                    tracing::info!(event = "join.accepted", %node, %cluster, "this node was admitted to the cluster");
                    return Ok(Joined { cluster, node, gossip });
                }
                Ok(JoinAnswer::AskLeader(leader)) => {
                    why = format!("{seed} is not the leader");
                    next.extend(leader);
                }
                Ok(JoinAnswer::Later(text)) => told = Some(format!("{seed}: {text}")),
                Ok(JoinAnswer::Refused(refusal)) => return Err(turned_away(refusal)),
                Err(status) => match refusal(&status) {
                    Some(refusal) => return Err(turned_away(refusal)),
                    None => why = format!("{seed}: {}", status.message()),
                },
            }
        }
        if round.is_multiple_of(LOG_EVERY) {
            let why = told.unwrap_or(why);
            tracing::warn!(event = "join.waiting", %why, "waiting to be admitted to the cluster; retrying");
        }
        round = round.wrapping_add(1);
        tokio::time::sleep(PAUSE).await;
    }
}

fn ask(joining: &Joining, at: Millis) -> JoinAsk {
    let Joining { cluster, node, again, had_store, nonce, rpc, pop, role } = joining.clone();
    JoinAsk { cluster, node, again, had_store, nonce, rpc, pop, role, at }
}

const PAUSE: Duration = Duration::from_millis(200);
const LOG_EVERY: u32 = 25;
