//! Confines a process that parses untrusted input (docs/concepts/internals/media.md).
//!
//! A call that the filter does not allow fails with `EPERM`. It does not kill the process, because
//! libraries probe for files and features that they can do without.

use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::{fs, io};

use nix::libc::{self, c_int, c_long};
use rustix::process::{Resource, Rlimit, setrlimit};
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule, TargetArch,
};

/// A system call, and the index and value of each argument that is prescribed. A call that is listed
/// several times may match any of its entries.
pub type Allowed<'a> = (c_long, &'a [(u8, c_int)]);

const WRITABLE: c_int = libc::PROT_READ | libc::PROT_WRITE;

/// What the allocator, the C library and the standard library need.
const RUNTIME: &[Allowed<'static>] = &[
    (libc::SYS_read, &[]),
    (libc::SYS_write, &[]),
    (libc::SYS_writev, &[]),
    (libc::SYS_close, &[]),
    (libc::SYS_getrandom, &[]),
    // Memory, but none that is executable.
    (libc::SYS_mmap, &[(2, WRITABLE)]),
    (libc::SYS_mmap, &[(2, libc::PROT_NONE)]),
    (libc::SYS_mprotect, &[(2, WRITABLE)]),
    (libc::SYS_mprotect, &[(2, libc::PROT_NONE)]),
    (libc::SYS_mremap, &[]),
    (libc::SYS_munmap, &[]),
    (libc::SYS_madvise, &[]),
    (libc::SYS_brk, &[]),
    // Time. The kernel resumes a sleep with `restart_syscall` after SIGSTOP.
    (libc::SYS_clock_gettime, &[]),
    (libc::SYS_clock_nanosleep, &[]),
    (libc::SYS_nanosleep, &[]),
    (libc::SYS_restart_syscall, &[]),
    (libc::SYS_futex, &[]),
    (libc::SYS_sched_yield, &[]),
    // Exits, panics and crashes. Without `rt_sigaction`, a segmentation fault would repeat for ever.
    (libc::SYS_exit, &[]),
    (libc::SYS_exit_group, &[]),
    (libc::SYS_getpid, &[]),
    (libc::SYS_gettid, &[]),
    (libc::SYS_rt_sigaction, &[]),
    (libc::SYS_rt_sigprocmask, &[]),
    (libc::SYS_rt_sigreturn, &[]),
    (libc::SYS_sigaltstack, &[]),
];

/// Closes all descriptors except the standard three, and keeps the process's keys out of core dumps.
/// The process must not have opened anything yet.
///
/// # Errors
/// If core dumps cannot be disabled.
pub fn isolate() -> io::Result<()> {
    let open: Vec<RawFd> = match fs::read_dir("/proc/self/fd") {
        Ok(list) => {
            list.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect()
        }
        Err(_) => (0..1_024).collect(),
    };
    for descriptor in open.into_iter().filter(|descriptor| *descriptor > libc::STDERR_FILENO) {
        // That of the directory is closed already.
        let _closed = nix::unistd::close(descriptor);
    }
    Ok(setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?)
}

/// Restricts the calling thread to `calls` and those of the runtime for good, and sets `no_new_privs`.
///
/// # Errors
/// If the filter cannot be installed.
pub fn restrict(calls: &[Allowed<'_>]) -> io::Result<()> {
    let program = compile(calls).map_err(seccompiler::Error::Backend);
    program.and_then(|program| seccompiler::apply_filter(&program)).map_err(|error| {
        io::Error::other(format!(
            "cannot install the seccomp filter ({error}): allow the system calls prctl and seccomp \
             in the service or container"
        ))
    })
}

fn compile(calls: &[Allowed<'_>]) -> Result<BpfProgram, BackendError> {
    let this_process = [(0, std::process::id().cast_signed())];
    let abort: Allowed<'_> = (libc::SYS_tgkill, this_process.as_slice());
    let mut rules: BTreeMap<c_long, Vec<SeccompRule>> = BTreeMap::new();
    for (call, arguments) in [RUNTIME, calls, &[abort]].concat() {
        let alternatives = rules.entry(call).or_default();
        if !arguments.is_empty() {
            let conditions = arguments.iter().map(|&(index, value)| {
                let value = u64::from(value.cast_unsigned());
                SeccompCondition::new(index, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, value)
            });
            alternatives.push(SeccompRule::new(conditions.collect::<Result<_, _>>()?)?);
        }
    }
    let otherwise = SeccompAction::Errno(libc::EPERM.cast_unsigned());
    let architecture = TargetArch::try_from(std::env::consts::ARCH)?;
    SeccompFilter::new(rules, otherwise, SeccompAction::Allow, architecture)?.try_into()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};
    use std::os::unix::net::UnixDatagram;

    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::process::sockets::SYSTEM_CALLS;

    #[test]
    fn the_relay_can_create_udp_sockets_and_nothing_else() {
        let confined = std::thread::spawn(|| {
            let earlier = UdpSocket::bind("127.0.42.1:0").unwrap();
            let address = earlier.local_addr().unwrap();
            restrict(SYSTEM_CALLS).unwrap();
            let udp = Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None).unwrap();
            udp.set_freebind_v4(true).unwrap();
            [
                ("open", fs::File::open("/dev/null").err()),
                ("TCP", TcpListener::bind("127.0.42.1:0").err()),
                ("Unix socket", UnixDatagram::unbound().err()),
                ("netlink", nix::ifaddrs::getifaddrs().err().map(io::Error::from)),
                ("connect", earlier.connect(address).err()),
                ("shared port", udp.set_reuse_port(true).err()),
                ("kill", rustix::process::test_kill_current_process_group().err().map(Into::into)),
                ("process", std::process::Command::new("/bin/true").status().err()),
            ]
        });
        for (attempt, error) in confined.join().unwrap() {
            let code = error.and_then(|error| error.raw_os_error());
            assert_eq!(code, Some(libc::EPERM), "{attempt}");
        }
    }
}
