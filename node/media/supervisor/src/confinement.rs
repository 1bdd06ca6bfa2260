//! Confines an executable that is not ours, and that parses a tenant's text. `espeak-ng` 1.51 overflows
//! its stack on some texts.
//!
//! Invariant: it can read only installed software, write only its own temporary files, and open no socket.

use std::io;
use std::path::Path;

use landlock::{
    ABI, Access as _, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetError,
    RulesetStatus, Scope, path_beneath_rules,
};
use nix::libc;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

/// Programs, libraries and voices, and what a runtime reads to choose its number of threads.
const READABLE: [&str; 9] = [
    "/usr",
    "/opt",
    "/bin",
    "/lib",
    "/lib64",
    "/etc/ld.so.cache",
    "/dev/urandom",
    "/proc/cpuinfo",
    "/sys/devices/system/cpu",
];

/// What Landlock does not cover on every kernel.
const FORBIDDEN: [libc::c_long; 6] = [
    libc::SYS_socket,
    libc::SYS_connect,
    libc::SYS_io_uring_setup,
    libc::SYS_ptrace,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
];

/// Confines the calling thread for good, and with it every process that it starts. `scratch` stays
/// writable.
///
/// # Errors
/// The kernel, the service or the container does not allow Landlock or seccomp.
pub(crate) fn confine_thread(scratch: Option<&Path>) -> io::Result<()> {
    let failed = |cause: String| {
        io::Error::other(format!(
            "cannot sandbox it ({cause}): enable Landlock and seccomp, or set speech.sandbox = false"
        ))
    };
    if restrict_files(scratch).map_err(|error| failed(error.to_string()))?
        == RulesetStatus::NotEnforced
    {
        return Err(failed("Landlock is not available".to_owned()));
    }
    restrict_calls().map_err(|error| failed(error.to_string()))
}

/// An older kernel enforces the part that it knows, which always includes reading and writing.
fn restrict_files(scratch: Option<&Path>) -> Result<RulesetStatus, RulesetError> {
    let writable = scratch.into_iter().chain([Path::new("/dev/null")]);
    let access = AccessFs::from_all(ABI::V6) & !AccessFs::Execute;
    let status = Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V6))?
        .scope(Scope::from_all(ABI::V6))?
        .create()?
        .add_rules(path_beneath_rules(READABLE, AccessFs::from_read(ABI::V6)))?
        .add_rules(path_beneath_rules(writable, access))?
        .restrict_self()?;
    Ok(status.ruleset)
}

fn restrict_calls() -> Result<(), seccompiler::Error> {
    let rules = FORBIDDEN.map(|call| (call, Vec::new())).into();
    let denied = SeccompAction::Errno(libc::EPERM.cast_unsigned());
    let architecture = std::env::consts::ARCH.try_into()?;
    let program: BpfProgram =
        SeccompFilter::new(rules, SeccompAction::Allow, denied, architecture)?.try_into()?;
    seccompiler::apply_filter(&program)
}
