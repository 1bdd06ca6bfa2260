//! Issues join tokens, and exchanges them for the cluster key (`holdline init --join`).
//!
//! A join token is stored as an API token, so it is valid on every node, is listed, and can be
//! revoked. The API accepts only secrets with another prefix, so it grants no access there.
//!
//! Invariants:
//! - The key is sent only after the request is in the audit log and the token's revocation is
//!   committed. Of several requests with one token, at most one gets the key.
//! - A request that is rejected for its clock, addresses or PoP leaves the token valid.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::kind::{ChangeRejected, Unavailable};
use holdline_api::{JOIN_TOKEN_NAME_PREFIX, JoinTokenView, Problem, time};
use holdline_config::{ClusterKey, Config};
use holdline_model::access::{
    AccessCommand, AccessRole, ApiToken, ApiTokenError, AuditEvent, AuditKind,
};
use holdline_model::{Millis, Name, NodeId, NodeRecord, NodeRole, Rejection};
use holdline_raft::JoinRejection;
use holdline_runtime::{Replica, ReplicaError};
use holdline_trust::JoinToken;
use serde::{Deserialize, Serialize};
use tracing::info;

use crate::access::AccessStore;
use crate::audit_trail::AuditTrail;
use crate::health::monitor::ClusterMonitor;
use crate::key_rotation::KeyRotation;

/// A new node's request for the cluster key, in JSON. The response is a
/// `Result<KeyGrant, String>`.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it contains a secret")]
pub struct KeyRequest {
    pub token: String,
    /// The address at which the members will reach the new node.
    pub rpc: SocketAddr,
    /// `None` leaves the choice to the cluster.
    pub pop: Option<Name>,
    pub role: NodeRole,
    /// Whether the new node is able to take over virtual IPs.
    pub has_virtual_ip: bool,
    /// The new node's wall clock.
    pub at: Millis,
}

/// What a new node needs for its node file.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it contains a secret")]
pub struct KeyGrant {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster key, in its text form.
    pub key: String,
    pub pop: Name,
    /// The RPC addresses of the other members.
    pub peers: Vec<String>,
    /// The member that has the new node's address. The new node rebuilds it.
    pub rebuilds: Option<NodeId>,
}

/// Why a node gets no key. The text is sent to that node.
#[derive(Debug, thiserror::Error)]
enum KeyDenied {
    #[error("the request is malformed: use the same Holdline version as the cluster")]
    Malformed,
    #[error("the join token is wrong, or was already used or revoked: {NEW_TOKEN}")]
    UnknownToken,
    #[error("the join token expired at {}: {NEW_TOKEN}", time::format(*.0))]
    Expired(Millis),
    #[error(
        "this host's clock is {off_ms} ms {} the cluster's: synchronize it (NTP), then repeat the \
         command",
        if *ahead { "ahead of" } else { "behind" }
    )]
    Clock { off_ms: u64, ahead: bool },
    #[error(
        "node {0} is running at this address: choose another --address, or stop that node and retry \
         when `holdline status` shows it as down"
    )]
    AddressInUse(NodeId),
    #[error(
        "this is the address of node {0}, which has another PoP or role: correct --pop or \
         --witness, or first run `holdline member remove {0}`"
    )]
    OtherMember(NodeId),
    #[error("the cluster has several PoPs ({0}): name this node's with --pop")]
    SeveralPops(String),
    #[error(
        "node {0} has a virtual IP, and its calls would be lost if this node could not take that \
         over: repeat the command with --virtual-ip and an unused address for this node"
    )]
    NeedsVirtualIp(NodeId),
    #[error("the cluster key is being rotated: when that has finished, {NEW_TOKEN}")]
    Rotating,
    #[error("it cannot validate the join token ({0}): check `holdline status` there, and retry")]
    Cluster(#[source] ReplicaError),
}

