//! Translates the destinations of the `dispatcher` module: one trunk per destination, and one trunk
//! group per set.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_config::ConfigSection;
use holdline_model::Transport;
use holdline_routing::{GroupMember, TrunkGroup};
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::Uri;
use toml::{Table, Value};

use super::resource::{Resource, Translated, name_from};
use super::rows::{Column, Dialect, Loss, Row, Rows};

pub(super) const KEY: &str = "setid set_id";

pub(super) const COLUMNS: [Column; 5] = [
    Column::Number("setid"),
    Column::Word("destination"),
    Column::Number("flags"),
    Column::Number("priority"),
    Column::Attributes("attrs"),
];

// Kamailio's destination flags. 2 (trying) is a passing state, and 16 (no DNS lookup at startup)
// makes no difference here.
const INACTIVE: u32 = 1;
const DISABLED: u32 = 4;
const PROBING: u32 = 8;
const KNOWN_FLAGS: u32 = 31;

/// The second argument of `ds_select_dst`, for one set or for all.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SetAlgorithm {
    set: Option<u32>,
    number: u8,
}

impl SetAlgorithm {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let invalid = |_| "expected an algorithm number such as 4, or SET=NUMBER such as 2=8";
        let (set, number) =
            text.split_once('=').map_or((None, text), |(set, number)| (Some(set), number));
        let set = set.map(str::parse).transpose().map_err(invalid)?;
        Ok(Self { set, number: number.parse().map_err(invalid)? })
    }
}

/// The `--algorithm` options do not fit the file.
#[derive(Debug, thiserror::Error)]
pub(super) enum AlgorithmError {
    #[error(
        "the algorithm of set {0} is not in the file: find ds_select_dst in your routing script, \
         and pass its second argument as --algorithm {0}=NUMBER"
    )]
    Missing(u32),
    #[error(
        "algorithm {number} of set {set} has no equivalent: import the set with --algorithm \
         {set}=4, then choose a policy with: holdline group set set-{set} policy=POLICY"
    )]
    Unsupported { set: u32, number: u8 },
    #[error("--algorithm names set {0}, but the file has no valid destination in that set")]
    UnknownSet(u32),
}

/// The equivalent of an algorithm.
#[derive(Clone, Copy, Debug)]
struct Policy {
    name: &'static str,
    hash_over: Option<&'static str>,
    /// The attribute or column that holds the weights, if the algorithm uses any.
    weight: Option<&'static str>,
}

impl Policy {
    fn of(set: u32, all: &[SetAlgorithm], dialect: Dialect) -> Result<Self, AlgorithmError> {
        let given = |set| all.iter().rev().find(|algorithm| algorithm.set == set);
        let number = given(Some(set)).or(given(None)).ok_or(AlgorithmError::Missing(set))?.number;
        let always = (dialect == Dialect::OpenSips).then_some("weight");
        let (name, hash_over, weight) = match (number, dialect) {
            (0, _) => ("hash", Some("call_id"), always),
            (2 | 3, _) => ("hash", Some("callee"), always),
            (8, _) => ("in_order", None, None),
            (4 | 6, Dialect::Kamailio) => ("round_robin", None, None),
            (4 | 6, Dialect::OpenSips) | (9, Dialect::Kamailio) => {
                ("weighted", None, Some("weight"))
            }
            (10, Dialect::Kamailio) => (LEAST_CALLS, None, None),
            (11, Dialect::Kamailio) => ("weighted", None, Some("rweight")),
            _ => return Err(AlgorithmError::Unsupported { set, number }),
        };
        Ok(Self { name, hash_over, weight })
    }
}

const LEAST_CALLS: &str = "least_calls";

/// A valid line.
#[derive(Debug)]
struct Destination {
    line: usize,
    trunk: String,
    is_enabled: bool,
    priority: i32,
    /// Pairs of a name and a value. They are removed as they are translated.
    attributes: Vec<(String, String)>,
}

impl Destination {
    fn take(&mut self, name: &str) -> Option<String> {
        let index = self.attributes.iter().position(|(key, _)| key.eq_ignore_ascii_case(name))?;
        Some(self.attributes.remove(index).1)
    }
}

/// The result so far.
#[derive(Debug)]
struct Translation {
    dialect: Dialect,
    /// By name. A destination that is in several sets is one trunk.
    trunks: BTreeMap<String, Resource>,
    sets: BTreeMap<u32, Vec<Destination>>,
    limits: BTreeMap<String, Resource>,
    losses: Vec<Loss>,
}

