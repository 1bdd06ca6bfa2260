//! Derives the holders of each range of CDRs from the members' reports. Pure.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{CdrId, CdrRange, NodeId};

use crate::wire::CdrReport;

/// Which members have which CDRs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CdrCopies {
    /// Sorted and disjoint. They cover all CDRs that are not purged, lost or awaited.
    pub ranges: Vec<RangeCopies>,
    /// The same for the CDRs that are awaited after a restore. Backups have them, so they affect
    /// neither the failure tolerance nor readiness, and they are never found to be lost.
    pub awaited: Vec<RangeCopies>,
}

/// A range of CDRs. Every member is in exactly one of the three sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeCopies {
    pub range: CdrRange,
    /// The members that have the range.
    pub holders: BTreeSet<NodeId>,
    /// The members that lack it, and can get it only from a holder.
    pub missing: BTreeSet<NodeId>,
    /// The members that have not reported, or have not applied that part of the log.
    pub unknown: BTreeSet<NodeId>,
}

/// Returns the index that a member must have applied to count as a holder of the newest CDRs.
///
/// Followers always lag a little, and get the remaining CDRs from the log. That cannot be relied on
/// for entries that a member has purged, or that another member has skipped with a snapshot.
pub(super) fn horizon<'a>(reports: impl Iterator<Item = &'a CdrReport>) -> u64 {
    let of = |report: &CdrReport| {
        let skipped = report.gaps.last().map_or(0, |gap| gap.to.index);
        report.applied.saturating_sub(MAX_LAG).max(report.purged.max(skipped).min(report.applied))
    };
    reports.map(of).max().unwrap_or(0)
}

impl CdrCopies {
    /// Counts the copies. `reports` has an entry for every member.
    pub(super) fn count(
        reports: &BTreeMap<NodeId, Option<CdrReport>>,
        horizon: u64,
        lost: &[CdrRange],
        awaited: &[CdrRange],
    ) -> Self {
        let known_before = |report: &CdrReport| match report.applied {
            applied if applied >= horizon => CdrRange::ALL.to,
            applied => CdrId { index: applied + 1, position: 0 },
        };
        let floor = reports.values().flatten().map(|report| report.floor).max().unwrap_or_default();
        let gaps = reports.values().flatten().flat_map(|report| &report.gaps);
        let mut bounds: BTreeSet<_> =
            gaps.chain(lost).chain(awaited).flat_map(|range| [range.from, range.to]).collect();
        bounds.extend(reports.values().flatten().map(known_before));
        bounds.extend([floor, CdrRange::ALL.to]);
        let mut copies = Self::default();
        for (&from, &to) in bounds.range(floor..).zip(bounds.range(floor..).skip(1)) {
            if lost.iter().any(|lost| lost.contains(from)) {
                continue;
            }
            let [mut holders, mut missing, mut unknown] = [const { BTreeSet::new() }; 3];
            for (node, report) in reports {
                let set = match report {
                    Some(report) if report.gaps.iter().any(|gap| gap.contains(from)) => {
                        &mut missing
                    }
                    Some(report) if from < known_before(report) => &mut holders,
                    Some(_) | None => &mut unknown,
                };
                set.insert(*node);
            }
            let is_awaited = awaited.iter().any(|awaited| awaited.contains(from));
            let ranges = if is_awaited { &mut copies.awaited } else { &mut copies.ranges };
            match ranges.last_mut() {
                Some(last)
                    if (last.range.to, &last.holders, &last.missing)
                        == (from, &holders, &missing) =>
                {
                    last.range.to = to;
                }
                _ => {
                    let range = CdrRange { from, to };
                    ranges.push(RangeCopies { range, holders, missing, unknown });
                }
            }
        }
        copies
    }

    /// Returns the copies of all CDRs, including the awaited ones.
    pub fn all(&self) -> impl Iterator<Item = &RangeCopies> {
        self.ranges.iter().chain(&self.awaited)
    }

