//! The cluster configuration: every setting that is not specific to one node.
//!
//! It is a replicated, versioned document, so its meaning must not depend on the node that parses
//! it. Reading it never touches the file system or the environment.

pub(crate) mod alarms;
mod announcements;
pub(crate) mod application;
mod barring;
mod billing;
mod calls;
pub(crate) mod deck;
mod fraud;
pub(crate) mod limits;
mod media;
mod outbound;
pub(crate) mod profile;
pub(crate) mod protection;
pub(crate) mod push;
pub(crate) mod rating;
pub(crate) mod recording;
mod registrar;
mod role;
pub(crate) mod route;
pub(crate) mod row;
mod rules;
pub(crate) mod sink;
mod spend;
mod stir;
pub(crate) mod tenant;
mod trace;
pub(crate) mod trunk;
mod trunk_account;
mod trunk_auth;
mod trunk_group;
mod trunk_health;
pub(crate) mod webhook;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_leg::CallOptions;
use holdline_model::limit::CustomerLimits;
use holdline_model::limits::MAX_FRAUD_RULES;
use holdline_model::{Cidr, Name, USERS};
use holdline_registrar::RegistrarOptions;
use holdline_routing::{
    Announcements, ApplicationRoute, Barring, DialPlan, Route, Routing, RoutingError, TrunkAddress,
    TrunkGroup, TrunkOptions, TrunkRole,
};
use holdline_stir::StirOptions;
use holdline_trace::TraceOptions;

use self::alarms::AlarmsConfig;
use self::deck::DeckConfig;
use self::limits::Quotas;
use self::profile::{MAX_PROFILES, ProfileConfig};
use self::protection::ProtectionConfig;
use self::tenant::{DomainConfig, TenantConfig};
use self::trunk::TrunkConfig;
use crate::error::{USE_ROWS, invalid, see_reference};
use crate::reader::{Table, keys, ty};

/// Trunk state is gossiped, so the number of trunks is bounded.
const MAX_TRUNKS: usize = 1024;

/// Every barring is evaluated for every call.
const MAX_BARRINGS: usize = 1024;

/// The outcome of a trial call is known at timer B or shortly after.
const HALF_OPEN_MARGIN: Duration = Duration::from_secs(3);

/// A validated cluster configuration. Names are unique, and references resolve to it or to rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedConfig {
    pub country: Option<&'static DialPlan>,
    pub trunks: Vec<TrunkConfig>,
    pub groups: Vec<TrunkGroup>,
    pub routes: Vec<Route>,
    pub applications: BTreeMap<Name, ApplicationRoute>,
    pub call_api: application::CallApiConfig,
    pub barrings: Vec<Barring>,
    pub announcements: Announcements,
    pub recording: recording::RecordingConfig,
    /// `[probe]` and `[circuit_breaker]`.
    pub trunk_health: TrunkOptions,
    pub profiles: BTreeMap<Name, ProfileConfig>,
    /// The tenants of the document, with their profiles merged, as are their trunks and domains.
    pub tenants: Vec<TenantConfig>,
    pub domains: Vec<DomainConfig>,
    /// `[sip]`. [`crate::Config::call_options`] adds the node's own PoP and capacity.
    pub calls: CallOptions,
    pub registrar: RegistrarOptions,
    /// The webhook of `[push]`. Its other keys are in `registrar`.
    pub push: Option<push::PushWebhook>,
    pub protection: ProtectionConfig,
    pub alarms: AlarmsConfig,
    pub stir: StirOptions,
    pub trace: TraceOptions,
    /// `[limits]`, `[emergency]` and `[retention]`.
    pub quotas: Quotas,
    /// The limits of single tenants, trunks and logins, and `[[fraud_rule]]`.
    pub customers: CustomerLimits,
    pub decks: Vec<DeckConfig>,
    /// The decks that no trunk, tenant or deck uses.
    pub idle_decks: Vec<Name>,
    pub sinks: Vec<sink::SinkConfig>,
    pub webhooks: Vec<webhook::WebhookConfig>,
    /// `outbound.paused`. While it is set, there is no `push`, and `trace` has no collectors.
    pub is_paused: bool,
    /// What the currency of a row is checked against.
    costs: Vec<rating::CostReach>,
}

