//! `[[sink]]`: the destinations to which the cluster pushes CDRs.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use holdline_http::BucketAddress;
use holdline_model::{CdrFilter, CursorStart, Name, NumberPattern, url_origin};

use super::alarms::{Webhook, is_url_without_credentials, parse_signing_key, parse_token};
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

/// A destination for CDRs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkConfig {
    pub name: Name,
    pub destination: Destination,
    /// The destination for display, without secrets.
    pub location: String,
    /// CA certificates in PEM that replace the public CAs.
    pub tls_ca: Option<PathBuf>,
    pub filter: CdrFilter,
    /// Where the cursor of a new sink starts.
    pub start: CursorStart,
    pub batch_size: usize,
    /// The pause after a batch that left no CDR behind.
    pub interval: Duration,
    /// The lag, beyond `interval`, that raises an alarm.
    pub max_lag: Duration,
}

/// The system that a sink writes to. `Debug` does not print its secrets.
#[derive(Clone, PartialEq, Eq)]
pub enum Destination {
    Postgres(PostgresSink),
    S3(S3Sink),
    Https(Webhook),
    Kafka(KafkaSink),
}

/// A user name or access key, and its secret. `Debug` prints neither.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub secret: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostgresSink {
    pub host: String,
    pub port: u16,
    pub database: String,
    pub login: Login,
    pub tls: bool,
    /// `table` or `schema.table`, of lowercase letters, digits and underscores.
    pub table: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Sink {
    pub address: BucketAddress,
    pub is_csv: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaSink {
    pub brokers: Vec<String>,
    pub topic: String,
    pub tls: bool,
    pub sasl: Option<(SaslMechanism, Login)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Destination {
    /// Returns the value of the key `type`.
    #[must_use]
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::Postgres(_) => "postgres",
            Self::S3(_) => "s3",
            Self::Https(_) => "https",
            Self::Kafka(_) => "kafka",
        }
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.type_name())
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

pub(super) fn read(table: &Table<'_>) -> Option<SinkConfig> {
    let starts = [("oldest", CursorStart::Oldest), ("now", CursorStart::Now)];
    keys! { table:
        /// The sink's name. Its cursor belongs to the name, so a renamed sink starts again.
        name: ty::name(), required();
        /// The kind of destination. See `docs/how-to/export-cdrs.md`.
        r#type: ty::choice(TYPES.map(|(name, _)| (name, name))), required();
    }
    let destination = read_destination(table, r#type);
    keys! { table:
        /// The CA certificates for verifying the destination, in PEM. The file must exist on every
        /// node.
        tls_ca: ty::absolute_path(), defaults_to("the public CAs");
        /// Where a new sink starts: at the `oldest` CDR that is retained, or `now`. A later change
        /// has no effect: use `holdline sink seek`.
        start: ty::choice(starts), or(CursorStart::Oldest);
        /// The maximum number of CDRs in one transaction, object or request.
        batch_size: ty::int::<usize>(1..=50_000), defaults_to("`10000` for `s3`, `100` for `https`, else `500`");
        /// The pause after a batch, unless more CDRs are waiting.
        interval_ms: ty::millis(100..=3_600_000), defaults_to("`60000` for `s3`, else `1000`");
        /// The alarm `sink_lagging` is raised if a CDR waits this much longer than `interval_ms`.
        max_lag_s: ty::seconds(1..=604_800), or(Duration::from_secs(300));
    }
    let filter = read_filter(table);
    table.unique("name", name.as_ref());
    let (destination, location) = destination?;
    // An object's name consists only of the prefix, the date and a range of CDR IDs. The URL is not
    // compared, because one server has many.
    if let Destination::S3(S3Sink { address, .. }) = &destination
        && !table.is_first("prefix", format!("{}/{}", address.bucket, address.prefix))
    {
        let problem =
            "another sink has this bucket and prefix, and would overwrite this sink's CDRs";
        table.error("bucket", invalid(problem, "give each sink its own prefix"));
    }
    let (default_size, default_interval_s) = match destination {
        Destination::S3(_) => (10_000, 60),
        Destination::Https(_) => (100, 1),
        Destination::Postgres(_) | Destination::Kafka(_) => (500, 1),
    };
    Some(SinkConfig {
        name: name?,
        destination,
        location,
        tls_ca,
        filter,
        start,
        batch_size: batch_size.unwrap_or(default_size),
        interval: interval_ms.unwrap_or(Duration::from_secs(default_interval_s)),
        max_lag: max_lag_s,
    })
}

fn read_filter(table: &Table<'_>) -> CdrFilter {
    let names = || ty::list(ty::name()).length(0..=CdrFilter::MAX_VALUES);
    let numbers = || ty::list(ty::text("number", parse_pattern)).length(0..=CdrFilter::MAX_VALUES);
    keys! { table:
        /// Only the CDRs of these tenants. A CDR must pass every filter that is set.
        tenants: names(), or_default();
        /// No CDRs of these tenants, such as `selftest`.
        exclude_tenants: names(), or_default();
        /// Only calls that came from or went to one of these trunks.
        trunks: names(), or_default();
        /// Only calls from these numbers. A trailing `*` matches a prefix.
        callers: numbers(), or_default();
        /// Only calls to these numbers. A trailing `*` matches a prefix.
        callees: numbers(), or_default();
        /// Only calls that were answered.
        answered_only: ty::boolean(), or(false);
    }
    CdrFilter { tenants, exclude_tenants, trunks, callers, callees, answered_only }
}

/// Returns the destination and its location for display.
fn read_destination(table: &Table<'_>, kind: Option<&str>) -> Option<(Destination, String)> {
    keys! { table:
        /// For `postgres`, `postgres://HOST[:PORT]/DATABASE`. For `s3`, the endpoint, such as
        /// `https://s3.eu-central-1.amazonaws.com`. For `https`, the URL to post to. All but
        /// its origin is a secret.
        url: ty::string::<String>();
        /// The user name for PostgreSQL, for Kafka's SASL, or for HTTP basic authentication.
        username: ty::string::<String>();
        /// The password of that user.
        password: ty::string::<String>();
        /// For `s3`, the secret access key. For `https`, the key for signing requests (Standard
        /// Webhooks): at least 24 bytes in base64, with an optional `whsec_` prefix.
        secret: ty::string::<String>();
        /// For `https`, a bearer token. If `url` contains `{token}`, it is inserted there instead.
        token: ty::text("string", parse_token);
        /// For `postgres` and `kafka`, whether to require TLS and verify the server's certificate.
        tls: ty::boolean(), or(true);
    }
    let login = username.map(|user| Login { user, secret: password.unwrap_or_default() });
    let postgres = read_postgres(table);
    let s3 = read_s3(table);
    let kafka = read_kafka(table, tls, login.clone());
    check_keys(table, kind?);
    Some(match kind? {
        "postgres" => {
            let url = url?;
            let (host, port, database) = table.check("url", parse_postgres_url(&url))?;
            let location = format!("{url} table {postgres}");
            let sink = PostgresSink { host, port, database, login: login?, tls, table: postgres };
            (Destination::Postgres(sink), location)
        }
        "s3" => {
            let endpoint = url?;
            let mut sink = s3?;
            table.check("url", parse_endpoint(&endpoint));
            let address = &mut sink.address;
            let location = format!("s3://{}/{} at {endpoint}", address.bucket, address.prefix);
            address.endpoint = endpoint;
            address.secret = secret?;
            (Destination::S3(sink), location)
        }
        "kafka" => {
            let sink = kafka?;
            let location = format!("topic {} at {}", sink.topic, sink.brokers.join(","));
            (Destination::Kafka(sink), location)
        }
        _ => {
            let url = url?;
            let key =
                table.check("secret", secret.as_deref().map(parse_signing_key).transpose())?;
            let basic = login.map(|login| (login.user, login.secret));
            let location = url_origin(&url);
            (Destination::Https(Webhook::new(table, url, key, token, basic)), location)
        }
    })
}

fn read_postgres(root: &Table<'_>) -> String {
    keys! { root:
        /// For `postgres`, the table, optionally with its schema. It is created if it is missing.
        table: ty::text("name", parse_table), or("holdline_cdrs".to_owned());
    }
    table
}

/// Returns the sink without its endpoint and secret.
fn read_s3(table: &Table<'_>) -> Option<S3Sink> {
    keys! { table:
        /// For `s3`, the bucket, which must exist.
        bucket: ty::text("name", |text| parse_word(text, "._-"));
        /// For `s3`, the directory of the objects. Give each sink its own.
        prefix: ty::text("string", parse_prefix), defaults_to("the top of the bucket");
        /// For `s3`, the region in the signature.
        region: ty::text("name", |text| parse_word(text, "._-")), or("us-east-1".to_owned());
        /// For `s3`, the access key ID. Its secret is `secret`.
        access_key: ty::string::<String>();
        /// For `s3`, whether the bucket is named in the path, and not in the host name.
        path_style: ty::boolean(), or(true);
        /// For `s3`, the format of the objects: JSON Lines, or CSV with a header line.
        format: ty::choice([("jsonl", false), ("csv", true)]), or(false);
    }
    let address = BucketAddress {
        endpoint: String::new(),
        region,
        bucket: bucket?,
        path_style,
        prefix: prefix.unwrap_or_default(),
        access_key: access_key?,
        secret: String::new(),
    };
    Some(S3Sink { address, is_csv: format })
}

fn read_kafka(table: &Table<'_>, tls: bool, login: Option<Login>) -> Option<KafkaSink> {
    let mechanisms = [
        ("plain", SaslMechanism::Plain),
        ("scram-sha-256", SaslMechanism::ScramSha256),
        ("scram-sha-512", SaslMechanism::ScramSha512),
    ];
    keys! { table:
        /// For `kafka`, the bootstrap brokers.
        brokers: ty::list(ty::text("host:port", parse_broker)).length(1..=16);
        /// For `kafka`, the topic, which must exist.
        topic: ty::text("name", |text| parse_word(text, "._-"));
        /// For `kafka`, the SASL mechanism that is used if `username` is set.
        sasl: ty::choice(mechanisms), or(SaslMechanism::ScramSha512);
    }
    Some(KafkaSink {
        brokers: brokers?,
        topic: topic?,
        tls,
        sasl: login.map(|login| (sasl, login)),
    })
}

/// Reports the keys that the type lacks, and those that belong to other types.
fn check_keys(table: &Table<'_>, kind: &str) {
    let own = TYPES.iter().filter(|(name, _)| *name == kind).flat_map(|(_, keys)| *keys);
    for key in own.clone().filter_map(|key| key.strip_suffix('!')).filter(|key| !table.has(key)) {
        table.error("", invalid(format!("a sink of type \"{kind}\" needs \"{key}\""), "add it"));
    }
    let others = TYPES.iter().flat_map(|(_, keys)| *keys).map(|key| key.trim_end_matches('!'));
    for key in std::collections::BTreeSet::from_iter(others) {
        if table.has(key) && !own.clone().any(|own_key| own_key.trim_end_matches('!') == key) {
            let problem = format!("the key does not apply to a sink of type \"{kind}\"");
            table.error(key, invalid(problem, "remove it"));
        }
    }
    if kind != "postgres" {
        table.requires("username", "password");
        table.requires("password", "username");
        table.requires("sasl", "username");
    }
}

/// Returns the host, port and database. An error does not repeat the URL, which may hold a password.
fn parse_postgres_url(text: &str) -> Result<(String, u16, String), InvalidValue> {
    let parts = text.parse::<http::Uri>().ok().and_then(|url| {
        let authority = url.authority().filter(|authority| !authority.as_str().contains('@'))?;
        let is_plain =
            matches!(url.scheme_str()?, "postgres" | "postgresql") && url.query().is_none();
        let has_port = authority.as_str() != authority.host();
        let port = if has_port { authority.port_u16()? } else { 5432 };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let database = parse_word(url.path().strip_prefix('/')?, "._-").ok()?;
        (is_plain && !host.is_empty()).then_some((host, port, database))
    });
    parts.ok_or_else(|| {
        let fix = "use postgres://HOST[:PORT]/DATABASE, and the keys username, password and tls";
        invalid("the URL is invalid, or contains credentials or parameters", fix)
    })
}

fn parse_table(text: &str) -> Result<String, InvalidValue> {
    let is_identifier = |part: &str| {
        (1..=63).contains(&part.len())
            && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
    };
    let is_valid = text.split('.').count() <= 2 && text.split('.').all(is_identifier);
    let fix = "use TABLE or SCHEMA.TABLE, with the characters a-z 0-9 _";
    is_valid.then(|| text.to_owned()).ok_or_else(|| is_not(text, "a valid table name", fix))
}

pub(super) fn parse_word(text: &str, punctuation: &str) -> Result<String, InvalidValue> {
    let is_valid = (1..=249).contains(&text.len())
        && !text.contains("..")
        && text
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || punctuation.contains(character));
    let fix = format!("use 1 to 249 letters, digits and the characters {punctuation}");
    is_valid.then(|| text.to_owned()).ok_or_else(|| is_not(text, "a valid name", fix))
}

pub(super) fn parse_endpoint(text: &str) -> Result<String, InvalidValue> {
    let is_valid = is_url_without_credentials(text) && !text.contains('?');
    let fix = "use https:// and a host";
    is_valid.then(|| text.to_owned()).ok_or_else(|| invalid("the URL is invalid", fix))
}

/// Returns the prefix with one slash after each of its parts.
pub(super) fn parse_prefix(text: &str) -> Result<String, InvalidValue> {
    if text.split('/').any(|part| matches!(part, "." | "..")) {
        return Err(invalid("the prefix contains \".\" or \"..\"", "remove that part"));
    }
    parse_word(text, "._-=/")?;
    Ok(text.split('/').filter(|part| !part.is_empty()).flat_map(|part| [part, "/"]).collect())
}

fn parse_broker(text: &str) -> Result<String, InvalidValue> {
    let authority = text.parse::<http::uri::Authority>().ok();
    let is_valid =
        authority.is_some_and(|authority| authority.port_u16().is_some()) && !text.contains('@');
    let fix = "use the form kafka1.example.com:9093";
    is_valid.then(|| text.to_owned()).ok_or_else(|| invalid("expected a host and port", fix))
}

fn parse_pattern(text: &str) -> Result<NumberPattern, InvalidValue> {
    text.parse().map_err(|_| is_not(text, "a number or prefix", "use the form +4930123 or +49*"))
}

/// The keys of each type. `!` marks those that are required.
const TYPES: [(&str, &[&str]); 4] = [
    ("postgres", &["url!", "username!", "password", "tls", "table"]),
    (
        "s3",
        &["url!", "bucket!", "access_key!", "secret!", "prefix", "region", "path_style", "format"],
    ),
    ("https", &["url!", "username", "password", "secret", "token"]),
    ("kafka", &["brokers!", "topic!", "username", "password", "tls", "sasl"]),
];

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::SharedConfig;

    const POSTGRES: &str = "type = 'postgres'\nurl = 'postgres://db/billing'\nusername = 'u'\n";
    const S3: &str = "type = 's3'\nurl = 'https://s3'\nbucket = 'b'\naccess_key = 'k'\n";

    fn sink(keys: &str) -> Result<SinkConfig, String> {
        let read =
            SharedConfig::from_toml(&format!("[[sink]]\nname = 'a'\n{keys}"), Path::new("c"));
        read.map(|(mut config, _)| config.sinks.remove(0)).map_err(|error| error.to_string())
    }

    #[test]
    fn each_type_is_read_and_shows_no_secret() {
        for (keys, location) in [
            (format!("{POSTGRES}password = 'hunter2'"), "postgres://db/billing table holdline_cdrs"),
            (format!("{S3}secret = 'hunter2'\nprefix = '/a/b'"), "s3://b/a/b/ at https://s3"),
            ("type = 'https'\nurl = 'https://h/{token}'\ntoken = 'hunter2'".into(), "https://h"),
            ("type = 'https'\nurl = 'https://h/hunter2?sig=hunter2'".into(), "https://h"),
            (
                "type = 'kafka'\nbrokers = ['k:1']\ntopic = 't'\nusername = 'u'\npassword = 'hunter2'".into(),
                "topic t at k:1",
            ),
        ] {
            let sink = sink(&keys).unwrap();
            assert_eq!(sink.location, location);
            assert!(!format!("{sink:?}{}", crate::hide_secrets(&keys)).contains("hunter2"));
        }
    }

    #[test]
    fn a_slip_is_rejected_without_revealing_a_secret() {
        for (keys, expected) in [
            (POSTGRES.replace("//db", "//u:hunter2@db"), "contains credentials"),
            (POSTGRES.replace("billing", "billing?password=hunter2"), "or parameters"),
            (POSTGRES.replace("//db", "//db:99999"), "the URL is invalid"),
            (format!("{POSTGRES}table = 'a; drop'"), "a valid table name"),
            (format!("{POSTGRES}bucket = 'b'"), "does not apply"),
            (S3.to_owned(), "needs \"secret\""),
            ("type = 'https'\nurl = 'https://h'\nsecret = 'hunter2'".to_owned(), "24 bytes"),
            ("type = 'kafka'\nbrokers = ['k']\ntopic = 't'".to_owned(), "a host and port"),
            (format!("{S3}secret = 's'\n[[sink]]\nname = 'b'\n{S3}secret = 's'"), "its own prefix"),
            (format!("{S3}secret = 's'\nprefix = 'a/./b'"), "remove that part"),
            (format!("{S3}secret = 's'\nprefix = 'a/../b'"), "remove that part"),
            ("type = 'mysql'".to_owned(), "one of postgres"),
        ] {
            let error = sink(&keys).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{keys}: {error}");
        }
    }
}
