//! Request-response exchanges over a long-lived stream, one at a time. They serve requests so
//! frequent that the overhead of a unary gRPC call (headers, task, trailers) would dominate.

use std::fmt;
use std::sync::Arc;

use futures::StreamExt;
use futures::channel::mpsc;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tonic::{Response, Status, Streaming};

/// The requests to send on a stream.
pub(crate) type ExchangeQueue<Q> = mpsc::Receiver<Q>;

/// A stream that is opened on demand, and reopened after a failure.
struct ExchangeStream<Q, A> {
    open: Option<OpenStream<Q, A>>,
}

struct OpenStream<Q, A> {
    requests: mpsc::Sender<Q>,
    responses: Streaming<A>,
}

impl<Q, A> ExchangeStream<Q, A> {
    const fn new() -> Self {
        Self { open: None }
    }

    /// Sends a request and waits for its response. Dropping the future closes the stream, so that a
    /// late response cannot be mistaken for the next one.
    async fn call<F>(
        &mut self,
        request: Q,
        open: impl FnOnce(ExchangeQueue<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let mut stream = match self.send(request) {
            Ok(stream) => stream,
            Err(request) => {
                let (mut requests, receiver) = mpsc::channel(1);
                requests.try_send(request).map_err(|_| ended())?;
                // Boxed because this future is large and rarely needed, and would otherwise be
                // copied for every request.
                OpenStream { requests, responses: Box::pin(open(receiver)).await?.into_inner() }
            }
        };
        let response = stream.responses.message().await?.ok_or_else(ended)?;
        self.open = Some(stream);
        Ok(response)
    }

    /// Takes the open stream and sends on it. Returns the request if no usable stream is open.
    fn send(&mut self, request: Q) -> Result<OpenStream<Q, A>, Q> {
        match self.open.take() {
            Some(mut stream) => match stream.requests.try_send(request) {
                Ok(()) => Ok(stream),
                Err(rejected) => Err(rejected.into_inner()),
            },
            None => Err(request),
        }
    }
}

/// Serves the other side: responds to each request in turn, until the stream ends or a request
/// fails.
pub(crate) fn serve<Q, A, F>(
    requests: Streaming<Q>,
    handler: impl Fn(Q) -> F + Send + 'static,
) -> BoxStream<'static, Result<A, Status>>
where
    Q: Send + 'static,
    A: Send + 'static,
    F: Future<Output = Result<A, Status>> + Send,
{
    stream::unfold(Some((requests, handler)), |state| async move {
        let (mut requests, handler) = state?;
        let result = match requests.message().await {
            Ok(request) => handler(request?).await,
            Err(status) => Err(status),
        };
        let goes_on = result.is_ok();
        Some((result, goes_on.then_some((requests, handler))))
    })
    .boxed()
}

fn ended() -> Status {
    Status::unavailable("the stream has ended")
}

/// A pool of streams to one node, with one stream for each concurrent request. Clones share the
/// pool.
pub(crate) struct ExchangePool<Q, A> {
    idle: Arc<Mutex<Vec<ExchangeStream<Q, A>>>>,
}

impl<Q, A> ExchangePool<Q, A> {
    pub(crate) fn new() -> Self {
        Self { idle: Arc::default() }
    }

    /// Sends a request on an idle stream, or on a new one if none is idle.
    pub(crate) async fn call<F>(
        &self,
        request: Q,
        open: impl FnOnce(ExchangeQueue<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let idle = self.idle.lock().pop();
        let mut exchange = idle.unwrap_or_else(ExchangeStream::new);
        let response = exchange.call(request, open).await;
        if response.is_ok() {
            self.idle.lock().push(exchange);
        }
        response
    }
}

impl<Q, A> Clone for ExchangePool<Q, A> {
    fn clone(&self) -> Self {
        Self { idle: Arc::clone(&self.idle) }
    }
}

impl<Q, A> fmt::Debug for ExchangePool<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExchangePool").finish_non_exhaustive()
    }
}
