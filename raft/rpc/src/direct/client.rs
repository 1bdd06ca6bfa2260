//! The caller's side. It has no task: the request is sent for as long as somebody waits for the response.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Fuse};
use http::{Request, Response};
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;

use super::frame::{self, FrameReader, broken};
use crate::Connect;

/// For a generated client, in place of a [`tonic::transport::Channel`]: each call opens a connection, which is closed
/// when its response is dropped.
#[derive(Clone, Debug)]
pub struct DirectChannel {
    /// How.
    pub connect: Connect,
    /// Where to.
    pub address: SocketAddr,
    /// How long connecting may take.
    pub connect_timeout: Duration,
}

/// The body of a response, and the sending of its request.
struct DirectResponse {
    sending: Fuse<BoxFuture<'static, io::Result<()>>>,
    reader: FrameReader,
}

impl DirectChannel {
    async fn open(self, request: Request<Body>) -> io::Result<Response<Body>> {
        let dialling = tokio::time::timeout(self.connect_timeout, self.connect.dial(self.address));
        let (mut reader, writer) = frame::split(dialling.await??);
        let (head, body) = request.into_parts();
        let mut sending =
            writer.send(head.uri.path().to_owned(), head.headers, body).boxed().fuse();
        // Why sending fails is read: a refusal, or the connection's end.
        let sent = (&mut sending).then(|_| std::future::pending());
        let (_, fields) = tokio::select! {
            biased;
            never = sent => never,
            head = reader.head() => head?,
        };
        let mut response = Response::new(Body::new(DirectResponse { sending, reader }));
        *response.headers_mut() = fields;
        Ok(response)
    }
}

impl tower::Service<Request<Body>> for DirectChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.clone().open(request).map(|opened| opened.map_err(broken)).boxed()
    }
}

impl http_body::Body for DirectResponse {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let sent = self.sending.poll_unpin(context);
        // What has come is read first: it may say why nothing more is taken.
        match (Pin::new(&mut self.reader).poll_frame(context), sent) {
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Some(Err(broken(error)))),
            (read, _) => read,
        }
    }
}
