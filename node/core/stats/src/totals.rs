//! Exact sums of CDRs, as a rollup stores them for the calls that ended in it.

use std::collections::BTreeMap;

use holdline_model::access::SELFTEST_TENANT;
use holdline_model::rejected::RejectedGroup;
use holdline_model::{Cdr, Currency, HangupBy, Money, Name, Pricing, TransferKind};
use serde::{Deserialize, Serialize};

use crate::{Carriers, Dimension, OTHER, Ratio, Resolution, destination};

/// An attribute by which CDRs are summed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CdrDimension {
    Tenant,
    TrunkIn,
    /// The outbound trunk that answered or was tried last.
    Trunk,
    Destination,
    /// The prefix that matched in the sell deck. Rollups omit it, because a deck may have millions.
    Prefix,
    /// The calling user. Rollups omit it, because it is personal data.
    User,
}

impl CdrDimension {
    /// All dimensions, in the order in which rows are sorted.
    pub const ALL: [Self; 6] =
        [Self::Tenant, Self::TrunkIn, Self::Trunk, Self::Destination, Self::Prefix, Self::User];

    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        ["tenant", "trunk_in", "trunk", "destination", "prefix", "user"][self as usize]
    }

    pub(crate) const fn is_stored(self) -> bool {
        !matches!(self, Self::Prefix | Self::User)
    }
}

/// What the CDRs of one sum have in common. Amounts in different currencies are never added.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CdrGroup {
    pub(crate) values: [Option<Name>; 6],
    pub currency: Option<Currency>,
}

impl CdrGroup {
    /// Returns the group with the value of one dimension set or cleared.
    #[must_use]
    pub fn with(mut self, dimension: CdrDimension, value: Option<Name>) -> Self {
        self.values[dimension as usize] = value;
        self
    }

    #[must_use]
    pub const fn value(&self, dimension: CdrDimension) -> Option<&Name> {
        self.values[dimension as usize].as_ref()
    }

    /// Returns whether this is a sum of CDRs that have spilled.
    pub(crate) fn is_spilled(&self) -> bool {
        self.value(CdrDimension::Tenant).is_some_and(|tenant| tenant.as_str() == OTHER)
    }

    /// Returns whether the value of a dimension stands for one customer.
    pub(crate) fn names_customer(&self, dimension: CdrDimension, carriers: &Carriers) -> bool {
        self.value(dimension).is_some_and(|value| match dimension {
            CdrDimension::Tenant => true,
            CdrDimension::TrunkIn | CdrDimension::Trunk => {
                carriers.is_customer(Dimension::Trunk, value)
            }
            CdrDimension::Destination | CdrDimension::Prefix | CdrDimension::User => false,
        })
    }

    /// Returns the group of a CDR in the dimensions that rollups store.
    pub(crate) fn of_cdr(cdr: &Cdr) -> Self {
        let route = cdr.decision.as_ref().and_then(|decision| decision.route.as_deref());
        let tenant = Some(cdr.tenant.clone());
        let trunk_in = Some(cdr.trunk_in.clone());
        let to = Some(destination(cdr.callee(), route));
        let values = [tenant, trunk_in, cdr.trunk_out.clone(), to, None, None];
        Self { values, currency: cdr.currency() }
    }

    pub(crate) fn of_rejected(group: &RejectedGroup) -> Self {
        let [tenant, trunk_in, to] =
            [&group.tenant, &group.trunk, &group.destination].map(|name| Some(name.clone()));
        Self { values: [tenant, trunk_in, None, to, None, None], currency: None }
    }
}

/// The sums of a group of CDRs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CdrTotals {
    /// The number of CDRs. A surplus answer adds only its amounts, and so does a test call.
    pub calls: u64,
    /// The CDRs of further payers of a call. They add only their amounts and their billed seconds.
    pub side_charges: u64,
    pub answered: u64,
    pub duration_ms: u64,
    pub billed_seconds: u64,
    /// Answered calls for which the tenant's sell deck had no rate.
    pub unpriced: u64,
    /// Calls whose caller never acknowledged the answer.
    pub ack_missing: u64,
    pub price: Money,
    pub cost: Money,
    /// The number of calls that have a post-dial delay, and the sum of those delays.
    pdd: (u64, u64),
    /// Calls that the switch rejected before it dialed anybody. They are not stored in rollups.
    #[serde(skip)]
    pub rejected: u64,
    #[serde(skip)]
    rejected_without_cdr: u64,
}

