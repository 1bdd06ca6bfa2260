//! The `holdline` binary with deliberately injected bugs, for `jepsen mutants`. It has a different
//! name so that it cannot be mistaken for the real one.

use std::process::ExitCode;

use holdline_server::Node;

fn main() -> ExitCode {
    holdline::main(&*Node::real())
}
