//! Counts the results of a simulation by class, by tenant and over time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_api::{Cell, View};
use holdline_limit::{LimitPlan, LimitTable};
use holdline_model::Name;
use holdline_model::limit::{LimitRejection, LimitVerdict};
use serde::Serialize;

use super::OfferedRequest;

/// The results of a simulation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct SimulationOutcome {
    /// Simulated time, in milliseconds.
    pub(crate) span_ms: u64,
    pub(crate) offered: u64,
    /// Includes delayed and marked requests.
    pub(crate) admitted: u64,
    pub(crate) rejected: u64,
    /// Results per class, parents before children.
    pub(crate) classes: Vec<ClassTally>,
    /// Number of rejections by the name of the limit that caused them.
    pub(crate) rejected_by: BTreeMap<Name, u64>,
    /// The first rejected request.
    pub(crate) first_rejected: Option<SimulatedRejection>,
    /// The tenants and trunks with the most rejections, in descending order.
    pub(crate) most_rejected: Vec<TenantTally>,
    /// Results over time, in [`BINS`] equal intervals.
    pub(crate) bins: Vec<TimeBin>,
}

/// The results of one class, including its children.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, View)]
pub(crate) struct ClassTally {
    #[view(column = "Class")]
    pub(crate) class: Name,
    pub(crate) parent: Option<Name>,
    #[view(column = "Offered")]
    pub(crate) offered: u64,
    #[view(column = "Admitted")]
    pub(crate) admitted: u64,
    #[view(column = "Rejected")]
    pub(crate) rejected: u64,
    /// Requests that were admitted after a delay.
    #[view(column = "Delayed")]
    pub(crate) delayed: u64,
    #[view(column = "Max delay")]
    pub(crate) longest_delay_ms: u64,
    /// Requests that this class admitted although they exceeded its limit.
    #[view(column = "Marked")]
    pub(crate) marked: u64,
}

/// A rejected request and the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SimulatedRejection {
    pub(crate) at_ms: u64,
    pub(crate) operation: &'static str,
    pub(crate) tenant: Name,
    pub(crate) trunk: Name,
    pub(crate) caller: Name,
    pub(crate) called: Name,
    /// Name of the limit that rejected the request.
    pub(crate) by: Name,
    pub(crate) shortage: &'static str,
    pub(crate) status: u16,
    pub(crate) retry_after_ms: u64,
}

/// The results of one tenant on one inbound trunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, View)]
pub(crate) struct TenantTally {
    #[view(column = "Tenant")]
    pub(crate) tenant: Name,
    #[view(column = "Trunk")]
    pub(crate) trunk: Name,
    #[view(column = "Offered")]
    pub(crate) offered: u64,
    #[view(column = "Rejected")]
    #[view(column = "Percent", cell = Self::rejected_share)]
    pub(crate) rejected: u64,
}

impl TenantTally {
    fn rejected_share(&self) -> Cell {
        Cell::Number(percent(self.rejected, self.offered))
    }
}

/// The results of one time interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct TimeBin {
    pub(crate) offered: u64,
    pub(crate) rejected: u64,
}

/// Accumulates a [`SimulationOutcome`].
pub(super) struct Tally {
    plan: Arc<LimitPlan>,
    parents: Vec<Option<usize>>,
    outcome: SimulationOutcome,
    /// By tenant and trunk.
    shares: BTreeMap<(Name, Name), TenantTally>,
}

impl Tally {
    pub(super) fn new(table: &LimitTable, span_ms: u64) -> Self {
        let view = table.view();
        let places: BTreeMap<&Name, usize> =
            view.classes.iter().enumerate().map(|(at, class)| (&class.name, at)).collect();
        let place = |parent: &Option<Name>| places.get(parent.as_ref()?).copied();
        let parents = view.classes.iter().map(|class| place(&class.parent)).collect();
        let classes = view.classes.iter().map(|class| ClassTally {
            class: class.name.clone(),
            parent: class.parent.clone(),
            ..ClassTally::default()
        });
        let bins = vec![TimeBin::default(); BINS];
        let outcome = SimulationOutcome {
            span_ms,
            classes: classes.collect(),
            bins,
            ..SimulationOutcome::default()
        };
        Self { plan: Arc::clone(table.plan()), parents, outcome, shares: BTreeMap::new() }
    }

