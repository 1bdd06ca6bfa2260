//! The data directory: its identity, its lock and its free space.
//!
//! | name | content |
//! |---|---|
//! | `IDENTITY` | format, cluster and node; rewritten only by a format upgrade |
//! | `CLUSTER_ID` | the random ID of the cluster that the log belongs to; ignored without a log |
//! | `RESTORING` | marks a restore in progress, until the identity is written |
//! | `LOCK` | locked by the process that uses the directory |
//! | `db/` | the database |
//! | `snapshots/` | snapshot files |
//! | `HASH_KEY` | the encrypted key for keyed hashes, if encryption at rest is enabled ([`crate::encryption`]) |
//! | `KEY_ID` | otherwise, the ID of the key that encrypts the log, the snapshots and the calls |
//! | `SYNCED` | the number of synced log writes ([`crate::log`]) |
//! | `LEASE` | the longest lease of this node or its leader that may still be held, in ms ([`NumberFile`]) |
//! | `ROUND_TRIP` | the round-trip time for which the next start tunes its timeouts, in ms |
//! | `TIME` | the cluster clock, its offset from UTC and the skew of the system clock when they were last saved, in ms ([`ClockFile`]) |
//! | `RESERVE` | reserved space that is released when the disk is full |
//! | `CORRUPT` | describes detected corruption; the store is quarantined before it is opened again |
//! | `quarantine/` | a quarantined store |
//! | `quarantine.oldest/` | the first quarantined store, if there was another since |
//!
//! Invariant: no stored data is touched before the identity has been verified and the lock
//! acquired.

mod clock_file;
mod error;
mod identity;
mod number_file;
mod open;
mod quarantine;
mod restore;
mod space;

pub use clock_file::{ClockFile, SavedClock};
pub use error::DataDirError;
pub use identity::DataDirIdentity;
pub use number_file::NumberFile;
pub use open::DataDir;
pub use quarantine::mark_corrupt;
pub use restore::NewDataDir;
pub use space::{DiskUsage, Space};

#[cfg(test)]
mod tests;
