//! An in-process TCP relay that adds latency between nodes, without privileges or kernel modules.
//!
//! Nodes connect to each other's front addresses, and the relay forwards the bytes in order after
//! half a round trip. This models an established connection with a large enough window. It does not
//! model the handshake, congestion control or packet loss. Gossip is not delayed, because it plays
//! no part in commits or failure detection.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Bytes read at a time.
const CHUNK: usize = 64 << 10;
/// Maximum number of chunks in flight. Further data waits in the sender's socket.
const IN_FLIGHT: usize = 4096;
/// Number of round trips timed to measure the actual delay.
const TRIPS: usize = 20;

/// A running relay, stopped on drop.
#[derive(Debug)]
pub struct Relay {
    stop: CancellationToken,
    one_way: watch::Sender<Duration>,
}

#[derive(Debug)]
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Relay {
    /// Accepts connections at the first address of each pair and forwards them to the second.
    pub async fn start(ways: &[(SocketAddr, SocketAddr)], one_way: Duration) -> Result<Self> {
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let one_way = watch::Sender::new(one_way);
        for (front, node) in ways {
            let listener = TcpListener::bind(front).await.with_context(|| front.to_string())?;
            let serve = accept(listener, *node, one_way.subscribe());
            let stop = stop.clone();
            tasks.spawn(async move { stop.run_until_cancelled(serve).await });
        }
        Ok(Self { stop, one_way })
    }

    /// Changes the delay, also of the connections that are open.
    pub fn set_one_way(&self, one_way: Duration) {
        self.one_way.send_replace(one_way);
    }

    /// Measures the median round trip through a relay with an echo server, since timers are not
    /// exact.
    pub async fn round_trip(front: SocketAddr, one_way: Duration) -> Result<Duration> {
        let echo = TcpListener::bind(SocketAddr::new(front.ip(), 0)).await?;
        let _relay = Self::start(&[(front, echo.local_addr()?)], one_way).await?;
        let server = async {
            let (mut stream, _) = echo.accept().await?;
            let (mut from, mut to) = stream.split();
            tokio::io::copy(&mut from, &mut to).await
        };
        let client = async {
            let mut stream = TcpStream::connect(front).await?;
            stream.set_nodelay(true)?;
            let mut times = Vec::new();
            for _ in 0..TRIPS {
                let start = Instant::now();
                stream.write_all(b"x").await?;
                stream.read_exact(&mut [0]).await?;
                times.push(start.elapsed());
            }
            times.sort_unstable();
            times.get(TRIPS / 2).copied().context("no round trip")
        };
        tokio::select! {
            trip = client => trip,
            ended = server => {
                ended?;
                anyhow::bail!("the echo ended")
            }
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn accept(listener: TcpListener, node: SocketAddr, one_way: watch::Receiver<Duration>) {
    // Dropping the set with this task closes all connections.
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        // If the node is down, the client sees its connection close immediately.
        let Ok(far) = TcpStream::connect(node).await else { continue };
        // Nagle's algorithm would add further delay.
        if near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).is_err() {
            continue;
        }
        let (near_in, near_out) = near.into_split();
        let (far_in, far_out) = far.into_split();
        connections.spawn(pass(near_in, far_out, one_way.clone()));
        connections.spawn(pass(far_in, near_out, one_way.clone()));
    }
}

/// Forwards one direction of a connection.
async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, one_way: watch::Receiver<Duration>) {
    let (sender, mut chunks) = mpsc::channel::<Chunk>(IN_FLIGHT);
    let read = async move {
        let mut buffer = vec![0; CHUNK];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let bytes = buffer.get(..length).unwrap_or_default().to_vec();
            let due = Instant::now() + *one_way.borrow();
            if sender.send(Chunk { due, bytes }).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some(Chunk { due, bytes }) = chunks.recv().await {
            tokio::time::sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn round_trip_is_delayed_in_both_directions() {
        let front = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = TcpListener::bind(front).await.unwrap();
        let front = listener.local_addr().unwrap();
        drop(listener);
        let one_way = Duration::from_millis(5);
        let trip = Relay::round_trip(front, one_way).await.unwrap();
        assert!(trip >= one_way * 2, "{trip:?}");
    }

    #[tokio::test]
    async fn preserves_byte_order_and_forwards_eof() {
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let front = listener.local_addr().unwrap();
        drop(listener);
        let ways = [(front, node.local_addr().unwrap())];
        let _relay = Relay::start(&ways, Duration::from_millis(1)).await.unwrap();
        let mut sender = TcpStream::connect(front).await.unwrap();
        let (mut receiver, _) = node.accept().await.unwrap();
        let sent: Vec<u8> = (0..200_000_u32).flat_map(u32::to_be_bytes).collect();
        let write = async {
            sender.write_all(&sent).await.unwrap();
            sender.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (_, read) = tokio::join!(write, receiver.read_to_end(&mut received));
        read.unwrap();
        assert!(received == sent);
    }
}