    /// Returns the awaited ranges that no member is known to have, and that have to be loaded.
    #[must_use]
    pub fn unloaded(&self) -> Vec<CdrRange> {
        let mut unloaded: Vec<CdrRange> = Vec::new();
        for copies in self.awaited.iter().filter(|copies| copies.holders.is_empty()) {
            match unloaded.last_mut() {
                Some(last) if last.to == copies.range.from => last.to = copies.range.to,
                _ => unloaded.push(copies.range),
            }
        }
        unloaded
    }

    /// Returns the ranges that `node` lacks and another member has, in the order in which to fetch
    /// them. The one with the fewest copies is the most urgent.
    ///
    /// Awaited ranges follow, newest first because sinks wait for those. Adjacent ones keep their
    /// order: two members that fetch at once would otherwise overtake each other, and leave a new
    /// gap each time.
    pub(crate) fn fetch_order(&self, node: NodeId) -> Vec<&RangeCopies> {
        let is_available =
            |copies: &&RangeCopies| copies.missing.contains(&node) && !copies.holders.is_empty();
        let mut order: Vec<_> = self.ranges.iter().filter(is_available).collect();
        order.sort_by_key(|copies| copies.holders.len());
        let awaited: Vec<_> = self.awaited.iter().filter(is_available).collect();
        let runs = awaited.chunk_by(|one, next| one.range.to == next.range.from);
        order.extend(runs.rev().flatten().copied());
        order
    }

    /// Returns whether most members have all of an awaited range.
    pub(crate) fn is_loaded(&self, range: CdrRange) -> bool {
        let held = self
            .awaited
            .iter()
            .filter(|copies| copies.holders.len() > copies.missing.len() + copies.unknown.len());
        CdrRange::subtract(&[range], held.map(|copies| copies.range)).is_empty()
    }

    /// Returns the ranges that every member lacks.
    pub(crate) fn without_copy(&self) -> impl Iterator<Item = CdrRange> {
        let all = self.ranges.iter();
        all.filter(|copies| copies.holders.is_empty() && copies.unknown.is_empty())
            .map(|copies| copies.range)
    }

    /// Returns the first range that `node` has or may have, and that no other member is known to
    /// have.
    pub(crate) fn only_on(&self, node: NodeId) -> Option<&RangeCopies> {
        let mut possible = self.ranges.iter().filter(|copies| !copies.missing.contains(&node));
        possible.find(|copies| copies.holders.iter().all(|holder| *holder == node))
    }
}

