//! `holdline snapshot save --offline`: a backup from the data directory of a stopped node.
//!
//! Invariant: no file in the data directory is created or changed, so any user who can read it may
//! run this.

use std::io;
use std::path::{Path, PathBuf};
use std::thread;

use holdline_config::{Config, Environment};
use holdline_model::{ClockReading, GroupId, NodeId};
use holdline_raft::{ReplayedLog, replay_log};
use holdline_storage::backup::{BackupError, BackupMetadata, CdrSelection, OnGap};
use holdline_storage::{ClockFile, DataDir, SyncMark};

use super::entry_counter::EntryCounter;
use crate::error::CliError;
use crate::output::Console;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct OfflineArgs {
    /// Read the data directory of the stopped node on this host, instead of a running cluster. The
    /// backup ends before any log entry that crashes the node
    #[arg(long)]
    pub(super) offline: bool,
    /// With --offline, the node configuration file. Omit it if the settings are in the environment
    #[arg(long, value_name = "FILE", requires = "offline")]
    config: Option<PathBuf>,
    /// With --offline, leave out the log entry with this index and all later ones
    #[arg(long, value_name = "INDEX", requires = "offline")]
    stop_before: Option<u64>,
}

/// Applies the node's log in memory, and passes a plaintext backup of the result to `write`.
pub(super) fn save(
    args: &OfflineArgs,
    selection: CdrSelection,
    output: &mut Console,
    write: impl FnOnce(io::PipeReader, &mut Console) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let config = Config::load_from(args.config.as_deref(), &Environment::of_process(), None)?;
    let directory = &config.node.data_dir;
    let (identity, _lock) = DataDir::lock_for_reading(directory).map_err(CliError::failed)?;
    let replayed = replay(&config, args.stop_before)?;
    describe(&replayed).iter().for_each(|line| output.note(line));
    // RocksDB silently ends its recovery at a corrupt record.
    if replayed.synced_writes < SyncMark::peek(&directory.join("SYNCED")) {
        output.note(
            "this node's log is corrupt and has lost its end, so the backup may lack committed \
             entries: use another node if there is one",
        );
    }
    let metadata =
        metadata(identity.cluster, identity.node, time(directory, &replayed)?, &replayed);
    let state = replayed.state;
    let (plaintext, mut sink) = io::pipe()?;
    thread::scope(|scope| {
        let source =
            scope.spawn(move || state.back_up(metadata, selection, OnGap::Omit, &mut sink));
        let written = write(plaintext, output);
        match source.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            // The pipe breaks only after `write` has failed.
            Ok(_) | Err(BackupError::Io(_)) => written,
            Err(error) => Err(CliError::failed(format!("{}: {error}", directory.display()))),
        }
    })
}

pub(super) fn metadata(
    cluster: String,
    node: NodeId,
    at: ClockReading,
    replayed: &ReplayedLog,
) -> BackupMetadata {
    BackupMetadata {
        cluster,
        applied_index: replayed.index,
        unconfirmed_from: (replayed.unconfirmed > 0)
            .then(|| replayed.index.saturating_add(1) - replayed.unconfirmed),
        at,
        node,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        estimated_bytes: 0,
    }
}

/// Replays the log. A terminal shows the current entry, which identifies one that hangs or aborts.
pub(super) fn replay(config: &Config, stop_before: Option<u64>) -> Result<ReplayedLog, CliError> {
    let counter = EntryCounter::new();
    let open = || holdline_trust::store_keys::open_engine_read_only(config);
    let mut on_entry = |index: u64| counter.show(index);
    let replayed = replay_log(open, GroupId(0), stop_before, &mut on_entry);
    counter.end();
    replayed.map_err(CliError::failed)
}

/// Returns the time of the backup, up to which a restore bills the active calls.
fn time(directory: &Path, replayed: &ReplayedLog) -> Result<ClockReading, CliError> {
    let unknown = |cause: String| {
        let directory = directory.display();
        CliError::failed(format!("cannot read {directory}/TIME ({cause}): use another node"))
    };
    let saved = ClockFile::new(directory).read().map_err(|error| unknown(error.to_string()))?;
    let saved = saved.ok_or_else(|| unknown("it does not exist".to_owned()))?.reading;
    Ok(BackupMetadata::stale_time(saved, replayed.now))
}

/// Returns the lines that state what the backup includes and what it leaves out.
fn describe(log: &ReplayedLog) -> [String; 2] {
    let ReplayedLog { index, term, replayed, unconfirmed, left_out, .. } = log;
    let included = format!(
        "included: the log up to entry {index} of term {term} ({replayed} replayed, {unconfirmed} \
         of them not recorded as committed)"
    );
    let first = index.saturating_add(1);
    let entries = format!("entries {first} to {}", index.saturating_add(*left_out));
    let omitted = match &log.failure {
        _ if *left_out == 0 => "left out: nothing of this node's log".to_owned(),
        Some(cause) => format!("left out: {entries}, because entry {first} fails: {cause}"),
        None => format!("left out: {entries}, as requested"),
    };
    [included, omitted]
}
