//! The status that a node publishes about itself, as gossip keys and values.
//!
//! The values come from nodes that hold the cluster key, but possibly from another version. A value
//! that cannot be parsed is treated as missing.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_model::{Format, Incarnation, Millis, Name, NodeAddress};

/// The status that a node publishes about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipStatus {
    /// Identifies the current run of the node's process.
    pub incarnation: Incarnation,
    pub pop: Name,
    /// The node's SIP virtual IPs.
    pub sip: Vec<SocketAddr>,
    /// The node's RPC address.
    pub rpc: NodeAddress,
    /// The address of the node's admin API.
    pub admin: SocketAddr,
    /// The version of the node's binary.
    pub version: String,
    /// The newest format version that the node supports and permits.
    pub reads: Format,
    pub load: NodeLoad,
    /// The node's report on each trunk, as text that is opaque to this crate. Limited to
    /// [`MAX_TRUNKS`] reports of [`MAX_TRUNK_BYTES`] each.
    pub trunks: BTreeMap<Name, String>,
}

/// The load and readiness of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// The number of active calls in the slots that it owns.
    pub calls: u64,
    /// CPU utilisation in percent, or `None` if it is not measured.
    pub cpu_percent: Option<u8>,
    /// The leader last reported that calls may fail over to the node.
    pub safe: bool,
    /// The node's disk is nearly full. It accepts no new calls, and its slots should move.
    pub full: bool,
    /// The node has no backlog of CDRs to fetch, index or count.
    pub settled: bool,
    /// The node's media relay is overloaded, and gets no new calls.
    pub media_overloaded: bool,
    /// The node's audio workers are overloaded.
    pub audio_overloaded: bool,
    /// The tenants that have used up their share of those workers. The first 32 are published.
    pub audio_tenants: Vec<Name>,
    /// The node cannot store recordings.
    pub store_failing: bool,
    /// The virtual IPs that the node fails to acquire.
    pub unacquired: Vec<SocketAddr>,
    /// The cluster time of the oldest change to a call that the node is slow to commit.
    pub uncommitted_since: Option<Millis>,
}

impl GossipStatus {
    /// Returns the status as gossip keys and values.
    pub(super) fn to_pairs(&self) -> Vec<(String, String)> {
        let sip: Vec<_> = self.sip.iter().map(ToString::to_string).collect();
        let mut pairs = vec![
            (INCARNATION.to_owned(), self.incarnation.to_string()),
            (POP.to_owned(), self.pop.to_string()),
            (SIP.to_owned(), sip.join(",")),
            (RPC.to_owned(), self.rpc.to_string()),
            (ADMIN.to_owned(), self.admin.to_string()),
            (VERSION.to_owned(), self.version.clone()),
            (READS.to_owned(), self.reads.to_string()),
        ];
        pairs.extend(self.load.to_pairs());
        pairs.extend(self.trunks.iter().map(|(trunk, report)| (trunk_key(trunk), report.clone())));
        pairs
    }

    /// Parses a status. Returns `None` if a required value is missing or invalid.
    pub(super) fn from_lookup<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let sip = value(SIP)?.split(',').filter(|text| !text.is_empty());
        let tenants = value(AUDIO_TENANTS).unwrap_or_default().split_terminator(',');
        let unacquired = value(UNACQUIRED).unwrap_or_default().split_terminator(',');
        Some(Self {
            incarnation: value(INCARNATION)?.parse().ok()?,
            pop: Name::from(value(POP)?),
            sip: sip.map(str::parse).collect::<Result<_, _>>().ok()?,
            rpc: value(RPC)?.parse().ok()?,
            admin: value(ADMIN)?.parse().ok()?,
            version: value(VERSION)?.to_owned(),
            reads: Format(value(READS)?.parse().ok()?),
            load: NodeLoad {
                calls: value(CALLS).and_then(|text| text.parse().ok()).unwrap_or(0),
                cpu_percent: value(CPU).and_then(|text| text.parse().ok()),
                safe: value(SAFE) == Some("1"),
                full: value(FULL) == Some("1"),
                settled: value(SETTLED) == Some("1"),
                media_overloaded: value(MEDIA_OVERLOADED) == Some("1"),
                audio_overloaded: value(AUDIO_OVERLOADED) == Some("1"),
                audio_tenants: tenants.take(MAX_AUDIO_TENANTS).map(Name::from).collect(),
                store_failing: value(STORE_FAILING) == Some("1"),
                unacquired: unacquired.filter_map(|text| text.parse().ok()).collect(),
                uncommitted_since: value(UNCOMMITTED)
                    .and_then(|text| text.parse().ok())
                    .map(Millis),
            },
            trunks: BTreeMap::new(),
        })
    }
}