impl From<ReplicaError> for KeyDenied {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::Rejected(Rejection::Token(ApiTokenError::Gone)) => Self::UnknownToken,
            other => Self::Cluster(other),
        }
    }
}

/// Returns whether a stored token is a join token.
#[must_use]
pub fn is_join_token(token: &ApiToken) -> bool {
    token.name.starts_with(JOIN_TOKEN_NAME_PREFIX)
}

/// Issues join tokens, and serves the nodes that present one.
#[derive(Debug)]
pub struct JoinTokens {
    pub(crate) replica: Replica,
    pub(crate) node_file: Arc<Config>,
    pub(crate) access: AccessStore,
    pub(crate) audit: Arc<AuditTrail>,
    pub(crate) keys: KeyRotation,
    pub(crate) cluster: Arc<ClusterMonitor>,
}

impl JoinTokens {
    /// Issues a join token, and deletes a few expired ones.
    pub async fn create(&self, created_by: Name, ttl: Duration) -> Result<JoinTokenView, Problem> {
        if self.node_file.cluster.tls.is_some() {
            return Err(ChangeRejected::problem(
                "this cluster uses your own CA (cluster.tls), whose certificates a join token \
                 cannot provide",
                "add the node by hand: see docs/how-to/replace-a-node.md",
            ));
        }
        let key = self.settled_key().map_err(|_| {
            ChangeRejected::problem("the cluster key is being rotated", "retry when that has ended")
        })?;
        let secret = JoinToken::generate(&key).map_err(|error| {
            Unavailable::problem(format!("cannot generate a secret: {error}"), "try another node")
        })?;
        let now = self.replica.clock.utc();
        let digest = secret.digest();
        let mut expired = self.access.tokens_of(None).await?;
        expired.retain(|token| is_join_token(token) && token.has_expired(now));
        for token in expired.into_iter().take(PURGED_AT_ONCE) {
            // Another node may have deleted it already.
            let _outcome = self.access.change(AccessCommand::RevokeToken(token.digest)).await;
        }
        let [a, b, c, d, ..] = digest;
        let name = format!("{JOIN_TOKEN_NAME_PREFIX}{:08x}", u32::from_be_bytes([a, b, c, d]));
        let expires_at = now.plus_ms(Millis::from(ttl).0);
        let token = ApiToken {
            name: name.as_str().into(),
            role: AccessRole::Viewer,
            tenant: None,
            digest,
            is_certificate: false,
            created_at: now,
            created_by,
            expires_at: Some(expires_at),
        };
        self.access.change(AccessCommand::PutToken { token, replaces: None }).await?;
        Ok(JoinTokenView {
            name,
            token: secret.to_text(),
            expires_at: time::format(expires_at),
            address: self.node_file.cluster.advertise.to_string(),
        })
    }

    /// Responds to a [`KeyRequest`] from an unauthenticated peer, and audits the outcome.
    pub async fn respond(&self, request: &[u8], peer: Option<SocketAddr>) -> Vec<u8> {
        let mut event = AuditEvent {
            at: self.replica.clock.utc(),
            request: getrandom::u64().unwrap_or_else(|_| self.replica.clock.utc().0),
            source: peer.map(|peer| peer.ip().to_canonical().to_string()).unwrap_or_default(),
            action: "join".to_owned(),
            count: 1,
            ..AuditEvent::default()
        };
        let outcome =
            self.grant_key(request, &mut event).await.map_err(|denied| denied.to_string());
        event.status = Some(if outcome.is_ok() { 200 } else { 403 });
        if let Err(reason) = &outcome {
            holdline_metrics::join_requests_total("token").increment(1);
            event.details = vec![reason.clone()];
        }
        // The intent of a grant is logged already, so failing to log the result changes nothing.
        let _counted = self.audit.record(event).await;
        serde_json::to_vec(&outcome).expect("all map keys are strings")
    }

