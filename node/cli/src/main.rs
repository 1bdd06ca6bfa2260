//! Entry point of the `holdline` binary.

use std::process::ExitCode;

use holdline_server::Node;

/// Most allocations are small, short-lived and freed by another thread, which mimalloc handles
/// well.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Each thread has its own, sparsely used heap pages. Huge pages would make them all resident,
    // which nearly doubles a node's memory. A failure only costs that memory.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    holdline::main(&*Node::real())
}
