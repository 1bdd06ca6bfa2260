//! The production engine: one RocksDB database with one column family per table.
//!
//! - `atomic_flush` flushes all column families together, so the state that survives a crash is
//!   consistent with its applied marker. The log and the vote also go through the write-ahead log.
//! - With `unordered_write`, a batch leaves the writer queue before it is added to the memtables, so
//!   the log does not wait for a checkpoint. A flush waits for such batches and never contains half
//!   of one. A concurrent read may see half, which [`DeferredEngine`](super::DeferredEngine) hides.
//! - Write-ahead log files are *not* recycled, because RocksDB would then reject writes that bypass
//!   the write-ahead log.
//! - Recovery stops at the first corrupt record (point-in-time mode), which is normally an unsynced
//!   tail. [`crate::log::SyncMark`] detects the loss of synced writes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, fs, io};

use holdline_model::{GroupId, mutant};
use parking_lot::Mutex;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType,
    DBRawIterator, DBRecoveryMode, ErrorKind, FlushOptions, IngestExternalFileOptions, LogLevel,
    Options, ReadOptions, Snapshot, SstFileWriter, WriteBatch, WriteOptions,
};

use crate::engine::batch::{EngineBatch, Op};
use crate::engine::rocks_filter::IndexFilter;
use crate::engine::{
    Durability, Engine, EngineError, IndexFloor, KeyRange, Read, RocksOptions, ScanOrder,
    SortedEntries, StagedIndex, Table, Visit,
};

/// A RocksDB database.
pub struct RocksEngine {
    /// Declared first so that the database is closed before `on_corruption` is dropped.
    db: DB,
    path: PathBuf,
    /// Set by the first failed write. RocksDB can recover from some failures on its own, but the
    /// result of a failed sync is unknown until the log is read again.
    failed: AtomicBool,
    floors: Arc<IndexFilter>,
    /// The end of the last range given to `drop_files`, and the sequence number when it first was.
    first_drop_attempts: Mutex<BTreeMap<Table, (Vec<u8>, u64)>>,
    /// Options for the SST files that are ingested.
    index_options: Options,
    /// Called once, when corruption is first detected.
    on_corruption: Option<OnCorruption>,
    corrupt: AtomicBool,
    before_write: Box<dyn Fn(u64) + Send + Sync>,
    /// The space that RocksDB allocates for a write-ahead log file at its first write.
    new_log_bytes: u64,
}

/// A callback that receives a description of detected corruption, including the affected file or
/// table. It must not use the database.
pub type OnCorruption = Box<dyn Fn(&str) + Send + Sync>;

impl RocksEngine {
    /// The number of files that the database may keep open.
    pub const MAX_OPEN_FILES: u16 = 512;

    /// Opens or creates the database in the directory `path`.
    ///
    /// # Errors
    /// [`EngineError::InUse`] if another process has it open, [`EngineError::Corrupt`],
    /// [`EngineError::DiskFull`] or [`EngineError::Io`].
    pub fn open(path: &Path, options: &RocksOptions) -> Result<Self, EngineError> {
        Self::open_with(path, options, |of_db, tables| DB::open_cf_descriptors(of_db, path, tables))
    }

    /// Opens a database that no process is writing, without creating or changing any file. Its
    /// write-ahead log is read into memory, and all writes fail.
    ///
    /// # Errors
    /// [`EngineError::Corrupt`] or [`EngineError::Io`].
    pub fn open_read_only(path: &Path, options: &RocksOptions) -> Result<Self, EngineError> {
        // The bindings would create a missing directory.
        fs::metadata(path)
            .map_err(|cause| EngineError::Io { path: path.to_owned(), cause: Arc::new(cause) })?;
        Self::open_with(path, options, |of_db, tables| {
            DB::open_cf_descriptors_read_only(of_db, path, tables, false)
        })
    }

