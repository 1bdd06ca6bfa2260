//! S3-compatible storage: one object for each batch, named by the cluster's ID and the batch's
//! committed bounds.

use std::io;
use std::time::Duration;

use holdline_api::{CSV_HEADER, time};
use holdline_config::S3Sink;
use holdline_http::{Client, Request};
use holdline_model::PlannedBatch;
use rusty_s3::{Bucket, Credentials, S3Action as _, UrlStyle};

use super::batch::Batch;

#[derive(Debug)]
pub(super) struct S3 {
    sink: S3Sink,
    cluster_id: u64,
    bucket: Bucket,
    client: Client,
}

impl S3 {
    pub(super) fn new(sink: &S3Sink, roots: Vec<Vec<u8>>, cluster_id: u64) -> io::Result<Self> {
        let style = if sink.path_style { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = format!("{}/", sink.endpoint.trim_end_matches('/'));
        let endpoint = endpoint.parse().map_err(|_| io::Error::other("the URL is invalid"))?;
        let bucket = Bucket::new(endpoint, style, sink.bucket.clone(), sink.region.clone());
        let client = Client { roots, max_body_bytes: MAX_ERROR_BYTES, ..Client::new(TIMEOUT) };
        Ok(Self {
            sink: sink.clone(),
            cluster_id,
            bucket: bucket.map_err(io::Error::other)?,
            client,
        })
    }

    pub(super) async fn write(&self, batch: &Batch) -> io::Result<()> {
        let (header, media_type, extension) = match self.sink.is_csv {
            true => (CSV_HEADER, "text/csv", "csv"),
            false => ("", "application/x-ndjson", "jsonl"),
        };
        let lines = batch.records.iter().flat_map(|record| [record.text.as_str(), "\n"]);
        let body: String = std::iter::once(header).chain(lines).collect();
        let stem = object_stem(self.cluster_id, batch.bounds);
        let name = format!("{}{stem}.{extension}", self.sink.prefix);
        let login = Credentials::new(self.sink.login.user.clone(), self.sink.login.secret.clone());
        let url = self.bucket.put_object(Some(&login), &name).sign(SIGNATURE_LIFETIME);
        let request = Request::put(url.as_str(), body).header("content-type", media_type);
        let response = self.client.send(request).await.map_err(io::Error::other)?;
        if response.is_success() {
            return Ok(());
        }
        // The rest of an error document may repeat the request and its signature.
        let text = String::from_utf8_lossy(&response.body);
        let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
        let code = code.map(|(code, _)| format!(" ({code:.64})")).unwrap_or_default();
        Err(io::Error::other(format!("HTTP status {}{code}", response.status)))
    }
}

/// The IDs are padded so that a cluster's names of one day sort in log order. Clusters that share a
/// prefix reach the same IDs, and must not replace each other's objects.
fn object_stem(cluster_id: u64, PlannedBatch { first, last, date }: PlannedBatch) -> String {
    let day = time::format(date).get(..10).unwrap_or_default().replace('-', "/");
    let [first, last] = [first, last].map(|id| format!("{:015}.{:05}", id.index, id.position));
    format!("{day}/{cluster_id}-{first}-{last}")
}

/// The deadline for one upload, which may have tens of megabytes.
const TIMEOUT: Duration = Duration::from_secs(120);

const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);

const MAX_ERROR_BYTES: u64 = 64 << 10;

#[cfg(test)]
mod tests {
    use holdline_model::{CdrId, Millis};

    use super::*;

    #[test]
    fn an_object_is_named_after_its_cluster() {
        let id = CdrId { index: 4711, position: 2 };
        let batch = PlannedBatch { first: id, last: id, date: Millis(0) };
        assert_eq!(
            object_stem(77, batch),
            "1970/01/01/77-000000000004711.00002-000000000004711.00002"
        );
    }
}