pub(crate) fn read(root: &Table<'_>) -> Option<SharedConfig> {
    let trunk_names = root.names("trunk");
    let group_names = root.names("trunk_group");
    let deck_names = root.names("deck");
    let applications = root.names("application");
    let profile_names = root.names("profile");
    let origins = [&trunk_names[..], &[USERS][..]].concat();
    keys! { root:
        /// The country in which customers dial and carriers deliver calls, such as `"DE"`. Its dial plan
        /// turns their numbers into E.164 before routing, so write routes and lists of numbers with `+`. It
        /// also gives the emergency numbers and the domestic premium ranges. A profile, a tenant or a
        /// trunk can override it.
        country: rules::country();
        /// Settings that many tenants share. A tenant inherits each key that it does not set itself,
        /// also within nested tables. A list is inherited only as a whole. See
        /// `docs/how-to/use-profiles.md`.
        profile: ty::list(ty::table(|table| profile::read(table, &deck_names, &origins)).without("tenant", &["profile"])).limit(MAX_PROFILES, "let tenants share a profile and override single keys"), or_default();
        /// A customer that owns trunks, users and numbers. A tenant is either this table or a row,
        /// which has the same keys and which this table overrides. `default` always exists.
        tenant: ty::tables(|table| tenant::read(table, &deck_names, &profile_names)), or_default();
        /// A SIP peer, such as a carrier or a PBX.
        trunk: ty::tables(|table| trunk::read(table, &applications)).limit(MAX_TRUNKS, USE_ROWS), or_default();
        /// A set of trunks that serve the same destinations, with load balancing or least-cost
        /// routing (LCR) and failover.
        trunk_group: ty::tables(|table| trunk_group::read(table, &trunk_names, &trunk)), or_default();
        /// Sends calls for a number prefix to trunks, a trunk group, a user or an application. Among
        /// the routes whose conditions match, the longest prefix wins, then the lowest `priority`,
        /// then the route with more conditions. The order in the document does not matter.
        route: ty::tables(|table| route::read(table, &trunk_names, &group_names, &applications, &origins)), or_default();
        /// An HTTP endpoint that decides what a call does. A number, a trunk or a route hands calls
        /// to it.
        application: ty::tables(application::read), or_default();
        /// Settings for programmable calls: API requests, applications and status callbacks.
        call_api: ty::table(application::read_call_api), or_default();
        /// Rejects calls to or from certain numbers. Set at least one of `prefixes`, `callees` and
        /// `callers`. The first matching barring applies. Emergency calls are never barred.
        barring: ty::tables(|table| barring::read(table, &origins)).limit(MAX_BARRINGS, "move the barrings of customers to their profiles or rows"), or_default();
        /// What callers hear before a rejection, before their money runs out, during a transfer and on
        /// hold. See `docs/how-to/play-announcements.md`.
        announcements: ty::table(announcements::read), or_default();
        /// Which calls are recorded, and where and for how long recordings are kept. See
        /// `docs/how-to/record-calls.md`.
        recording: ty::table(recording::read), or_default();
        /// A carrier's rate deck, or a sell deck for tenants. `holdline deck apply` imports the rates,
        /// which are stored separately.
        deck: ty::tables(|table| deck::read(table, &trunk_names, &deck_names)), or_default();
        /// The time zone of billing days.
        billing: ty::table(billing::read), or_default();
        /// Watches the attempts, concurrent calls and spend of each tenant or user to costly
        /// destinations. See `docs/how-to/control-fraud.md`.
        fraud_rule: ty::tables(fraud::read).length(0..=MAX_FRAUD_RULES), or_default();
        /// Health checks by OPTIONS ping for trunks with `probe = true`. One node in each PoP sends
        /// the pings.
        probe: ty::table(trunk_health::read_probe), or_default();
        /// Stops routing to a trunk for a while when its calls keep failing. While the breaker is
        /// open, the trunk is down.
        circuit_breaker: ty::table(trunk_health::read_breaker), or_default();
        /// A SIP domain whose users register here. Without any domain, REGISTER is rejected with 405.
        domain: ty::tables(tenant::read_domain), or_default();
        /// Limits and expiry times for registrations.
        registrar: ty::table(registrar::read), or_default();
        /// Push notifications that wake mobile apps (RFC 8599). The cluster posts them to a webhook,
        /// which passes them on to Apple, Google or another service.
        push: ty::table(push::read), or_default();
        /// SIP timers and call handling.
        sip: ty::table(calls::read), or_empty();
        /// The STIR/SHAKEN credential and trusted roots. Each trunk's `stir` table enables signing
        /// and verification.
        stir: ty::table(stir::read), or_default();
        /// Emergency numbers.
        emergency: ty::table(limits::read_emergency), or_default();
        /// Cluster-wide rate limits (CPS) and concurrent call limits. See `docs/concepts/limits.md`.
        limits: ty::table(|table| limits::read(table, &emergency)), or_empty();
        /// Per-source rate limiting, automatic bans and overload control. Each node enforces these
        /// values independently, except for the limit on wrong passwords per account.
        protection: ty::table(protection::read), or_empty();
        /// How long records are kept.
        retention: ty::table(limits::read_retention), or_empty();
        /// A destination to which the cluster pushes CDRs. CDRs are not purged until every sink has
        /// them.
        sink: ty::tables(sink::read).length(0..=holdline_model::limits::MAX_SINKS), or_default();
        /// An HTTP endpoint to which the cluster posts events. See `docs/how-to/receive-events.md`.
        webhook: ty::tables(webhook::read).length(0..=holdline_model::delivery::MAX_WEBHOOKS), or_default();
        /// Alarm timing and notifications.
        alarms: ty::table(alarms::read), or_default();
        /// SIP message traces. By default every call is traced. A call must match all filters that
        /// are set.
        trace: ty::table(|table| trace::read(table, &origins)), or_default();
        /// Keeps a copy of a cluster away from the real trunks and services. See
        /// `docs/how-to/backup-and-restore.md`.
        outbound: ty::table(outbound::read), or_default();
    }
    let mut tenant = tenant;
    let mut trunk = trunk::with_distinct_sources(root, trunk);
    tenant::inherit_dialing(country, &mut tenant, &mut trunk);
    let defaults = profile.iter().map(|(_, profile)| profile.trunk_stir()).collect::<Vec<_>>();
    stir::check(root, &stir, defaults.iter(), |index| format!("profile.{index}.trunk"));
    let signing = trunk.iter().map(|trunk| &trunk.policy.stir);
    stir::check(root, &stir, signing, |index| format!("trunk.{index}"));
    trunk_account::check_unique(root, &trunk);
    let deck = deck::with_bases(root, &deck);
    role::check(root, &trunk, &trunk_group, &route, &deck);
    deck::check_conflicts(root, &deck, &trunk_group);
    let calls = sip?;
    let mut protection = protection?;
    let mut breaker = circuit_breaker;
    breaker.trial_timeout =
        Duration::from_millis(calls.timers.transaction_timeout_ms()) + HALF_OPEN_MARGIN;
    // Many phones share an edge proxy's address, so it must not be limited as a single source.
    protection.allow.extend(&registrar.edge_proxies);
    let logins = protection.logins;
    let config = SharedConfig {
        country,
        customers: fraud::limits(&tenant, &trunk, fraud_rule, logins, &call_api, billing),
        trunks: trunk,
        groups: trunk_group,
        routes: route,
        applications: application.into_iter().collect(),
        call_api,
        barrings: barring,
        announcements,
        recording,
        trunk_health: TrunkOptions { probe, breaker, timers: calls.timers },
        profiles: profile.into_iter().collect(),
        tenants: tenant,
        registrar: RegistrarOptions {
            domains: domain.iter().map(|domain| domain.name.clone()).collect(),
            domain_algorithms: (domain.iter())
                .filter_map(|domain| Some((domain.name.clone(), domain.algorithms.clone()?)))
                .collect(),
            push: push.options,
            ..registrar
        },
        domains: domain,
        push: push.webhook,
        calls,
        protection,
        alarms,
        stir,
        trace,
        quotas: Quotas { limits: limits?, cdr_keep_ms: retention? },
        decks: deck,
        idle_decks: Vec::new(),
        sinks: sink,
        webhooks: webhook,
        is_paused: outbound,
        costs: Vec::new(),
    };
    config.completed(root)
}

