//! The `holdline` binary with deliberately injected bugs, for `jepsen mutants`. It has a different
//! name so that it cannot be mistaken for the real one.

use std::env;
use std::process::ExitCode;

use holdline_server::Node;
// Cargo.toml lists it only to enable features.
use proptest as _;

fn main() -> ExitCode {
    let node = env::var("HOLDLINE_MUTANT_NODE").ok().and_then(|id| id.parse().ok());
    holdline_model::mutant::activate(env::var("HOLDLINE_MUTANT").unwrap_or_default(), node);
    holdline::main(&*Node::real())
}
