//! `[limits]`, `[emergency]` and `[retention]`: the sections that the replicated state machine enforces.

use holdline_model::limit::LimitConfig;
use holdline_model::limits::{DEFAULT_CDR_KEEP_MS, MIN_CDR_KEEP_MS};
use serde::Deserialize;
use toml::Spanned;

use super::error::ConfigFault;
use super::locate::ConfigChecker;

/// Limits and retention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quotas {
    /// With the emergency numbers.
    pub limits: LimitConfig,
    /// How long call detail records are kept; 0: for ever.
    pub cdr_keep_ms: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawEmergency {
    numbers: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRetention {
    cdrs: Option<Spanned<String>>,
}

impl Quotas {
    pub(super) fn build(
        check: &mut ConfigChecker<'_>,
        limits: Option<Spanned<LimitConfig>>,
        emergency: RawEmergency,
        retention: RawRetention,
    ) -> Self {
        let span = limits.as_ref().map(Spanned::span).unwrap_or_default();
        let mut limits = limits.map(Spanned::into_inner).unwrap_or_default();
        if !limits.emergency.is_empty() {
            let at = check.find("emergency", span.clone());
            check.fault("limits.emergency", at, ConfigFault::Elsewhere("numbers in [emergency]"));
        }
        limits.emergency = emergency.numbers;
        if !check.was_mended("limits")
            && let Err(fault) = holdline_limit::check(&limits)
        {
            // A fault of limits names its class first.
            let class = fault.to_string().split('"').nth(1).unwrap_or_default().to_owned();
            let at = check.find(&format!("name = \"{class}\""), span);
            check.fault("limits", at, ConfigFault::Limits(Box::new(fault)));
        }
        let cdr_keep_ms = retention.cdrs.map_or(DEFAULT_CDR_KEEP_MS, |raw| {
            read_time(raw.get_ref()).unwrap_or_else(|| {
                check.fault(
                    "retention.cdrs",
                    raw.span(),
                    ConfigFault::NotARetention(raw.into_inner()),
                );
                0
            })
        });
        Self { limits, cdr_keep_ms }
    }
}

pub(super) fn read_time(text: &str) -> Option<u64> {
    let of_unit =
        |(unit, ms): &(&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(*ms);
    let time = UNITS.iter().find_map(of_unit).filter(|ms| *ms >= MIN_CDR_KEEP_MS);
    time.or_else(|| (text == FOREVER).then_some(0))
}

pub(super) fn write_time(time_ms: u64) -> String {
    let unit = UNITS.iter().find(|(_, ms)| time_ms > 0 && time_ms.is_multiple_of(*ms));
    unit.map_or_else(|| FOREVER.to_owned(), |(unit, ms)| format!("{}{unit}", time_ms / ms))
}

const FOREVER: &str = "forever";
const UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
