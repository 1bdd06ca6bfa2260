//! Tracks the longest lease that an earlier leader may have granted and a node may still hold.
//!
//! While a configuration change is rolled out node by node, leaders grant leases of different
//! durations. A leader must not declare a node dead before the leases of earlier leaders have
//! expired too.
//!
//! Every message from a leader carries its lease duration ([`HEADER`]), and a node records that
//! duration before it acknowledges the message. A vote carries the longest duration that the voter
//! has recorded.
//!
//! Suppose that leader A grants a lease when its latest quorum acknowledgement is for a message
//! sent at `q`, so that the lease expires before `q + lease(A)`, and that B is elected later. B's
//! majority shares a node with that quorum. This node recorded `lease(A)` at `q` or later, and
//! either is B or reports the duration in its vote, so B knows it before it leads. A duration
//! recorded at `t` is forgotten at `t + lease(A)`, when every lease based on that acknowledgement
//! has expired.
//!
//! The record must survive a restart. A duration longer than the node's own is therefore written to
//! the data directory before the acknowledgement, as is the node's own duration. After a restart,
//! the stored value counts as newly recorded.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_storage::NumberFile;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::offload::offload;
use crate::options::MAX_LEASE;
use crate::{clock, millis};

/// In a request, the duration of the leases that the sender grants. In a vote response, the longest
/// duration that the voter has recorded. In milliseconds.
const HEADER: &str = "holdline-lease-ms";

const TIDY_EVERY: Duration = Duration::from_secs(5);

/// The lease durations that this node has recorded. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct MaxLease {
    own: Duration,
    stored: NumberFile,
    state: Arc<Mutex<MaxLeaseState>>,
}

#[derive(Debug, Default)]
struct MaxLeaseState {
    /// Durations longer than our own, with the time at which each is forgotten.
    until: BTreeMap<Duration, Instant>,
    /// The duration stored in the data directory.
    stored: Duration,
}

impl MaxLease {
    /// Loads the record for a node whose own lease duration is `own`.
    ///
    /// # Errors
    /// The file in the data directory cannot be read or written.
    pub(crate) fn open(own: Duration, stored: NumberFile, now: Instant) -> io::Result<Self> {
        let before = stored.read()?.map_or(Duration::ZERO, Duration::from_millis).min(MAX_LEASE);
        let mut state = MaxLeaseState { until: BTreeMap::new(), stored: before };
        if before > own {
            state.until.insert(before, now + before);
        } else if before < own {
            stored.write(millis::whole(own))?;
            state.stored = own;
        }
        Ok(Self { own, stored, state: Arc::new(Mutex::new(state)) })
    }

    /// Durably records that a leader grants leases of this duration.
    ///
    /// # Errors
    /// The file cannot be written. The leader's message must not be acknowledged then.
    pub(crate) fn record(&self, lease: Duration, now: Instant) -> io::Result<()> {
        if lease <= self.own {
            return Ok(());
        }
        let mut state = self.state.lock();
        if lease > state.stored {
            self.stored.write(millis::whole(lease))?;
            state.stored = lease;
        }
        let until = state.until.entry(lease).or_insert(now);
        *until = (*until).max(now + lease);
        Ok(())
    }

    /// Returns by how much the longest lease that may still be held exceeds our own duration.
    pub(crate) fn excess(&self, now: Instant) -> Duration {
        let mut state = self.state.lock();
        state.until.retain(|_, until| *until > now);
        state.until.last_key_value().map_or(Duration::ZERO, |(lease, _)| *lease - self.own)
    }

    /// Replaces a stored duration that has become obsolete, so that the next start does not wait
    /// for it. May block on the disk.
    fn tidy(&self, now: Instant) -> io::Result<()> {
        let max_lease = self.own + self.excess(now);
        let mut state = self.state.lock();
        if state.stored > max_lease && state.until.is_empty() {
            self.stored.write(millis::whole(max_lease))?;
            state.stored = max_lease;
        }
        Ok(())
    }

    /// Adds our own lease duration to a request.
    pub(crate) fn add_to_request(&self, request: &mut MetadataMap) {
        request.insert(HEADER, MetadataValue::from(millis::whole(self.own)));
    }

    /// Adds the longest recorded duration to a vote response.
    pub(crate) fn add_to_vote(&self, response: &mut MetadataMap) {
        let max_lease = self.own + self.excess(clock::now());
        response.insert(HEADER, MetadataValue::from(millis::whole(max_lease)));
    }

    /// Records the duration in a message's metadata.
    pub(crate) fn record_header(&self, message: &MetadataMap) -> Result<AnnouncedLease, Status> {
        let announced = AnnouncedLease { lease: parse_header(message)?, max_lease: self.clone() };
        announced.record()?;
        Ok(announced)
    }
}