pub(super) fn translate(
    rows: Rows,
    algorithms: &[SetAlgorithm],
) -> Result<Translated, AlgorithmError> {
    let mut all = Translation {
        dialect: rows.dialect,
        trunks: BTreeMap::new(),
        sets: BTreeMap::new(),
        limits: BTreeMap::new(),
        losses: Vec::new(),
    };
    all.losses = rows.translate(|row| all.read(row));
    let sets = std::mem::take(&mut all.sets);
    let mut named_sets = algorithms.iter().filter_map(|algorithm| algorithm.set);
    if let Some(set) = named_sets.find(|set| !sets.contains_key(set)) {
        return Err(AlgorithmError::UnknownSet(set));
    }
    let mut groups = Vec::new();
    for (set, destinations) in sets {
        groups.extend(all.group(set, Policy::of(set, algorithms, all.dialect)?, destinations));
    }
    all.losses.sort_by_key(|loss| loss.line);
    let resources = all.trunks.into_values().chain(groups).chain(all.limits.into_values());
    Ok(Translated { resources: resources.collect(), losses: all.losses })
}

impl Translation {
    fn read(&mut self, row: &mut Row) -> Result<(), String> {
        let set: u32 = row.number("setid")?.ok_or("it has no set ID")?;
        let trunk = trunk(row)?;
        let (is_enabled, is_probed) = state(row)?;
        let priority = row.number("priority")?.unwrap_or(0);
        let attrs = row.take("attrs").unwrap_or_default();
        let pairs = attrs.split(';').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        // OpenSIPS has a column for the weight. It goes first, before an attribute of that name.
        let weight = (self.dialect == Dialect::OpenSips)
            .then(|| ("weight".to_owned(), row.take("weight").unwrap_or_else(|| "1".to_owned())));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let attributes = weight.into_iter().chain(pairs).collect();

        let name = trunk.name.clone();
        let members = self.sets.entry(set).or_default();
        if let Some(first) = members.iter().find(|member| member.trunk == name) {
            return Err(format!("line {} has the same destination in set {set}", first.line));
        }
        if members.len() == TrunkGroup::MAX_MEMBERS {
            return Err(format!("a trunk group has at most {} members", TrunkGroup::MAX_MEMBERS));
        }
        if !is_enabled {
            row.losses.push(format!("disabled, so trunk {name} is not a member of set-{set}"));
        }
        members.push(Destination {
            line: row.line,
            trunk: name.clone(),
            is_enabled,
            priority,
            attributes,
        });
        let trunk = self.trunks.entry(name).or_insert(trunk);
        if is_probed {
            trunk.set("probe", true);
        }
        Ok(())
    }

    fn lose(&mut self, destination: &Destination, text: String) {
        self.losses.push(Loss { line: destination.line, text });
    }

    /// Returns `None` if the set has no enabled destination.
    fn group(&mut self, set: u32, policy: Policy, mut all: Vec<Destination>) -> Option<Resource> {
        all.retain(|destination| destination.is_enabled);
        // In both servers the priority only sorts the set, highest first, so it must not become a
        // member's `priority`, which is a strict tier. Kamailio puts the last of equal lines first.
        if self.dialect == Dialect::Kamailio {
            all.reverse();
        }
        all.sort_by_key(|destination| Reverse(destination.priority));
        let weights = policy.weight.map(|name| self.weights(name, &mut all)).unwrap_or_default();
        let mut members = Vec::new();
        for (index, mut destination) in all.into_iter().enumerate() {
            let mut member = Table::new();
            member.insert("trunk".to_owned(), destination.trunk.as_str().into());
            match weights.get(index) {
                Some(0) => member.insert("priority".to_owned(), 2.into()),
                Some(weight) => member.insert("weight".to_owned(), (*weight).into()),
                None => None,
            };
            members.push(Value::Table(member));
            if policy.name == LEAST_CALLS {
                self.limit(&mut destination);
            }
            for (name, value) in std::mem::take(&mut destination.attributes) {
                let is_default =
                    self.dialect == Dialect::OpenSips && name == "weight" && value == "1";
                if !is_default {
                    self.lose(&destination, format!("attribute {name}={value} is ignored"));
                }
            }
        }
        members.first()?;
        let mut group = Resource::new(ConfigSection::TrunkGroup, &format!("set-{set}"));
        group.set("policy", policy.name);
        if let Some(input) = policy.hash_over {
            group.set("hash_over", input);
        }
        group.set("members", members);
        Some(group)
    }

    /// Returns a weight for each destination. 0 stands for one that only receives failover calls.
    fn weights(&mut self, name: &str, all: &mut [Destination]) -> Vec<u32> {
        let max = u32::from(GroupMember::MAX_WEIGHT);
        let is_kamailio = self.dialect == Dialect::Kamailio;
        let mut weights = Vec::new();
        for destination in all.iter_mut() {
            let weight = destination.take(name).and_then(|text| text.parse::<u32>().ok());
            let weight = weight.filter(|weight| *weight > 0 && (*weight <= max || !is_kamailio));
            if weight.is_none() {
                let text = format!("no valid {name}, so it only receives calls on failover");
                self.lose(destination, text);
            }
            weights.push(weight.unwrap_or(0));
        }
        let sum: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
        if let Some(last) = all.last().filter(|_| is_kamailio && name == "weight" && sum != 100) {
            let text = format!("the weights of this set add up to {sum} %, and are used as ratios");
            self.lose(last, text);
        }
        let largest = weights.iter().copied().max().unwrap_or(0).max(max);
        for (weight, destination) in weights.iter_mut().zip(all.iter()).filter(|_| largest > max) {
            let scaled = (u64::from(*weight) * u64::from(max)).div_ceil(largest.into());
            let text =
                format!("weight {weight} is scaled to {scaled}, because the maximum is {max}");
            self.lose(destination, text);
            *weight = u32::try_from(scaled).unwrap_or(max);
        }
        weights
    }

