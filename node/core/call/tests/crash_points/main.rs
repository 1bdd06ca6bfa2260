//! The crash-point sweep. Each script runs once without faults, and then once for every point at
//! which the call's owner can crash, be deposed or miss the outcome of a proposal. The peers and
//! the CDR must end in the same state each time.
//!
//! The simulation runs on virtual time with three engines, a network, the replicated state of
//! `holdline_kit`, and the peers and checkers of `holdline_peer`. A run is
//! fully determined by its [`point::Point`], and a failing run prints the command that replays it
//! with a trace.
//!
//! | module | contents |
//! |---|---|
//! | `script` | call scenarios |
//! | `point` | when and how the owner fails |
//! | `world`, `node`, `party`, `network`, `trace` | the simulation |
//! | `world/faults` | fault injection |
//! | `application` | the application of a programmed call |
//! | `limit` | limits that apply to the call |
//! | `orders` | the API's orders, and the check of their effect |
//! | `versions` | a configuration that changes with each takeover |
//! | `stir` | signed calls |
//! | `verdict` | checks at the end of a run |
//! | `relocation` | checks of a run in which addresses are lost |
//! | `sweep` | systematic enumeration of points |
//! | `random` | random combinations of faults |
//! | `mutants` | injected bugs that the checkers must detect |

#![allow(clippy::print_stdout, reason = "sweeps print run counts and replays print traces")]

mod application;
mod limit;
mod mutants;
mod network;
mod node;
mod orders;
mod party;
mod point;
mod random;
mod relocation;
mod script;
mod stir;
mod sweep;
mod trace;
mod verdict;
mod versions;
mod world;
