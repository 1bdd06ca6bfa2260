//! RocksDB settings. The defaults suit a node with 2 GiB of memory.

/// The memory limits of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// Size of the block cache, in bytes.
    pub block_cache_bytes: usize,
    /// Total size of all write buffers, in bytes. Reaching it triggers a flush. So does a
    /// write-ahead log of this size, so that its old files can be deleted.
    pub write_buffer_bytes: usize,
    /// Size of one table's write buffer, in bytes. Reaching it flushes all tables.
    pub table_write_buffer_bytes: usize,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 64 << 20,
            write_buffer_bytes: 128 << 20,
            table_write_buffer_bytes: 32 << 20,
        }
    }
}
