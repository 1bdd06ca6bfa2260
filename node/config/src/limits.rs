//! `[limits]`, `[emergency]` and `[retention]`: what apply acts by. They have commands of their own besides, so they
//! are written here as well as read.

use holdline_model::limit::LimitConfig;
use holdline_model::limits::{DEFAULT_CDR_KEEP_MS, MIN_CDR_KEEP_MS};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use toml::{Spanned, Table, Value};
use toml_edit::DocumentMut;

use super::EditError;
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

impl Default for Quotas {
    fn default() -> Self {
        Self { limits: LimitConfig::default(), cdr_keep_ms: DEFAULT_CDR_KEEP_MS }
    }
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

    /// The text with those of the sections that it lacks, unless they hold defaults; and which these are.
    pub(super) fn complete(&self, text: &str) -> Result<(String, Vec<&'static str>), EditError> {
        let document: DocumentMut = text.parse()?;
        let (mut text, mut added) = (text.to_owned(), Vec::new());
        for (name, section) in self.sections()? {
            if !section.is_empty() && !document.contains_key(name) {
                let section = Table::from_iter([(name.to_owned(), section.into())]);
                text = format!("{text}\n{}", toml::to_string(&section)?);
                added.push(name);
            }
        }
        Ok((text, added))
    }

    /// The text, which says `before`, saying this. Sections that do not change stay as they were written.
    pub(super) fn write(&self, text: &str, before: &Self) -> Result<String, EditError> {
        let mut document: DocumentMut = text.parse()?;
        for (new, old) in self.sections()?.into_iter().zip(before.sections()?) {
            if new != old {
                document.remove(new.0);
            }
        }
        Ok(self.complete(&document.to_string())?.0)
    }

    fn sections(&self) -> Result<[(&'static str, Table); 3], toml::ser::Error> {
        let LimitConfig { status, emergency, cost, lease_ms, class, each, cap } =
            self.limits.clone();
        let mut limits = terse(&LimitConfig { status, cost, lease_ms, ..LimitConfig::default() })?;
        for (key, all) in [
            ("class", class.iter().map(terse).collect::<Result<Vec<_>, _>>()?),
            ("each", each.iter().map(terse).collect::<Result<_, _>>()?),
            ("cap", cap.iter().map(terse).collect::<Result<_, _>>()?),
        ] {
            limits.extend((!all.is_empty()).then(|| (key.to_owned(), all.into())));
        }
        let numbers = (!emergency.is_empty()).then(|| ("numbers".to_owned(), emergency.into()));
        let cdrs = Some(self.cdr_keep_ms).filter(|ms| *ms != DEFAULT_CDR_KEEP_MS);
        let cdrs = cdrs.map(|ms| ("cdrs".to_owned(), write_time(ms).into()));
        Ok([
            ("limits", limits),
            ("emergency", Table::from_iter(numbers)),
            ("retention", Table::from_iter(cdrs)),
        ])
    }
}

/// Its keys, without those that say nothing.
fn terse<T: Serialize + DeserializeOwned + PartialEq>(
    thing: &T,
) -> Result<Table, toml::ser::Error> {
    let mut table = Table::try_from(thing)?;
    if let Some(Value::Table(matches)) = table.get_mut("match") {
        matches.retain(|_, list| !list.as_array().is_some_and(Vec::is_empty));
    }
    for key in table.clone().keys() {
        let mut without = table.clone();
        without.remove(key);
        if without.clone().try_into::<T>().is_ok_and(|read| read == *thing) {
            table = without;
        }
    }
    Ok(table)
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
