//! Rereads the whole store periodically at a low rate, so that a corrupt block is found while other
//! nodes still have a copy. The storage engine itself reports any corruption.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdline_model::GroupId;
use holdline_storage::engine::{KeyRange, ScanOrder};
use holdline_storage::{Engine, EngineError, Table};
use tracing::{debug, error};

/// Starts the scrub thread, which ends when the engine is dropped.
pub fn start(engine: &Arc<dyn Engine>, group: GroupId, every: Duration) {
    let engine = Arc::downgrade(engine);
    let work = move || {
        while wait(&engine, every) {
            match pass(&engine, group) {
                Ok(Some(bytes)) => debug!(bytes, "storage scrub completed"),
                // The node is stopping.
                Ok(None) => return,
                Err(error) => {
                    error!(event = "storage.unreadable", %error, "storage scrub found unreadable data");
                    return;
                }
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("scrub".to_owned()).spawn(work) {
        error!(event = "storage.scrub_failed", %error, "cannot start the storage scrub");
    }
}

/// Sleeps for `time`. Returns false if the engine was dropped.
fn wait(engine: &Weak<dyn Engine>, time: Duration) -> bool {
    let mut left = time;
    while engine.strong_count() > 0 {
        if left.is_zero() {
            return true;
        }
        let step = left.min(STEP);
        pause(step);
        left = left.saturating_sub(step);
    }
    false
}

/// Reads every table once. Returns the number of bytes read, or `None` if the engine was dropped.
fn pass(engine: &Weak<dyn Engine>, group: GroupId) -> Result<Option<u64>, EngineError> {
    let first = group.0.to_be_bytes();
    let Some(after) = group.0.checked_add(1) else { return Ok(Some(0)) };
    let to = after.to_be_bytes();
    let mut bytes = 0;
    for table in Table::ALL {
        let mut from = Some(first.to_vec());
        while let Some(start) = from {
            let Some(engine) = engine.upgrade() else { return Ok(None) };
            from =
                read_batch(engine.as_ref(), table, KeyRange { from: &start, to: &to }, &mut bytes)?;
            drop(engine);
            pause(PAUSE);
        }
    }
    Ok(Some(bytes))
}

/// Reads one batch and returns the key at which the next one starts.
fn read_batch(
    engine: &dyn Engine,
    table: Table,
    range: KeyRange<'_>,
    bytes: &mut u64,
) -> Result<Option<Vec<u8>>, EngineError> {
    let mut left = BATCH_BYTES;
    let mut next = None;
    // Reading through a view does not evict hot blocks from the cache.
    engine.view().scan(table, range, ScanOrder::Forward, &mut |key, value| {
        let length = key.len() + value.len();
        *bytes += length as u64;
        left = left.saturating_sub(length);
        if left > 0 {
            return ControlFlow::Continue(());
        }
        let mut after = key.to_vec();
        after.push(0);
        next = Some(after);
        ControlFlow::Break(())
    })?;
    Ok(next)
}

#[expect(
    clippy::disallowed_methods,
    reason = "runs on a dedicated thread, for work that takes hours"
)]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// The number of bytes read between pauses, which limits the scrub to about 5 MB/s.
const BATCH_BYTES: usize = 256 << 10;
const PAUSE: Duration = Duration::from_millis(50);

/// How often the waiting thread checks whether the node has stopped.
const STEP: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdline_storage::MemoryEngine;
    use holdline_storage::engine::{Durability, EngineBatch};

    use super::*;

    fn filled(records: u16) -> Arc<dyn Engine> {
        let engine = MemoryEngine::new();
        for number in 0..records {
            let mut batch = EngineBatch::new();
            let key = [&[0, 0][..], &number.to_be_bytes()].concat();
            batch.put(Table::Cdrs, key, Bytes::from(vec![7; 1 << 10]));
            engine.write(batch, Durability::State).unwrap();
        }
        Arc::new(engine)
    }

    #[test]
    fn a_pass_reads_every_record_once_in_batches() {
        let engine = filled(600);
        let read = pass(&Arc::downgrade(&engine), GroupId(0)).unwrap();
        assert_eq!(read, Some(600 * ((1 << 10) + 4)));
    }

    #[test]
    fn a_pass_ends_when_the_engine_is_dropped() {
        let engine = filled(1);
        let weak = Arc::downgrade(&engine);
        drop(engine);
        assert_eq!(pass(&weak, GroupId(0)).unwrap(), None);
        assert!(!wait(&weak, Duration::from_secs(60)));
    }
}
