//! The crash-point sweep. Each script runs once without faults, and then once for every point at
//! which the call's owner can crash, be deposed or miss the outcome of a proposal. The peers and
//! the CDR must end in the same state each time.
//!
//! The simulation runs on virtual time with three engines, one replicated state, a caller, callees
//! and a network. Consensus is assumed to work, and `holdline_apply` applies the commands. A run is
//! fully determined by its [`point::Point`], and a failing run prints the command that replays it
//! with a trace.
//!
//! | module | contents |
//! |---|---|
//! | `script` | call scenarios |
//! | `point` | when and how the owner fails |
//! | `world`, `node`, `consensus`, `network` | the simulation |
//! | `world/faults` | fault injection |
//! | `directory` | bindings for forked calls |
//! | `caller`, `callee`, `in_dialog`, `dialog`, `retransmit`, `text` | peers, with an independent SIP implementation |
//! | `limit` | limits that apply to the call |
//! | `versions` | a configuration that changes with each takeover |
//! | `trace`, `commit_before_send`, `topology`, `verdict` | checkers |
//! | `sweep` | systematic enumeration of points |
//! | `random` | random combinations of faults |
//! | `mutants` | injected bugs that the checkers must detect |

#![allow(clippy::print_stdout, reason = "sweeps print run counts and replays print traces")]

mod callee;
mod caller;
mod commit_before_send;
mod consensus;
mod dialog;
mod directory;
mod in_dialog;
mod limit;
mod mutants;
mod network;
mod node;
mod point;
mod random;
mod retransmit;
mod script;
mod sweep;
mod text;
mod topology;
mod trace;
mod verdict;
mod versions;
mod world;
