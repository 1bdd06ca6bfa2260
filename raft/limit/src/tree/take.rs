//! Taking tokens in two phases: find the buckets that can supply the amount, then take all of it or
//! nothing.

use holdline_model::limit::{Borrow, LimitReason};

use super::{BORROWS_MS, ClassLevels, ClassShortage, TokenSources, retry_ms};
use crate::bucket::wait_ms;
use crate::plan::{Class, LimitPlan, Penalty, path_to_root};

/// The state of a search for tokens from a class up to its root.
#[derive(Debug)]
struct TokenSearch {
    sources: TokenSources,
    missing: u64,
    /// The highest class that the search has reached.
    last: usize,
    /// How much the ceilings on the path still allow to be borrowed. `lowest` is the class with the
    /// tightest ceiling.
    allowed: u64,
    lowest: Option<usize>,
}

impl ClassLevels {
    /// Finds the buckets that would supply `amount` for a request of class `leaf`. Records which
    /// classes try to borrow, but takes no tokens.
    pub(crate) fn find_tokens(
        &mut self,
        plan: &LimitPlan,
        leaf: usize,
        amount: u64,
        now_ms: u64,
    ) -> Result<TokenSources, ClassShortage> {
        let mut search = self.gather(plan, leaf, amount, now_ms);
        if search.missing == 0 {
            return Ok(search.sources);
        }
        if let Some(delayed) = self.delay(plan, leaf, &mut search) {
            return delayed.map(|()| search.sources);
        }
        let ceiling = search.lowest.filter(|_| search.allowed == 0);
        let class = ceiling.unwrap_or(search.last);
        let (shortage, rate) = match ceiling.and_then(|at| plan.classes.get(at)?.ceiling) {
            Some(ceiling) => (LimitReason::Ceiling, ceiling.rate),
            None => (LimitReason::Tokens, lending_rate(plan, leaf, class)),
        };
        match plan.classes.get(class).map(|class| &class.penalty) {
            Some(Penalty::Drop { status } | Penalty::Delay { status, .. }) => {
                let retry_after_ms = retry_ms(search.missing, rate);
                let status = *status;
                Err(ClassShortage { class, shortage, retry_after_ms, status })
            }
            Some(Penalty::Mark { .. }) | None => {
                // A marked request is admitted without consuming tokens.
                Ok(TokenSources { marks: vec![class], ..TokenSources::default() })
            }
        }
    }

    /// Collects tokens from `leaf` upward until the amount is reached or a class may not borrow.
    fn gather(&mut self, plan: &LimitPlan, leaf: usize, amount: u64, now_ms: u64) -> TokenSearch {
        let mut search = TokenSearch {
            sources: TokenSources::default(),
            missing: amount,
            last: leaf,
            allowed: u64::MAX,
            lowest: None,
        };
        let mut child = None;
        let mut only_siblings = false;
        while let Some(class) = plan.classes.get(search.last) {
            let at = search.last;
            let part = search.missing.min(search.allowed).min(self.available(plan, at, child));
            if part > 0 {
                search.sources.buckets.push((at, part, child));
                search.missing -= part;
                search.allowed -= part;
            }
            let may_borrow = class.borrow != Borrow::Never && !only_siblings;
            let Some(parent) = class.parent.filter(|_| search.missing > 0 && may_borrow) else {
                break;
            };
            self.level_mut(at, |level| level.borrows_until_ms = now_ms + BORROWS_MS);
            self.pass_ceiling(class, at, &mut search);
            only_siblings = class.borrow == Borrow::Sibling;
            child = Some(at);
            search.last = parent;
        }
        borrowed_through(plan, leaf, &mut search.sources);
        search
    }

    /// Restricts the search to what the ceiling of `class` still allows.
    fn pass_ceiling(&self, class: &Class, at: usize, search: &mut TokenSearch) {
        let Some(ceiling) = class.ceiling else { return };
        let left = ceiling.size.saturating_sub(self.level(at).ceiling_missing);
        if left < search.allowed {
            search.allowed = left;
            search.lowest = Some(at);
        }
    }

