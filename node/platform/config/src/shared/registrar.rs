//! `[registrar]`: limits and expiry times for registrations.

use holdline_model::limits::{MAX_BINDINGS_PER_AOR, MAX_SUBSCRIPTIONS, MAX_TARGETS};
use holdline_registrar::{NatKeepalive, RegistrarOptions};

use super::trunk_auth::algorithm_list;
use crate::reader::{Table, keys, ty};

/// A device that has disappeared should not be called for more than a day.
const MAX_EXPIRES_S: u64 = 86_400;

pub(super) fn read(table: &Table<'_>) -> Option<RegistrarOptions> {
    let mut options = RegistrarOptions::default();
    let phones = [
        ("behind_nat", NatKeepalive::BehindNat),
        ("all", NatKeepalive::All),
        ("off", NatKeepalive::Off),
    ];
    keys! { table:
        /// A REGISTER with a shorter expiry is rejected with 423.
        min_expires_s: ty::seconds(1..=MAX_EXPIRES_S) => options.min_expires;
        /// A longer expiry is reduced to this value, also that of a busy lamp's subscription.
        max_expires_s: ty::seconds(1..=MAX_EXPIRES_S) => options.max_expires;
        /// The maximum number of registered contacts per user.
        max_bindings_per_user: ty::int(1..=MAX_BINDINGS_PER_AOR as u64) => options.bounds.per_aor;
        /// What to do when a user exceeds `max_bindings_per_user`: replace the oldest contact, or
        /// reject the REGISTER.
        when_full: ty::choice([("replace_oldest", true), ("reject", false)]) => options.bounds.replace_oldest;
        /// The maximum number of subscriptions that the devices of one user hold. Each busy lamp
        /// takes one.
        max_subscriptions_per_user: ty::int(0..=u64::from(MAX_SUBSCRIPTIONS)) => options.subscriptions.per_user;
        /// The maximum number of subscriptions that the users and trunks of one tenant hold.
        max_subscriptions_per_tenant: ty::int(0..=u64::from(MAX_SUBSCRIPTIONS)) => options.subscriptions.per_tenant;
        /// The maximum number of a user's contacts that ring in parallel. The others are tried
        /// afterwards.
        max_branches: ty::int(1..=MAX_TARGETS as u64) => options.max_branches;
        /// The digest algorithms that are offered, in this order, and accepted. Many phones cannot
        /// register if SHA-256 is offered at all.
        algorithms: algorithm_list(), defaults_to("MD5 is offered first or alone; both are accepted");
        /// The proxies between devices and the cluster, which may list each other in Path headers.
        /// They are exempt from per-source limits and bans.
        edge_proxies: ty::list(ty::cidr()) => options.edge_proxies;
        /// Which phones get an OPTIONS request that keeps their NAT mapping open. `behind_nat`
        /// means those whose Contact does not name the address that they registered from.
        nat_keepalive: ty::choice(phones) => options.keepalive.phones;
        /// The interval between those requests on UDP. On a connection it is six times as long.
        nat_keepalive_interval_s: ty::seconds(1..=120) => options.keepalive.interval;
    }
    options.algorithms.0 = algorithms.unwrap_or_default();
    table.ordered("min_expires_s", options.min_expires, "max_expires_s", options.max_expires);
    Some(options)
}
