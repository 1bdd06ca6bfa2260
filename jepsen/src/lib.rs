//! A Jepsen-style fault injection harness for Holdline.
//!
//! A run starts a cluster of real processes in a [`world`], drives it with [`workload`]s, injects
//! [`fault`]s, and records a [`history`]. The [`checker`]s examine only that history, and a
//! [`report`] presents their results. The harness shares no code with the switch. It is itself
//! tested with mutants: builds of the switch with a known bug that a specific checker must detect.

pub mod checker;
pub mod fact;
pub mod fault;
pub mod history;
pub mod mutant;
pub mod report;
pub mod runner;
pub mod workload;
pub mod world;
