//! `[protection]`: what this node does by itself against noisy neighbours and overload.

use std::time::Duration;

use holdline_guard::{MeterRate, OverloadOptions, SourceLimitOptions};
use holdline_model::Cidr;
use serde::Deserialize;
use toml::Spanned;

use super::error::ConfigFault;
use super::locate::ConfigChecker;

/// What this node does by itself against noisy neighbours and overload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtectionConfig {
    /// Limits per source address; `None`: off.
    pub shield: Option<SourceLimitOptions>,
    /// How long a source is banned that goes on beyond its limits.
    pub ban_for: Duration,
    /// Sources that are neither limited nor banned, besides those of the trunks ([`crate::SharedConfig::sources`]).
    pub allow: Vec<Cidr>,
    /// Emergency calls that no limit holds up: of each source, and of all.
    pub emergencies: (MeterRate, MeterRate),
    /// Overload control; `None`: off.
    pub overload: Option<OverloadOptions>,
    /// What Retry-After says at least when a new call is refused because of overload; up to twice that.
    pub retry_after_s: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawProtection {
    #[serde(rename = "source_limit")]
    shield: Option<bool>,
    packets_per_second: Option<Spanned<u64>>,
    packets_burst: Option<Spanned<u64>>,
    transactions_per_second: Option<Spanned<u64>>,
    transactions_burst: Option<Spanned<u64>>,
    auth_failures_per_minute: Option<Spanned<u64>>,
    auth_failures_burst: Option<Spanned<u64>>,
    exempt_packets_per_second: Option<Spanned<u64>>,
    emergency_cps_per_source: Option<Spanned<u64>>,
    emergency_cps_total: Option<Spanned<u64>>,
    max_sources: Option<Spanned<u64>>,
    ban_after: Option<Spanned<u64>>,
    ban_duration_ms: Option<Spanned<u64>>,
    allow: Option<Vec<Spanned<String>>>,
    overload: Option<bool>,
    overload_queue_ms: Option<Spanned<u64>>,
    overload_lag_ms: Option<Spanned<u64>>,
    overload_commit_ms: Option<Spanned<u64>>,
    overload_retry_after_ms: Option<Spanned<u64>>,
}

impl RawProtection {
    pub(super) fn build(self, check: &mut ConfigChecker<'_>) -> ProtectionConfig {
        let shield = self.shield_options(check);
        let ban_duration_ms = number(check, "ban_duration_ms", self.ban_duration_ms.as_ref(), BAN_MS, 1_000..MAX_BAN_MS + 1);
        let overload = self.overload_options(check);
        let retry = self.overload_retry_after_ms.as_ref();
        let retry_ms = number(check, "overload_retry_after_ms", retry, RETRY_MS, 1_000..600_001);
        let given = self.emergency_cps_per_source.as_ref();
        let each = number(check, "emergency_cps_per_source", given, 10, RATE);
        let given = self.emergency_cps_total.as_ref();
        let all = number(check, "emergency_cps_total", given, each * 10, RATE);
        contradiction(check, given, all, each, "emergency_cps_per_source");
        ProtectionConfig {
            emergencies: (rate(each, each * 3), rate(all, all * 3)),
            shield: self.shield.unwrap_or(true).then_some(shield),
            ban_for: Duration::from_millis(ban_duration_ms),
            allow: self.allowed(check),
            overload: self.overload.unwrap_or(true).then_some(overload),
            retry_after_s: u32::try_from(retry_ms / 1000).unwrap_or(u32::MAX),
        }
    }