/// Periodically replaces an obsolete stored duration, until `cancel` is triggered.
pub(crate) async fn tidy(max_lease: MaxLease, tasks: TaskTracker, cancel: CancellationToken) {
    loop {
        tokio::select! {
            () = sleep(TIDY_EVERY) => {}
            () = cancel.cancelled() => return,
        }
        let max_lease = max_lease.clone();
        if let Ok(Err(error)) = offload(&tasks, move || max_lease.tidy(clock::now())).await {
            tracing::warn!(
                event = "lease.write_failed", %error,
                "failed to update the stored lease duration; failover after the next start may be slower"
            );
        }
    }
}

fn parse_header(message: &MetadataMap) -> Result<Duration, Status> {
    let ms = message.get(HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    let invalid = || Status::invalid_argument(format!("the {HEADER} header is missing or invalid"));
    Ok(Duration::from_millis(ms.ok_or_else(invalid)?).min(MAX_LEASE))
}

/// The lease duration that a stream's metadata announced.
#[derive(Clone, Debug)]
pub(crate) struct AnnouncedLease {
    lease: Duration,
    max_lease: MaxLease,
}

impl AnnouncedLease {
    /// Records the duration again. Must be called before each message of the stream is
    /// acknowledged.
    pub(crate) fn record(&self) -> Result<(), Status> {
        self.max_lease.record(self.lease, clock::now()).map_err(|error| {
            tracing::error!(
                event = "lease.entries_rejected", %error,
                "rejected the leader's entries: cannot write its lease duration to the data directory"
            );
            Status::unavailable(format!("cannot store the leader's lease duration: {error}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn open(directory: &tempfile::TempDir, own: Duration, now: Instant) -> MaxLease {
        MaxLease::open(own, NumberFile::new(directory.path(), "LEASE"), now).unwrap()
    }

    #[test]
    fn a_longer_lease_counts_until_it_has_certainly_expired() {
        let directory = tempfile::tempdir().unwrap();
        let now = clock::now();
        let max_lease = open(&directory, 300 * MS, now);
        max_lease.record(200 * MS, now).unwrap();
        assert_eq!(max_lease.excess(now), Duration::ZERO, "ours is longer");
        max_lease.record(700 * MS, now).unwrap();
        max_lease.record(500 * MS, now + 400 * MS).unwrap();
        assert_eq!(max_lease.excess(now + 699 * MS), 400 * MS);
        assert_eq!(
            max_lease.excess(now + 700 * MS),
            200 * MS,
            "the other leader's lease may still be held"
        );
        assert_eq!(max_lease.excess(now + 900 * MS), Duration::ZERO);
    }

    #[test]
    fn recorded_durations_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let now = clock::now();
        open(&directory, 300 * MS, now).record(700 * MS, now).unwrap();
        let again = open(&directory, 300 * MS, now);
        assert_eq!(again.excess(now + 699 * MS), 400 * MS);
        again.tidy(now + 699 * MS).unwrap();
        assert_eq!(
            open(&directory, 300 * MS, now).excess(now),
            400 * MS,
            "too early to replace it"
        );
        again.tidy(now + 700 * MS).unwrap();
        assert_eq!(open(&directory, 300 * MS, now).excess(now), Duration::ZERO);
        // The node's own duration was shortened, so leases that it granted earlier may be longer.
        assert_eq!(open(&directory, 100 * MS, now).excess(now), 200 * MS);
    }

    #[test]
    fn a_duration_that_cannot_be_stored_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let now = clock::now();
        let max_lease = open(&directory, 300 * MS, now);
        std::fs::remove_dir_all(directory.path()).unwrap();
        assert!(max_lease.record(300 * MS, now).is_ok(), "nothing needs to be stored");
        assert!(max_lease.record(301 * MS, now).is_err());
        assert_eq!(max_lease.excess(now), Duration::ZERO);
    }

    #[test]
    fn the_lease_header_is_required_and_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let now = clock::now();
        let max_lease = open(&directory, 300 * MS, now);
        let mut message = MetadataMap::new();
        assert!(max_lease.record_header(&message).is_err());
        message.insert(HEADER, "long".parse().unwrap());
        assert!(max_lease.record_header(&message).is_err());
        assert_eq!(max_lease.excess(now), Duration::ZERO);
        let other = tempfile::tempdir().unwrap();
        open(&other, 800 * MS, now).add_to_request(&mut message);
        max_lease.record_header(&message).unwrap();
        assert_eq!(max_lease.excess(now), 500 * MS);
        let mut response = MetadataMap::new();
        max_lease.add_to_vote(&mut response);
        assert_eq!(parse_header(&response).unwrap(), 800 * MS);
        message.insert(HEADER, u64::MAX.into());
        assert_eq!(parse_header(&message).unwrap(), MAX_LEASE);
    }
}
