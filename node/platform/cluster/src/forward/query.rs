//! Typed queries between nodes.
//!
//! A [`Query`] names its response type. A node registers one handler for each type with
//! [`Forwarder::serve`], and a query travels with its type's name, which selects that handler. A
//! query to this node itself takes the same path, without the network.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use holdline_model::{CertifiedNode, NodeAddress, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::{Code, Request, Status};

use super::Forwarder;
use super::wire::{PeerQuery, SenderAndReceiver};

/// A request to a node. It is encoded as JSON, so that versions may differ in optional fields.
pub trait Query: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Identifies the type on the wire.
    const NAME: &'static str;

    type Response: Serialize + DeserializeOwned + Send;

    /// Encodes a response. A query with large binary responses overrides this and
    /// [`Query::decode`].
    ///
    /// # Errors
    /// Fails if the encoding cannot represent the response.
    fn encode(response: &Self::Response) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(response)?)
    }

    /// Decodes a response. Returns `None` if it is malformed.
    #[must_use]
    fn decode(bytes: &[u8]) -> Option<Self::Response> {
        serde_json::from_slice(bytes).ok()
    }
}

/// A query failed.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The node's address is unknown.
    #[error("node {node} is not a known peer")]
    UnknownNode { node: NodeId },
    /// The node is unreachable or timed out. The query may have been executed.
    #[error("node {node} at {rpc} did not respond: {reason}")]
    Unreachable { node: NodeId, rpc: NodeAddress, reason: String },
    /// The node rejected this node's credentials, or is not the intended recipient.
    #[error("node {node} at {rpc} rejected the request: {reason}")]
    Rejected { node: NodeId, rpc: NodeAddress, reason: String },
    /// The node has no handler for the query, or the handler failed.
    #[error("node {node} cannot serve the request: {reason}")]
    Failed { node: NodeId, reason: String },
}

/// The outcome of [`Forwarder::query_all`].
#[derive(Debug)]
pub struct Responses<T> {
    pub by_node: BTreeMap<NodeId, T>,
    /// The nodes whose query failed or missed its deadline, in the order in which they were given.
    pub missing: Vec<NodeId>,
}

/// Maps an encoded query, and the node in its sender's certificate, to the encoded response.
pub(super) type Handler = Box<
    dyn Fn(Option<CertifiedNode>, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync,
>;

impl Forwarder {
    /// Serves the queries of type `Q` for as long as `server` exists. The reference to it is weak,
    /// because a server usually holds this forwarder.
    ///
    /// `handle` receives the node named by the sender's certificate, if it has one. Its error states
    /// the cause for the operator.
    pub fn serve<S, Q, F>(&self, server: &Arc<S>, handle: fn(Arc<S>, Option<CertifiedNode>, Q) -> F)
    where
        S: Send + Sync + 'static,
        Q: Query,
        F: Future<Output = Result<Q::Response, String>> + Send + 'static,
    {
        let server = Arc::downgrade(server);
        let handler: Handler = Box::new(move |from, query| {
            let server = server.upgrade();
            Box::pin(async move {
                let server = server.ok_or("it is stopping")?;
                let query = serde_json::from_slice(&query).map_err(|_| UNSUPPORTED)?;
                let response = handle(server, from, query).await?;
                Q::encode(&response).map(Bytes::from).map_err(|error| error.to_string())
            })
        });
        let previous = self.inner.handlers.write().insert(Q::NAME, handler);
        debug_assert!(previous.is_none(), "two handlers for the query {}", Q::NAME);
    }

    /// Sends a query to a node, which may be this one. Another node has
    /// [`super::ForwardOptions::request_timeout`] to respond, and may still execute the query if the
    /// future is dropped.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn query<Q: Query>(
        &self,
        node: NodeId,
        query: &Q,
    ) -> Result<Q::Response, QueryError> {
        let failed = |reason| QueryError::Failed { node, reason };
        let query = serde_json::to_vec(query).map_err(|error| failed(error.to_string()))?.into();
        let response = if node == self.inner.options.node {
            self.handle(None, Q::NAME, query).await
        } else {
            self.send(node, Q::NAME, query).await?
        };
        Q::decode(&response.map_err(failed)?).ok_or_else(|| failed(UNSUPPORTED.to_owned()))
    }

    /// Sends a query to several nodes at once. It waits for each node until that node's `deadline`
    /// completes, such as `|_| sleep(TIMEOUT)`.
    pub async fn query_all<Q: Query, D: Future<Output = ()>>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        query: &Q,
        deadline: impl Fn(NodeId) -> D,
    ) -> Responses<Q::Response> {
        let mut queries = Vec::new();
        for node in nodes {
            let deadline = deadline(node);
            queries.push(async move {
                tokio::select! {
                    biased;
                    response = self.query(node, query) => (node, response.ok()),
                    () = deadline => (node, None),
                }
            });
        }
        let mut responses = Responses { by_node: BTreeMap::new(), missing: Vec::new() };
        for (node, response) in join_all(queries).await {
            match response {
                Some(response) => responses.by_node.extend([(node, response)]),
                None => responses.missing.push(node),
            }
        }
        responses
    }

    /// Passes an encoded query to this node's handler for `name`.
    pub(super) async fn handle(
        &self,
        from: Option<CertifiedNode>,
        name: &str,
        query: Bytes,
    ) -> Result<Bytes, String> {
        let response = self.inner.handlers.read().get(name).map(|handler| handler(from, query));
        response.ok_or(UNSUPPORTED)?.await
    }

    async fn send(
        &self,
        node: NodeId,
        name: &str,
        query: Bytes,
    ) -> Result<Result<Bytes, String>, QueryError> {
        let (rpc, mut client) = self.client(node).ok_or(QueryError::UnknownNode { node })?;
        let route = SenderAndReceiver { from: self.inner.options.node, to: node };
        let limit = self.inner.options.request_timeout;
        let mut request = Request::new(PeerQuery { route, name: name.to_owned(), query });
        request.set_timeout(limit);
        let status = match tokio::time::timeout(limit, client.query(request)).await {
            Ok(Ok(response)) => return Ok(response.into_inner().response),
            Ok(Err(status)) => status,
            Err(_) => Status::deadline_exceeded(format!("no response within {limit:?}")),
        };
        let reason = status.message().to_owned();
        Err(match status.code() {
            Code::Unauthenticated | Code::InvalidArgument | Code::FailedPrecondition => {
                QueryError::Rejected { node, rpc, reason }
            }
            _ => QueryError::Unreachable { node, rpc, reason },
        })
    }
}

const UNSUPPORTED: &str = "the nodes run incompatible versions of Holdline";
