//! Deterministic simulation: whole clusters of real nodes run in one process on virtual time, with
//! simulated user agents, disks and networks. One seed determines the entire run.
//!
//! | module | purpose |
//! |---|---|
//! | [`os`] | virtual time and seeded randomness below the standard library |
//! | [`rng`], [`trace`] | the seeded RNG; the event trace |
//! | [`net`] | links, datagrams and streams |
//! | [`sites`] | the placement of nodes in sites; the faults of a site |
//! | [`disk`] | the simulated disk |
//! | [`machine`], [`host`] | a node's storage and network; its process and clocks |
//! | [`relay`] | a model of a node's media relay |
//! | [`menus`] | an application, and its callers' keypads |
//! | [`user_agent`], [`workload`] | callers and callees; call scenarios |
//! | [`faults`] | the fault schedule |
//! | [`invariants`] | invariant checking |
//! | [`world`], [`run`] | the stepping loop; the phases of a run |
//!
//! A failing run prints the command that replays it: `cargo sim
//! --seed N`.
//!
//! The simulation does not cover sub-millisecond ordering within a node, the kernel, RocksDB, TLS,
//! RTP or the admin API's HTTP layer. The crash-point tests (`node/core/call/tests/crash_points`), the
//! storage tests and the cluster tests cover those.

mod access;
pub mod administrator;
mod audio;
pub mod config;
mod decks;
pub mod disk;
pub mod faults;
pub mod host;
pub mod invariants;
pub mod machine;
pub mod menus;
pub mod net;
pub mod os;
pub mod recordings;
pub mod relay;
pub mod rng;
mod rows;
pub mod run;
pub mod sites;
pub mod trace;
pub mod user_agent;
mod user_imports;
pub mod workload;
pub mod world;
