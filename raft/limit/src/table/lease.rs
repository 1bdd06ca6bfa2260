//! Granting and settling token leases.

use std::sync::Arc;

use holdline_model::limit::{ApiRate, LeaseTokens, LimitConfigError, TokenGrant, Tokens};
use holdline_model::{Name, NodeId, Rejection};

use super::LimitTable;
use crate::change::LimitRecord;
use crate::lease::{EXPIRY_MS, LeaseKey, TokenLease, VALID_MS};
use crate::tree::TokenSources;

/// The bucket that tokens are leased from.
#[derive(Clone, Copy)]
enum Source<'a> {
    /// That of a class, by its index in the plan.
    Class(usize),
    /// That of a tenant's API requests.
    Tenant(&'a str),
}

impl LimitTable {
    /// Settles the tokens that a node reports as spent or returned, then grants as much of its
    /// request as is available. A duplicate request returns the previous grant. The caller checks
    /// that the incarnation is current.
    ///
    /// # Errors
    /// [`Rejection::Limits`] if the class does not exist.
    pub fn lease(&mut self, command: &LeaseTokens) -> Result<TokenGrant, Rejection> {
        let source = self.source(&command.class).ok_or_else(|| {
            let error = LimitConfigError::UnknownClass { class: command.class.clone() };
            Rejection::Limits(Box::new(error))
        })?;
        self.advance(command.node, command.at);
        match source {
            Source::Class(_) => self.expire_leases(),
            // Many tenants can have leases, but none shares its bucket. The tick expires the others.
            Source::Tenant(_) => {
                let expired = self.expired(self.leases_of(&command.class));
                expired.iter().for_each(|key| self.drop_lease(key));
            }
        }
        let key = LeaseKey { node: command.node, class: command.class.clone() };
        let known = self.leases.get(&key);
        let mut lease = match known.filter(|lease| lease.incarnation == command.incarnation) {
            Some(lease) => lease.clone(),
            None => {
                self.drop_lease(&key);
                TokenLease::new(command.incarnation)
            }
        };
        if command.request <= lease.request {
            return Ok(self.grant(lease.granted, lease.granted, source));
        }
        let plan = Arc::clone(&self.plan);
        self.spend(&key, &mut lease, command.spent.0);
        lease.return_tokens(&plan, &mut self.levels, command.returned.0);
        let granted = match source {
            Source::Class(at) => self.lend(at, command.want, &mut lease),
            Source::Tenant(tenant) => self.lend_requests(tenant, &key, command.want, &mut lease),
        };
        let now_ms = self.clock.now_ms();
        lease.request = command.request;
        lease.granted = granted;
        lease.until_ms = now_ms.saturating_add(EXPIRY_MS);
        self.leases.insert(key.clone(), lease);
        self.dirty.extend([LimitRecord::Levels, LimitRecord::Lease(key)]);
        self.assert_leases();
        Ok(self.grant(granted, command.want, source))
    }