    fn open_with(
        path: &Path,
        options: &RocksOptions,
        open: impl FnOnce(&Options, Vec<ColumnFamilyDescriptor>) -> Result<DB, rocksdb::Error>,
    ) -> Result<Self, EngineError> {
        let cache = Cache::new_lru_cache(options.block_cache_bytes);
        let floors = Arc::new(IndexFilter::default());
        let tables = Table::ALL.map(|table| {
            let mut of_table = table_options(table, options, &cache);
            if table == Table::CdrIndex {
                Arc::clone(&floors).install(&mut of_table);
            }
            ColumnFamilyDescriptor::new(table.as_str(), of_table)
        });
        let db = open(&database_options(options), tables.into())
            .map_err(|cause| describe(path, cause))?;
        let failed = AtomicBool::new(false);
        let corrupt = AtomicBool::new(false);
        let index_options = table_options(Table::CdrIndex, options, &cache);
        Ok(Self {
            db,
            path: path.to_owned(),
            failed,
            floors,
            first_drop_attempts: Mutex::default(),
            index_options,
            on_corruption: None,
            corrupt,
            before_write: Box::new(|_| ()),
            new_log_bytes: options.table_write_buffer_bytes as u64 * 11 / 10,
        })
    }

    /// Registers a callback that is called once when corruption is detected, after which all writes
    /// fail. The callback is dropped after the database is closed.
    #[must_use]
    pub fn on_corruption(mut self, on_corruption: OnCorruption) -> Self {
        self.on_corruption = Some(on_corruption);
        self
    }

    /// Registers a callback that can free disk space before each write and flush. It receives an
    /// estimate of the bytes that are needed, or `u64::MAX` if the disk has been found full. It must not
    /// use the database.
    #[must_use]
    pub fn before_write(mut self, free_space: impl Fn(u64) + Send + Sync + 'static) -> Self {
        self.before_write = Box::new(free_space);
        self
    }

    /// Classifies a RocksDB error and reports the first corruption.
    fn describe(&self, cause: rocksdb::Error) -> EngineError {
        let error = describe(&self.path, cause);
        if let EngineError::Corrupt { cause, .. } = &error
            && !self.corrupt.swap(true, Ordering::AcqRel)
        {
            self.failed.store(true, Ordering::Release);
            if let Some(on_corruption) = &self.on_corruption {
                on_corruption(&cause.to_string());
            }
        }
        error
    }

    fn table(&self, table: Table) -> Result<&ColumnFamily, EngineError> {
        self.db.cf_handle(table.as_str()).ok_or_else(|| EngineError::Corrupt {
            path: self.path.clone(),
            cause: Arc::new(MissingTable(table)),
        })
    }

    fn fill(&self, batch: &EngineBatch) -> Result<WriteBatch, EngineError> {
        let mut out = WriteBatch::with_capacity_bytes(batch.bytes() + 32 * batch.ops().len() + 16);
        for op in batch.ops() {
            let table = self.table(op.table())?;
            match op {
                Op::Put(_, key, value) => out.put_cf(table, key, value),
                Op::Delete(_, key) => out.delete_cf(table, key),
                // RocksDB fails the whole batch if a range is inverted.
                Op::DeleteRange(_, from, to) if from < to => out.delete_range_cf(table, from, to),
                Op::DeleteRange(..) => {}
            }
        }
        Ok(out)
    }

    fn property(&self, table: Table, name: &str) -> u64 {
        let value = |table| self.db.property_int_value_cf(table, name).ok().flatten();
        self.table(table).ok().and_then(value).unwrap_or(0)
    }

    fn check(&self) -> Result<(), EngineError> {
        if self.failed.load(Ordering::Acquire) {
            return Err(EngineError::Failed { path: self.path.clone() });
        }
        Ok(())
    }

    /// Runs a write or a flush. If another process has filled the disk meanwhile, frees what it can,
    /// and repeats the operation once RocksDB has recovered. That never applies to a sync, whose
    /// failure may have lost earlier writes.
    #[expect(clippy::disallowed_methods, reason = "RocksDB does not signal its recovery")]
    fn retrying(
        &self,
        mut operation: impl FnMut() -> Result<Result<(), rocksdb::Error>, EngineError>,
    ) -> Result<(), EngineError> {
        let mut pauses = 0;
        let mut outcome = operation()?;
        while let Err(cause) = outcome {
            if !is_disk_full(&cause) || pauses == MAX_FULL_PAUSES {
                return Err(self.fail(cause));
            }
            pauses += 1;
            (self.before_write)(u64::MAX);
            std::thread::sleep(FULL_PAUSE);
            self.check()?;
            // Each flush that is requested before the recovery delays it by a second. An empty write
            // fails for just as long, and costs nothing.
            outcome = self.db.write_without_wal(WriteBatch::default());
            if outcome.is_ok() {
                outcome = operation()?;
            }
        }
        Ok(())
    }

