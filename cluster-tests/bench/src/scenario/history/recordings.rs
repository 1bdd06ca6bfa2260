//! Adds the manifests of synthetic recordings to the state of a backup. They have no audio.

use std::fs::File;
use std::io::BufWriter;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use holdline_model::hash::mix;
use holdline_model::program::{Dialect, Origin};
use holdline_model::recording::{
    ActiveRecording, CatalogSize, Listing, Manifest, Place, RecordedCall, RecordingId,
    RecordingSettings, RecordingSource, RecordingUsage, Run, Subject,
};
use holdline_model::{CallId, ClockReading, Millis, Name, SlotId, State as _};
use holdline_storage::backup::{CdrSelection, OnGap, load};
use holdline_storage::{RocksEngine, RocksOptions, StateStore};

use super::archive::open;

/// It has no quota.
const TENANT: &str = "default";
/// The age of the oldest recording, which is well within the default retention.
const OLDEST_MS: u64 = 20 * 24 * 3_600_000;
const LENGTH_MS: u32 = 90_000;
const PER_BATCH: u32 = 10_000;

/// Writes a plaintext backup without CDRs, which has the state of `seed` and `count` recordings.
pub(super) fn write(seed: &Path, count: u32, path: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let engine = Arc::new(RocksEngine::open(directory.path(), &RocksOptions::default())?);
    let mut reader = open(seed)?;
    load(&mut reader, engine.as_ref())?;
    let header = reader.header();
    let state =
        StateStore::open_checkpoint(engine, header.group)?.context("no state was loaded")?;
    let mut usage = RecordingUsage { tenant: Name::from(TENANT), ..RecordingUsage::default() };
    for first in (0..count).step_by(PER_BATCH as usize) {
        let mut batch = state.batch();
        for n in first..count.min(first + PER_BATCH) {
            let manifest = manifest(n.into(), count.into(), header.metadata.at);
            let Manifest { id, generation, created_at, .. } = manifest;
            for key in Listing::keys(&manifest) {
                batch.put_keyed(&key, &Listing { id, generation, created_at })?;
            }
            batch.put_keyed(&id.key(), &manifest)?;
            usage.manifests += 1;
            usage.catalog_entries += manifest.catalog_entries();
            usage.bytes += manifest.counted_bytes();
        }
        batch.put_keyed(TENANT.as_bytes(), &usage)?;
        batch.put_keyed(&[], &CatalogSize(usage.catalog_entries))?;
        batch.commit(&header.applied)?;
        state.write_out()?;
    }
    let mut file = BufWriter::new(File::create(path)?);
    state.reader().back_up(header.metadata.clone(), CdrSelection::None, OnGap::Omit, &mut file)?;
    Ok(())
}

/// Returns recording `n` of `count`, which are evenly spaced. Each has one run, and no transcript.
fn manifest(n: u64, count: u64, clock: ClockReading) -> Manifest {
    let [a, b, c] = [0, 1, 2].map(|field| mix(3 * n + field));
    let age_ms = OLDEST_MS - OLDEST_MS / count * n + u64::from(LENGTH_MS);
    let since = Millis(clock.now.0 - age_ms);
    let [from, to] = [b, c].map(|bits| format!("+49{}", 2_000_000_000 + bits % 7_000_000_000));
    // An encrypted key has a nonce, 32 bytes in Base64 and a tag. It does not compress.
    let key: Vec<u8> = (0..11).flat_map(|word| mix(a ^ word).to_le_bytes()).take(84).collect();
    let settings = RecordingSettings::default();
    let call = CallId { slot: SlotId((b >> 58) as u16), nonce: a };
    Manifest {
        id: RecordingId { subject: Subject::Call(call), number: 1 },
        recording: ActiveRecording::new(
            Name::from(TENANT),
            RecordingSource::Policy,
            Dialect::Json,
            settings,
            since,
        ),
        created_at: Millis(clock.utc().0 - age_ms),
        stopped_at: Some(since.plus_ms(LENGTH_MS.into())),
        is_complete: true,
        runs: vec![Run {
            id: c,
            place: Place::S3,
            key: key.into(),
            from: since,
            length_ms: LENGTH_MS,
        }],
        failure: None,
        transcript: None,
        generation: 0,
        parties: vec![from.clone().min(to.clone()), from.clone().max(to.clone())],
        call: Some(RecordedCall { from, to, origin: Origin::Inbound }),
    }
}
