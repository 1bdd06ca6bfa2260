//! The keys by which a `[[route]]` or a `[[barring]]` is for some calls only.

use holdline_call::USERS;
use holdline_model::Name;
use holdline_routing::{Conditions, NumberSet, RuleError, Schedule};
use toml::Spanned;

use super::TrunkConfig;
use super::error::{ConfigFault, nearest};
use super::locate::ConfigChecker;
use super::rules::{checked, dialable, each};

/// A list of texts that may be left out.
pub(super) type RawList = Option<Spanned<Vec<Spanned<String>>>>;

#[derive(Debug)]
pub(super) struct RawConditions {
    pub(super) tenants: RawList,
    pub(super) from_trunks: RawList,
    pub(super) pops: RawList,
    pub(super) callers: RawList,
    pub(super) times: RawList,
    pub(super) time_zone: Option<Spanned<String>>,
}

impl RawConditions {
    pub(super) fn build(
        self,
        check: &mut ConfigChecker<'_>,
        section: &str,
        trunks: &[TrunkConfig],
    ) -> Conditions {
        let key = |key: &str| format!("{section}.{key}");
        let known = || trunks.iter().map(|trunk| trunk.name.as_str()).chain([USERS]);
        for name in self.from_trunks.iter().flat_map(Spanned::get_ref) {
            if !known().any(|known| known == name.get_ref()) {
                let (found, nearest) = (name.get_ref().clone(), nearest(name.get_ref(), known()));
                check.fault(
                    key("from_trunks"),
                    name.span(),
                    ConfigFault::UnknownTrunk { found, nearest },
                );
            }
        }
        let windows =
            self.times.map(|raw| each(check, &key("times"), raw.into_inner(), |text| text.parse()));
        let times = match self.time_zone {
            None => windows.and_then(|windows| Schedule::new(windows, "UTC")),
            Some(zone) => checked(check, &key("time_zone"), zone, |zone| {
                let windows =
                    windows.ok_or(RuleError::Keys("write `times`, or leave time_zone out"))?;
                Schedule::new(windows, &zone).ok_or_else(|| {
                    let nearest = nearest(&zone, Schedule::zones().iter().map(String::as_str));
                    RuleError::TimeZone(zone, nearest)
                })
            }),
        };
        Conditions {
            tenants: names(check, &key("tenants"), self.tenants),
            trunks: names(check, &key("from_trunks"), self.from_trunks),
            pops: names(check, &key("pops"), self.pops),
            callers: number_set(check, &key("callers"), self.callers),
            times,
        }
    }
}

pub(super) fn number_set(
    check: &mut ConfigChecker<'_>,
    key: &str,
    raw: RawList,
) -> Option<NumberSet> {
    numbers(check, key, raw).map(NumberSet::from_iter)
}

pub(super) fn numbers(
    check: &mut ConfigChecker<'_>,
    key: &str,
    raw: RawList,
) -> Option<Vec<String>> {
    Some(
        raw?.into_inner()
            .into_iter()
            .filter_map(|raw| checked(check, key, raw, dialable))
            .collect(),
    )
}

fn names(check: &mut ConfigChecker<'_>, key: &str, raw: RawList) -> Vec<Name> {
    // Whoever takes the last one off a list does not mean everybody.
    let filled = |names: Vec<_>| match names.is_empty() {
        true => Err(RuleError::invalid(
            "[]",
            "a condition",
            "name one at least; without the key it is for all",
        )),
        false => Ok(names),
    };
    let names = raw.and_then(|raw| checked(check, key, raw, filled)).unwrap_or_default();
    names.iter().for_each(|name| check.name(key, name));
    names.into_iter().map(|name| name.into_inner().into()).collect()
}