impl CdrTotals {
    pub(crate) fn of_cdr(cdr: &Cdr) -> Self {
        let rating = &cdr.rating;
        if cdr.tenant.as_str() == SELFTEST_TENANT {
            return Self { cost: rating.cost.unwrap_or_default(), ..Self::default() };
        }
        let is_answered = cdr.answered_at.is_some();
        let billed = Self {
            unpriced: (is_answered && *cdr.pricing() == Pricing::Unpriced).into(),
            billed_seconds: rating.billed_seconds.unwrap_or(0),
            price: rating.price.unwrap_or_default(),
            cost: rating.cost.unwrap_or_default(),
            ..Self::default()
        };
        if matches!(cdr.details.kind, Some(TransferKind::Inbound | TransferKind::Caller)) {
            return Self { side_charges: 1, ..billed };
        }
        if cdr.details.kind == Some(TransferKind::Rescue) {
            return billed;
        }
        Self {
            calls: (cdr.details.kind != Some(TransferKind::Surplus)).into(),
            answered: is_answered.into(),
            duration_ms: cdr.duration_ms,
            // A callee that hangs up at once leaves the caller no time for its ACK.
            ack_missing: (rating.is_ack_missing && cdr.hangup_by != HangupBy::Callee).into(),
            pdd: cdr.pdd_ms().map_or((0, 0), |ms| (1, ms)),
            ..billed
        }
    }

    pub(crate) fn of_rejected(group: &RejectedGroup, rejected: u64) -> Self {
        let rejected_without_cdr = if group.has_cdr { 0 } else { rejected };
        Self { rejected, rejected_without_cdr, ..Self::default() }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (sum, more) in [
            (&mut self.calls, other.calls),
            (&mut self.side_charges, other.side_charges),
            (&mut self.answered, other.answered),
            (&mut self.duration_ms, other.duration_ms),
            (&mut self.billed_seconds, other.billed_seconds),
            (&mut self.unpriced, other.unpriced),
            (&mut self.ack_missing, other.ack_missing),
            (&mut self.pdd.0, other.pdd.0),
            (&mut self.pdd.1, other.pdd.1),
            (&mut self.rejected, other.rejected),
            (&mut self.rejected_without_cdr, other.rejected_without_cdr),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.price += other.price;
        self.cost += other.cost;
    }

    /// Returns the share of answered calls among all calls, including those that were rejected.
    #[must_use]
    pub const fn asr(&self) -> Ratio {
        Ratio { part: self.answered, whole: self.calls.saturating_add(self.rejected_without_cdr) }
    }

    /// Returns the average post-dial delay.
    #[must_use]
    pub const fn pdd_avg_ms(&self) -> Option<u64> {
        self.pdd.1.checked_div(self.pdd.0)
    }
}

/// The sums of one rollup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredTotals(pub(crate) BTreeMap<CdrGroup, CdrTotals>);

impl StoredTotals {
    /// Adds a CDR. As the rollup fills, a new group has its customer and then its destination replaced
    /// by [`OTHER`]. Carriers and currencies are never replaced. Returns whether the CDR spills.
    pub(crate) fn add(&mut self, resolution: Resolution, cdr: &Cdr, carriers: &Carriers) -> bool {
        let mut group = CdrGroup::of_cdr(cdr);
        let capacity = MAX_GROUPS[resolution as usize];
        let spills = self.is_full(&group, capacity / 2);
        if spills {
            for dimension in [CdrDimension::Tenant, CdrDimension::TrunkIn, CdrDimension::Trunk] {
                if group.names_customer(dimension, carriers) {
                    group = group.with(dimension, Some(OTHER.into()));
                }
            }
            if self.is_full(&group, capacity) {
                group = group.with(CdrDimension::Destination, Some(OTHER.into()));
            }
        }
        self.0.entry(group).or_default().merge(&CdrTotals::of_cdr(cdr));
        spills
    }

    /// Returns whether a CDR that has been added belongs in the spill.
    pub(crate) fn spills(&self, cdr: &Cdr) -> bool {
        !self.0.contains_key(&CdrGroup::of_cdr(cdr))
    }

    /// Adds a CDR to a spill. As it fills, a new group has its destination and then its trunks replaced
    /// by [`OTHER`]. The totals of each tenant stay exact.
    pub(crate) fn add_spilled(&mut self, cdr: &Cdr) {
        let mut group = CdrGroup::of_cdr(cdr);
        for (dimension, quarters) in
            [(CdrDimension::Destination, 2), (CdrDimension::Trunk, 3), (CdrDimension::TrunkIn, 4)]
        {
            if self.is_full(&group, MAX_SPILLED_GROUPS / 4 * quarters) {
                group = group.with(dimension, Some(OTHER.into()));
            }
        }
        self.0.entry(group).or_default().merge(&CdrTotals::of_cdr(cdr));
    }

    fn is_full(&self, group: &CdrGroup, capacity: usize) -> bool {
        self.0.len() >= capacity && !self.0.contains_key(group)
    }
}

/// The number of groups per minute, hour and day, beyond one for each pair of carriers and currency.
const MAX_GROUPS: [usize; 3] = [4_096, 8_192, 16_384];

/// The number of groups of a spill, beyond one for each tenant and currency.
const MAX_SPILLED_GROUPS: usize = 1_024;