    fn fail(&self, cause: rocksdb::Error) -> EngineError {
        self.failed.store(true, Ordering::Release);
        self.describe(cause)
    }
}

impl Read for RocksEngine {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.db.get_cf(self.table(table)?, key).map_err(|cause| self.describe(cause))
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        let iterator = self.db.raw_iterator_cf_opt(self.table(table)?, read_options(range));
        walk(self, iterator, range, direction, visit)
    }
}

impl Engine for RocksEngine {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        batch.check(durability)?;
        self.check()?;
        (self.before_write)(batch.bytes() as u64);
        let mut options = WriteOptions::default();
        options.disable_wal(durability == Durability::State);
        self.retrying(|| Ok(self.db.write_opt(self.fill(&batch)?, &options)))?;
        if durability == Durability::Synced && !mutant::is("ack-before-sync") {
            // `set_sync` would sync at the head of RocksDB's single writer queue, which would make
            // unsynced writes wait for the log.
            self.db.flush_wal(true).map_err(|cause| self.fail(cause))?;
        }
        Ok(())
    }

    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(RocksView { engine: self, snapshot: self.db.snapshot() })
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        self.check()?;
        let tables =
            Table::ALL.into_iter().map(|table| self.table(table)).collect::<Result<Vec<_>, _>>()?;
        let memtables = Table::ALL.map(|table| self.property(table, MEMORY_BYTES));
        (self.before_write)(memtables.into_iter().fold(self.new_log_bytes, u64::saturating_add));
        let mut options = FlushOptions::default();
        options.set_wait(true);
        // The atomic flush already persists every column family that has data. The write-ahead log
        // is synced as well, so that durability does not depend on that detail.
        self.retrying(|| Ok(self.db.flush_cfs_opt(&tables, &options)))?;
        self.db.flush_wal(true).map_err(|cause| self.fail(cause))
    }

    fn estimated_bytes(&self, table: Table) -> u64 {
        let files = self.property(table, LIVE_BYTES).saturating_mul(COMPRESSION);
        files.saturating_add(self.property(table, MEMORY_BYTES))
    }

    fn stored_bytes(&self, table: Table, range: KeyRange<'_>) -> u64 {
        let table = self.table(table).ok().filter(|_| range.from < range.to);
        let ranges = [rocksdb::Range::new(range.from, range.to)];
        table.map_or(0, |table| self.db.get_approximate_sizes_cf(table, &ranges).iter().sum())
    }

    fn drop_files(&self, table: Table, range: KeyRange<'_>) -> Result<bool, EngineError> {
        self.check()?;
        // RocksDB includes the upper bound, which may be a live key. Its prefix sorts before it.
        let Some((_, last)) = range.to.split_last().filter(|(_, last)| range.from < *last) else {
            return Ok(true);
        };
        // RocksDB ignores its snapshots here. Those taken since the first attempt see the deletion.
        let mut attempts = self.first_drop_attempts.lock();
        if attempts.get(&table).is_none_or(|(to, _)| to.as_slice() != range.to) {
            attempts.insert(table, (range.to.to_vec(), self.db.latest_sequence_number()));
        }
        let deleted_by = attempts.get(&table).map_or(u64::MAX, |(_, sequence)| *sequence);
        drop(attempts);
        if self.property(table, SNAPSHOTS) > 0 && self.property(table, OLDEST_SNAPSHOT) < deleted_by
        {
            return Ok(false);
        }
        self.db
            .delete_file_in_range_cf(self.table(table)?, range.from, last)
            .map_err(|cause| self.fail(cause))?;
        // One of those files may have held the tombstone for a file that remains.
        let mut batch = EngineBatch::new();
        batch.delete_range(table, range.from, range.to);
        self.write(batch, Durability::State).map(|()| true)
    }

    fn stage_index(&self, entries: SortedEntries<'_, '_>) -> Result<StagedIndex, EngineError> {
        let file = self.path.join(STAGED);
        // After a crash this may be a hard link to a live SST file, so unlink it instead of
        // overwriting it.
        if let Err(cause) = fs::remove_file(&file)
            && cause.kind() != io::ErrorKind::NotFound
        {
            return Err(EngineError::Io { path: file, cause: Arc::new(cause) });
        }
        write_sorted(&file, &self.index_options, entries).map_err(|cause| {
            fs::remove_file(&file).ok();
            describe(&self.path, cause)
        })?;
        Ok(StagedIndex(EngineBatch::new()))
    }

    fn ingest_index(&self, _staged: StagedIndex) -> Result<(), EngineError> {
        self.check()?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // Memtable keys that overlap the file must be flushed first. RocksDB would block all
        // writers to do that, so flush explicitly and retry instead.
        options.set_allow_blocking_flush(false);
        let table = self.table(Table::CdrIndex)?;
        let file = self.path.join(STAGED);
        let ingest = || self.db.ingest_external_file_cf_opts(table, &options, vec![&file]);
        let done = match ingest() {
            Err(cause) if cause.kind() == ErrorKind::InvalidArgument => {
                self.flush_state().map(|()| ingest())?
            }
            done => done,
        };
        done.map_err(|cause| self.describe(cause))
    }

    fn may_ingest_index(&self) -> bool {
        self.property(Table::CdrIndex, LEVEL0_FILES) < MAX_LEVEL0_FILES
    }

    fn set_index_floor(&self, group: GroupId, floor: IndexFloor) {
        self.floors.set(group, floor);
    }

    fn compact(&self, table: Table, range: KeyRange<'_>) -> Result<(), EngineError> {
        self.check()?;
        self.db.compact_range_cf(self.table(table)?, Some(range.from), Some(range.to));
        Ok(())
    }
}

