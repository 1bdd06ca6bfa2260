//! Request-response exchanges over a long-lived stream, one at a time. They serve requests so
//! frequent that the overhead of a unary gRPC call (headers, task, trailers) would dominate.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use futures::StreamExt;
use futures::channel::mpsc;
use futures::stream::{self, BoxStream};
use tonic::{Response, Status, Streaming};

/// The requests to send on a stream.
pub(crate) type ExchangeQueue<Q> = mpsc::Receiver<Q>;

/// A stream that is opened on demand, and reopened after a failure.
struct AskStream<Q, A> {
    open: Option<OpenStream<Q, A>>,
}

struct OpenStream<Q, A> {
    questions: mpsc::Sender<Q>,
    answers: Streaming<A>,
}

impl<Q, A> AskStream<Q, A> {
    const fn new() -> Self {
        Self { open: None }
    }

    /// Sends a request and waits for its response. Dropping the future closes the stream, so that a
    /// late response cannot be mistaken for the next one.
    async fn ask<F>(
        &mut self,
        question: Q,
        open: impl FnOnce(ExchangeQueue<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let mut stream = match self.send(question) {
            Ok(stream) => stream,
            Err(question) => {
                let (mut questions, asked) = mpsc::channel(1);
                questions.try_send(question).map_err(|_| ended())?;
                // Boxed because this future is large and rarely needed, and would otherwise be
                // copied for every request.
                OpenStream { questions, answers: Box::pin(open(asked)).await?.into_inner() }
            }
        };
        let answer = stream.answers.message().await?.ok_or_else(ended)?;
        self.open = Some(stream);
        Ok(answer)
    }

    /// Takes the open stream and sends on it. Returns the request if no usable stream is open.
    fn send(&mut self, question: Q) -> Result<OpenStream<Q, A>, Q> {
        match self.open.take() {
            Some(mut stream) => match stream.questions.try_send(question) {
                Ok(()) => Ok(stream),
                Err(refused) => Err(refused.into_inner()),
            },
            None => Err(question),
        }
    }
}

/// Serves the other side: responds to each request in turn, until the stream ends or a request
/// fails.
pub(super) fn answers<Q, A, F>(
    questions: Streaming<Q>,
    answer: impl Fn(Q) -> F + Send + 'static,
) -> BoxStream<'static, Result<A, Status>>
where
    Q: Send + 'static,
    A: Send + 'static,
    F: Future<Output = Result<A, Status>> + Send,
{
    stream::unfold(Some((questions, answer)), |state| async move {
        let (mut questions, answer) = state?;
        let answered = match questions.message().await {
            Ok(question) => answer(question?).await,
            Err(status) => Err(status),
        };
        let goes_on = answered.is_ok();
        Some((answered, goes_on.then_some((questions, answer))))
    })
    .boxed()
}

fn ended() -> Status {
    Status::unavailable("the stream has ended")
}

/// A pool of streams to one node, with one stream for each concurrent request. Clones share the
/// pool.
pub(crate) struct ExchangePool<Q, A> {
    idle: Arc<Mutex<Vec<AskStream<Q, A>>>>,
}

impl<Q, A> ExchangePool<Q, A> {
    pub(crate) fn new() -> Self {
        Self { idle: Arc::default() }
    }

    /// Sends a request on an idle stream, or on a new one if none is idle.
    pub(crate) async fn ask<F>(
        &self,
        question: Q,
        open: impl FnOnce(ExchangeQueue<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let mut exchange = idle.unwrap_or_else(AskStream::new);
        let answer = exchange.ask(question, open).await;
        if answer.is_ok() {
            self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(exchange);
        }
        answer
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
