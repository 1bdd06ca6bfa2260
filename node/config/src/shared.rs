//! The cluster configuration: every setting that is not specific to one node.
//!
//! It exists only as a replicated, versioned document. Its meaning does not depend on the node that parses it.

use std::collections::BTreeSet;
use std::path::Path;

use holdline_call::{CallOptions, RegistrarOptions};
use holdline_model::limit::LimitConfig;
use holdline_model::{Cidr, limits};
use holdline_routing::{
    Barring, Route, Routing, RoutingError, TrunkAddress, TrunkGroup, TrunkOptions,
};
use holdline_trace::TraceOptions;
use serde::Deserialize;
use toml::Spanned;

use super::alarms::{AlarmsConfig, RawAlarms};
use super::barring::RawBarring;
use super::calls::RawCalls;
use super::deck::{self, DeckConfig, RawDeck};
use super::error::{ConfigError, ConfigFault, nearest};
use super::limits::{Quotas, RawEmergency, RawRetention};
use super::locate::ConfigChecker;
use super::protection::{ProtectionConfig, RawProtection};
use super::registrar::RawRegistrar;
use super::route::RawRoute;
use super::tenant::{self, DomainConfig, RawDomain, RawTenant, TenantConfig};
use super::trace::RawTrace;
use super::trunk::RawTrunk;
use super::trunk_group::RawTrunkGroup;
use super::trunk_health::{RawBreaker, RawProbe};
use super::{TrunkConfig, barring, route, routing, trunk, trunk_group, trunk_health};

/// What all nodes are to have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedConfig {
    /// The peers that calls are exchanged with; names are unique.
    pub trunks: Vec<TrunkConfig>,
    /// Trunks that serve the same numbers; every trunk named here is in `trunks`.
    pub groups: Vec<TrunkGroup>,
    /// Where calls go; what is named here is in `trunks` or `groups`.
    pub routes: Vec<Route>,
    /// Calls that are refused.
    pub barrings: Vec<Barring>,
    /// How trunks are watched.
    pub trunk_health: TrunkOptions,
    /// The tenants of which something is said.
    pub tenants: Vec<TenantConfig>,
    /// What is said of the registrar's domains.
    pub domains: Vec<DomainConfig>,
    /// Timers and options of calls; site and number of calls are each node's own ([`crate::Config::call_options`]).
    pub calls: CallOptions,
    /// Domains of users, and how they register.
    pub registrar: RegistrarOptions,
    /// What each node does against noisy neighbours and overload.
    pub protection: ProtectionConfig,
    /// When alarms begin and end, and who is notified.
    pub alarms: AlarmsConfig,
    /// Which calls are traced.
    pub trace: TraceOptions,
    /// Limits and retention.
    pub quotas: Quotas,
    /// What carriers charge.
    pub decks: Vec<DeckConfig>,
}

/// As it is written.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawShared {
    #[serde(default)]
    trunk: Vec<Spanned<RawTrunk>>,
    #[serde(default)]
    trunk_group: Vec<Spanned<RawTrunkGroup>>,
    #[serde(default)]
    route: Vec<Spanned<RawRoute>>,
    #[serde(default)]
    barring: Vec<Spanned<RawBarring>>,
    #[serde(default)]
    probe: RawProbe,
    #[serde(default)]
    #[serde(rename = "circuit_breaker")]
    breaker: RawBreaker,
    #[serde(default)]
    tenant: Vec<RawTenant>,
    #[serde(default)]
    domain: Vec<RawDomain>,
    sip: Option<Spanned<RawCalls>>,
    #[serde(default)]
    registrar: RawRegistrar,
    #[serde(default)]
    protection: RawProtection,
    #[serde(default)]
    alarms: RawAlarms,
    #[serde(default)]
    trace: RawTrace,
    limits: Option<Spanned<LimitConfig>>,
    #[serde(default)]
    emergency: RawEmergency,
    #[serde(default)]
    retention: RawRetention,
    #[serde(default)]
    deck: Vec<Spanned<RawDeck>>,
}