    fn source<'a>(&self, class: &'a str) -> Option<Source<'a>> {
        let configured = self.plan.class_named(class).map(Source::Class);
        configured.or_else(|| ApiRate::tenant_of(class).map(Source::Tenant))
    }

    /// Marks leased tokens as spent. Only now do they leave a tenant's bucket, which refills them.
    fn spend(&mut self, key: &LeaseKey, lease: &mut TokenLease, amount: u64) {
        let spent = amount.min(lease.held().0);
        lease.spend(&self.plan, &mut self.levels, amount);
        if let (Some(Source::Tenant(tenant)), 1..) = (self.source(&key.class), spent) {
            let limit = ApiRate::LIMIT.into();
            let shape = self.plan.api_shape(tenant);
            let (key, mut bucket) = self.buckets.peek(&limit, shape, tenant, self.now_ms());
            bucket.take(spent);
            self.dirty.insert(LimitRecord::Bucket(key.clone()));
            self.buckets.put(shape, key, bucket);
        }
    }

    /// Grants whole tokens from the part of a tenant's bucket that no lease holds.
    fn lend_requests(
        &self,
        tenant: &str,
        key: &LeaseKey,
        want: Tokens,
        lease: &mut TokenLease,
    ) -> Tokens {
        let limit = ApiRate::LIMIT.into();
        let shape = self.plan.api_shape(tenant);
        let (_, bucket) = self.buckets.peek(&limit, shape, tenant, self.now_ms());
        let others = self.leases_of(&key.class).filter(|(other, _)| *other != key);
        let own = lease.held().0;
        let held = others.fold(own, |sum, (_, lease)| sum.saturating_add(lease.held().0));
        let free = bucket.level(shape).saturating_sub(held);
        let granted = want.0.min(free - free % Tokens::ONE.0);
        lease.buckets = vec![(key.class.clone(), own.saturating_add(granted))];
        Tokens(granted)
    }

    /// Grants as much of `want` as is available, halving the amount each time it does not fit.
    fn lend(&mut self, class: usize, want: Tokens, lease: &mut TokenLease) -> Tokens {
        let plan = Arc::clone(&self.plan);
        let now_ms = self.clock.now_ms();
        let mut granted = 0_u64;
        let mut step = want.0;
        let least = plan.min_cost();
        while step > 0 && granted < want.0 {
            let amount = step.min(want.0 - granted);
            match self.levels.find_tokens(&plan, class, amount, now_ms) {
                Ok(sources) if is_available_now(&sources) => {
                    self.levels.draw(&plan, &sources);
                    lease.add(&plan, &mut self.levels, &sources);
                    granted += amount;
                }
                Ok(_) | Err(_) if step <= least => break,
                Ok(_) | Err(_) => step /= 2,
            }
        }
        Tokens(granted)
    }

    fn grant(&self, granted: Tokens, want: Tokens, source: Source<'_>) -> TokenGrant {
        let rate = match source {
            Source::Class(at) => self.plan.classes.get(at).map_or(0, |class| class.assured),
            Source::Tenant(tenant) => self.plan.api_shape(tenant).rate,
        };
        let missing = want.0.saturating_sub(granted.0);
        TokenGrant {
            granted,
            valid_ms: VALID_MS,
            retry_after_ms: if missing == 0 { 0 } else { crate::tree::retry_ms(missing, rate) },
            version: self.settings.version,
        }
    }

    /// Asserts that the leased part of each bucket and ceiling is what the leases hold, and that it
    /// has not been refilled.
    pub(super) fn assert_leases(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        for (at, class) in self.plan.classes.iter().enumerate() {
            let held = |parts: fn(&TokenLease) -> &[(Name, u64)]| -> u64 {
                let parts = self.leases.values().flat_map(parts);
                parts.filter(|(name, _)| *name == class.name).map(|(_, part)| part).sum()
            };
            let name = &class.name;
            let level = self.levels.level(at);
            debug_assert_eq!(level.leased, held(|lease| &lease.buckets), "bucket of {name}");
            debug_assert_eq!(level.ceiling_leased, held(|lease| &lease.ceilings), "{name}");
            debug_assert!(level.leased <= level.missing, "{name}: {level:?}");
            debug_assert!(level.ceiling_leased <= level.ceiling_missing, "{name}: {level:?}");
        }
    }

    pub(super) fn expire_leases(&mut self) {
        self.expired(self.leases.iter()).iter().for_each(|key| self.drop_lease(key));
    }

    fn expired<'a>(
        &self,
        leases: impl Iterator<Item = (&'a LeaseKey, &'a TokenLease)>,
    ) -> Vec<LeaseKey> {
        let expired = leases.filter(|(_, lease)| lease.until_ms <= self.now_ms());
        expired.map(|(key, _)| key.clone()).collect()
    }

    fn leases_of(&self, class: &Name) -> impl Iterator<Item = (&LeaseKey, &TokenLease)> {
        let key = |node| LeaseKey { class: class.clone(), node: NodeId(node) };
        self.leases.range(key(0)..=key(u64::MAX))
    }

    /// Removes a lease and counts its tokens as spent.
    pub(super) fn drop_lease(&mut self, key: &LeaseKey) {
        if let Some(mut lease) = self.leases.remove(key) {
            self.spend(key, &mut lease, u64::MAX);
            self.dirty.extend([LimitRecord::Levels, LimitRecord::Lease(key.clone())]);
        }
    }
}

/// Returns whether the tokens are available now. Marking and delaying admit requests without
/// tokens, which must not be leased.
fn is_available_now(sources: &TokenSources) -> bool {
    sources.marks.is_empty() && sources.hold_ms == 0
}
