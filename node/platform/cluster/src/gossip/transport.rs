//! The transport for `chitchat`: UDP with encrypted datagrams.
//!
//! Invariant: an error in sending or receiving one datagram never stops gossip.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable, Serializable};
use holdline_metrics::Counter;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::cipher::{GossipCipher, GossipKeyring, MAX_DATAGRAM_BYTES};
use super::exit::ExitedRun;
use super::replays::GossipReplays;
use super::socket::{GossipNetwork, GossipSocket};

/// Opens sockets that encrypt their datagrams.
pub(super) struct EncryptedTransport {
    pub(super) network: GossipNetwork,
    pub(super) keyring: GossipKeyring,
    pub(super) log_interval: Duration,
    pub(super) exits: Option<mpsc::Sender<ExitedRun>>,
}

struct EncryptedSocket {
    socket: Box<dyn GossipSocket>,
    keyring: GossipKeyring,
    exits: Option<mpsc::Sender<ExitedRun>>,
    replays: GossipReplays,
    buffer: Vec<u8>,
    report: ForeignReport,
    foreign: Counter,
    replayed: Counter,
    malformed: Counter,
    too_long: Counter,
    send_failed: Counter,
    receive_failed: Counter,
}

#[async_trait]
impl Transport for EncryptedTransport {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.network.open(listen).await?;
        let dropped = |reason| holdline_metrics::gossip_dropped_total(reason);
        Ok(Box::new(EncryptedSocket {
            socket,
            keyring: self.keyring.clone(),
            exits: self.exits.clone(),
            replays: GossipReplays::default(),
            // One byte more than the maximum, so that truncation cannot go unnoticed.
            buffer: vec![0; MAX_DATAGRAM_BYTES + 1],
            report: ForeignReport { every: self.log_interval, last: None, unreported: 0 },
            foreign: dropped("foreign"),
            replayed: dropped("replayed"),
            malformed: dropped("malformed"),
            too_long: dropped("too_long"),
            send_failed: dropped("send_failed"),
            receive_failed: dropped("receive_failed"),
        }))
    }
}

#[async_trait]
impl Socket for EncryptedSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        // A node that advertises a wildcard address is reached as a contact instead.
        if !self.keyring.has_cluster() || to.ip().is_unspecified() {
            return Ok(());
        }
        let Some(datagram) = self.keyring.encrypt(&message.serialize_to_vec()) else {
            self.too_long.increment(1);
            warn!(event = "gossip.too_long", %to, "a gossip message is too long for UDP and was not sent");
            return Ok(());
        };
        if let Err(error) = self.socket.send_to(&datagram, to).await {
            self.send_failed.increment(1);
            debug!(%to, %error, "cannot send gossip");
        }
        Ok(())
    }

    /// Cancel-safe, because there is no await between receiving a datagram and returning it.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (length, from) = match self.socket.recv_from(&mut self.buffer).await {
                Ok(received) => received,
                Err(error) => {
                    self.receive_failed.increment(1);
                    debug!(%error, "cannot receive gossip");
                    tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                    continue;
                }
            };
            if let Some(message) = self.open(length, from) {
                return Ok((from, message));
            }
        }
    }
}

impl EncryptedSocket {
    fn open(&mut self, length: usize, from: SocketAddr) -> Option<ChitchatMessage> {
        let datagram = self.buffer.get(..length).filter(|_| self.keyring.has_cluster())?;
        let Ok(plain) = self.keyring.decrypt(datagram) else {
            self.foreign.increment(1);
            self.report.foreign(from);
            return None;
        };
        // An exit notice is sent several times, and gets no response that a replay could amplify.
        if let Some(exit) = ExitedRun::parse(&plain) {
            let _full = self.exits.as_ref()?.try_send(exit);
            return None;
        }
        if !self.replays.record(GossipCipher::mark(datagram)) {
            self.replayed.increment(1);
            return None;
        }
        let mut rest = plain.as_slice();
        match ChitchatMessage::deserialize(&mut rest) {
            Ok(message) => Some(message),
            Err(error) => {
                // The sender has the cluster key, so this is a version mismatch or a bug.
                self.malformed.increment(1);
                debug!(%from, %error, "cannot decode a gossip message");
                None
            }
        }
    }
}

/// Logs foreign datagrams, with a rate limit.
struct ForeignReport {
    every: Duration,
    last: Option<Instant>,
    unreported: u64,
}

impl ForeignReport {
    fn foreign(&mut self, from: SocketAddr) {
        if self.last.is_some_and(|last| last.elapsed() < self.every) {
            self.unreported = self.unreported.saturating_add(1);
            return;
        }
        let unreported = std::mem::take(&mut self.unreported);
        self.last = Some(Instant::now());
        warn!(
            event = "gossip.rejected",
            source = %from,
            unreported,
            "dropped a gossip datagram that is not encrypted with this cluster's key and ID: \
             run holdline status, check the key of the node at this address, or block it"
        );
    }
}

/// Keeps a failing socket from spinning on a CPU core.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_decrypted_datagrams_cause_no_panic() {
        let id = chitchat::ChitchatId::new("1".to_owned(), 1, "192.0.2.1:7421".parse().unwrap());
        // The magic number and the version, then a SYN with one node's heartbeat and versions.
        let start = ChitchatMessage::BadCluster.serialize_to_vec();
        let syn = [&start[..3], b"\0\x01\0", &id.serialize_to_vec(), &[1; 24], b"\x01\0c"].concat();
        let exit = [&b"exit"[..], &[1; 16]].concat();
        holdline_fuzz::bytes(&[syn, exit], 2_000, |mut plain| {
            ExitedRun::parse(plain).is_some() || ChitchatMessage::deserialize(&mut plain).is_ok()
        });
    }
}
