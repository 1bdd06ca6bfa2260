//! Persistent collections, for tables that grow with the number of customers.
//!
//! A clone takes constant time, and `insert_mut` or `remove_mut` on it copies only the path to one
//! entry. A new version of a table is therefore published without copying or locking the old one.

use std::hash::BuildHasherDefault;

/// An unordered map, for lookups on the call path. Its hash is not keyed, so the keys must not come
/// from an unauthenticated peer.
pub type PersistentMap<K, V> = rpds::HashTrieMapSync<K, V, BuildHasherDefault<fnv::FnvHasher>>;

/// A map in key order, for lists that are read page by page.
pub type OrderedMap<K, V> = rpds::RedBlackTreeMapSync<K, V>;

/// A set in key order.
pub type OrderedSet<T> = rpds::RedBlackTreeSetSync<T>;
