//! The forwarding gRPC service, which the node adds to its RPC server.

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use futures::{Stream, StreamExt, stream};
use holdline_metrics::Counter;
use holdline_model::CertifiedNode;
use holdline_rpc::{RpcAuthenticator, certified};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use tracing::{debug, warn};

use super::generated::forward_server::{Forward, ForwardServer};
use super::link::{MESSAGE_LIMIT_BYTES, dropped};
use super::wire::{DatagramBatch, PeerQuery, PeerQueryResponse, SenderAndReceiver, StreamHello};
use super::{ForwardedDatagram, Forwarder, MAX_HOPS};

/// The service to pass to `Server::builder().add_service`.
pub type ForwardService = InterceptedService<ForwardServer<Inbox>, RpcAuthenticator>;

/// Returns the service, and the queue on which batches of forwarded datagrams arrive.
///
/// Streams run until their peer closes them or the forwarder stops. Queries go to its handlers. Both
/// run on the caller's runtime, whichever runtime serves the connection.
#[must_use]
pub fn service(forwarder: &Forwarder) -> (ForwardService, mpsc::Receiver<Vec<ForwardedDatagram>>) {
    let options = &forwarder.inner.options;
    let (deliver, received) = mpsc::channel(options.inbox_batches.max(1));
    let counters = ForwardCounters {
        inbox_full: dropped("inbox_full"),
        hops: dropped("hops"),
        misdirected: holdline_metrics::rpc_rejected_total("forward", "misdirected"),
    };
    let me = options.node;
    let inbox = Inbox {
        me,
        deliver,
        forwarder: forwarder.clone(),
        counters: Arc::new(counters),
        threads: Handle::current(),
    };
    let server = ForwardServer::new(inbox)
        .max_decoding_message_size(MESSAGE_LIMIT_BYTES)
        .max_encoding_message_size(MESSAGE_LIMIT_BYTES);
    (
        InterceptedService::new(
            server,
            RpcAuthenticator::new(
                &options.secret,
                options.cluster.clone(),
                options.active_format.clone(),
                "forward",
            ),
        ),
        received,
    )
}

/// Receives messages from other nodes.
#[derive(Clone)]
pub struct Inbox {
    me: holdline_model::NodeId,
    deliver: mpsc::Sender<Vec<ForwardedDatagram>>,
    forwarder: Forwarder,
    counters: Arc<ForwardCounters>,
    threads: Handle,
}

struct ForwardCounters {
    inbox_full: Counter,
    hops: Counter,
    misdirected: Counter,
}

impl Inbox {
    /// Rejects a message that is not addressed to this node, or whose sender does not match the
    /// certificate.
    fn check(
        &self,
        identity: Option<CertifiedNode>,
        route: SenderAndReceiver,
    ) -> Result<(), Status> {
        if let Some(node) = CertifiedNode::other_than(identity, route.from) {
            holdline_metrics::rpc_rejected_total("forward", "identity").increment(1);
            warn!(
                event = "peer.identity_mismatch", %node, from = %route.from,
                "rejected a message whose sender does not match its certificate"
            );
            let text = format!(
                "the message claims to be from node {}, but the certificate is for node {node}",
                route.from
            );
            return Err(Status::permission_denied(text));
        }
        if route.to == self.me {
            return Ok(());
        }
        self.counters.misdirected.increment(1);
        Err(Status::failed_precondition(format!("this is node {}, not node {}", self.me, route.to)))
    }

    /// Reads one stream until it ends.
    async fn read(
        self,
        identity: Option<CertifiedNode>,
        mut batches: Streaming<DatagramBatch>,
    ) -> Result<(), Status> {
        while let Some(batch) = batches.message().await? {
            self.check(identity, batch.route)?;
            self.take(batch.datagrams);
            for (node, datagram) in batch.relayed {
                // Always sent directly, so that no datagram can circulate. Failures are counted.
                let _outcome = self.forwarder.enqueue(node, None, datagram);
            }
            for datagram in batch.audio {
                self.forwarder.take_audio(batch.route.from, datagram);
            }
        }
        Ok(())
    }

    fn take(&self, mut received: Vec<ForwardedDatagram>) {
        let total = received.len();
        received.retain(|datagram| (1..=MAX_HOPS).contains(&datagram.hops));
        self.counters.hops.increment(total.saturating_sub(received.len()) as u64);
        if received.is_empty() {
            return;
        }
        let count = received.len() as u64;
        // The queue is closed only while the node is stopping.
        if self.deliver.try_send(received).is_err() {
            self.counters.inbox_full.increment(count);
        }
    }
}

#[async_trait]
impl Forward for Inbox {
    type DatagramsStream = Pin<Box<dyn Stream<Item = Result<StreamHello, Status>> + Send>>;

    async fn datagrams(
        &self,
        request: Request<Streaming<DatagramBatch>>,
    ) -> Result<Response<Self::DatagramsStream>, Status> {
        let identity = certified(&request);
        let batches = request.into_inner();
        let (end, ended) = mpsc::channel(1);
        let inbox = self.clone();
        let stop = self.forwarder.inner.stop.clone();
        let read = async move {
            let outcome = tokio::select! {
                outcome = inbox.read(identity, batches) => outcome,
                () = stop.cancelled() => Err(Status::unavailable("the node is stopping")),
            };
            if let Err(status) = outcome {
                debug!(reason = status.message(), "incoming forwarding stream ended");
                // Sending fails only if the peer has disconnected.
                let _peer_is_gone = end.send(Err(status)).await;
            }
        };
        self.forwarder.inner.tasks.spawn_on(read, &self.threads);
        let hello = StreamHello { node: self.me };
        let response = stream::once(async move { Ok(hello) }).chain(ReceiverStream::new(ended));
        Ok(Response::new(Box::pin(response)))
    }

    async fn query(
        &self,
        request: Request<PeerQuery>,
    ) -> Result<Response<PeerQueryResponse>, Status> {
        let identity = certified(&request);
        let PeerQuery { route, name, query } = request.into_inner();
        self.check(identity, route)?;
        let forwarder = self.forwarder.clone();
        let handle = async move { forwarder.handle(identity, &name, query).await };
        let response = AbortOnDropHandle::new(self.threads.spawn(handle)).await;
        let response = response.map_err(|_| Status::unavailable("the node is stopping"))?;
        Ok(Response::new(PeerQueryResponse { response }))
    }
}

impl std::fmt::Debug for Inbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inbox").field("node", &self.me).finish_non_exhaustive()
    }
}
