//! Real nodes in the test's process, for the tests of the admin API, the console and the CLI.
//!
//! A [`TestCluster`] runs the production node on loopback sockets. Only its storage engine is in
//! memory, so that it starts quickly. It has the configuration [`CONFIG`], the records in
//! [`records`], a viewer token named `grafana` and a ban on 198.51.100.7.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod cluster;
mod node;
mod peers;
pub mod records;
#[cfg(test)]
mod tests;

pub use cluster::{CONFIG, Setup, TestCluster, wait_until};
pub use node::{TOKEN, TestNode};