impl SharedConfig {
    /// Checks the text of the cluster's own configuration; with it what is allowed but probably not meant. `path` is
    /// what errors call it.
    ///
    /// # Errors
    /// It is no TOML, is too long, has an unknown key or contradicts itself; all faults at once.
    pub fn from_toml(text: &str, path: &Path) -> Result<(Self, Vec<String>), ConfigError> {
        if text.len() > limits::MAX_CONFIG_BYTES {
            let size = u64::try_from(text.len()).unwrap_or(u64::MAX);
            let limit = u64::try_from(limits::MAX_CONFIG_BYTES).unwrap_or(u64::MAX);
            return Err(ConfigError::TooLarge { path: path.to_owned(), size, limit });
        }
        let mut check = ConfigChecker::new(text, path);
        let Some(raw) = check.read::<RawShared>() else { return Err(check.into_error()) };
        let shared = raw.build(&mut check);
        let mut warnings = check.finish()?;
        warnings.extend(shared.check(text, path)?);
        let has_no_destination = shared.routes.is_empty() && shared.domains.is_empty();
        if has_no_destination && !shared.trunks.is_empty() {
            warnings.push("there is no [[route]]: every call will be rejected with 404".to_owned());
        }
        warnings.extend(shared.unused());
        warnings.extend(shared.misspelt_tenants());
        Ok((shared, warnings))
    }

    /// The trunks and routes as the switch uses them.
    ///
    /// # Errors
    /// What is wrong with them; never for a configuration that was loaded, which was checked so.
    pub fn routing(&self) -> Result<Routing, RoutingError> {
        let of_users = self.tenants.iter().map(|it| (it.name.clone(), it.inbound.clone()));
        let routing = routing(&self.trunks, &self.groups, &self.routes)?;
        Ok(routing.with_barrings(self.barrings.clone()).with_user_rules(of_users))
    }

    /// Sources that are neither limited nor banned: where the trunks are and call from, and those that are allowed.
    #[must_use]
    pub fn sources(&self) -> Vec<Cidr> {
        let of_trunk = |trunk: &TrunkConfig| {
            let next = match trunk.next().0 {
                TrunkAddress::Socket(next) => Some(Cidr::host(next.ip().to_canonical())),
                TrunkAddress::Name(_) => None,
            };
            next.into_iter().chain(trunk.sources.clone().unwrap_or_default()).collect::<Vec<_>>()
        };
        self.trunks.iter().flat_map(of_trunk).chain(self.protection.allow.iter().copied()).collect()
    }

    /// What only trunks, groups and routes together can get wrong; what is probably not meant.
    fn check(&self, text: &str, path: &Path) -> Result<Vec<String>, ConfigError> {
        let routing = self.routing().map_err(|error| {
            let mut check = ConfigChecker::new(text, path);
            check.fault("route", 0..0, ConfigFault::Routing(error));
            check.into_error()
        })?;
        let calls_us = |trunk: &&TrunkConfig| trunk.sources.as_ref().is_none_or(|s| !s.is_empty());
        let callers = self.trunks.iter().filter(calls_us);
        let confined = callers.filter(|trunk| routing.is_confined(&trunk.name)).map(|trunk| {
            format!(
                "calls from trunk \"{}\" reach no other trunk, because all are of other tenants: name those that \
                 they are to reach in its `transit`",
                trunk.name
            )
        });
        Ok(confined.collect())
    }

    /// Tenants without a section whose names are nearly that of one.
    fn misspelt_tenants(&self) -> Vec<String> {
        let of_trunks =
            self.trunks.iter().flat_map(|it| it.policy.transit.iter().chain([&it.tenant]));
        let named = of_trunks.chain(self.domains.iter().flat_map(|domain| &domain.tenant));
        let known: BTreeSet<&str> = self.tenants.iter().map(|it| it.name.as_str()).collect();
        let named: BTreeSet<&str> =
            named.map(|name| name.as_str()).filter(|it| *it != "*").collect();
        let misspelt = named.difference(&known).take(MAX_SPELT).filter_map(|name| {
            let meant = nearest(name, known.iter().copied())?;
            Some(format!("tenant \"{name}\" has no [[tenant]]; did you mean \"{meant}\"?"))
        });
        misspelt.collect()
    }

