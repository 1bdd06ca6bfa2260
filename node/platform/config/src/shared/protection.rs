//! `[protection]`: per-source rate limits, automatic bans and overload control.

use std::time::Duration;

use holdline_guard::{MeterRate, OverloadOptions, SourceLimitOptions};
use holdline_model::Cidr;
use holdline_model::limit::LoginLimit;

use crate::reader::{Table, keys, ty};

/// Small enough that the derived values, up to 30 times a configured rate, fit in a `u32`.
const MAX_RATE: u64 = 10_000_000;
const NS_PER_MS: u64 = 1_000_000;

/// The number of failed authentications that a source may have at once.
const AUTH_FAILURES_BURST: u32 = 20;

/// The `[protection]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectionConfig {
    /// The per-source rate limits. `None` disables them.
    pub source_limit: Option<SourceLimitOptions>,
    /// The cluster-wide limit on wrong passwords for each user and trunk.
    pub logins: LoginLimit,
    /// The duration of an automatic ban.
    pub ban_for: Duration,
    /// Sources that are never limited or banned. [`crate::SharedConfig::sources`] adds the trunks.
    pub allow: Vec<Cidr>,
    /// The rates of emergency calls that bypass all limits.
    pub emergencies: EmergencyRates,
    /// `None` disables overload control.
    pub overload: Option<OverloadOptions>,
}

/// The rates that limit a tenant's emergency calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmergencyRates {
    pub per_source: MeterRate,
    /// For all of its sources together.
    pub per_tenant: MeterRate,
}

pub(super) fn read(table: &Table<'_>) -> Option<ProtectionConfig> {
    let source_limit = read_source_limit(table);
    let mut targets = OverloadOptions::default();
    let mut logins = LoginLimit::default();
    keys! { table:
        /// The sustained rate of wrong passwords for one user or trunk, from all addresses and on all
        /// nodes together. Above it, only registered devices and known addresses can authenticate. 0
        /// disables the limit.
        account_auth_failures_per_hour: ty::int(0..=MAX_RATE) => logins.per_hour;
        /// The number of wrong passwords that one user or trunk may have in a burst.
        account_auth_failures_burst: ty::int(1..=MAX_RATE) => logins.burst;
        /// The duration of an automatic ban.
        ban_duration_ms: ty::millis(1_000..=30 * ty::DAY_MS), or(Duration::from_secs(600));
        /// Sources that are exempt from per-source limits and bans. Trunks and edge proxies always are.
        allow: ty::list(ty::cidr()), or_default();
        /// The rate of emergency calls from one source that bypass bans, overload control and
        /// limits. It applies to trunks, and to users calling from a registered address.
        emergency_cps_per_source: ty::int::<u32>(1..=MAX_RATE), or(10);
        /// The same rate for all sources of one tenant together.
        emergency_cps_per_tenant: ty::int(1..=MAX_RATE), defaults_to("10 × `emergency_cps_per_source`");
        /// Enables overload control: a saturated node rejects new calls with 503 to protect active
        /// calls.
        overload: ty::boolean(), or(true);
        /// The node is overloaded if commits keep taking this much longer than their best time.
        overload_commit_ms: ty::int::<u64>(1..=60_000), or(targets.commit_target_ns / NS_PER_MS);
    }
    let per_source = emergency_cps_per_source;
    let total = emergency_cps_per_tenant.unwrap_or(per_source * 10);
    table.ordered("emergency_cps_per_source", per_source, "emergency_cps_per_tenant", total);
    targets.commit_target_ns = overload_commit_ms * NS_PER_MS;
    Some(ProtectionConfig {
        logins,
        source_limit,
        ban_for: ban_duration_ms,
        allow,
        emergencies: EmergencyRates {
            per_source: MeterRate::new(per_source, per_source * 3),
            per_tenant: MeterRate::new(total, total * 3),
        },
        overload: overload.then_some(targets),
    })
}

/// Returns `None` if the per-source rate limiter is disabled.
fn read_source_limit(table: &Table<'_>) -> Option<SourceLimitOptions> {
    let options = SourceLimitOptions::default();
    let rate = || ty::int::<u32>(1..=MAX_RATE);
    keys! { table:
        /// Enables the per-source rate limiter, which applies the limits below to each source IP
        /// address.
        source_limit: ty::boolean(), or(true);
        /// The sustained packet rate per source. A burst may be twice as large. The messages of
        /// active calls and emergency calls have a limit of their own, which is ten times as high.
        packets_per_second: rate(), or(2_000);
        /// The sustained rate of requests other than ACK per source. A burst may be three times as
        /// large. The requests of active calls pass even if it is exceeded.
        transactions_per_second: rate(), or(200);
        /// The sustained rate of failed authentications per source, after a burst of 20.
        auth_failures_per_minute: rate(), or(60);
        /// The number of rejections within 10 seconds after which a source is banned. 0 disables
        /// automatic bans.
        ban_after: ty::int(0..=MAX_RATE), or(options.ban_after.unwrap_or(0));
    }
    let packets = packets_per_second;
    let transactions = transactions_per_second;
    let exempt = packets * 10;
    if table.has("packets_per_second") {
        table.ordered("transactions_per_second", transactions, "packets_per_second", packets);
    }
    let packets = Some(MeterRate::new(packets, packets * 2));
    source_limit.then(|| SourceLimitOptions {
        packets,
        transactions: Some(MeterRate::new(transactions, transactions * 3)),
        auth_failures: Some(MeterRate::per_minute(auth_failures_per_minute, AUTH_FAILURES_BURST)),
        exempt: Some(MeterRate::new(exempt, exempt * 2)),
        untracked: packets,
        ban_after: (ban_after > 0).then_some(ban_after),
        ..options
    })
}