    fn shield_options(&self, check: &mut ConfigChecker<'_>) -> SourceLimitOptions {
        let packets =
            number(check, "packets_per_second", self.packets_per_second.as_ref(), 2_000, RATE);
        let packets_burst =
            number(check, "packets_burst", self.packets_burst.as_ref(), packets * 2, RATE);
        let given = self.transactions_per_second.as_ref();
        let transactions = number(check, "transactions_per_second", given, 200, RATE);
        let given = self.transactions_burst.as_ref();
        let transactions_burst = number(check, "transactions_burst", given, transactions * 3, RATE);
        let given = self.auth_failures_per_minute.as_ref();
        let failures = number(check, "auth_failures_per_minute", given, 60, RATE);
        let given = self.auth_failures_burst.as_ref();
        let failures_burst = number(check, "auth_failures_burst", given, 20, RATE);
        let given = self.exempt_packets_per_second.as_ref();
        let exempt = number(check, "exempt_packets_per_second", given, packets * 10, 1..MAX_EXEMPT);
        contradiction(check, given, exempt, packets, "packets_per_second");
        contradiction(
            check,
            self.packets_per_second.as_ref(),
            packets,
            transactions,
            "transactions_per_second",
        );
        let given = self.ban_after.as_ref();
        let ban_after = number(check, "ban_after", given, 500, 0..RATE.end);
        let sources =
            number(check, "max_sources", self.max_sources.as_ref(), 65_536, 64..1_048_577);
        SourceLimitOptions {
            packets: Some(rate(packets, packets_burst)),
            transactions: Some(rate(transactions, transactions_burst)),
            auth_failures: Some(MeterRate::per_minute(small(failures), small(failures_burst))),
            exempt: Some(rate(exempt, exempt * 2)),
            untracked: Some(rate(packets, packets_burst)),
            ban_after: (ban_after > 0).then(|| small(ban_after)),
            sources: usize::try_from(sources).unwrap_or(usize::MAX),
            ..SourceLimitOptions::default()
        }
    }

    fn overload_options(&self, check: &mut ConfigChecker<'_>) -> OverloadOptions {
        let mut options = OverloadOptions::default();
        let mut target = |key, raw: &Option<Spanned<u64>>, default_ns: &mut u64| {
            let default_ms = *default_ns / 1_000_000;
            *default_ns = number(check, key, raw.as_ref(), default_ms, 1..60_001) * 1_000_000;
        };
        target("overload_queue_ms", &self.overload_queue_ms, &mut options.queue_target_ns);
        target("overload_lag_ms", &self.overload_lag_ms, &mut options.lag_target_ns);
        target("overload_commit_ms", &self.overload_commit_ms, &mut options.commit_target_ns);
        options
    }

    fn allowed(&self, check: &mut ConfigChecker<'_>) -> Vec<Cidr> {
        let mut allow: Vec<Cidr> = Vec::new();
        for text in self.allow.iter().flatten() {
            match text.get_ref().parse() {
                Ok(block) => allow.push(block),
                Err(error) => {
                    check.fault("protection.allow", text.span(), ConfigFault::NotASource(error));
                }
            }
        }
        allow
    }
}

/// What is allowed in special cases may not be less than what is allowed in general.
fn contradiction(
    check: &mut ConfigChecker<'_>,
    given: Option<&Spanned<u64>>,
    more: u64,
    less: u64,
    other: &'static str,
) {
    if more < less
        && let Some(given) = given
    {
        let fault = ConfigFault::Below { found: more, other, least: less };
        check.fault("protection", given.span(), fault);
    }
}

fn number(
    check: &mut ConfigChecker<'_>,
    key: &str,
    raw: Option<&Spanned<u64>>,
    default: u64,
    range: std::ops::Range<u64>,
) -> u64 {
    // Defaults are multiples of what is given: what is out of range is not computed with.
    let most = range.end;
    raw.map_or(default, |raw| check.range(&format!("protection.{key}"), raw, range).min(most))
}

fn rate(per_second: u64, burst: u64) -> MeterRate {
    MeterRate::new(small(per_second), small(burst))
}

fn small(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

const RATE: std::ops::Range<u64> = 1..10_000_001;
const MAX_EXEMPT: u64 = 100_000_001;
const BAN_MS: u64 = 600_000;

/// 30 days.
const MAX_BAN_MS: u64 = 30 * 86_400_000;
const RETRY_MS: u64 = 2_000;
