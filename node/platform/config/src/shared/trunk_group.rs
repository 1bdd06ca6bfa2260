//! `[[trunk_group]]`: load balancing and failover across trunks.

use std::num::NonZeroU16;

use holdline_routing::{Drained, GroupMember, HashOver, Policy, TrunkGroup, WhenDown};

use super::trunk::TrunkConfig;
use crate::error::{InvalidValue, invalid};
use crate::reader::{Table, keys, ty};

const POLICIES: [(&str, Policy); 8] = [
    ("in_order", Policy::InOrder),
    ("round_robin", Policy::RoundRobin),
    ("weighted", Policy::Weighted),
    ("least_calls", Policy::LeastCalls),
    ("lowest_latency", Policy::LowestLatency),
    ("least_cost", Policy::LeastCost),
    ("best_quality", Policy::BestQuality),
    ("hash", Policy::Hash(HashOver::CallId)),
];

const HASH_INPUTS: [(&str, HashOver); 4] = [
    ("call_id", HashOver::CallId),
    ("source", HashOver::Source),
    ("callee", HashOver::User),
    ("header", HashOver::Header),
];

const MAX_DRAINED: usize = 1_000;

/// `trunk_names` also has the names of invalid trunks, which are missing from `trunks`.
pub(super) fn read(
    table: &Table<'_>,
    trunk_names: &[&str],
    trunks: &[TrunkConfig],
) -> Option<TrunkGroup> {
    keys! { table:
        /// The group's name. It must differ from the names of all trunks.
        name: ty::name(), required();
        /// How members of the same priority are ordered for a call. The first gets the call and the
        /// others are failover targets. `least_calls` counts active calls across the cluster
        /// relative to the weights, `least_cost` uses the rate deck or `cost`, and `best_quality`
        /// uses the network effectiveness ratio (NER) of recent calls.
        policy: ty::choice(POLICIES), or(Policy::InOrder);
        /// The input for `policy = "hash"`: the Call-ID, the source IP address, the called number or
        /// `hash_header`. The hash also chooses among the addresses of a member's host name.
        hash_over: ty::choice(HASH_INPUTS), or(HashOver::CallId);
        /// The header for `hash_over = "header"`, such as `X-Room`. A call without it is placed by
        /// its Call-ID.
        hash_header: ty::name();
        /// Connect a call to another member if the one that has answered it dies. Calls to the members
        /// are relayed, unless `media` is `direct`, and the members are probed each second while they
        /// have calls.
        rescue: ty::boolean(), or(false);
        /// The servers that keep their calls, but get no new ones from this group: names of members,
        /// or addresses with or without a port.
        drained: ty::list(ty::text("member or address", parse_drained)).length(0..=MAX_DRAINED), or(Vec::new());
        /// What to do when all members are down: `try` them anyway, or `reject` the call with 503.
        when_down: ty::choice([("try", WhenDown::Try), ("reject", WhenDown::Reject)]), or(WhenDown::Try);
        /// A trunk in the group.
        members: ty::tables(|table| read_member(table, trunk_names)).length(1..=TrunkGroup::MAX_MEMBERS), required();
    }
    table.unique("name", name.as_ref());
    let is_hash = matches!(policy, Policy::Hash(_));
    if !is_hash && table.has("hash_over") {
        let fix = "set policy = \"hash\", or remove hash_over";
        table.error("hash_over", invalid("the policy is not \"hash\"", fix));
    }
    if (hash_over == HashOver::Header) != table.has("hash_header") {
        let key = if table.has("hash_header") { "hash_header" } else { "hash_over" };
        let problem = "hash_over = \"header\" and hash_header need each other";
        table.error(key, invalid(problem, "set both, or neither"));
    }
    let name = name?;
    let members = members?;
    for entry in &drained {
        if let Drained::Member(trunk) = entry
            && members.iter().all(|member| member.trunk != *trunk)
        {
            let fix = "name a member of the group, or an IP address";
            table.error("drained", invalid(format!("\"{trunk}\" is not a member"), fix));
        }
    }
    let is_drained =
        |member: &GroupMember| drained.contains(&Drained::Member(member.trunk.clone()));
    if members.iter().all(is_drained) {
        table.warn(format!(
            "all members of trunk group \"{name}\" are drained, so its calls get 503: remove one from drained"
        ));
    }
    if rescue {
        check_rescue(table, &name, &members, trunks);
    }
    if trunk_names.contains(&name.as_str()) {
        let problem = format!("\"{name}\" is also the name of a trunk");
        table.error("name", invalid(problem, "rename one of them"));
    }
    if policy == Policy::LowestLatency {
        let is_member =
            |trunk: &TrunkConfig| members.iter().any(|member| member.trunk == trunk.name);
        for trunk in trunks.iter().filter(|trunk| !trunk.probe && is_member(trunk)) {
            table.warn(format!(
                "trunk group \"{name}\" selects by latency, but trunk \"{}\" is not probed, so its latency is measured only while it has calls: set probe = true",
                trunk.name
            ));
        }
    }
    let policy = if is_hash { Policy::Hash(hash_over) } else { policy };
    let hash_header = hash_header.unwrap_or_default();
    Some(TrunkGroup { name, policy, members, when_down, hash_header, rescues: rescue, drained })
}

fn parse_drained(text: &str) -> Result<Drained, InvalidValue> {
    let address = text.parse().map(Drained::Address).or_else(|_| text.parse().map(Drained::Host));
    address.or_else(|_| ty::parse_name(text).map(Drained::Member))
}

/// Warns of members whose calls could not be rescued.
fn check_rescue(table: &Table<'_>, group: &str, members: &[GroupMember], trunks: &[TrunkConfig]) {
    let is_member = |trunk: &&TrunkConfig| members.iter().any(|member| member.trunk == trunk.name);
    let known: Vec<_> = trunks.iter().filter(is_member).map(TrunkConfig::routed).collect();
    for trunk in &known {
        let name = &trunk.name;
        if trunk.policy.alive.is_none() {
            table.warn(format!(
                "trunk group \"{group}\" cannot notice the death of trunk \"{name}\", which is sent no OPTIONS: remove its dialog_keepalive.interval_s = 0"
            ));
        }
        if let Some(first) = known.first().filter(|first| !first.may_replace(trunk)) {
            table.warn(format!(
                "trunk group \"{group}\" does not rescue calls from trunk \"{name}\" to trunk \"{}\": give both the same tenant, role, trust, outbound rules and STIR settings, TLS for both or neither, and no registration",
                first.name
            ));
        }
    }
}

fn read_member(table: &Table<'_>, trunk_names: &[&str]) -> Option<GroupMember> {
    keys! { table:
        /// The name of the trunk.
        trunk: ty::reference("trunk", trunk_names), required();
        /// The trunk's share of calls relative to the other members.
        weight: ty::int(1..=GroupMember::MAX_WEIGHT.into()), or(NonZeroU16::MIN);
        /// Members with a higher value are tried only after all members with a lower value.
        priority: ty::int(0..=1_000), or(1);
        /// The price per minute for `policy = "least_cost"`, such as `0.012`.
        cost: ty::decimal(millionths);
    }
    table.unique("trunk", trunk.as_ref());
    Some(GroupMember { trunk: trunk?, weight, priority, cost })
}

fn millionths(cost: f64) -> Result<u64, InvalidValue> {
    // Formatting rounds the value, and parsing rejects negative, infinite and NaN values.
    format!("{:.0}", cost * 1e6).parse().map_err(|_| {
        invalid(format!("{cost} is not a valid cost"), "use the price per minute, such as 0.012")
    })
}