/// A RocksDB snapshot.
struct RocksView<'a> {
    engine: &'a RocksEngine,
    snapshot: Snapshot<'a>,
}

impl Read for RocksView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        let table = self.engine.table(table)?;
        self.snapshot.get_cf(table, key).map_err(|cause| self.engine.describe(cause))
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        let table = self.engine.table(table)?;
        let mut options = read_options(range);
        // A view scans whole tables once, which must not evict hot blocks from the cache.
        options.fill_cache(false);
        let iterator = self.snapshot.raw_iterator_cf_opt(table, options);
        walk(self.engine, iterator, range, direction, visit)
    }
}

impl fmt::Debug for RocksEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocksEngine").field("path", &self.path).finish_non_exhaustive()
    }
}

fn walk(
    engine: &RocksEngine,
    mut iterator: DBRawIterator<'_>,
    range: KeyRange<'_>,
    direction: ScanOrder,
    visit: Visit<'_>,
) -> Result<(), EngineError> {
    if range.from >= range.to {
        return Ok(());
    }
    match direction {
        ScanOrder::Forward => iterator.seek_to_first(),
        ScanOrder::Backward => iterator.seek_to_last(),
    }
    while let Some((key, value)) = iterator.item() {
        if visit(key, value) == ControlFlow::Break(()) {
            return Ok(());
        }
        match direction {
            ScanOrder::Forward => iterator.next(),
            ScanOrder::Backward => iterator.prev(),
        }
    }
    // An iterator also becomes invalid when a block cannot be read.
    iterator.status().map_err(|cause| engine.describe(cause))
}

fn write_sorted(
    file: &Path,
    options: &Options,
    entries: SortedEntries<'_, '_>,
) -> Result<(), rocksdb::Error> {
    let mut writer = SstFileWriter::create(options);
    writer.open(file)?;
    for (key, value) in entries {
        writer.put(key, value)?;
    }
    writer.finish()
}

fn read_options(range: KeyRange<'_>) -> ReadOptions {
    let mut options = ReadOptions::default();
    if range.from < range.to {
        options.set_iterate_lower_bound(range.from);
        options.set_iterate_upper_bound(range.to);
    }
    options
}

fn database_options(options: &RocksOptions) -> Options {
    let mut out = Options::default();
    out.create_if_missing(true);
    out.create_missing_column_families(true);
    out.set_atomic_flush(true);
    out.set_unordered_write(true);
    out.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    out.set_paranoid_checks(true);
    out.set_db_write_buffer_size(options.write_buffer_bytes);
    out.set_max_total_wal_size(options.write_buffer_bytes as u64);
    out.set_max_open_files(RocksEngine::MAX_OPEN_FILES.into());
    out.set_max_background_jobs(BACKGROUND_JOBS);
    // Write back flushes and compactions incrementally, so that they do not delay log syncs.
    out.set_bytes_per_sync(1 << 20);
    out.set_keep_log_file_num(4);
    out.set_max_log_file_size(4 << 20);
    out.set_log_level(LogLevel::Warn);
    out.set_stats_dump_period_sec(0);
    out.set_stats_persist_period_sec(0);
    out
}

