//! Errors from moving a virtual IP.

use std::io;
use std::net::IpAddr;
use std::process::ExitStatus;
use std::time::Duration;

/// A failed attempt to move a virtual IP. A retry may succeed.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The interface does not exist or has no hardware address.
    #[error(
        "cannot add {addr}: interface {interface:?} does not exist on this host; check sip.virtual_ip.netlink.interface"
    )]
    NoInterface { interface: String, addr: IpAddr },
    /// The interface is down or has no carrier.
    #[error("interface {interface:?} is down or has no carrier, so peers are unreachable")]
    NoCarrier { interface: String },
    /// The prefix length exceeds the length of the address.
    #[error(
        "prefix length {prefix} is too long for {addr}; check sip.virtual_ip.netlink.prefix_length"
    )]
    Prefix { prefix: u8, addr: IpAddr },
    /// A netlink socket could not be opened.
    #[error("cannot open a netlink socket")]
    NetlinkSocket(#[source] io::Error),
    /// The kernel rejected the request. Changing addresses requires `CAP_NET_ADMIN`.
    #[error(
        "cannot {action} {addr} on interface {interface:?}; check that the process has CAP_NET_ADMIN"
    )]
    Netlink {
        /// `add` or `remove`.
        action: &'static str,
        addr: IpAddr,
        interface: String,
        #[source]
        source: io::Error,
    },
    /// An announcement or ARP probe could not be sent. Both require `CAP_NET_RAW`.
    #[error(
        "cannot announce {addr} on interface {interface:?}; check that the process has CAP_NET_RAW"
    )]
    Announce {
        addr: IpAddr,
        interface: String,
        #[source]
        source: io::Error,
    },
    /// The command could not be started.
    #[error("cannot run {program:?} to {action} {addr}")]
    CommandStart {
        program: String,
        /// `acquire` or `release`.
        action: &'static str,
        addr: IpAddr,
        #[source]
        source: io::Error,
    },
    /// The command timed out and was killed.
    #[error("{program:?} did not {action} {addr} within {limit:?} and was killed")]
    CommandTimeout {
        program: String,
        /// `acquire` or `release`.
        action: &'static str,
        addr: IpAddr,
        limit: Duration,
    },
    /// The command exited unsuccessfully.
    #[error("{program:?} failed to {action} {addr} ({status}); standard error: {stderr:?}")]
    CommandFailed {
        program: String,
        /// `acquire` or `release`.
        action: &'static str,
        addr: IpAddr,
        status: ExitStatus,
        /// The start of the command's standard error.
        stderr: String,
    },
}