impl GossipStatus {
    /// Adds the trunk reports from a node's keys and values. Reports beyond the limits are ignored,
    /// so that no node can exhaust another's memory.
    pub(super) fn with_trunks<'a>(
        mut self,
        pairs: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        let report = pairs.filter_map(|(key, report)| Some((key.strip_prefix(TRUNK)?, report)));
        let report = report.filter(|(_, report)| report.len() <= MAX_TRUNK_BYTES).take(MAX_TRUNKS);
        self.trunks =
            report.map(|(trunk, report)| (Name::from(trunk), report.to_owned())).collect();
        self
    }
}

/// Returns the gossip key of a trunk's report.
pub(super) fn trunk_key(trunk: &str) -> String {
    format!("{TRUNK}{trunk}")
}

impl NodeLoad {
    pub(super) fn to_pairs(&self) -> Vec<(String, String)> {
        let tenants = self.audio_tenants.iter().take(MAX_AUDIO_TENANTS);
        let cpu = self.cpu_percent.map(|percent| percent.to_string()).unwrap_or_default();
        let unacquired: Vec<String> = self.unacquired.iter().map(ToString::to_string).collect();
        let uncommitted = self.uncommitted_since.map(|at| at.0.to_string()).unwrap_or_default();
        vec![
            (UNCOMMITTED.to_owned(), uncommitted),
            (UNACQUIRED.to_owned(), unacquired.join(",")),
            (CALLS.to_owned(), self.calls.to_string()),
            (CPU.to_owned(), cpu),
            (SAFE.to_owned(), flag(self.safe)),
            (FULL.to_owned(), flag(self.full)),
            (SETTLED.to_owned(), flag(self.settled)),
            (MEDIA_OVERLOADED.to_owned(), flag(self.media_overloaded)),
            (AUDIO_OVERLOADED.to_owned(), flag(self.audio_overloaded)),
            (STORE_FAILING.to_owned(), flag(self.store_failing)),
            (AUDIO_TENANTS.to_owned(), tenants.map(Name::as_str).collect::<Vec<_>>().join(",")),
        ]
    }
}

fn flag(set: bool) -> String {
    if set { "1" } else { "0" }.to_owned()
}

const INCARNATION: &str = "incarnation";
const POP: &str = "pop";
const SIP: &str = "sip";
const RPC: &str = "rpc";
const ADMIN: &str = "admin";
const VERSION: &str = "version";
const READS: &str = "format";
const CALLS: &str = "calls";
const CPU: &str = "cpu";
const SAFE: &str = "safe";
const FULL: &str = "full";
const SETTLED: &str = "settled";
const MEDIA_OVERLOADED: &str = "media_overloaded";
const AUDIO_OVERLOADED: &str = "audio_overloaded";
const AUDIO_TENANTS: &str = "audio_tenants";
const STORE_FAILING: &str = "store_failing";
const UNACQUIRED: &str = "unacquired";
const UNCOMMITTED: &str = "uncommitted_since";
const TRUNK: &str = "trunk.";

/// The maximum number of [`NodeLoad::audio_tenants`].
const MAX_AUDIO_TENANTS: usize = 32;

/// The maximum number of trunk reports from one node.
pub const MAX_TRUNKS: usize = 1024;

