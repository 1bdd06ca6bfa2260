//! Kafka: one message for each CDR, keyed by its ID and call, and acknowledged by all in-sync replicas.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::try_join_all;
use holdline_config::{KafkaSink, SaslMechanism};
use holdline_model::Millis;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;

use super::batch::Batch;
use super::tls;

/// The partitions of the topic. There is at least one.
pub(super) struct Kafka(Vec<PartitionClient>);

impl std::fmt::Debug for Kafka {
    /// The library's clients hold the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Kafka").finish_non_exhaustive()
    }
}

impl Kafka {
    pub(super) async fn open(sink: &KafkaSink, roots: &[Vec<u8>]) -> io::Result<Self> {
        let reconnects =
            BackoffConfig { deadline: Some(RECONNECT_WITHIN), ..BackoffConfig::default() };
        let mut builder = ClientBuilder::new(sink.brokers.clone())
            .client_id("holdline")
            .max_message_size(MAX_RESPONSE_BYTES)
            .backoff_config(reconnects);
        if sink.tls {
            builder = builder.tls_config(tls::client(roots)?);
        }
        if let Some((mechanism, login)) = &sink.sasl {
            let login = Credentials::new(login.user.clone(), login.secret.clone());
            builder = builder.sasl_config(match mechanism {
                SaslMechanism::Plain => SaslConfig::Plain(login),
                SaslMechanism::ScramSha256 => SaslConfig::ScramSha256(login),
                SaslMechanism::ScramSha512 => SaslConfig::ScramSha512(login),
            });
        }
        let client = builder.build().await.map_err(failure)?;
        let topics = client.list_topics().await.map_err(failure)?;
        let topic = topics
            .into_iter()
            .find(|topic| topic.name == sink.topic && !topic.partitions.is_empty());
        let topic = topic.ok_or_else(|| {
            let name = &sink.topic;
            io::Error::other(format!("topic \"{name}\" does not exist, or the user may not see it"))
        })?;
        let mut partitions = Vec::new();
        for partition in topic.partitions.into_iter().take(MAX_PARTITIONS) {
            let opened =
                client.partition_client(sink.topic.clone(), partition, UnknownTopicHandling::Error);
            partitions.push(opened.await.map_err(failure)?);
        }
        Ok(Self(partitions))
    }

    pub(super) async fn write(&self, batch: &Batch, now: Millis) -> io::Result<()> {
        // With the time of the call, the broker could expire a backlog before it is read.
        let timestamp = i64::try_from(now.0).ok().and_then(DateTime::from_timestamp_millis);
        let mut shares = vec![Vec::new(); self.0.len()];
        for record in &batch.records {
            let key = record.key().into_bytes();
            // A repeat must reach the same partition, so that compaction removes it.
            let hash = key
                .iter()
                .fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(*byte)));
            let share =
                (hash as usize).checked_rem(shares.len()).and_then(|index| shares.get_mut(index));
            share.ok_or_else(|| io::Error::other("the topic has no partitions"))?.push(Record {
                key: Some(key),
                value: Some(record.text.clone().into_bytes()),
                headers: BTreeMap::new(),
                timestamp: timestamp.unwrap_or_default(),
            });
        }
        let shares = self.0.iter().zip(shares).filter(|(_, records)| !records.is_empty());
        let mut writes = Vec::new();
        for (partition, records) in shares {
            writes.push(partition.produce(records, Compression::NoCompression));
        }
        try_join_all(writes).await.map(drop).map_err(failure)
    }
}

fn failure(error: Error) -> io::Error {
    let kind = match error {
        Error::ServerError {
            protocol_error:
                ProtocolError::MessageTooLarge
                | ProtocolError::RecordListTooLarge
                | ProtocolError::InvalidRecord,
            ..
        } => io::ErrorKind::InvalidInput,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error.to_string())
}

/// How long one attempt lets the library reconnect and find a partition's new leader. Brokers close
/// idle connections, which must not count as a failure of the sink.
const RECONNECT_WITHIN: Duration = Duration::from_secs(3);

/// Bounds the metadata of all topics.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// Further partitions of a topic get no messages.
const MAX_PARTITIONS: usize = 256;