    /// What leads nowhere.
    fn unused(&self) -> Vec<String> {
        let is_routed = |name: &str| {
            self.routes.iter().any(|route| {
                let mut names = route.trunks.iter().chain(&route.group);
                names.any(|other| other.as_str() == name)
            })
        };
        let is_member = |name: &str| {
            let mut members = self.groups.iter().flat_map(|group| &group.members);
            members.any(|member| member.trunk.as_str() == name)
        };
        let sends_none = |trunk: &&TrunkConfig| trunk.sources.as_ref().is_some_and(Vec::is_empty);
        let trunks = self.trunks.iter().filter(sends_none).map(|trunk| ("trunk", &trunk.name));
        let trunks = trunks.filter(|(_, name)| !is_member(name));
        let groups = self.groups.iter().map(|group| ("trunk group", &group.name));
        let unused = trunks.chain(groups).filter(|(_, name)| !is_routed(name));
        unused.map(|(what, name)| format!("no route leads to {what} \"{name}\"")).collect()
    }
}

impl RawShared {
    fn build(self, check: &mut ConfigChecker<'_>) -> SharedConfig {
        let trunks = trunk::build_all(check, self.trunk);
        let groups = trunk_group::build_all(check, self.trunk_group, &trunks);
        let routes = route::build_all(check, self.route, &trunks, &groups);
        let barrings = barring::build_all(check, self.barring, &trunks);
        let sip = self.sip.unwrap_or_else(|| Spanned::new(0..0, RawCalls::default()));
        let calls = sip.get_ref().build(check, sip.span());
        let trunk_health = trunk_health::build(check, self.probe, self.breaker, calls.timers);
        let tenants = tenant::build_all(check, self.tenant);
        let names: Vec<_> = self.domain.iter().map(|domain| domain.name.clone()).collect();
        let registrar = self.registrar.build(check, &names);
        let domains = self.domain.into_iter().map(|domain| domain.build(check)).collect();
        let mut protection = self.protection.build(check);
        // Behind one address there are many phones.
        protection.allow.extend(&registrar.edge_proxies);
        let quotas = Quotas::build(check, self.limits, self.emergency, self.retention);
        let decks = deck::build_all(check, self.deck, &trunks, &groups);
        SharedConfig {
            trace: self.trace.build(check, &trunks),
            trunks,
            groups,
            routes,
            barrings,
            trunk_health,
            tenants,
            domains,
            calls,
            registrar,
            protection,
            alarms: self.alarms.build(check),
            quotas,
            decks,
        }
    }
}

/// So many names are held against all others at most.
const MAX_SPELT: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<(SharedConfig, Vec<String>), String> {
        let read = SharedConfig::from_toml(text, Path::new("c.toml"));
        read.map_err(|error| error.to_string())
    }

    const TRUNK: &str = "[[trunk]]\nname = \"a\"\naddress = \"192.0.2.7:5060\"\n";

    #[test]
    fn it_reads_alike_on_nodes_that_listen_for_other_things() {
        let tls = "transport = \"tls\"\nauth = [\"certificate\"]\ntls_server_name = \"a.example\"\n";
        let (shared, warnings) =
            read(&format!("{TRUNK}{tls}[[route]]\nprefix = \"\"\ntrunks = [\"a\"]\n")).unwrap();
        assert_eq!((shared.trunks.len(), shared.routes.len()), (1, 1));
        assert!(warnings.is_empty(), "{warnings:?}");
        assert!(shared.routing().is_ok());
    }

    #[test]
    fn what_is_one_node_s_has_no_place_in_it() {
        for (text, fault) in [
            ("[node]\nid = 1\n".to_owned(), "c.toml:1:2: "),
            (
                format!("{TRUNK}tls_certificate = \"c.pem\"\ntls_key = \"/k.pem\"\n"),
                "c.toml:4:19: trunk.tls_certificate: \"c.pem\" is not an absolute path",
            ),
        ] {
            let error = read(&text).unwrap_err();
            assert!(error.starts_with(fault), "{error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn all_faults_are_told_at_once_and_what_leads_nowhere() {
        let error = read(&format!("{TRUNK}{TRUNK}[[route]]\nprefix = \"x\"\ntrunks = [\"b\"]\n"));
        let error = error.unwrap_err();
        assert!(
            error.contains("\"a\" stands twice") && error.contains("no trunk \"b\""),
            "{error}"
        );
        let (_, warnings) = read(&format!("{TRUNK}sources = []\n")).unwrap();
        assert!(warnings[0].starts_with("there is no [[route]]"), "{warnings:?}");
        assert_eq!(warnings[1..], ["no route leads to trunk \"a\""]);
        let long = "#".repeat(limits::MAX_CONFIG_BYTES + 1);
        assert!(read(&long).unwrap_err().contains("more than the"));
    }
}
