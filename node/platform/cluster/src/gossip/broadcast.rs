//! Short texts that each node publishes by topic, in addition to its status.
//!
//! Topics are compile-time constants, so there are few of them. A topic's key is never deleted,
//! because `chitchat` keeps tombstones for a day; its text is set to empty instead. The texts of
//! one node must together stay far below the size of a datagram, because a joining node receives
//! all of them.
//!
//! A restarted node initially publishes nothing, and its new texts replace those of its earlier
//! run. A node that wants a text to persist must store it and publish it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::NodeId;
use tokio::sync::watch;

/// The texts of the other nodes, by node and topic. Empty texts are omitted.
pub type NodeTexts = BTreeMap<NodeId, BTreeMap<String, String>>;

/// The size limit of one text, in bytes. A longer text is dropped and counted.
pub const TOPIC_BYTES: usize = 4096;

/// Publishes this node's texts, and receives those of the others. Clones share state.
#[derive(Clone, Debug)]
pub struct GossipBroadcast {
    publish: Arc<watch::Sender<BTreeMap<&'static str, String>>>,
    remote: watch::Receiver<Arc<NodeTexts>>,
}

/// The gossip task's end of a [`GossipBroadcast`].
#[derive(Debug)]
pub(super) struct BroadcastInbox {
    pub(super) local: watch::Receiver<BTreeMap<&'static str, String>>,
    pub(super) remote: watch::Sender<Arc<NodeTexts>>,
}

pub(super) fn channel() -> (GossipBroadcast, BroadcastInbox) {
    let (publish, local) = watch::channel(BTreeMap::new());
    let (update, remote) = watch::channel(Arc::default());
    (
        GossipBroadcast { publish: Arc::new(publish), remote },
        BroadcastInbox { local, remote: update },
    )
}

impl GossipBroadcast {
    /// Returns an unconnected instance, for tests and for a node without gossip.
    #[must_use]
    pub fn alone() -> Self {
        channel().0
    }

    /// Publishes `text` under `topic`, replacing the previous text. Returns false and keeps the
    /// previous text if `text` is too long. Cheap if nothing has changed.
    pub fn publish(&self, topic: &'static str, text: String) -> bool {
        if text.len() > TOPIC_BYTES {
            holdline_metrics::gossip_dropped_total("bulletin").increment(1);
            return false;
        }
        self.publish.send_if_modified(|local| {
            let changed = local.get(topic).map_or(!text.is_empty(), |known| *known != text);
            if changed {
                local.insert(topic, text);
            }
            changed
        });
        true
    }

    /// Returns a watch of the other nodes' texts.
    #[must_use]
    pub fn remote(&self) -> watch::Receiver<Arc<NodeTexts>> {
        self.remote.clone()
    }
}

pub(super) fn key(topic: &str) -> String {
    format!("{PREFIX}{topic}")
}

pub(super) fn read<'a>(
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeMap<String, String> {
    let topic = |(key, text): (&'a str, &'a str)| {
        let topic = key.strip_prefix(PREFIX)?;
        (!text.is_empty()).then(|| (topic.to_owned(), text.to_owned()))
    };
    pairs.filter_map(topic).collect()
}

const PREFIX: &str = "b/";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_and_oversized_texts_are_not_published() {
        let (broadcast, mut inbox) = channel();
        assert!(broadcast.publish("bans", "one".to_owned()));
        assert!(inbox.local.has_changed().unwrap());
        assert_eq!(inbox.local.borrow_and_update()["bans"], "one");
        assert!(broadcast.publish("bans", "one".to_owned()));
        assert!(!inbox.local.has_changed().unwrap());
        assert!(!broadcast.publish("bans", "x".repeat(TOPIC_BYTES + 1)));
        assert_eq!(inbox.local.borrow()["bans"], "one");
    }

    #[test]
    fn only_non_empty_topics_are_read() {
        let pairs = [("pop", "fra"), ("b/bans", "one"), ("b/top", "")];
        assert_eq!(read(pairs.into_iter()), [("bans".to_owned(), "one".to_owned())].into());
    }
}
