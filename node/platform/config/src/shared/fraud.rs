//! `[[fraud_rule]]`, and the keys `cps` and `channels` that tenants and trunks share.

use std::time::Duration;

use holdline_model::limit::{ApiRate, Capacity, CustomerLimits, FraudRule, LoginLimit};
use holdline_model::limits::MAX_LIMIT_MATCHES;
use holdline_model::{Millis, Name};

use super::application::CallApiConfig;
use super::tenant::TenantConfig;
use super::trunk::TrunkConfig;
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

const MAX_CPS: u64 = 1_000_000;

pub(super) fn read(table: &Table<'_>) -> Option<FraudRule> {
    let count = || ty::int::<u32>(0..=u32::MAX.into());
    keys! { table:
        /// The rule's name, as it appears in alarms and suspensions.
        name: ty::name(), required();
        /// Whose calls count together. `user` counts each user separately, and ignores calls from
        /// trunks.
        per: ty::choice([("tenant", false), ("user", true)]), or(false);
        /// The tenants that the rule applies to. Each is counted separately.
        tenants: ty::list(ty::name()).length(1..=MAX_LIMIT_MATCHES), defaults_to("all");
        /// Count calls to numbers that start with one of these prefixes, after the inbound rules.
        /// `+882` also matches numbers that are dialed as `00882…` or `882…`.
        /// Without `prefixes` and `min_rate`, all calls count.
        prefixes: ty::list(ty::text("string", parse_prefix)).length(1..=MAX_LIMIT_MATCHES), or_default();
        /// Also count calls whose first minute costs at least this much. The tenant's sell rate
        /// applies, or without one the rate of the first carrier.
        min_rate: ty::money();
        /// The period over which attempts and spend are counted.
        window_s: ty::seconds(10..=31 * 86_400), or(Duration::from_secs(3_600));
        /// The highest allowed number of call attempts within the window, answered or not.
        max_attempts: count();
        /// The highest allowed number of concurrent calls.
        max_concurrent: count();
        /// The highest allowed spend within the window. Active calls count as they run.
        max_spend: ty::money();
        /// What happens when a threshold is exceeded. `alarm` raises `fraud_suspected` and lets the
        /// calls pass. `suspend` also suspends the user or tenant until an operator resumes it.
        action: ty::choice([("alarm", false), ("suspend", true)]), or(false);
        /// Whether the suspension also ends the active calls of the user or tenant.
        hang_up: ty::boolean(), or(false);
    }
    table.unique("name", name.as_ref());
    if !["max_attempts", "max_concurrent", "max_spend"].iter().any(|key| table.has(key)) {
        let fix = "set max_attempts, max_concurrent or max_spend";
        table.error("", invalid("the fraud rule has no threshold", fix));
    }
    if hang_up && !action {
        let fix = r#"set action = "suspend", or remove hang_up"#;
        table.error("hang_up", invalid("a rule that only raises an alarm ends no calls", fix));
    }
    Some(FraudRule {
        name: name?,
        tenants: tenants.unwrap_or_default(),
        is_per_user: per,
        prefixes,
        min_rate,
        window_ms: Millis::from(window_s).0,
        max_attempts,
        max_concurrent,
        max_spend,
        suspends: action,
        hangs_up: hang_up,
    })
}

pub(super) fn read_of_tenant(table: &Table<'_>) -> Capacity {
    keys! { table:
        /// The maximum number of new calls per second that are charged to the tenant, across the
        /// cluster. The same number may arrive at once.
        cps: ty::int(1..=MAX_CPS), defaults_to("no limit");
        /// The maximum number of concurrent calls that are charged to the tenant, across the cluster.
        channels: ty::int(0..=u32::MAX.into()), defaults_to("no limit");
    }
    Capacity { cps, channels }
}

pub(super) fn read_of_trunk(table: &Table<'_>) -> Capacity {
    keys! { table:
        /// The maximum number of new calls per second from and to the trunk together, across the
        /// cluster. The same number may arrive at once. A call skips a trunk that is at its limit.
        cps: ty::int(1..=MAX_CPS), defaults_to("no limit");
        /// The maximum number of concurrent calls from and to the trunk together, across the cluster.
        /// A call skips a trunk that is full.
        channels: ty::int(0..=u32::MAX.into()), defaults_to("no limit");
    }
    Capacity { cps, channels }
}

/// Collects what apply enforces for single tenants, users and trunks.
pub(super) fn limits(
    tenants: &[TenantConfig],
    trunks: &[TrunkConfig],
    fraud: Vec<FraudRule>,
    logins: LoginLimit,
    api: &CallApiConfig,
    calendar: holdline_model::Calendar,
) -> CustomerLimits {
    let api_rate = ApiRate { per_second: api.requests_per_second.get(), burst: api.burst.get() };
    let api_rates = tenants.iter().filter_map(|tenant| {
        let own = ApiRate {
            per_second: tenant.api_requests_per_second.unwrap_or(api_rate.per_second),
            burst: tenant.api_burst.unwrap_or(api_rate.burst),
        };
        (own != api_rate).then(|| (tenant.name.as_str().into(), own))
    });
    let limited = |name: &str, capacity: Capacity| {
        (capacity != Capacity::default()).then(|| (name.into(), capacity))
    };
    CustomerLimits {
        calendar,
        tenants: tenants
            .iter()
            .filter_map(|tenant| limited(&tenant.name, tenant.capacity))
            .collect(),
        trunks: trunks.iter().filter_map(|trunk| limited(&trunk.name, trunk.capacity)).collect(),
        fraud,
        logins,
        api_rate,
        api_rates: api_rates.collect(),
    }
}

/// Rejects separators and wildcards, with which a prefix would silently match nothing.
fn parse_prefix(text: &str) -> Result<Name, InvalidValue> {
    let digits = text.trim_prefix(['+', '*']);
    let is_valid =
        (1..=32).contains(&text.len()) && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then(|| text.into()).ok_or_else(|| is_not(text, "a prefix", "use the form +882"))
}