impl SharedConfig {
    /// Adds what follows from several sections.
    fn completed(mut self, root: &Table<'_>) -> Option<Self> {
        if root.is_valid() {
            self.costs = self.cost_reaches();
            root.check("route", self.routing().map_err(see_reference))?;
            route::warn_of_shadowed(root, &self.routes);
            self.idle_decks = self.check_rating(root);
            self.check(root);
        }
        if self.is_paused {
            self.push = None;
            self.trace.collectors.clear();
        }
        Some(self)
    }

    /// Reports what is wrong only in the light of the whole document.
    fn check(&self, root: &Table<'_>) {
        self.warn_of_missing_domains(root);
        self.check_national_routes(root);
        let check = |key: &str, tenant: &str, policy: &holdline_routing::RecordingPolicy| {
            recording::check_recorder(root, key, tenant, policy, self.trunks.iter());
        };
        check("recording.recorder", "", &self.recording.policy);
        for (index, name) in root.names("profile").into_iter().enumerate() {
            if let Some(profile) = self.profiles.get(name) {
                let key = format!("profile.{index}.recording.recorder");
                check(&key, "", &profile.tenant.recording);
            }
        }
        for (index, tenant) in self.tenants.iter().enumerate() {
            let key = format!("tenant.{index}.recording.recorder");
            check(&key, tenant.name.as_str(), &tenant.recording);
        }
    }

    /// Returns the emergency numbers, except wildcards, that have no route for any caller.
    #[must_use]
    pub fn unrouted_emergency_numbers(&self) -> BTreeSet<&str> {
        let listed = self.quotas.limits.emergency.iter().map(String::as_str);
        let numbers = listed.chain(holdline_routing::EMERGENCY_NUMBERS);
        numbers.filter(|number| !number.ends_with('*') && !self.routes_emergency(number)).collect()
    }

