//! The connectors that write CDRs to PostgreSQL, S3, HTTPS and Kafka. They hold no cursor of the
//! cluster and never retry: the feed and the outbox do that.
//!
//! | destination | a batch that is written twice |
//! |---|---|
//! | `postgres` | changes nothing: the rows and a copy of the cursor are one transaction |
//! | `s3` | replaces its own object, whose name was committed before the first write |
//! | `https`, `kafka` | arrives twice, and the receiver recognizes each CDR by its ID and call |
//!
//! An error of the kind [`io::ErrorKind::InvalidInput`] means that the destination rejected the
//! content of a batch. No error contains a secret.

use std::io;
use std::time::Duration;

use holdline_config::{Destination, SinkConfig, Webhook};
use holdline_http::Client;
use holdline_model::{CdrId, Millis};

use super::batch::{Batch, Claim};
use super::{kafka, postgres, s3};

/// An open sink. It must be dropped after an error, other than a rejection of the content.
#[derive(Debug)]
pub(super) struct Connection(Connector);

#[derive(Debug)]
enum Connector {
    Postgres(Box<postgres::Postgres>),
    S3(Box<s3::S3>),
    Https { client: Client, webhook: Webhook, envelope: String },
    Kafka(kafka::Kafka),
}

impl Connection {
    /// Connects, and returns the position after which the sink needs CDRs. `roots` are the trusted
    /// CA certificates in DER, or empty for the public ones.
    ///
    /// # Errors
    /// The destination is unreachable or unusable, or a newer claim holds it.
    pub(super) async fn open(
        config: &SinkConfig,
        roots: Vec<Vec<u8>>,
        claim: &Claim,
    ) -> io::Result<(Self, CdrId)> {
        let mut position = claim.position;
        let connector = match &config.destination {
            Destination::Postgres(sink) => {
                let open = Box::pin(postgres::Postgres::open(sink, &config.name, &roots, claim));
                let database = in_time(open).await?;
                position = database.position();
                Connector::Postgres(Box::new(database))
            }
            Destination::S3(sink) => {
                Connector::S3(Box::new(s3::S3::new(sink, roots, claim.cluster_id)?))
            }
            Destination::Https(webhook) => {
                let [cluster, sink] = [claim.cluster_name.as_str(), config.name.as_str()]
                    .map(serde_json::Value::from);
                let envelope = format!(r#"{{"type":"cdrs","cluster":{cluster},"sink":{sink}"#);
                let client = Client { roots, ..Client::new(TIMEOUT) };
                Connector::Https { client, webhook: webhook.clone(), envelope }
            }
            Destination::Kafka(sink) => {
                Connector::Kafka(in_time(Box::pin(kafka::Kafka::open(sink, &roots))).await?)
            }
        };
        Ok((Self(connector), position))
    }

    /// Writes a batch at the UTC time `now`. Success means that the destination has stored it.
    ///
    /// # Errors
    /// The batch may have been stored nevertheless.
    pub(super) async fn write(&mut self, batch: &Batch, now: Millis) -> io::Result<()> {
        match (&mut self.0, batch.records.first().zip(batch.records.last())) {
            (Connector::Postgres(database), _) => in_time(Box::pin(database.write(batch))).await,
            (_, None) => Ok(()),
            (Connector::S3(bucket), _) => bucket.write(batch).await,
            (Connector::Kafka(topic), _) => in_time(Box::pin(topic.write(batch, now))).await,
            (Connector::Https { client, webhook, envelope }, Some((first, last))) => {
                let id = format!("cdrs_{}_{}", first.key(), last.id).replace('.', "-");
                let body = format!(r#"{envelope},"data":{}}}"#, batch.json_array());
                let secret = webhook.secret.as_deref();
                let authorization = webhook.authorization.as_deref();
                client.post_webhook(&webhook.url, &id, &body, now, secret, authorization).await
            }
        }
    }
}

async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late =
        || io::Error::new(io::ErrorKind::TimedOut, format!("no response within {TIMEOUT:?}"));
    tokio::time::timeout(TIMEOUT, work).await.map_err(|_| late())?
}

/// The deadline for connecting, and for writing one batch.
const TIMEOUT: Duration = Duration::from_secs(20);