/// The size limit of one trunk report, in bytes.
pub const MAX_TRUNK_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn status() -> GossipStatus {
        GossipStatus {
            incarnation: Incarnation(42),
            pop: Name::from("fra1"),
            sip: vec!["127.0.0.11:5060".parse().unwrap(), "[::1]:5060".parse().unwrap()],
            rpc: "127.0.0.1:7001".parse().unwrap(),
            admin: "127.0.0.1:8001".parse().unwrap(),
            version: "0.1.0".to_owned(),
            reads: Format(3),
            load: NodeLoad {
                calls: 17,
                cpu_percent: Some(40),
                safe: true,
                full: true,
                settled: true,
                media_overloaded: true,
                audio_overloaded: true,
                audio_tenants: vec!["acme".into(), "globex".into()],
                store_failing: true,
                unacquired: vec!["192.0.2.7:5060".parse().unwrap()],
                uncommitted_since: Some(Millis(1_000)),
            },
            trunks: BTreeMap::from([("carrier-a".into(), "active 7 - 3".to_owned())]),
        }
    }

    fn read(pairs: &BTreeMap<String, String>) -> Option<GossipStatus> {
        let status = GossipStatus::from_lookup(|key| pairs.get(key).map(String::as_str))?;
        Some(status.with_trunks(pairs.iter().map(|(key, value)| (key.as_str(), value.as_str()))))
    }

    #[test]
    fn a_status_round_trips() {
        for status in
            [status(), GossipStatus { sip: Vec::new(), load: NodeLoad::default(), ..status() }]
        {
            assert_eq!(read(&status.to_pairs().into_iter().collect()), Some(status));
        }
    }

    #[test]
    fn excess_and_oversized_trunk_reports_are_ignored() {
        let mut pairs: BTreeMap<_, _> = status().to_pairs().into_iter().collect();
        pairs.insert(trunk_key("long"), "x".repeat(MAX_TRUNK_BYTES + 1));
        assert_eq!(read(&pairs), Some(status()));
        for trunk in 0..2 * MAX_TRUNKS {
            pairs.insert(trunk_key(&trunk.to_string()), "x".to_owned());
        }
        assert_eq!(read(&pairs).map(|status| status.trunks.len()), Some(MAX_TRUNKS));
    }

    #[test]
    fn an_invalid_value_is_treated_as_missing() {
        let pairs: BTreeMap<_, _> = status().to_pairs().into_iter().collect();
        for key in [INCARNATION, SIP, RPC, ADMIN, READS] {
            let mut broken = pairs.clone();
            broken.insert(key.to_owned(), "nonsense".to_owned());
            assert_eq!(read(&broken), None, "{key}");
            broken.remove(key);
            assert_eq!(read(&broken), None, "{key}");
        }
        let mut idle = pairs;
        idle.insert(CALLS.to_owned(), "many".to_owned());
        assert_eq!(read(&idle).map(|status| status.load.calls), Some(0));
    }

    #[test]
    fn fuzzed_statuses_cause_no_panic() {
        let lines = status().to_pairs().into_iter().map(|(key, value)| format!("{key}\t{value}\n"));
        holdline_fuzz::text(&[lines.collect::<String>()], 1_000, |text| {
            let pairs = text.lines().filter_map(|line| line.split_once('\t'));
            read(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()).is_some()
        });
    }

    #[test]
    fn golden_file_is_current() {
        use holdline_model::{ClusterId, NodeId};

        use crate::gossip::{ExitedRun, GossipKey, GossipKeyring};

        let mut golden = holdline_golden::Golden::new("gossip");
        for (key, value) in status().to_pairs() {
            golden.bytes(&format!("status/{key}"), value.as_bytes());
        }
        golden.bytes("topic", crate::gossip::broadcast::key("bans").as_bytes());
        let key: GossipKey = "0123456789abcdef".parse().unwrap();
        let keyring = GossipKeyring::new(ClusterId(5).into(), &[key]);
        let exit = ExitedRun { node: NodeId(3), incarnation: Incarnation(4) };
        golden.bytes("exit", &keyring.decrypt(&exit.encrypt(&keyring).unwrap()).ok().unwrap());
        golden.check();
    }
}
