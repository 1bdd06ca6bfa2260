//! `[[trunk_group]]`: load balancing and failover across trunks.

use std::num::NonZeroU16;

use holdline_routing::{GroupMember, HashOver, Policy, TrunkGroup, WhenDown};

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

const HASH_INPUTS: [(&str, HashOver); 3] =
    [("call_id", HashOver::CallId), ("source", HashOver::Source), ("callee", HashOver::User)];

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
        /// The input for `policy = "hash"`: the Call-ID, the source IP address or the called number.
        hash_over: ty::choice(HASH_INPUTS), or(HashOver::CallId);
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
    let name = name?;
    let members = members?;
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
    Some(TrunkGroup { name, policy, members, when_down })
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
