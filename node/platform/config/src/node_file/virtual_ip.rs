//! `sip.virtual_ip`: how a node acquires the SIP addresses of a failed node.

use std::time::Duration;

use crate::error::{InvalidValue, is_not};
use crate::reader::{Table, Type, keys, ty};

/// `IFNAMSIZ` minus the terminating zero.
const MAX_INTERFACE_BYTES: usize = 15;

/// The mechanism that moves virtual IPs between hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VirtualIpConfig {
    /// Every host can already bind the addresses.
    Bind,
    /// The address is added to an interface and announced to the neighbors.
    Netlink {
        interface: String,
        /// The prefix length in bits. `None` means a host address.
        prefix: Option<u8>,
    },
    /// An external command moves the address, for example through BGP or a cloud API.
    Command { program: String, args: Vec<String>, timeout: Duration, overlap: Duration },
}

impl VirtualIpConfig {
    /// Returns how long both nodes have an address in a planned move. Only a command needs that: the
    /// other mechanisms move an address at once, and cannot have it on two hosts.
    #[must_use]
    pub const fn overlap(&self) -> Duration {
        match self {
            Self::Command { overlap, .. } => *overlap,
            Self::Bind | Self::Netlink { .. } => Duration::ZERO,
        }
    }
}

pub(super) fn ty() -> impl Type<Output = VirtualIpConfig> {
    ty::WordOrTable { word: "bind", meaning: VirtualIpConfig::Bind, table: ty::table(read) }
}

fn read(table: &Table<'_>) -> Option<VirtualIpConfig> {
    keys! { table:
        /// Adds the address to a network interface and announces it to the neighbors. This needs
        /// `CAP_NET_ADMIN` and `CAP_NET_RAW`.
        netlink: ty::table(read_netlink);
        /// Runs `PROGRAM ARGS... acquire ADDRESS` or `PROGRAM ARGS... release ADDRESS`, for example
        /// to call a cloud API or to change a BGP announcement.
        command: ty::table(read_command);
    }
    table.exactly_one("netlink", "command");
    netlink.or(command)
}

fn read_netlink(table: &Table<'_>) -> Option<VirtualIpConfig> {
    keys! { table:
        /// The network interface, such as `eth0`. On a multi-homed host, an address that is in the
        /// subnet of another interface is added to that one.
        interface: ty::text("string", parse_interface), required();
        /// The prefix length with which the address is added.
        prefix_length: ty::int(1..=128), defaults_to("32 for IPv4, 128 for IPv6");
    }
    Some(VirtualIpConfig::Netlink { interface: interface?, prefix: prefix_length })
}

fn read_command(table: &Table<'_>) -> Option<VirtualIpConfig> {
    keys! { table:
        /// The executable. It is run directly, without a shell.
        program: ty::absolute_path(), required();
        /// The arguments that precede `acquire` or `release`.
        args: ty::list(ty::string()), or_default();
        /// The timeout for one run. A takeover waits for the command, so keep it short.
        timeout_ms: ty::timeout(), or(Duration::from_secs(5));
        /// In a failback or drain, how long the previous holder keeps the address and forwards its UDP
        /// traffic before it runs `release`. It should cover the successor's `acquire` and the
        /// convergence of the network. A shutdown takes this much longer.
        overlap_ms: ty::timeout(), or(Duration::from_secs(2));
    }
    Some(VirtualIpConfig::Command {
        program: program?,
        args,
        timeout: timeout_ms,
        overlap: overlap_ms,
    })
}

fn parse_interface(name: &str) -> Result<String, InvalidValue> {
    if name.is_empty() || name.len() > MAX_INTERFACE_BYTES || name.contains(['/', ' ']) {
        return Err(is_not(name, "a network interface name", "run `ip link` to list the names"));
    }
    Ok(name.to_owned())
}
