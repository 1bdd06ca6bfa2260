//! The rule by which the clients of the admin API share a pool: connections, request slots,
//! streams, the audit spool or the table of tokens.
//!
//! Tenants and unauthenticated clients may use half of a pool, and all clients other than global
//! admins three quarters. Within that, a client may hold only a fraction of what is still free
//! (the dynamic thresholds of Choudhury and Hahne). A client therefore gets less the busier the
//! pool is, and several greedy clients still leave capacity for one that holds nothing.
//!
//! Invariant: a quarter of every pool is available only to global admins.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::AccessRole;
use crate::{Cidr, Name};

/// The client to which a unit of a pool is charged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    rank: Rank,
    tenant: Option<Name>,
    name: Name,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// A tenant's token, or an unauthenticated client.
    Outside,
    /// A token for all tenants, other than an admin's.
    Staff,
    Admin,
}

impl Holder {
    #[must_use]
    pub fn token(name: &str, role: AccessRole, tenant: Option<&str>) -> Self {
        let rank = match tenant {
            Some(_) => Rank::Outside,
            None if role == AccessRole::Admin => Rank::Admin,
            None => Rank::Staff,
        };
        Self { rank, tenant: tenant.map(Into::into), name: name.into() }
    }

    /// Returns the holder for an unauthenticated client. IPv6 addresses are grouped by /64.
    #[must_use]
    pub fn unauthenticated(address: Option<IpAddr>) -> Self {
        let network =
            address.map(|address| Cidr::around(address.to_canonical(), 64).network().to_string());
        Self { rank: Rank::Outside, tenant: None, name: network.unwrap_or_default().into() }
    }
}

/// The limit that keeps a client from getting another unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaLimit {
    /// The token or address holds its share.
    Holder,
    /// The tokens of the tenant together hold their share.
    Tenant,
    /// The part of the pool that is open to this client is used up.
    Pool,
}

/// The units of one pool that are in use, by holder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    ranks: [usize; 3],
    tenants: BTreeMap<Name, usize>,
    holders: BTreeMap<Holder, usize>,
}

impl Usage {
    /// Checks whether `holder` may take another unit of a pool of this capacity.
    ///
    /// # Errors
    /// Returns the limit that has been reached.
    pub fn check(&self, holder: &Holder, capacity: usize) -> Result<(), QuotaLimit> {
        let ceilings = [capacity / 2, capacity - capacity.div_ceil(4), capacity];
        let used = self.ranks.iter().scan(0, |sum, units| {
            *sum += units;
            Some(*sum)
        });
        let free = ceilings.into_iter().zip(used).map(|(all, used)| all.saturating_sub(used));
        let free = free.skip(holder.rank as usize).min().unwrap_or(0);
        let of_tenant = holder.tenant.as_ref().and_then(|tenant| self.tenants.get(tenant));
        // On an idle pool, a token gets a fifth of its part, a tenant a third and an admin half.
        let weight = if holder.rank == Rank::Admin { 1 } else { 4 };
        if free == 0 {
            Err(QuotaLimit::Pool)
        } else if self.held_by(holder) * weight >= free {
            Err(QuotaLimit::Holder)
        } else if of_tenant.is_some_and(|units| units * 2 >= free) {
            Err(QuotaLimit::Tenant)
        } else {
            Ok(())
        }
    }

    /// Returns the number of units that `holder` has.
    #[must_use]
    pub fn held_by(&self, holder: &Holder) -> usize {
        self.holders.get(holder).copied().unwrap_or(0)
    }

    /// Charges a unit to `holder`.
    pub fn add(&mut self, holder: &Holder) {
        self.ranks[holder.rank as usize] += 1;
        *self.holders.entry(holder.clone()).or_default() += 1;
        if let Some(tenant) = &holder.tenant {
            *self.tenants.entry(tenant.clone()).or_default() += 1;
        }
    }

    /// Returns a unit that was charged to `holder`.
    pub fn remove(&mut self, holder: &Holder) {
        debug_assert!(self.held_by(holder) > 0, "{holder:?} holds nothing");
        let rank = &mut self.ranks[holder.rank as usize];
        *rank = rank.saturating_sub(1);
        decrement(&mut self.holders, holder);
        if let Some(tenant) = &holder.tenant {
            decrement(&mut self.tenants, tenant);
        }
    }
}

fn decrement<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        Some(_) | None => drop(counts.remove(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::AccessRole::{Admin, Viewer};
    use super::*;

    /// Takes as many of 256 units as the holder can get.
    fn take_all(usage: &mut Usage, holder: &Holder) -> (usize, QuotaLimit) {
        loop {
            match usage.check(holder, 256) {
                Ok(()) => usage.add(holder),
                Err(limit) => return (usage.held_by(holder), limit),
            }
        }
    }

    #[test]
    fn one_client_gets_a_fraction_of_an_idle_pool() {
        for (holder, units) in [
            (Holder::unauthenticated(None), 26),
            (Holder::token("a", Admin, Some("acme")), 26),
            (Holder::token("a", Viewer, None), 39),
            (Holder::token("a", Admin, None), 128),
        ] {
            let mut usage = Usage::default();
            assert_eq!(take_all(&mut usage, &holder), (units, QuotaLimit::Holder));
            (0..units).for_each(|_| usage.remove(&holder));
            assert_eq!(usage, Usage::default());
        }
    }

    #[test]
    fn more_tokens_do_not_increase_the_share_of_a_tenant() {
        let mut usage = Usage::default();
        let token = |n: u32| Holder::token(&n.to_string(), Admin, Some("acme"));
        assert_eq!((0..64).map(|n| take_all(&mut usage, &token(n)).0).sum::<usize>(), 43);
        assert_eq!(usage.check(&token(64), 256), Err(QuotaLimit::Tenant));
        assert_eq!(take_all(&mut usage, &Holder::token("0", Admin, Some("other"))).0, 17);
    }

    #[test]
    fn no_number_of_clients_can_take_the_reserve_of_a_higher_rank() {
        let mut usage = Usage::default();
        let mut flood = |is_tenant: bool| -> usize {
            let names = (0..500).map(|n| n.to_string());
            let holders =
                names.map(|name| Holder::token(&name, Viewer, is_tenant.then_some(&*name)));
            holders.map(|holder| take_all(&mut usage, &holder).0).sum()
        };
        assert_eq!([flood(true), flood(false)], [128, 64]);
        assert_eq!(usage.check(&Holder::token("new", Viewer, None), 256), Err(QuotaLimit::Pool));
        assert_eq!(take_all(&mut usage, &Holder::token("root", Admin, None)).0, 32);
    }
}
