//! `[[route]]`: which trunks, or which trunk group, serve the numbers that begin with a prefix.

use std::collections::BTreeSet;

use holdline_model::{Name, limits};
use holdline_routing::{Route, RuleError, RuleStage, TrunkGroup};
use serde::Deserialize;
use toml::Spanned;

use super::TrunkConfig;
use super::conditions::{RawConditions, RawList};
use super::error::{ConfigFault, nearest};
use super::locate::ConfigChecker;
use super::rules::RawRules;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRoute {
    prefix: Spanned<String>,
    trunks: Option<Spanned<Vec<Spanned<String>>>>,
    group: Option<Spanned<String>>,
    strip: Option<Spanned<u64>>,
    #[serde(default)]
    emergency: bool,
    name: Option<Spanned<String>>,
    priority: Option<u16>,
    tenants: RawList,
    from_trunks: RawList,
    pops: RawList,
    callers: RawList,
    times: RawList,
    time_zone: Option<Spanned<String>>,
    #[serde(default)]
    rules: RawRules,
}

pub(super) fn build_all(
    check: &mut ConfigChecker<'_>,
    raw: Vec<Spanned<RawRoute>>,
    trunks: &[TrunkConfig],
    groups: &[TrunkGroup],
) -> Vec<Route> {
    let mut routes: Vec<Route> = Vec::with_capacity(raw.len());
    let mut ids = BTreeSet::new();
    for raw in raw {
        let raw = raw.into_inner();
        let (key, span) = raw
            .name
            .as_ref()
            .map_or(("route.prefix", raw.prefix.span()), |it| ("route.name", it.span()));
        let route = raw.build(check, trunks, groups);
        let id = if route.id().is_empty() { super::edit::ANY } else { route.id() };
        if !ids.insert(id.to_owned()) {
            check.fault(key, span, RuleError::SameRoute(id.to_owned()).into());
        }
        routes.push(route);
    }
    warn_of_shadowed(check, &routes);
    routes
}

/// Routes that never get a call.
fn warn_of_shadowed(check: &mut ConfigChecker<'_>, routes: &[Route]) {
    let mut sorted: Vec<&Route> = routes.iter().collect();
    sorted.sort_by_key(|route| (&route.prefix, route.rank()));
    for same in sorted.chunk_by(|a, b| a.prefix == b.prefix) {
        for (place, route) in same.iter().enumerate() {
            if let Some(first) =
                same.iter().take(place).find(|it| it.when.count() == 0 || it.when == route.when)
            {
                check.warn(format!(
                    "route \"{}\" gets no call: route \"{}\" takes them all first",
                    route.id(),
                    first.id()
                ));
            }
        }
    }
}

impl RawRoute {
    fn build(
        self,
        check: &mut ConfigChecker<'_>,
        known: &[TrunkConfig],
        groups: &[TrunkGroup],
    ) -> Route {
        if !is_prefix(self.prefix.get_ref()) {
            let fault = ConfigFault::NotAPrefix { found: self.prefix.get_ref().clone() };
            check.fault("route.prefix", self.prefix.span(), fault);
        }
        match (&self.trunks, &self.group) {
            (Some(_), Some(group)) => {
                let fault = ConfigFault::Exclusive { first: "trunks", second: "group" };
                check.fault("route.group", group.span(), fault);
            }
            (None, None) => {
                let fault = ConfigFault::NeedsOneOf { first: "trunks", second: "group" };
                check.fault("route.trunks", self.prefix.span(), fault);
            }
            (Some(_), None) | (None, Some(_)) => {}
        }
        let trunks = self.trunks.map_or_else(Vec::new, |raw| trunk_names(check, raw, known));
        let group = self.group.map(|name| {
            if !groups.iter().any(|group| group.name.as_str() == name.get_ref()) {
                let found = name.get_ref().clone();
                let nearest = nearest(&found, groups.iter().map(|group| group.name.as_str()));
                check.fault(
                    "route.group",
                    name.span(),
                    ConfigFault::UnknownGroup { found, nearest },
                );
            }
            Name::from(name.into_inner())
        });
        let strip = self.strip.map_or(0, |raw| check.range("route.strip", &raw, 0..MAX_STRIP + 1));
        let strip = usize::try_from(strip).unwrap_or_default();
        let (prefix, emergency) = (self.prefix.into_inner(), self.emergency);
        let name = self
            .name
            .inspect(|name| check.name("route.name", name))
            .map(|name| name.into_inner().into());
        let Self { tenants, from_trunks, pops, callers, times, time_zone, .. } = self;
        let when = RawConditions { tenants, from_trunks, pops, callers, times, time_zone };
        let when = when.build(check, "route", known);
        let rules = self.rules.build(check, "route.rules", RuleStage::Route);
        let priority = self.priority.unwrap_or(DEFAULT_PRIORITY);
        Route { prefix, trunks, group, strip, emergency, name, when, priority, rules }
    }
}

fn trunk_names(
    check: &mut ConfigChecker<'_>,
    raw: Spanned<Vec<Spanned<String>>>,
    known: &[TrunkConfig],
) -> Vec<Name> {
    let count = u64::try_from(raw.get_ref().len()).unwrap_or(u64::MAX);
    let max = u64::try_from(limits::MAX_TARGETS).unwrap_or(u64::MAX);
    check.range("route.trunks", &Spanned::new(raw.span(), count), 1..max + 1);
    let mut trunks = Vec::new();
    for name in raw.into_inner() {
        if !known.iter().any(|trunk| trunk.name.as_str() == name.get_ref()) {
            let found = name.get_ref().clone();
            let nearest = nearest(&found, known.iter().map(|trunk| trunk.name.as_str()));
            check.fault("route.trunks", name.span(), ConfigFault::UnknownTrunk { found, nearest });
        }
        trunks.push(Name::from(name.into_inner()));
    }
    trunks
}

/// An optional plus sign, then what can be dialled. Visual separators are removed from dialled
/// numbers, so that a prefix with one could never match.
fn is_prefix(text: &str) -> bool {
    let digits = text.strip_prefix('+').unwrap_or(text);
    text.len() <= PREFIX_BYTES
        && digits.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '*' | '#' | '_'))
}

const DEFAULT_PRIORITY: u16 = 1;
const PREFIX_BYTES: usize = 64;
const MAX_STRIP: u64 = 64;
