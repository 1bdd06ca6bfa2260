//! Follows the recordings of a call (docs/concepts/internals/recording.md).
//!
//! | module | decides |
//! |---|---|
//! | `watch` | when a recorded call moves to the relay, and when it ends for a failed recording |
//! | `siprec` | when a session with a recorder is opened, updated or released |
//! | `metadata` | what a recorder is sent about the call and its parties |

mod metadata;
pub(super) mod siprec;
pub(super) mod watch;
