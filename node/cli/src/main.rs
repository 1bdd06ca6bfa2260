//! Entry point of the `holdline` binary.

use std::process::ExitCode;

use holdline_server::Node;

/// Most allocations are small, short-lived and freed by another thread, which mimalloc handles
/// well.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    holdline::main(&*Node::real())
}
