//! The sections in which the form of a resource shows its keys.

use holdline_api::console::KeyDescription;

use crate::resource::Resource;

/// A title, and keys that are separated by spaces. A table stands for all its keys.
type Outline = &'static [(&'static str, &'static str)];

/// The keys of one section.
pub(super) struct KeyGroup {
    pub(super) title: String,
    pub(super) keys: Vec<KeyDescription>,
    /// Whether the section is expanded even if none of its keys is set.
    pub(super) is_common: bool,
}

/// Returns all keys of a resource in sections. A key that no section names is in the last one.
pub(super) fn all(resource: Resource, mut keys: Vec<KeyDescription>) -> Vec<KeyGroup> {
    let (outline, common) = match resource {
        Resource::Tenant | Resource::Profile => (TENANT, 3),
        Resource::Trunk => (TRUNK, 2),
        Resource::Route => (ROUTE, 1),
        Resource::Group => (GROUP, 1),
        Resource::Domain => (DOMAIN, 1),
        Resource::Sink => (SINK, 2),
        Resource::Barring => (BARRING, 2),
        Resource::FraudRule => (FRAUD_RULE, 3),
        Resource::Application => (APPLICATION, 2),
        Resource::Webhook => (WEBHOOK, 2),
    };
    let mut groups = take(&mut keys, outline, "");
    groups.iter_mut().take(common).for_each(|group| group.is_common = true);
    if resource == Resource::Profile {
        groups.extend(take(&mut keys, &[("Barring", "barring")], ""));
        for (kind, table, outline) in [("Trunks", "trunk.", TRUNK), ("Domains", "domain.", DOMAIN)]
        {
            for group in take(&mut keys, outline, table) {
                groups.push(KeyGroup { title: format!("{kind}: {}", group.title), ..group });
            }
        }
    }
    groups.push(KeyGroup { title: "Other settings".to_owned(), keys, is_common: false });
    groups.retain(|group| !group.keys.is_empty());
    groups
}

/// Returns the keys of a trunk that a new carrier usually needs.
pub(super) fn of_carrier(mut keys: Vec<KeyDescription>) -> Vec<KeyGroup> {
    let groups = take(&mut keys, CARRIER, "").into_iter();
    groups.map(|group| KeyGroup { is_common: true, ..group }).collect()
}

/// Moves the keys that an outline names out of `keys`. `table` precedes each of its names.
fn take(keys: &mut Vec<KeyDescription>, outline: Outline, table: &str) -> Vec<KeyGroup> {
    let mut groups = Vec::new();
    for (title, names) in outline {
        let mut taken = Vec::new();
        for name in names.split_whitespace() {
            let path = format!("{table}{name}");
            let nested = format!("{path}.");
            taken.extend(
                keys.extract_if(.., |key| key.path == path || key.path.starts_with(&nested)),
            );
        }
        groups.push(KeyGroup { title: (*title).to_owned(), keys: taken, is_common: false });
    }
    groups
}

const MEDIA: (&str, &str) = (
    "Media",
    "media codecs transcode srtp srtp_keying dtmf late_offer media_latching media_networks",
);

const TENANT: Outline = &[
    ("General", "description profile country"),
    ("Limits", "channels cps allow_premium"),
    (
        "Billing",
        "sell_deck inbound_deck prepaid credit_limit daily_limit low_balance currency unpriced",
    ),
    ("Numbers and headers of calls from users", "inbound"),
    ("Announcements and music", "announcements"),
    ("Recording", "recording"),
    (
        "API and self-service",
        "max_applications max_webhooks api_requests_per_second api_burst commits_per_second",
    ),
];

const TRUNK: Outline = &[
    ("Connection", "address transport sources probe tenant role"),
    ("Limits", "channels cps"),
    ("Authentication of its calls", "auth peer_credentials tech_prefix trusted"),
    ("Login and registration at the carrier", "credentials register registration"),
    ("Numbers and headers of calls from it", "country called_number inbound"),
    ("Numbers and headers of calls to it", "outbound"),
    ("Failover", "progress_timeout_ms failover_statuses status_map"),
    ("Features", "application voicemail recording messages redirect refer diversion"),
    MEDIA,
    ("Network", "proxy local advertise dialog_keepalive relocations_per_second"),
    ("TLS", "tls_server_name tls_wildcards tls_ca tls_fingerprints tls_certificate tls_key"),
    ("STIR/SHAKEN", "stir"),
];

const CARRIER: Outline = &[
    ("Connection", "address transport sources probe"),
    ("Login, if the carrier requires one", "credentials.username credentials.password register"),
    ("Limits of the contract", "channels cps"),
];

const ROUTE: Outline = &[
    ("Destination", "prefix trunks group priority"),
    ("Local destination", "user pbx application"),
    ("Conditions", "tenants from_trunks pops callers stir_results times time_zone"),
    ("Routing options", "emergency skip_unprofitable portability_lookup"),
    ("Numbers and headers", "strip rules"),
];

const GROUP: Outline =
    &[("Trunks", "members policy hash_over hash_header when_down"), ("Servers", "rescue drained")];

const DOMAIN: Outline = &[("General", "tenant algorithms"), MEDIA];

const SINK: Outline = &[
    ("Destination", "type url start"),
    ("Credentials", "username password secret token"),
    ("TLS", "tls tls_ca"),
    ("PostgreSQL", "table"),
    ("S3", "bucket prefix region access_key path_style format"),
    ("Kafka", "brokers topic sasl"),
    ("Batches", "batch_size interval_ms max_lag_s"),
    ("Filter", "tenants exclude_tenants trunks callers callees answered_only"),
];

const BARRING: Outline = &[
    ("Barred destinations", "prefixes callees except"),
    ("For whom and how long", "tenants until"),
    ("Further conditions", "from_trunks pops callers stir_results times time_zone"),
    ("Response", "status reason"),
];

const FRAUD_RULE: Outline = &[
    ("Counted calls", "prefixes min_rate tenants per"),
    ("Thresholds", "max_attempts max_concurrent max_spend window_s"),
    ("If a threshold is exceeded", "action hang_up"),
];

const APPLICATION: Outline = &[
    ("Requests", "url tenant method dialect timeout_ms"),
    ("If the URL fails", "fallback_url fallback_method fallback_to"),
    ("When a call ends", "status_callback status_callback_method"),
];

const WEBHOOK: Outline = &[
    ("Delivery", "url tenant events"),
    ("Authentication", "secret token"),
    ("Files on the nodes", "secret_file tls_ca"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_in_one_section_even_if_no_outline_names_it() {
        let keys =
            ["new", "trunk.media_latching", "trunk.stir.sign", "cps"].map(|path| KeyDescription {
                path: path.to_owned(),
                type_name: String::new(),
                default: String::new(),
                description: "",
                is_list: false,
                has_tables: false,
                is_secret: false,
            });
        let groups = all(Resource::Profile, keys.into());
        let titles: Vec<_> = groups.iter().map(|group| (&*group.title, group.keys.len())).collect();
        let expected = ["Limits", "Trunks: Media", "Trunks: STIR/SHAKEN", "Other settings"];
        assert_eq!(titles, expected.map(|title| (title, 1)));
    }
}
