//! The receive task of a UDP socket. It reads until the socket is empty or a batch is full, and
//! passes the batch on without waiting for the consumer.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::unix::{AsyncFd, AsyncFdReadyGuard};
use tokio::io::{Interest, Ready};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::counters::DatagramCounters;
use crate::icmp::{may_be_deferred, next_error};
use crate::kernel_queue::SocketBacklog;
use crate::receive_many::{BatchSize, receive_many};
use crate::{Datagram, SocketOptions};

/// Reads from one socket until it is stopped.
pub(crate) struct Receiver {
    pub(crate) local: SocketAddr,
    pub(crate) socket: Arc<AsyncFd<UdpSocket>>,
    pub(crate) opened_at: Instant,
    pub(crate) options: SocketOptions,
    pub(crate) batches: mpsc::Sender<Vec<Datagram>>,
    pub(crate) counters: Arc<DatagramCounters>,
    pub(crate) backlog: Arc<SocketBacklog>,
    /// The subscriber to datagrams that ICMP reported as undeliverable.
    pub(crate) undelivered: Arc<OnceLock<mpsc::Sender<Datagram>>>,
    pub(crate) stop: CancellationToken,
}

impl Receiver {
    /// Runs until `stop` is cancelled or the consumer is dropped.
    pub(crate) async fn run(self) {
        let mut stopped = pin!(self.stop.cancelled());
        let mut idle = tokio::time::interval(IDLE_CHECK);
        idle.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // No queued datagram is older than this.
        let mut empty_at = self.opened_at;
        let mut idle_at = empty_at;
        loop {
            let ready = tokio::select! {
                biased;
                () = &mut stopped => return,
                ready = self.socket.ready(Interest::READABLE | Interest::ERROR) => ready,
                _ = idle.tick() => {
                    // After a stall, a timer can fire before the socket is known to be readable. Only
                    // the previous check therefore shows that it was empty.
                    empty_at = empty_at.max(std::mem::replace(&mut idle_at, Instant::now()));
                    continue;
                }
            };
            let mut batch = Vec::new();
            let outcome = ready.and_then(|mut ready| {
                if ready.ready().is_error() {
                    self.take_errors();
                    ready.clear_ready_matching(Ready::ERROR);
                }
                self.read(&mut ready, &mut batch, &mut empty_at)
            });
            if !self.deliver(batch) {
                return;
            }
            if let Err(error) = outcome {
                self.pause_after(&error).await;
            }
        }
    }

    /// Reads up to one full batch with a single system call.
    fn read(
        &self,
        ready: &mut AsyncFdReadyGuard<'_, UdpSocket>,
        batch: &mut Vec<Datagram>,
        empty_at: &mut Instant,
    ) -> io::Result<()> {
        // The extra byte distinguishes a datagram of exactly the maximum size from a truncated one.
        let size = BatchSize {
            datagrams: self.options.batch_datagrams.max(1),
            bytes: self.options.max_datagram_bytes.saturating_add(1),
        };
        let read = ready.try_io(|socket| {
            let began = Instant::now();
            let (count, first) = receive_many(socket, self.local, size, |peer, payload, stamp| {
                batch.extend(self.accept(peer, payload, stamp.waited(empty_at.elapsed())));
            })?;
            let dropped = self.backlog.read(first, empty_at.elapsed());
            self.counters.dropped_by_kernel.increment(dropped.into());
            // A partial batch means that the socket is empty, so skip the system call that would
            // confirm it. This is safe because a new datagram makes the socket ready again, and so
            // does an error that ends a batch early.
            if count < size.datagrams {
                *empty_at = began;
                return Err(ErrorKind::WouldBlock.into());
            }
            Ok(())
        });
        read.unwrap_or(Ok(()))
    }

    /// Drains the socket's error queue and forwards the undeliverable datagrams to the subscriber.
    fn take_errors(&self) {
        while let Some(undelivered) = next_error(self.socket.get_ref(), self.local) {
            if let (Some(undelivered), Some(subscriber)) = (undelivered, self.undelivered.get()) {
                // If the queue is full, the sender's transaction times out instead.
                let _full = subscriber.try_send(undelivered);
            }
        }
    }

    fn accept(
        &self,
        peer: SocketAddr,
        payload: &[u8],
        waited: Option<Duration>,
    ) -> Option<Datagram> {
        if payload.is_empty() {
            self.counters.dropped_empty.increment(1);
            return None;
        }
        if payload.len() > self.options.max_datagram_bytes {
            self.counters.dropped_truncated.increment(1);
            return None;
        }
        self.counters.received.increment(1);
        let arrived = Instant::now().into_std().checked_sub(waited.unwrap_or_default());
        Some(Datagram { local: self.local, peer, bytes: Bytes::copy_from_slice(payload), arrived })
    }

    /// Passes a batch to the consumer. Returns false if the consumer was dropped.
    fn deliver(&self, batch: Vec<Datagram>) -> bool {
        if batch.is_empty() {
            return true;
        }
        match self.batches.try_send(batch) {
            Ok(()) => true,
            Err(TrySendError::Full(batch)) => {
                self.counters.dropped_queue_full.increment(batch.len() as u64);
                true
            }
            Err(TrySendError::Closed(_)) => false,
        }
    }

    async fn pause_after(&self, error: &io::Error) {
        if may_be_deferred(error) {
            return;
        }
        warn!(event = "socket.receive_failed", local = %self.local, %error, "cannot receive from the UDP socket; retrying");
        tokio::select! {
            () = self.stop.cancelled() => {}
            () = tokio::time::sleep(PAUSE_AFTER_ERROR) => {}
        }
    }
}

/// How often an idle socket is noted as empty. Twice this bounds the effect of a wrong wall clock.
const IDLE_CHECK: Duration = Duration::from_millis(100);

/// Prevents a busy loop on a broken socket.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);