    /// Overdraws the bucket of a delaying class, if it refills within the maximum wait. Returns
    /// `None` if the class does not delay.
    fn delay(
        &self,
        plan: &LimitPlan,
        leaf: usize,
        search: &mut TokenSearch,
    ) -> Option<Result<(), ClassShortage>> {
        let class = plan.classes.get(leaf)?;
        let Penalty::Delay { max_wait_ms, status } = class.penalty else { return None };
        let taken = search.sources.buckets.iter().find(|(at, ..)| *at == leaf);
        let taken = taken.map_or(0, |(_, part, _)| *part);
        let missing = self.level(leaf).missing.saturating_add(taken);
        let owed = missing.saturating_add(search.missing).saturating_sub(class.size);
        let wait = wait_ms(owed, class.own_rate);
        if wait > max_wait_ms {
            let class = leaf;
            let shortage = LimitReason::Queue;
            let retry_after_ms = wait - max_wait_ms;
            return Some(Err(ClassShortage { class, shortage, retry_after_ms, status }));
        }
        search.sources.buckets.push((leaf, search.missing, None));
        search.sources.hold_ms = wait;
        Some(Ok(()))
    }

    /// Returns the tokens in a class's bucket that are available to `child`, or to the class's own
    /// requests, excluding reservations of other children. Only the class's own requests may use
    /// its debt.
    fn available(&self, plan: &LimitPlan, at: usize, child: Option<usize>) -> u64 {
        let Some(class) = plan.classes.get(at) else { return 0 };
        let others = class.children.iter().filter(|other| Some(**other) != child);
        let reserved: u64 = others.map(|other| self.level(*other).reserved).sum();
        if child.is_some() || class.debt == 0 || class.assured == 0 {
            return self.in_bucket(at, class).saturating_sub(reserved);
        }
        (class.size + class.debt).saturating_sub(self.level(at).missing).saturating_sub(reserved)
    }

    /// Takes the tokens that [`ClassLevels::find_tokens`] has found, and counts the request.
    pub(crate) fn take(&mut self, plan: &LimitPlan, leaf: usize, sources: &TokenSources) {
        self.draw(plan, sources);
        for (at, _) in path_to_root(plan, leaf) {
            self.level_mut(at, |level| level.admitted += 1);
        }
        for at in &sources.marks {
            self.level_mut(*at, |level| level.marked += 1);
        }
    }

    /// Takes the tokens that [`ClassLevels::find_tokens`] has found, without counting a request.
    pub(crate) fn draw(&mut self, plan: &LimitPlan, sources: &TokenSources) {
        for (at, part, child) in &sources.buckets {
            self.level_mut(*at, |level| level.missing += part);
            debug_assert!(
                sources.hold_ms > 0
                    || plan.classes.get(*at).is_some_and(|class| {
                        self.level(*at).missing <= class.size + class.debt
                    }),
                "class {at} is overdrawn beyond its debt by a request that is not delayed"
            );
            if let Some(child) = child {
                self.level_mut(*child, |level| level.reserved -= level.reserved.min(*part));
            }
        }
        for (at, part) in &sources.ceilings {
            self.level_mut(*at, |level| level.ceiling_missing += part);
            debug_assert!(
                plan.classes
                    .get(*at)
                    .and_then(|class| class.ceiling)
                    .is_some_and(|ceiling| { self.level(*at).ceiling_missing <= ceiling.size }),
                "class {at} borrowed beyond its ceiling"
            );
        }
    }
}

/// Charges each ceiling on the path with the tokens that come from above its class.
fn borrowed_through(plan: &LimitPlan, leaf: usize, sources: &mut TokenSources) {
    let mut borrowed: u64 = sources.buckets.iter().map(|(_, part, _)| part).sum();
    for (at, class) in path_to_root(plan, leaf) {
        let own = sources.buckets.iter().find(|(from, ..)| *from == at);
        borrowed -= own.map_or(0, |(_, part, _)| *part);
        if borrowed > 0 && class.ceiling.is_some() {
            sources.ceilings.push((at, borrowed));
        }
    }
}

/// Returns the guaranteed combined refill rate of the buckets from `leaf` up to `last`.
fn lending_rate(plan: &LimitPlan, leaf: usize, last: usize) -> u64 {
    let mut rate = 0_u64;
    for (at, class) in path_to_root(plan, leaf) {
        rate = rate.saturating_add(class.own_rate);
        if at == last {
            break;
        }
    }
    rate
}