    pub(super) fn count(&mut self, offer: &OfferedRequest, verdict: &LimitVerdict) {
        let hold_ms = match verdict {
            LimitVerdict::Admitted(permit) => Some(permit.hold_ms),
            LimitVerdict::Rejected(rejection) => {
                self.rejected(offer, rejection);
                None
            }
        };
        let outcome = &mut self.outcome;
        outcome.offered += 1;
        outcome.admitted += u64::from(hold_ms.is_some());
        outcome.rejected += u64::from(hold_ms.is_none());
        let request = offer.request();
        for leaf in self.plan.classes_of(&request) {
            let mut at = Some(leaf);
            while let Some(class) = at.and_then(|at| outcome.classes.get_mut(at)) {
                class.offered += 1;
                class.admitted += u64::from(hold_ms.is_some());
                class.rejected += u64::from(hold_ms.is_none());
                let held_ms = hold_ms.unwrap_or(0);
                class.delayed += u64::from(held_ms > 0);
                class.longest_delay_ms = class.longest_delay_ms.max(held_ms);
                at = at.and_then(|at| self.parents.get(at).copied().flatten());
            }
        }
        let key = (offer.tenant.clone(), offer.trunk.clone());
        let share = self.shares.entry(key).or_insert_with(|| TenantTally {
            tenant: offer.tenant.clone(),
            trunk: offer.trunk.clone(),
            offered: 0,
            rejected: 0,
        });
        share.offered += 1;
        share.rejected += u64::from(hold_ms.is_none());
        if let Some(bin) = outcome.bins.get_mut(bin_of(offer.at_ms, outcome.span_ms)) {
            bin.offered += 1;
            bin.rejected += u64::from(hold_ms.is_none());
        }
    }

    fn rejected(&mut self, offer: &OfferedRequest, rejection: &LimitRejection) {
        *self.outcome.rejected_by.entry(rejection.class.clone()).or_default() += 1;
        self.outcome.first_rejected.get_or_insert_with(|| SimulatedRejection {
            at_ms: offer.at_ms,
            operation: offer.operation.as_str(),
            tenant: offer.tenant.clone(),
            trunk: offer.trunk.clone(),
            caller: offer.caller.clone(),
            called: offer.called.clone(),
            by: rejection.class.clone(),
            shortage: rejection.shortage.as_str(),
            status: rejection.status,
            retry_after_ms: rejection.retry_after_ms,
        });
    }

    pub(super) fn finish(mut self, table: &LimitTable) -> SimulationOutcome {
        // A verdict does not name the class that marked a request, so take the counts from the
        // table.
        for (class, view) in self.outcome.classes.iter_mut().zip(&table.view().classes) {
            class.marked = view.marked;
        }
        let mut most: Vec<_> =
            self.shares.into_values().filter(|share| share.rejected > 0).collect();
        // The sort is stable, so equal counts stay in the order of their tenants.
        most.sort_by_key(|share| Reverse(share.rejected));
        most.truncate(SHARES);
        self.outcome.most_rejected = most;
        self.outcome
    }
}

/// Formats a ratio as a percentage with one decimal.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    let thousandths = u128::from(part) * 1_000 / u128::from(whole.max(1));
    format!("{}.{}%", thousandths / 10, thousandths % 10)
}

fn bin_of(at_ms: u64, span_ms: u64) -> usize {
    let at = u128::from(at_ms) * BINS as u128 / u128::from(span_ms.max(1));
    usize::try_from(at).unwrap_or(BINS).min(BINS - 1)
}

/// Number of time intervals in the results.
pub(crate) const BINS: usize = 60;

/// Maximum number of tenants and trunks listed as most rejected.
const SHARES: usize = 10;
