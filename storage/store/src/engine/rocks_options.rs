//! RocksDB settings. The defaults suit a node with 2 GiB of memory.

/// Memory and file limits of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// Size of the block cache, in bytes.
    pub block_cache_bytes: usize,
    /// Total size of all write buffers, in bytes. Reaching it triggers a flush.
    pub write_buffer_bytes: usize,
    /// Size of one table's write buffer, in bytes. Reaching it flushes all tables.
    pub table_write_buffer_bytes: usize,
    /// Total size of the write-ahead log, in bytes, at which all tables are flushed so that old
    /// files can be deleted.
    pub max_wal_bytes: u64,
    /// Maximum number of open files.
    pub max_open_files: i32,
    /// Number of background threads for flushes and compactions.
    pub background_jobs: i32,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 64 << 20,
            write_buffer_bytes: 128 << 20,
            table_write_buffer_bytes: 32 << 20,
            max_wal_bytes: 128 << 20,
            max_open_files: 512,
            background_jobs: 2,
        }
    }
}
