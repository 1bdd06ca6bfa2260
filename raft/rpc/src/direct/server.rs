//! The side that answers: on the port of HTTP/2, told apart by the first byte.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt, future};
use http::Request;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tower::ServiceExt;

use super::frame::{self, FIRST_BYTE};

/// A connection that is no direct call, with nothing of it read.
#[derive(Debug)]
pub struct Http2Connection<C>(BufReader<C>);

/// Answers the direct calls among `incoming`, each in a task, until the stream that is returned is dropped. That has the
/// other connections, for tonic's server.
pub fn serve_direct<C>(
    incoming: impl Stream<Item = io::Result<C>> + Send + 'static,
    routes: Routes,
) -> impl Stream<Item = io::Result<Http2Connection<C>>> + Send + 'static
where
    C: AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static,
{
    let mut calls = JoinSet::new();
    incoming.map(first_byte).buffer_unordered(SILENT).filter_map(move |looked| {
        while calls.try_join_next().is_some() {}
        future::ready(match looked {
            Ok((connection, Some(FIRST_BYTE))) => {
                let routes = routes.clone();
                calls.spawn(async move {
                    if let Err(error) = answer(connection, routes).await {
                        tracing::debug!(%error, "a direct call broke off");
                    }
                });
                None
            }
            Ok((connection, Some(_))) => Some(Ok(Http2Connection(connection))),
            Ok((_, None)) => None,
            Err(error) => Some(Err(error)),
        })
    })
}

/// Nothing, if the connection ends or says nothing in time.
async fn first_byte<C: AsyncRead + Unpin>(
    accepted: io::Result<C>,
) -> io::Result<(BufReader<C>, Option<u8>)> {
    // What is read from now on is longer, and passes the buffer by.
    let mut connection = BufReader::with_capacity(1, accepted?);
    let read = timeout(WITHIN, connection.fill_buf()).await;
    let first = read.ok().and_then(|read| read.ok()?.first().copied());
    Ok((connection, first))
}

async fn answer<C>(connection: BufReader<C>, routes: Routes) -> io::Result<()>
where
    C: AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static,
{
    let facts = connection.get_ref().connect_info();
    let (mut reader, writer) = frame::split(Box::new(connection));
    let (path, fields) = timeout(WITHIN, reader.head()).await??;
    let request = Request::post(path).extension(facts).body(Body::new(reader));
    let mut request = request.map_err(io::Error::other)?;
    *request.headers_mut() = fields;
    let Ok(response) = routes.oneshot(request).await;
    let (head, body) = response.into_parts();
    writer.send(String::new(), head.headers, body).await
}

impl<C: Connected + AsyncRead> Connected for Http2Connection<C> {
    type ConnectInfo = C::ConnectInfo;

    fn connect_info(&self) -> C::ConnectInfo {
        self.0.get_ref().connect_info()
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Http2Connection<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Http2Connection<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }
}

/// Connections that have said nothing yet: more than a node takes, so that they hold nobody up.
const SILENT: usize = 1_024;

/// How long the first byte may take, and the head after it.
const WITHIN: Duration = Duration::from_secs(5);
