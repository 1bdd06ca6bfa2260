//! The transport between the nodes of a Raft group: gRPC over HTTP/2, with messages in Holdline's
//! own encoding.
//!
//! | module | purpose |
//! |---|---|
//! | `peers` | channels to the other nodes |
//! | `client` | the client side of openraft's RPCs |
//! | `join_client` | the client of the join service, which contacts nodes by address |
//! | `paths` | detection of paths that lose large packets |
//! | `append_stream` | replication to one follower |
//! | `delayed_followers` | which followers receive delayed batches |
//! | `exchange` | requests and responses on a long-lived stream |
//! | `snapshot_stream` | chunked snapshot transfer |
//! | `pause` | pauses in the replication of a leader that cannot lead |

pub(crate) mod append_stream;
pub(crate) mod client;
mod delayed_followers;
pub(crate) mod exchange;
pub(crate) mod join_client;
pub(crate) mod paths;
mod pause;
pub(crate) mod peers;
pub(crate) mod snapshot_stream;
