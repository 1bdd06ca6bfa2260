//! `[[trunk_group]]`: trunks that serve the same numbers, and how calls are dealt out among them.

use std::num::NonZeroU16;

use holdline_model::Name;
use holdline_routing::{GroupMember, HashOver, Policy, RuleError, TrunkGroup, WhenDown};
use serde::Deserialize;
use toml::Spanned;

use super::TrunkConfig;
use super::error::{ConfigFault, nearest};
use super::locate::ConfigChecker;
use super::rules::checked;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTrunkGroup {
    name: Spanned<String>,
    #[serde(default)]
    policy: RawGroupPolicy,
    hash_over: Option<Spanned<RawHashOver>>,
    #[serde(default)]
    when_down: RawWhenDown,
    members: Spanned<Vec<Spanned<RawGroupMember>>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawGroupMember {
    trunk: Spanned<String>,
    weight: Option<Spanned<u64>>,
    priority: Option<Spanned<u64>>,
    cost: Option<Spanned<f64>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RawGroupPolicy {
    #[default]
    InOrder,
    RoundRobin,
    Weighted,
    LeastCalls,
    LowestLatency,
    Hash,
    LeastCost,
    BestQuality,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RawHashOver {
    CallId,
    Source,
    #[serde(rename = "callee")]
    User,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RawWhenDown {
    #[default]
    Try,
    #[serde(rename = "reject")]
    Refuse,
}

pub(super) fn build_all(
    check: &mut ConfigChecker<'_>,
    raw: Vec<Spanned<RawTrunkGroup>>,
    trunks: &[TrunkConfig],
) -> Vec<TrunkGroup> {
    let mut groups: Vec<TrunkGroup> = Vec::with_capacity(raw.len());
    for raw in raw {
        let raw = raw.into_inner();
        let name = raw.name.get_ref();
        let is_taken = groups.iter().any(|other| other.name.as_str() == name)
            || trunks.iter().any(|trunk| trunk.name.as_str() == name);
        if is_taken {
            let fault = ConfigFault::Duplicate { value: name.clone() };
            check.fault("trunk_group.name", raw.name.span(), fault);
        }
        groups.push(raw.build(check, trunks));
    }
    groups
}

impl RawTrunkGroup {
    fn build(self, check: &mut ConfigChecker<'_>, trunks: &[TrunkConfig]) -> TrunkGroup {
        check.name("trunk_group.name", &self.name);
        let policy = self.policy(check);
        let count = u64::try_from(self.members.get_ref().len()).unwrap_or(u64::MAX);
        let max = u64::try_from(TrunkGroup::MAX_MEMBERS).unwrap_or(u64::MAX);
        check.range("trunk_group.members", &Spanned::new(self.members.span(), count), 1..max + 1);
        let name = self.name.into_inner();
        let mut members: Vec<GroupMember> = Vec::new();
        for raw in self.members.into_inner() {
            let raw = raw.into_inner();
            if members.iter().any(|other| other.trunk.as_str() == raw.trunk.get_ref()) {
                let fault = ConfigFault::Duplicate { value: raw.trunk.get_ref().clone() };
                check.fault("trunk_group.members", raw.trunk.span(), fault);
            }
            let member = raw.build(check, trunks);
            let trunk = trunks.iter().find(|trunk| trunk.name == member.trunk);
            if policy == Policy::LowestLatency && trunk.is_some_and(|trunk| !trunk.probe) {
                check.warn(format!(
                    "trunk group \"{name}\" goes by latency, but trunk \"{}\" is not probed: its \
                     latency is only measured while it has calls; set probe = true",
                    member.trunk
                ));
            }
            members.push(member);
        }
        let when_down = match self.when_down {
            RawWhenDown::Try => WhenDown::Try,
            RawWhenDown::Refuse => WhenDown::Refuse,
        };
        TrunkGroup { name: Name::from(name), policy, members, when_down }
    }

    fn policy(&self, check: &mut ConfigChecker<'_>) -> Policy {
        let over = self.hash_over.as_ref().map(|over| *over.get_ref());
        if let (Some(over), true) = (&self.hash_over, self.policy != RawGroupPolicy::Hash) {
            check.fault("trunk_group.hash_over", over.span(), ConfigFault::OnlyWithHash);
        }
        match self.policy {
            RawGroupPolicy::InOrder => Policy::InOrder,
            RawGroupPolicy::RoundRobin => Policy::RoundRobin,
            RawGroupPolicy::Weighted => Policy::Weighted,
            RawGroupPolicy::LeastCalls => Policy::LeastCalls,
            RawGroupPolicy::LowestLatency => Policy::LowestLatency,
            RawGroupPolicy::LeastCost => Policy::LeastCost,
            RawGroupPolicy::BestQuality => Policy::BestQuality,
            RawGroupPolicy::Hash => Policy::Hash(match over {
                None | Some(RawHashOver::CallId) => HashOver::CallId,
                Some(RawHashOver::Source) => HashOver::Source,
                Some(RawHashOver::User) => HashOver::User,
            }),
        }
    }
}

impl RawGroupMember {
    fn build(self, check: &mut ConfigChecker<'_>, known: &[TrunkConfig]) -> GroupMember {
        if !known.iter().any(|trunk| trunk.name.as_str() == self.trunk.get_ref()) {
            let found = self.trunk.get_ref().clone();
            let nearest = nearest(&found, known.iter().map(|trunk| trunk.name.as_str()));
            let fault = ConfigFault::UnknownTrunk { found, nearest };
            check.fault("trunk_group.members", self.trunk.span(), fault);
        }
        let max = u64::from(GroupMember::MAX_WEIGHT);
        let weight = self.weight.map_or(1, |raw| check.range("weight", &raw, 1..max + 1));
        let weight = u16::try_from(weight).ok().and_then(NonZeroU16::new);
        let priority = self
            .priority
            .map_or(DEFAULT_PRIORITY, |raw| check.range("priority", &raw, 0..MAX_PRIORITY + 1));
        GroupMember {
            trunk: Name::from(self.trunk.into_inner()),
            weight: weight.unwrap_or(NonZeroU16::MIN),
            priority: u16::try_from(priority).unwrap_or(u16::MAX),
            cost: self.cost.and_then(|raw| checked(check, "trunk_group.members", raw, millionths)),
        }
    }
}

fn millionths(cost: f64) -> Result<u64, RuleError> {
    format!("{:.0}", cost * 1e6).parse().map_err(|_| {
        RuleError::invalid(
            &cost.to_string(),
            "a cost",
            "write the price of a minute, such as 0.012",
        )
    })
}

const DEFAULT_PRIORITY: u64 = 1;
const MAX_PRIORITY: u64 = 1_000;