    /// Validates a request and uses up its token. `event` is completed as far as the request gets.
    async fn grant_key(
        &self,
        request: &[u8],
        event: &mut AuditEvent,
    ) -> Result<KeyGrant, KeyDenied> {
        event.kind = AuditKind::Rejection;
        let request: KeyRequest =
            serde_json::from_slice(request).map_err(|_| KeyDenied::Malformed)?;
        let digest = request.token.parse::<JoinToken>().map_err(|_| KeyDenied::Malformed)?.digest();
        self.replica.linearize().await?;
        let token = self
            .access
            .token(digest)
            .await?
            .filter(is_join_token)
            .ok_or(KeyDenied::UnknownToken)?;
        event.actor = token.name.to_string();
        if let Some(at) = token.expires_at.filter(|_| token.has_expired(self.replica.clock.utc())) {
            return Err(KeyDenied::Expired(at));
        }
        if let Some(JoinRejection::ClockOff { off_ms, ahead }) =
            JoinRejection::of_clock(request.at, event.at)
        {
            return Err(KeyDenied::Clock { off_ms, ahead });
        }
        let grant = self.grant_for(&request)?;
        event.kind = AuditKind::Change;
        self.audit.record(event.clone()).await?;
        self.audit.committed().await?;
        self.access.change(AccessCommand::RevokeToken(digest)).await?;
        event.details = vec![format!("cluster key sent to the node at {}", request.rpc)];
        info!(
            event = "join.token_used", token = %token.name, rpc = %request.rpc,
            "sent the cluster key to a node that presented a join token"
        );
        Ok(grant)
    }

    fn grant_for(&self, request: &KeyRequest) -> Result<KeyGrant, KeyDenied> {
        let members = self.replica.raft.status().members;
        let known = members.iter().find(|(_, member)| member.rpc.socket() == Some(request.rpc));
        let pops: BTreeSet<&str> = members.values().map(|member| member.pop.as_str()).collect();
        let pop = match (known, &request.pop) {
            (Some((id, _)), _) if self.cluster.is_alive(*id) => {
                return Err(KeyDenied::AddressInUse(*id));
            }
            (Some((id, member)), wanted) => {
                let is_other_pop = wanted.as_ref().is_some_and(|pop| *pop != member.pop);
                if is_other_pop || member.role != request.role {
                    return Err(KeyDenied::OtherMember(*id));
                }
                member.pop.clone()
            }
            (None, Some(pop)) => pop.clone(),
            (None, None) => match Vec::from_iter(pops).as_slice() {
                [only] => Name::from(*only),
                several => return Err(KeyDenied::SeveralPops(several.join(", "))),
            },
        };
        let rebuilds = known.map(|(id, _)| *id);
        let others = members.iter().filter(|(id, _)| Some(**id) != rebuilds);
        let needs_successor = |record: &NodeRecord| {
            others.clone().any(|(id, _)| *id == record.node)
                && !record.sip.is_empty()
                && record.address_scope.includes(record.node, &record.pop, NodeId(0), &pop)
        };
        if request.role == NodeRole::Full
            && !request.has_virtual_ip
            && let Some(holder) = self.replica.state.nodes().into_iter().find(needs_successor)
        {
            return Err(KeyDenied::NeedsVirtualIp(holder.node));
        }
        Ok(KeyGrant {
            cluster: self.node_file.cluster.name.clone(),
            key: self.settled_key()?.to_text(),
            pop,
            peers: others.map(|(_, member)| member.rpc.to_string()).collect(),
            rebuilds,
        })
    }

    /// Returns the cluster key, unless it is being rotated: the old key might have leaked, and the
    /// new one must reach only members.
    fn settled_key(&self) -> Result<ClusterKey, KeyDenied> {
        let ring = self.keys.ring();
        if ring.is_rotating() { Err(KeyDenied::Rotating) } else { Ok(*ring.active()) }
    }
}

const NEW_TOKEN: &str = "run `holdline member join-token` on a member for a new one";
const PURGED_AT_ONCE: usize = 4;
