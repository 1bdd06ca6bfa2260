//! Detects which network setup and which faults are available on this machine.

use super::command::{has, run};
use super::lan::Lan;

/// A requirement that a fault has of the environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Network namespaces on a bridge.
    Lan,
    /// A dedicated file system for each data directory.
    Disk,
    /// The preloaded library that intercepts `fsync`.
    Shim,
    /// libfaketime.
    FakeTime,
    /// The preloaded library that offsets and freezes clocks.
    Clocks,
    /// A time namespace for each host.
    ClockOffsets,
    /// NFQUEUE, to delay packets in user space.
    Queue,
    /// A maximum call duration of a few seconds.
    ShortCalls,
    /// Very frequent snapshots, and a rate limit that makes fetching CDRs take many seconds.
    SlowBackfill,
    /// Separate networks for cluster traffic and SIP.
    SeparateNetworks,
    /// The media of every call is relayed.
    Relay,
    /// A cgroup with a CPU quota for each node.
    CpuQuota,
    /// No node can take over another's address.
    FixedAddresses,
    /// A script moves the addresses, and the last `acquire` decides where the parties send.
    MoveScript,
    /// A caller on TCP, and registered phones.
    MoreAgents,
    /// Settings for hours at a high rate. Caches and traces reach their limits within minutes.
    LongRun,
}

/// The path of libfaketime on Debian.
pub const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// The network that the cluster runs on.
#[derive(Debug)]
pub enum Network {
    /// One network namespace per node.
    Lan(Lan),
    /// Loopback addresses.
    Loopback {
        /// The reason why namespaces are not used.
        why: String,
    },
}

impl Network {
    /// Uses network namespaces unless they are unavailable or `loopback` is set.
    #[must_use]
    pub fn choose(nodes: u64, loopback: bool) -> Self {
        if loopback {
            return Self::Loopback { why: "requested".into() };
        }
        match Lan::build(nodes) {
            Ok(lan) => Self::Lan(lan),
            Err(error) => Self::Loopback { why: error.to_string() },
        }
    }

    /// Returns `lan`, `sites` or `loopback`.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Lan(lan) if lan.is_routed() => crate::fact::SITES,
            Self::Lan(_) => "lan",
            Self::Loopback { .. } => "loopback",
        }
    }
}

impl Needs {
    /// Checks that this machine meets the requirement.
    ///
    /// # Errors
    /// Describes what is missing and how to install it.
    pub fn available(self, network: &str) -> Result<(), String> {
        let root = rustix::process::geteuid().is_root();
        let executable = |name: &str, package: &str| {
            if has(name) {
                Ok(())
            } else {
                Err(format!("{name} is not installed: apt-get install {package}"))
            }
        };
        let as_root = || if root { Ok(()) } else { Err("requires root".to_owned()) };
        match self {
            Self::Lan if network == "lan" => executable("nft", "nftables"),
            Self::Lan => Err("requires root and network namespaces".into()),
            Self::Disk => {
                as_root()?;
                executable("mkfs.ext4", "e2fsprogs")?;
                executable("gcc", "gcc")
            }
            Self::Shim | Self::Clocks => executable("gcc", "gcc"),
            Self::FakeTime if std::path::Path::new(FAKETIME).is_file() => Ok(()),
            Self::FakeTime => {
                Err("libfaketime is not installed: apt-get install libfaketime".into())
            }
            Self::ShortCalls
            | Self::SlowBackfill
            | Self::SeparateNetworks
            | Self::Relay
            | Self::FixedAddresses
            | Self::MoveScript
            | Self::LongRun
            | Self::MoreAgents => Ok(()),
            Self::CpuQuota => super::cgroup::CpuQuota::available(),
            Self::Queue => executable("iptables", "iptables"),
            Self::ClockOffsets => {
                as_root()?;
                run("unshare -T --monotonic 1000 true").map(drop).map_err(|error| error.to_string())
            }
        }
    }
}
