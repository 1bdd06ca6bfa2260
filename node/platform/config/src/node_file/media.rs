//! `[media]`: the ports and the workers of the media relay.

use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::ops::RangeInclusive;

use holdline_model::Transport;

use super::cluster::ClusterConfig;
use super::sip::SipConfig;
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

/// The `[media]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MediaConfig {
    pub ports: RangeInclusive<u16>,
    pub workers: NonZeroUsize,
}

/// A range whose `Debug` form is the one in the file, which the reference shows as the default.
struct PortRange(RangeInclusive<u16>);

impl fmt::Debug for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0.start(), self.0.end())
    }
}

pub(super) fn read(table: &Table<'_>) -> Option<MediaConfig> {
    keys! { table:
        /// The UDP ports for relayed RTP and RTCP at each SIP address. An audio call takes four, and an
        /// eighth is reserved for existing and emergency calls. Use the same range on every node, and
        /// keep it below the kernel's ephemeral ports (`net.ipv4.ip_local_port_range`). With `"none"`, a
        /// call that needs the relay is rejected with 503.
        ports: ty::text("string", parse_ports), or(PortRange(16_384..=32_767));
        /// The maximum number of relay processes, each of which uses at most one CPU. They are
        /// started as the number of relayed calls grows.
        workers: ty::int(1..=256), defaults_to("the number of CPUs that the node may use");
    }
    // This respects the CPU affinity, and the quota of the control group.
    let cpus = || std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    Some(MediaConfig { ports: ports.0, workers: workers.unwrap_or_else(cpus) })
}

fn parse_ports(text: &str) -> Result<PortRange, InvalidValue> {
    if text == "none" {
        // This range has no pair.
        return Ok(PortRange(0..=0));
    }
    let ends = text.split_once('-').and_then(|(low, high)| low.parse().ok().zip(high.parse().ok()));
    match ends.map(|(low, high): (u16, u16)| low..=high) {
        Some(ports) if *ports.start() >= 1_024 && pairs(&ports) >= 2 => Ok(PortRange(ports)),
        _ => Err(is_not(
            text,
            "a range of at least two even-odd pairs of ports from 1024",
            "write it like \"16384-32767\"",
        )),
    }
}

/// Counts the even ports whose successor is also in the range.
fn pairs(ports: &RangeInclusive<u16>) -> u32 {
    u32::from(*ports.end()).div_ceil(2).saturating_sub(u32::from(*ports.start()).div_ceil(2))
}

/// Checks the range against the other sections.
pub(super) fn check(
    root: &Table<'_>,
    media: &MediaConfig,
    sip: &SipConfig,
    cluster: &ClusterConfig,
) {
    let shares_address = |own: &SocketAddr| {
        sip.listeners
            .iter()
            .any(|listener| own.ip().is_unspecified() || listener.addr.ip() == own.ip())
    };
    let udp = sip
        .listeners
        .iter()
        .filter(|listener| listener.transport == Transport::Udp)
        .map(|listener| listener.addr);
    let mut own = udp.chain(Some(cluster.gossip).filter(shares_address));
    if let Some(taken) = own.find(|address| media.ports.contains(&address.port())) {
        let problem = format!("the range includes this node's UDP port at {taken}");
        // A node that relays nothing may use such a port, so the default range is not an error.
        if root.has("media.ports") {
            root.error("media.ports", invalid(problem, "choose a range without that port"));
        } else {
            root.warn(format!("media.ports: {problem}: choose a range without that port"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_needs_two_whole_pairs_of_unprivileged_ports() {
        for text in ["10000-10003", "10001-10005", "1024-65535"] {
            assert_eq!(format!("{:?}", parse_ports(text).unwrap()), text);
        }
        for text in ["10001-10004", "20000-10000", "80-2000", "10000", "10000-65536", ""] {
            assert!(parse_ports(text).is_err(), "{text}");
        }
    }
}
