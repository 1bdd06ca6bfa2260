//! The switch with known bugs, for `jepsen mutants`: the same program, in a binary of another name so
//! that it cannot be taken for the real one.

use std::process::ExitCode;

use holdline_server::bootstrap::Node;

fn main() -> ExitCode {
    holdline::main(&*Node::real())
}
