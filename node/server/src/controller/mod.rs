//! What the cluster has to be told to do: each of these tasks proposes commands while its node leads.
//!
//! | file | what |
//! |---|---|
//! | `leader` | forms the cluster, moves slots away from the dead, sweeps tombstones |
//! | `held_moves` | has planned moves wait for calls that are being set up over connections |
//! | `refused_moves` | says that the state refuses moves again and again |
//! | `members` | gives votes to nodes that have caught up |
//! | `formats` | raises the cluster's format, and has the data folder of each node say which it is |
//! | `config` | takes a configuration back that was not confirmed |
//! | `cdrs` | has call detail records purged that are old enough; indexes those of its own node |

pub(crate) mod cdrs;
mod config;
mod decks;
pub(crate) mod formats;
mod deferred_moves;
pub(crate) mod leader;
mod members;
pub(crate) mod rejected_moves;