fn table_options(table: Table, options: &RocksOptions, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(16 << 10);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_format_version(5);
    if matches!(table, Table::Cdrs | Table::CdrIndex) {
        // These tables are written once, rarely read, and make up most of the data.
        blocks.set_block_size(32 << 10);
    }
    if table == Table::Meta {
        // Apply looks up many keyed records that do not exist.
        blocks.set_bloom_filter(10.0, false);
    }
    let mut out = Options::default();
    if table == Table::Cdrs {
        // The bindings have no setter for this. It saves work, and nothing else depends on it.
        let partitioned = out.get_options_from_string(CDR_PARTITIONER);
        debug_assert!(partitioned.is_ok(), "RocksDB rejects {CDR_PARTITIONER}");
        out = partitioned.unwrap_or_default();
    }
    out.set_block_based_table_factory(&blocks);
    out.set_write_buffer_size(options.table_write_buffer_bytes);
    out.set_max_write_buffer_number(4);
    let is_archival = matches!(table, Table::Cdrs | Table::CdrIndex);
    let compression = if is_archival { DBCompressionType::Zstd } else { DBCompressionType::Lz4 };
    out.set_compression_type(compression);
    if is_archival {
        // Zstandard's level 1 instead of 3. The other arguments are RocksDB's defaults.
        out.set_compression_options(-14, 1, 0, 0);
    }
    out.set_level_compaction_dynamic_level_bytes(true);
    if matches!(table, Table::Calls | Table::CdrIndex) {
        // Every new file overlaps all older ones, so each compaction rewrites a whole level.
        let files = if table == Table::CdrIndex { 16 } else { 8 };
        out.set_level_zero_file_num_compaction_trigger(files);
    }
    // A write stall stops the whole node, so throttle much later than by default.
    out.set_level_zero_slowdown_writes_trigger(40);
    out.set_level_zero_stop_writes_trigger(80);
    out
}

/// Classifies a RocksDB error. A full disk and a held lock have no error code and are recognized by
/// their message.
fn describe(path: &Path, error: rocksdb::Error) -> EngineError {
    let path = path.to_owned();
    let text: &str = error.as_ref();
    let full = is_disk_full(&error);
    let locked = text.contains("lock hold by current process") || text.contains("While lock file");
    let kind = error.kind();
    let cause = Arc::new(error);
    if full {
        EngineError::DiskFull { path, cause }
    } else if locked {
        EngineError::InUse { path, cause }
    } else if kind == ErrorKind::Corruption {
        EngineError::Corrupt { path, cause }
    } else {
        EngineError::Io { path, cause }
    }
}

fn is_disk_full(error: &rocksdb::Error) -> bool {
    let text: &str = error.as_ref();
    text.contains("No space left") || text.contains("Disk quota exceeded")
}

/// RocksDB looks for free space every 5 s, so these allow for two looks and a flush.
const MAX_FULL_PAUSES: u32 = 300;
const FULL_PAUSE: std::time::Duration = std::time::Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
#[error("column family {0:?} is missing")]
struct MissingTable(Table);

const LIVE_BYTES: &str = "rocksdb.estimate-live-data-size";
const MEMORY_BYTES: &str = "rocksdb.cur-size-all-mem-tables";
const OLDEST_SNAPSHOT: &str = "rocksdb.oldest-snapshot-sequence";
const SNAPSHOTS: &str = "rocksdb.num-snapshots";
const LEVEL0_FILES: &str = "rocksdb.num-files-at-level0";

/// The number of threads for flushes and compactions.
const BACKGROUND_JOBS: i32 = 2;

/// The number of level-0 files at which ingestion pauses: half the write slowdown trigger.
const MAX_LEVEL0_FILES: u64 = 20;

/// Makes compaction cut files where the group or the upper half of the log index changes. A load
/// writes old CDRs while calls write new ones, and a file with both overlaps every later flush.
const CDR_PARTITIONER: &str =
    "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=6}";

/// The file written by [`Engine::stage_index`].
const STAGED: &str = "index.new";

/// The assumed compression ratio, for size estimates.
const COMPRESSION: u64 = 2;
