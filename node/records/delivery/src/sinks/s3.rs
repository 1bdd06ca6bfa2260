//! S3-compatible storage: one object for each batch, named by the cluster's ID and the batch's
//! committed bounds.

use std::io;
use std::time::Duration;

use holdline_api::{CSV_HEADER, time};
use holdline_config::S3Sink;
use holdline_http::Bucket;
use holdline_model::PlannedBatch;

use super::batch::Batch;

#[derive(Debug)]
pub(super) struct S3 {
    bucket: Bucket,
    is_csv: bool,
    cluster_id: u64,
}

impl S3 {
    pub(super) fn new(sink: &S3Sink, roots: Vec<Vec<u8>>, cluster_id: u64) -> io::Result<Self> {
        let bucket = Bucket::new(&sink.address, roots, TIMEOUT).map_err(io::Error::other)?;
        Ok(Self { bucket, is_csv: sink.is_csv, cluster_id })
    }

    pub(super) async fn write(&self, batch: &Batch) -> io::Result<()> {
        let (header, media_type, extension) = match self.is_csv {
            true => (CSV_HEADER, "text/csv", "csv"),
            false => ("", "application/x-ndjson", "jsonl"),
        };
        let lines = batch.records.iter().flat_map(|record| [record.text.as_str(), "\n"]);
        let body: String = std::iter::once(header).chain(lines).collect();
        let stem = object_stem(self.cluster_id, batch.bounds);
        let name = format!("{stem}.{extension}");
        self.bucket.put(&name, media_type, body.into_bytes()).await.map_err(io::Error::other)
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
