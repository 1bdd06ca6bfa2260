//! The hash table of the packet path.

use std::collections::HashMap;

/// A hash table with a fast hash function. Peers choose none of the keys that we insert.
pub(crate) type Table<K, V> = HashMap<K, V, foldhash::fast::FixedState>;
