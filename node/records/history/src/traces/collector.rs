//! Sends HEP3 to one collector. Packets are encoded only when they can be sent, so a stalled
//! collector costs nothing.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use holdline_metrics::Counter;
use holdline_model::NodeId;
use holdline_trace::{HepCollector, HepEncoder, HepTransport, TraceBatch};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::warn;

/// The link to one collector. Dropping it stops its task.
pub(super) struct CollectorLink {
    pub(super) to: HepCollector,
    queue: mpsc::Sender<Arc<TraceBatch>>,
    dropped: Counter,
    _task: AbortOnDropHandle<()>,
}

enum HepSocket {
    /// A UDP socket and when to resolve the collector again, because UDP does not reveal that it
    /// has moved.
    Datagrams(UdpSocket, Instant),
    Stream(Box<dyn AsyncWrite + Send + Unpin>),
}

impl CollectorLink {
    pub(super) fn start(to: HepCollector, me: NodeId, tasks: &TaskTracker) -> Self {
        let (queue, batches) = mpsc::channel(QUEUE);
        let dropped = holdline_metrics::hep_dropped_total(to.name.to_string());
        let task = tasks.spawn(run(to.clone(), me, batches, dropped.clone()));
        Self { to, queue, dropped, _task: AbortOnDropHandle::new(task) }
    }

    /// Queues a batch without blocking, or drops and counts it.
    pub(super) fn offer(&self, batch: &Arc<TraceBatch>) {
        if self.queue.try_send(Arc::clone(batch)).is_err() {
            self.dropped.increment(batch.packet_count() as u64);
        }
    }
}

async fn run(
    to: HepCollector,
    me: NodeId,
    mut batches: mpsc::Receiver<Arc<TraceBatch>>,
    dropped: Counter,
) {
    let mut encoder = HepEncoder::new(to.clone(), me);
    let mut open = None;
    let mut warn_at = Instant::now();
    while let Some(batch) = batches.recv().await {
        let send = Box::pin(async {
            let mut socket = match open.take().filter(HepSocket::is_current) {
                Some(socket) => socket,
                None => HepSocket::connect(&to).await?,
            };
            socket.send(encoder.packets(&batch)).await?;
            io::Result::Ok(socket)
        });
        let outcome = timeout(SEND_WITHIN, send).await.unwrap_or_else(|late| Err(late.into()));
        match outcome {
            Ok(socket) => open = Some(socket),
            Err(error) => {
                dropped.increment(batch.packet_count() as u64);
                if Instant::now() >= warn_at {
                    warn_at = Instant::now() + WARN_EVERY;
                    warn!(
                        event = "hep.send_failed", collector = %to.name, %error,
                        "dropping messages for a HEP collector: check the collector and its [[trace.hep]] entry"
                    );
                }
                sleep(RETRY_AFTER).await;
            }
        }
    }
}

impl HepSocket {
    async fn connect(to: &HepCollector) -> io::Result<Self> {
        let address = (to.host.as_str(), to.port);
        match to.transport {
            HepTransport::Udp => {
                let peer = lookup_host(address).await?.next().ok_or(io::ErrorKind::NotFound)?;
                let any: IpAddr = if peer.is_ipv4() {
                    Ipv4Addr::UNSPECIFIED.into()
                } else {
                    Ipv6Addr::UNSPECIFIED.into()
                };
                let socket = UdpSocket::bind((any, 0)).await?;
                socket.connect(peer).await?;
                Ok(Self::Datagrams(socket, Instant::now() + LOOK_UP_EVERY))
            }
            HepTransport::Tcp => Ok(Self::Stream(Box::new(TcpStream::connect(address).await?))),
            HepTransport::Tls => {
                let name = ServerName::try_from(to.host.clone()).map_err(io::Error::other)?;
                let stream = TcpStream::connect(address).await?;
                Ok(Self::Stream(Box::new(tls(to).await?.connect(name, stream).await?)))
            }
        }
    }

    fn is_current(&self) -> bool {
        !matches!(self, Self::Datagrams(_, until) if Instant::now() >= *until)
    }

    async fn send(&mut self, packets: Vec<Vec<u8>>) -> io::Result<()> {
        match self {
            Self::Datagrams(socket, _) => {
                for burst in packets.chunks(BURST) {
                    for packet in burst {
                        socket.send(packet).await?;
                    }
                    sleep(Duration::from_millis(1)).await;
                }
                Ok(())
            }
            Self::Stream(stream) => {
                stream.write_all(&packets.concat()).await?;
                stream.flush().await
            }
        }
    }
}

async fn tls(to: &HepCollector) -> io::Result<TlsConnector> {
    let path = to.tls_ca.clone();
    let read = tokio::task::spawn_blocking(move || holdline_transport::read_authorities(&path));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read.await?.map_err(io::Error::other)?);
    let provider = holdline_tls::provider();
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(io::Error::other)?.with_root_certificates(roots);
    Ok(Arc::new(config.with_no_client_auth()).into())
}

/// About 8 MiB of batches, which are shared between all collectors.
const QUEUE: usize = 32;

/// The number of datagrams that fit into a receive buffer of the default size.
const BURST: usize = 64;
const SEND_WITHIN: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_secs(1);
const WARN_EVERY: Duration = Duration::from_secs(60);
const LOOK_UP_EVERY: Duration = Duration::from_secs(60);