    /// Returns whether a route takes an emergency call to `number`, whatever the route's conditions. Such
    /// calls skip the routes to applications, and take any to a carrier if none matches.
    #[must_use]
    pub fn routes_emergency(&self, number: &str) -> bool {
        let mut routes = self.routes.iter().filter(|route| route.application.is_none());
        routes.any(|route| number.starts_with(&route.prefix) || self.leads_to_carrier(route))
    }

    fn leads_to_carrier(&self, route: &Route) -> bool {
        let groups = self.groups.iter().filter(|group| route.group.as_ref() == Some(&group.name));
        let members = groups.flat_map(|group| &group.members).map(|member| &member.trunk);
        let names: BTreeSet<&Name> = route.trunks.iter().chain(members).collect();
        let mut carriers = self.trunks.iter().filter(|trunk| trunk.role == TrunkRole::Carrier);
        carriers.any(|trunk| names.contains(&trunk.name))
    }

    /// Builds the routing table.
    ///
    /// # Errors
    /// Never fails for a configuration from [`SharedConfig::from_toml`], which builds it once.
    pub fn routing(&self) -> Result<Routing, RoutingError> {
        let trunks = self.trunks.iter().map(TrunkConfig::routed);
        let groups = self.groups.clone();
        // Reading has checked the names, so any other trunk is that of a row.
        let routing =
            Routing::with_row_trunks(trunks.collect(), groups, self.routes.clone(), &|_| true)?;
        let barrings =
            self.profiles.iter().map(|(name, profile)| (name.clone(), profile.barrings.clone()));
        let profiles = (self.tenants.iter())
            .filter_map(|tenant| Some((tenant.name.clone(), tenant.profile.clone()?)));
        let routing = routing.with_profile_barrings(barrings.collect(), profiles.collect());
        let user_rules =
            self.tenants.iter().map(|tenant| (tenant.name.clone(), tenant.inbound.clone()));
        let routing = routing.with_emergency_numbers(self.quotas.limits.emergency.clone());
        let media =
            self.domains.iter().map(|domain| (domain.name.clone(), Arc::clone(&domain.media)));
        let routing = routing.with_domain_media(media.collect());
        let owners = self
            .domains
            .iter()
            .filter_map(|domain| Some((domain.name.clone(), domain.tenant.clone()?)));
        let routing = routing.with_domain_tenants(owners.collect());
        let routing = routing.with_applications(self.applications.clone());
        let routing = routing.with_announcements(self.document_announcements());
        let policies =
            self.tenants.iter().map(|tenant| (tenant.name.clone(), tenant.recording.clone()));
        let routing = routing.with_recording(holdline_routing::DocumentRecording {
            common: self.recording.policy.clone(),
            tenants: policies.collect(),
        });
        let routing = routing.with_country(self.country).barring_premium();
        Ok(routing.with_barrings(self.barrings.clone()).with_user_rules(user_rules))
    }

    /// Returns whether the document itself defines a trunk.
    pub(crate) fn has_trunk(&self, name: &str) -> bool {
        self.trunks.iter().any(|trunk| trunk.name.as_str() == name)
    }

    /// Returns the addresses that are exempt from per-source limits and bans: those of the trunks
    /// and `protection.allow`.
    #[must_use]
    pub fn sources(&self) -> Vec<Cidr> {
        let mut sources = Vec::new();
        for trunk in &self.trunks {
            if let TrunkAddress::Socket(next) = trunk.next().0 {
                sources.push(Cidr::host(next.ip().to_canonical()));
            }
            sources.extend(trunk.sources.iter().flatten());
        }
        sources.extend(&self.protection.allow);
        sources
    }

    /// Reports the routes for national or `00` numbers, which no call has once the country has read them.
    fn check_national_routes(&self, root: &Table<'_>) {
        let Some(country) = self.country else { return };
        for (index, Route { prefix, emergency, .. }) in self.routes.iter().enumerate() {
            let is_short_code =
                *emergency || country.emergency_numbers().any(|number| number == prefix);
            if prefix.starts_with('0') && !is_short_code {
                let problem =
                    format!("with `country`, numbers are in E.164, so none starts with {prefix}");
                let fix = format!("write the prefix with +, such as +{}", country.code);
                root.error(&format!("route.{index}.prefix"), invalid(problem, fix));
            }
        }
    }

    fn warn_of_missing_domains(&self, root: &Table<'_>) {
        for user in self.routes.iter().filter_map(|route| route.user.as_ref()) {
            if !self.domains.iter().any(|domain| domain.name == user.domain())
                && !root.is_elsewhere("domain", user.domain())
            {
                root.warn(format!("a route names user {user}, whose domain has no [[domain]]"));
            }
        }
    }
}