    /// Translates the attributes of Kamailio's call load distribution.
    fn limit(&mut self, destination: &mut Destination) {
        // The trunk's name takes the place of this identifier.
        destination.take("duid");
        let Some(text) = destination.take("maxload") else { return };
        let name = format!("maxload-{}", destination.trunk);
        let mut limit = Resource::new(ConfigSection::ConcurrentLimit, &name);
        match text.parse::<u32>() {
            Ok(0) => return,
            Ok(calls) => limit.set("calls", calls),
            Err(_) => return self.lose(destination, format!("maxload {text:?} is invalid")),
        }
        limit.set("match", BTreeMap::from([("trunk_out", vec![destination.trunk.as_str()])]));
        if *self.limits.entry(name).or_insert_with(|| limit.clone()) != limit {
            let text = format!("maxload={text} is ignored: the trunk has a limit from another set");
            self.lose(destination, text);
        }
    }
}

/// Returns whether the destination may receive calls, and whether it is probed.
fn state(row: &mut Row) -> Result<(bool, bool), String> {
    let mut flags: u32 = row.number("flags")?.unwrap_or(0);
    if flags & !KNOWN_FLAGS != 0 {
        row.losses.push(format!("flag {} is ignored", flags & !KNOWN_FLAGS));
    }
    flags |= match row.number::<u8>("state")? {
        None | Some(0) => 0,
        Some(1) => DISABLED,
        Some(2) => PROBING,
        Some(other) => return Err(format!("state {other} is unknown")),
    };
    if row.number::<u8>("probe_mode")?.is_some_and(|mode| mode != 0) {
        flags |= PROBING;
    }
    let is_probed = flags & PROBING != 0 && flags & DISABLED == 0;
    // An inactive destination that is probed becomes active with its first response.
    Ok((is_probed || flags & (INACTIVE | DISABLED) == 0, is_probed))
}

fn trunk(row: &mut Row) -> Result<Resource, String> {
    let text = row.take("destination").ok_or("it has no destination")?;
    let uri = Uri::parse(&text).ok().filter(Uri::is_sip);
    let uri = uri.ok_or_else(|| format!("{text:?} is not a SIP URI"))?;
    let target = LocateRequest::of(&uri)
        .filter(|target| !matches!(target.transport, Some(Transport::Ws | Transport::Wss)))
        .ok_or_else(|| format!("{text:?} needs a valid host, and the transport UDP, TCP or TLS"))?;
    if target.port == Some(0)
        || target.ip().is_some_and(|ip| ip.is_unspecified() || ip.is_multicast())
    {
        return Err(format!("{text:?} is not an address that calls can be sent to"));
    }
    if let Some(user) = uri.user {
        row.losses.push(format!("the user part {user:?} is ignored"));
    }
    let is_translated = |parameter: &str| {
        let name = parameter.split('=').next().unwrap_or_default();
        ["", "transport", "maddr"].iter().any(|known| known.eq_ignore_ascii_case(name))
    };
    let ignored =
        uri.params.split(';').filter(|parameter| !is_translated(parameter)).chain(uri.headers);
    row.losses.extend(ignored.map(|parameter| format!("URI parameter {parameter} is ignored")));

    let transport = if target.secure { Some(Transport::Tls) } else { target.transport };
    // A host name keeps an open port and transport, which DNS then selects (RFC 3263).
    let (port, transport, address) = match target.ip() {
        Some(ip) => {
            let port = target.port.unwrap_or(transport.unwrap_or_default().default_port());
            let transport = transport.filter(|transport| *transport != Transport::Udp);
            (Some(port), transport, SocketAddr::new(ip, port).to_string())
        }
        None => (target.port, transport, target.to_string()),
    };
    let suffix = port
        .map(|port| port.to_string())
        .into_iter()
        .chain(transport.map(|transport| transport.param().into()));
    let name = suffix.fold(format!("ds-{}", target.host), |name, part| format!("{name}_{part}"));
    let mut trunk = Resource::new(ConfigSection::Trunk, &name_from(&name));
    trunk.set("address", address);
    if let Some(transport) = transport {
        trunk.set("transport", transport.param());
    }
    // Being a destination does not authorize a host to send calls. The address list does.
    trunk.set("sources", Value::Array(Vec::new()));
    Ok(trunk)
}
