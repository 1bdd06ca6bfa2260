//! `[trace]` and `[[trace.hep]]`: which calls are traced, and who else gets their messages.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use holdline_model::Name;
use holdline_trace::{HepCollector, HepTransport, TraceOptions};
use serde::Deserialize;
use toml::Spanned;

use super::TrunkConfig;
use super::error::ConfigFault;
use super::limits::read_time;
use super::locate::ConfigChecker;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RawTrace {
    enabled: Option<bool>,
    tenants: Vec<Name>,
    trunks: Vec<Name>,
    numbers: Vec<Spanned<String>>,
    failures_only: bool,
    #[serde(rename = "sample_one_in")]
    one_in: Option<NonZeroU64>,
    bodies: bool,
    credentials: bool,
    #[serde(rename = "retention")]
    keep: Option<Spanned<String>>,
    hep: Vec<RawCollector>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawCollector {
    name: Spanned<String>,
    address: Spanned<String>,
    #[serde(default)]
    transport: HepTransport,
    password: Option<String>,
    capture_id: Option<u32>,
    tls_ca: Option<Spanned<PathBuf>>,
}

impl RawTrace {
    pub(super) fn build(
        self,
        check: &mut ConfigChecker<'_>,
        known: &[TrunkConfig],
    ) -> TraceOptions {
        let Self { tenants, trunks, failures_only, bodies, credentials, .. } = self;
        for name in trunks.iter().filter(|name| name.as_str() != holdline_call::USERS) {
            if !known.iter().any(|trunk| trunk.name == *name) {
                check.warn(format!("trace.trunks names \"{name}\", and there is no such trunk"));
            }
        }
        let mut options = TraceOptions {
            tenants,
            trunks,
            failures_only,
            bodies,
            credentials,
            ..TraceOptions::default()
        };
        options.enabled = self.enabled.unwrap_or(options.enabled);
        options.one_in = self.one_in.unwrap_or(options.one_in);
        for number in self.numbers {
            match number.get_ref().parse() {
                Ok(pattern) => options.numbers.push(pattern),
                Err(_) => unlike(check, "trace.numbers", &number, "+493012345 or +4930*"),
            }
        }
        if let Some(keep) = self.keep {
            match read_time(keep.get_ref()) {
                Some(ms @ 1..) => options.keep = Duration::from_millis(ms),
                Some(0) | None => unlike(check, "trace.keep", &keep, "30m, 24h or 7d"),
            }
        }
        for (raw, count) in self.hep.into_iter().zip(1..) {
            let (span, value) = (raw.name.span(), raw.name.get_ref().clone());
            check.range("trace.hep", &Spanned::new(span.clone(), count), 0..MAX_COLLECTORS + 1);
            if options.collectors.iter().any(|other| other.name.as_str() == value) {
                check.fault("trace.hep.name", span, ConfigFault::Duplicate { value });
            }
            options.collectors.push(raw.build(check));
        }
        options
    }
}

impl RawCollector {
    fn build(self, check: &mut ConfigChecker<'_>) -> HepCollector {
        let Self { name, address, transport, password, capture_id, tls_ca } = self;
        check.name("trace.hep.name", &name);
        let (host, port) = address.get_ref().rsplit_once(':').unwrap_or_default();
        let port = port.parse().unwrap_or(0);
        let is_name = !host.is_empty() && !host.contains([':', '/', ' ']);
        if port == 0 || !(is_name || address.get_ref().parse::<std::net::SocketAddr>().is_ok()) {
            unlike(
                check,
                "trace.hep.address",
                &address,
                "homer.example.com:9060 or 192.0.2.9:9060",
            );
        }
        if let Some(file) = tls_ca.as_ref().filter(|_| transport != HepTransport::Tls) {
            let fault = ConfigFault::NeedsOther { first: "tls_ca", second: "transport = \"tls\"" };
            check.fault("trace.hep.tls_ca", file.span(), fault);
        }
        let tls_ca =
            tls_ca.map_or_else(|| SYSTEM_CA.into(), |it| check.file("trace.hep.tls_ca", &it));
        let (name, host) = (name.into_inner().into(), host.trim_matches(['[', ']']).to_owned());
        HepCollector { name, host, port, transport, password, capture_id, tls_ca }
    }
}

fn unlike(
    check: &mut ConfigChecker<'_>,
    key: &str,
    found: &Spanned<String>,
    example: &'static str,
) {
    check.fault(key, found.span(), ConfigFault::Unlike(found.get_ref().clone(), example));
}

const MAX_COLLECTORS: u64 = 8;
const SYSTEM_CA: &str = "/etc/ssl/certs/ca-certificates.crt";
