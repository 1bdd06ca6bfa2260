//! What the child processes of a node have in common: those for media, and the exit monitor. Each
//! runs this binary, and exits by itself once the node has.

use std::ffi::CStr;
use std::path::PathBuf;

use nix::sys::signal::{SigSet, Signal};
use rustix::thread::{CapabilitySet, CapabilitySets};

/// Returns the path of this binary.
pub(crate) fn program() -> std::io::Result<PathBuf> {
    // This link still names the running version after an upgrade has replaced the file.
    let link = PathBuf::from("/proc/self/exe");
    if link.exists() { Ok(link) } else { std::env::current_exe() }
}

/// Names this process, which would otherwise be `exe`, and drops the node's capabilities. It also
/// blocks SIGTERM, which a service manager sends to all processes when the node begins its drain.
/// The child works even if these steps fail.
pub(crate) fn prepare(name: &CStr) {
    let _ = SigSet::from(Signal::SIGTERM).thread_block();
    let _ = rustix::thread::set_name(name);
    let none = CapabilitySet::empty();
    let none = CapabilitySets { effective: none, permitted: none, inheritable: none };
    let _ = rustix::thread::set_capabilities(None, none);
}
