//! The connectors that write CDRs to PostgreSQL, S3, Kafka and HTTPS.