/// More entries than a busy follower has in flight.
const MAX_LAG: u64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: u64, to: u64) -> CdrRange {
        CdrRange { from: CdrId { index: from, position: 0 }, to: CdrId { index: to, position: 0 } }
    }

    fn report(applied: u64, gaps: &[(u64, u64)]) -> CdrReport {
        let gaps = gaps.iter().map(|(from, to)| range(*from, *to)).collect();
        CdrReport { applied, purged: 0, floor: CdrId::default(), gaps }
    }

    fn count(reports: [Option<CdrReport>; 3], lost: &[CdrRange]) -> CdrCopies {
        let horizon = horizon(reports.iter().flatten());
        CdrCopies::count(&(1..).map(NodeId).zip(reports).collect(), horizon, lost, &[])
    }

    /// Returns the first log index and the holders of each range.
    fn holders(copies: &CdrCopies) -> Vec<(u64, Vec<u64>)> {
        let ids = |range: &RangeCopies| range.holders.iter().map(|node| node.0).collect();
        copies.ranges.iter().map(|copies| (copies.range.from.index, ids(copies))).collect()
    }

    fn only_on(copies: &CdrCopies, node: u64) -> Option<CdrRange> {
        copies.only_on(NodeId(node)).map(|copies| copies.range)
    }

    #[test]
    fn overlapping_gaps_split_into_ranges_with_their_holders() {
        let reports = [report(90, &[]), report(88, &[(0, 50)]), report(90, &[(30, 70)])];
        let copies = count(reports.map(Some), &[]);
        assert_eq!(
            holders(&copies),
            [(0, vec![1, 3]), (30, vec![1]), (50, vec![1, 2]), (70, vec![1, 2, 3])]
        );
        assert_eq!((only_on(&copies, 1), only_on(&copies, 2)), (Some(range(30, 50)), None));
    }

    #[test]
    fn an_awaited_range_is_never_lost_and_is_loaded_once_most_members_have_it() {
        let awaited = range(0, 50);
        let count = |gaps: [&[(u64, u64)]; 3]| {
            let reports = gaps.map(|gaps| Some(report(90, gaps)));
            CdrCopies::count(&(1..).map(NodeId).zip(reports).collect(), 90, &[], &[awaited])
        };
        let begun = count([&[(0, 30)], &[(0, 50)], &[(0, 50)]]);
        assert_eq!(holders(&begun), [(50, vec![1, 2, 3])]);
        assert_eq!(begun.without_copy().count(), 0);
        assert_eq!((begun.unloaded(), only_on(&begun, 1)), (vec![range(0, 30)], None));
        let one_copy = count([&[], &[(0, 10)], &[(0, 50)]]);
        assert!(one_copy.unloaded().is_empty() && !one_copy.is_loaded(awaited));
        assert!(count([&[], &[], &[(0, 50)]]).is_loaded(awaited));
    }

    #[test]
    fn awaited_cdrs_are_fetched_newest_first_without_overtaking_another_member() {
        let gaps: [&[(u64, u64)]; 3] = [&[(30, 40)], &[(20, 50)], &[(10, 60)]];
        let reports = (1..).map(NodeId).zip(gaps.map(|gaps| Some(report(90, gaps)))).collect();
        let copies = CdrCopies::count(&reports, 90, &[], &[range(0, 50)]);
        let order: Vec<_> = copies.fetch_order(NodeId(3)).iter().map(|next| next.range).collect();
        assert_eq!(order, [range(50, 60), range(40, 50), range(10, 20), range(20, 30)]);
    }

    #[test]
    fn a_member_without_a_report_is_no_copy_but_may_have_the_only_one() {
        let lacking = Some(report(90, &[(0, 50)]));
        let copies = count([None, lacking.clone(), lacking], &[]);
        assert_eq!(holders(&copies), [(0, vec![]), (50, vec![2, 3])]);
        assert_eq!(copies.without_copy().count(), 0);
        assert_eq!((only_on(&copies, 1), only_on(&copies, 2)), (Some(range(0, 50)), None));
    }

    #[test]
    fn a_member_that_is_behind_neither_has_nor_lacks_the_newer_cdrs() {
        let lacking = report(90, &[(0, 50)]);
        let copies = count([report(19, &[]), lacking.clone(), lacking].map(Some), &[]);
        assert_eq!(holders(&copies), [(0, vec![1]), (20, vec![]), (50, vec![2, 3])]);
        assert_eq!(copies.without_copy().count(), 0, "its log may still contain them");
        let purged = CdrReport { purged: 40, ..report(90, &[]) };
        let copies = count([report(19, &[]), report(40, &[]), purged].map(Some), &[]);
        assert_eq!(holders(&copies), [(0, vec![1, 2, 3]), (20, vec![2, 3])]);
    }

    #[test]
    fn a_range_that_all_members_lack_has_no_copy_unless_it_is_purged_or_recorded() {
        let mut reports = [report(90, &[(0, 40)]), report(90, &[(10, 50)]), report(90, &[(0, 60)])];
        let copies = count(reports.clone().map(Some), &[]);
        assert_eq!(copies.without_copy().collect::<Vec<_>>(), [range(10, 40)]);
        assert_eq!(only_on(&copies, 3), None);
        reports[0].floor = range(0, 20).to;
        let copies = count(reports.map(Some), &[range(30, 40)]);
        assert_eq!(copies.without_copy().collect::<Vec<_>>(), [range(20, 30)]);
    }
}
