//! Shared parts of all gRPC services between nodes: the message codec, the connector, and
//! authentication by cluster secret, cluster ID, format version and certificate.
//!
//! Invariant: no message is looked at before its token was found right.

mod auth;
mod cluster_id;
mod codec;
mod connect;
mod names;

pub use auth::{
    ActiveFormat, ClusterSecret, FORMAT_MISMATCH, InvalidSecret, RpcAuthenticator, RpcCredentials,
};
pub use cluster_id::ClusterIdCell;
pub use codec::{WireCodec, WireDecoder, WireEncoder};
pub use connect::{Connect, OTHER_KEY};
pub use names::NodeNames;

use holdline_types::CertifiedNode;
use tonic::Request;

/// Returns the node named by the client certificate of the request's connection, or `None` without
/// TLS (in tests and the simulation).
#[must_use]
pub fn certified<T>(request: &Request<T>) -> Option<CertifiedNode> {
    request.extensions().get::<CertifiedNode>().copied()
}
