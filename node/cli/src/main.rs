//! The one binary: hands the command line to [`holdline::main`].

use std::process::ExitCode;

use holdline_server::bootstrap::Node;

/// Most of what is allocated is small, short-lived and freed by another task.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    holdline::main(&*Node::real())
}
