//! The kinds of resource that are defined by configuration keys, and the labels of those keys.

use holdline_api as api;
pub(crate) use holdline_api::console::{EditableResource as Resource, key_text};
use holdline_api::{ConfigQuery, Endpoint, ResourceKind, ResourceQuery};

use crate::text::sentence;

/// What the pages and forms need to know of a kind.
pub(crate) struct Kind {
    /// The noun of the CLI's command.
    pub(crate) command: &'static str,
    pub(crate) noun: &'static str,
    pub(crate) endpoints: ResourceKind,
    /// The key that names the tenant, if a resource can belong to one.
    pub(crate) owner_key: Option<&'static str>,
}

impl Kind {
    pub(crate) const fn of(resource: Resource) -> Self {
        let (command, noun, endpoints, owner_key) = match resource {
            Resource::Tenant => ("tenant", "customer", api::TENANTS, None),
            Resource::Profile => ("profile", "profile", api::PROFILES, None),
            Resource::Trunk => ("trunk", "trunk", api::TRUNKS, Some("tenant")),
            Resource::Route => ("route", "route", api::ROUTES, None),
            Resource::Group => ("group", "trunk group", api::GROUPS, None),
            Resource::Domain => ("domain", "domain", api::DOMAINS, Some("tenant")),
            Resource::Sink => ("sink", "sink", api::SINKS, None),
            Resource::Barring => ("barring", "barring rule", api::BARRINGS, Some("tenants")),
            Resource::FraudRule => ("fraud", "fraud rule", api::FRAUD_RULES, Some("tenants")),
            Resource::Webhook => ("webhook", "webhook", api::WEBHOOKS, Some("tenant")),
            Resource::Application => {
                ("application", "application", api::APPLICATIONS, Some("tenant"))
            }
        };
        Self { command, noun, endpoints, owner_key }
    }

    /// Returns the endpoint that lists the resources.
    pub(crate) fn listing(&self) -> Endpoint {
        self.endpoints.list(&ResourceQuery::default()).endpoint().clone()
    }

    /// Returns an endpoint that has the right to change a resource.
    pub(crate) fn changing(&self) -> Endpoint {
        self.endpoints.remove("", &ConfigQuery::default()).endpoint().clone()
    }

    /// Returns the title of the form that adds one, such as `Add an application`.
    pub(crate) fn add_title(&self) -> String {
        let article = if self.noun.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
        format!("Add {article} {}", self.noun)
    }
}

/// Returns the label of a key. `path` is dotted, and the enclosing tables are not part of the label.
pub(crate) fn label(path: &str) -> String {
    let is_meant = |key: &str| {
        path.strip_suffix(key).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if let Some((_, label)) = LABELS.iter().find(|(key, _)| is_meant(key)) {
        return (*label).to_owned();
    }
    let key = path.rsplit('.').next().unwrap_or(path);
    let words = key.split('_').map(|word| match word {
        "ms" => "(ms)".to_owned(),
        "s" => "(seconds)".to_owned(),
        "max" => "maximum".to_owned(),
        _ if ACRONYMS.contains(&word) => word.to_uppercase(),
        _ => word.to_owned(),
    });
    sentence(&words.collect::<Vec<_>>().join(" "))
}

const ACRONYMS: [&str; 11] =
    ["api", "ca", "dtmf", "ha1", "id", "md5", "pbx", "sasl", "srtp", "tls", "url"];

/// The keys whose own words do not explain them. The first match applies.
const LABELS: &[(&str, &str)] = &[
    ("account_header", "Header with the account"),
    ("advertise", "Advertised address"),
    ("algorithms", "Digest algorithms"),
    ("auth", "Authenticate by"),
    ("barring", "Barring rules"),
    ("called_number", "Take the called number from"),
    ("callee", "Rules for the called number"),
    ("callees", "Called numbers"),
    ("caller", "Rules for the calling number"),
    ("caller_ids", "Allowed caller IDs"),
    ("callers", "Calling numbers"),
    ("channels", "Concurrent calls"),
    ("cps", "Calls per second"),
    ("daily_limit", "Daily spend limit"),
    ("dialog_keepalive.failures", "Keepalive failures"),
    ("dialog_keepalive.interval_s", "Keepalive interval (seconds)"),
    ("diversion", "Diversion headers"),
    ("except", "Exceptions"),
    ("fallback_to", "Fallback party"),
    ("from_host", "Host in From"),
    ("from_trunks", "Inbound trunks"),
    ("group", "Trunk group"),
    ("ha1_sha256", "HA1 SHA-256"),
    ("hang_up", "Hang up active calls"),
    ("headers", "Rules for headers"),
    ("inbound_deck", "Deck for inbound calls"),
    ("local", "Local addresses"),
    ("low_balance", "Alert at a balance below"),
    ("max_concurrent", "Maximum concurrent calls"),
    ("media", "Media path"),
    ("messages", "Text messages"),
    ("min_rate", "Minimum price per minute"),
    ("pai_host", "Host in P-Asserted-Identity"),
    ("per", "Count per"),
    ("pops", "PoPs"),
    ("probe", "Monitor with OPTIONS pings"),
    ("proxy", "Outbound proxy"),
    ("redirect", "Redirects (3xx)"),
    ("refer", "Transfers (REFER)"),
    ("register", "Register with the carrier"),
    ("registration.domain", "Registered domain"),
    ("registration.expires_s", "Registration interval (seconds)"),
    ("registration.scope", "One registration per"),
    ("registration.user", "Registered user"),
    ("sources", "Source addresses"),
    ("status", "SIP status"),
    ("stir.sign", "Sign calls"),
    ("stir.verify", "Verify calls"),
    ("stir_results", "STIR/SHAKEN results"),
    ("strip", "Digits to strip"),
    ("tech_prefix", "Technical prefix"),
    ("to_host", "Host in To"),
    ("unpriced", "Calls without a rate"),
    ("user_phone", "Add user=phone"),
    ("when_down", "If all trunks are down"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_listed_or_made_from_the_words_of_its_key() {
        for (path, expected) in [
            ("cps", "Calls per second"),
            ("trunk.inbound.callee", "Rules for the called number"),
            ("srtp_keying", "SRTP keying"),
            ("inbound.max_duration_s", "Maximum duration (seconds)"),
            ("inbound.default_caller_id", "Default caller ID"),
            ("user", "User"),
            ("registration.user", "Registered user"),
        ] {
            assert_eq!(label(path), expected);
        }
    }
}
