//! One connection to PostgreSQL. It has no task of its own: each query drives the socket.

use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdline_config::PostgresSink;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_postgres::config::SslMode;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Error};
use tokio_rustls::TlsConnector;

use crate::sinks::tls;

pub(super) struct Session {
    client: Client,
    socket: BoxFuture<'static, Result<(), Error>>,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Session {
    pub(super) async fn open(sink: &PostgresSink, roots: &[Vec<u8>]) -> io::Result<Self> {
        let stream = TcpStream::connect((sink.host.as_str(), sink.port)).await?;
        stream.set_nodelay(true)?;
        let mut config = Config::new();
        config.user(sink.login.user.as_str()).password(sink.login.secret.as_bytes());
        config.dbname(sink.database.as_str()).application_name("holdline");
        config.ssl_mode(if sink.tls { SslMode::Require } else { SslMode::Disable });
        let handshake = Handshake { config: tls::client(roots)?, host: sink.host.clone() };
        let (client, socket) = config.connect_raw(stream, handshake).await.map_err(failure)?;
        let mut session = Self { client, socket: socket.boxed() };
        // Otherwise each attempt on a locked table would leave a waiting backend behind.
        session.query("SET statement_timeout = '15s'", &[]).await?;
        Ok(session)
    }

    /// Runs a statement as one transaction, and returns the first column. All values are text.
    pub(super) async fn query(&mut self, sql: &str, values: &[&String]) -> io::Result<Vec<String>> {
        let mut typed: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
        for value in values {
            typed.push((*value, Type::TEXT));
        }
        let rows = tokio::select! {
            biased;
            rows = self.client.query_typed(sql, &typed) => rows.map_err(failure)?,
            closed = &mut self.socket => {
                self.socket = futures::future::pending().boxed();
                closed.map_err(failure)?;
                return Err(io::Error::other("the server closed the connection"));
            }
        };
        rows.iter().map(|row| row.try_get(0).map_err(failure)).collect()
    }
}

/// Leaves out the detail of a server's error, which repeats the row with its phone numbers.
fn failure(error: Error) -> io::Error {
    let Some(cause) = error.as_db_error() else {
        let io_error = error.source().and_then(|source| source.downcast_ref::<io::Error>());
        if io_error.is_some_and(|error| error.kind() == io::ErrorKind::UnexpectedEof) {
            return io::Error::other("the server closed the connection");
        }
        let cause = error.source().map(|source| format!(": {source}")).unwrap_or_default();
        return io::Error::other(format!("{error}{cause}"));
    };
    let code = cause.code().code();
    // A data exception, a violated constraint, an oversized value, or an exception in a trigger.
    let is_about_rows = ["22", "23", "54", "P0001"].iter().any(|class| code.starts_with(class));
    let kind = if is_about_rows { io::ErrorKind::InvalidInput } else { io::ErrorKind::Other };
    io::Error::new(kind, format!("{} (SQLSTATE {code})", cause.message()))
}

struct Handshake {
    config: Arc<ClientConfig>,
    host: String,
}

struct Encrypted(tokio_rustls::client::TlsStream<TcpStream>);

impl TlsConnect<TcpStream> for Handshake {
    type Stream = Encrypted;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Encrypted>>;

    fn connect(self, stream: TcpStream) -> Self::Future {
        Box::pin(async move {
            let name = ServerName::try_from(self.host).map_err(io::Error::other)?;
            TlsConnector::from(self.config).connect(name, stream).await.map(Encrypted)
        })
    }
}

impl TlsStream for Encrypted {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Encrypted {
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
}
