//! `[trace]` and `[[trace.hep]]`: which calls are traced, and the collectors that receive them.

use std::net::SocketAddr;

use holdline_trace::{HepCollector, HepTransport, TraceBodies, TraceOptions};

use super::limits::parse_retention;
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

const SYSTEM_CA: &str = "/etc/ssl/certs/ca-certificates.crt";

/// `origins` are the names that `trunks` is expected to contain.
pub(super) fn read(table: &Table<'_>, origins: &[&str]) -> Option<TraceOptions> {
    let mut options = TraceOptions::default();
    let pattern = ty::text("number pattern", |text| {
        text.parse()
            .map_err(|_| is_not(text, "a number pattern", "use the form +493012345 or +4930*"))
    });
    let default_retention = format!("`\"{}h\"`", options.keep.as_secs() / 3_600);
    keys! { table:
        /// Enables tracing.
        enabled: ty::boolean() => options.enabled;
        /// Trace only the calls of these tenants.
        tenants: ty::list(ty::string()) => options.tenants;
        /// Trace only calls from or to these trunks. `users` stands for registered users.
        trunks: ty::list(ty::string()) => options.trunks;
        /// Trace only calls from or to these numbers.
        numbers: ty::list(pattern) => options.numbers;
        /// Trace only calls that fail or move to another node.
        failures_only: ty::boolean() => options.failures_only;
        /// Trace one call in this many. All nodes select the same calls.
        sample_one_in: ty::int(1..=ty::MAX) => options.one_in;
        /// Whether to keep message bodies. By default SDP is kept and other bodies, such as text
        /// messages, DTMF and ISUP, are not. `true` keeps all bodies, and `false` none.
        bodies: ty::boolean(), defaults_to("SDP only");
        /// Keep digest responses and the encryption keys in SDP.
        credentials: ty::boolean() => options.credentials;
        /// The maximum age of a trace. Traces are deleted earlier when `storage.trace_bytes` is
        /// reached.
        retention: ty::text("duration", parse_retention), defaults_to(&default_retention);
        /// A HEP3 collector, such as HOMER, that receives a copy of the traced messages.
        hep: ty::tables(read_collector).length(0..=8), or_default();
    }
    let exists = |name: &str| origins.contains(&name) || table.is_elsewhere("trunk", name);
    for name in options.trunks.iter().filter(|name| !exists(name.as_str())) {
        table.warn(format!("trace.trunks lists \"{name}\", but there is no such trunk"));
    }
    options.bodies = match bodies {
        None => TraceBodies::Sdp,
        Some(true) => TraceBodies::All,
        Some(false) => TraceBodies::None,
    };
    Some(TraceOptions { keep: retention.unwrap_or(options.keep), collectors: hep, ..options })
}

fn read_collector(table: &Table<'_>) -> Option<HepCollector> {
    let transports =
        [("udp", HepTransport::Udp), ("tcp", HepTransport::Tcp), ("tls", HepTransport::Tls)];
    keys! { table:
        /// The collector's name, as it appears in logs and metrics.
        name: ty::name(), required();
        /// The collector's host name or IP address, and its port.
        address: ty::text("host:port", parse_address), required();
        /// The transport to the collector.
        transport: ty::choice(transports), or(HepTransport::Udp);
        /// The HEP authentication key.
        password: ty::string();
        /// The HEP capture agent ID.
        capture_id: ty::int(0..=u32::MAX.into()), defaults_to("`node.id`");
        /// The CA certificates for verifying the collector, in PEM. The file must exist on every
        /// node.
        tls_ca: ty::absolute_path(), or(SYSTEM_CA.into());
    }
    table.unique("name", name.as_ref());
    if table.has("tls_ca") && transport != HepTransport::Tls {
        let fix = "set transport = \"tls\", or remove tls_ca";
        table.error("tls_ca", invalid("the transport is not \"tls\"", fix));
    }
    let (host, port) = address?;
    Some(HepCollector { name: name?, host, port, transport, password, capture_id, tls_ca })
}

fn parse_address(text: &str) -> Result<(String, u16), InvalidValue> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_host =
        (!host.is_empty() && !host.contains([':', '/', ' '])) || text.parse::<SocketAddr>().is_ok();
    match port.parse::<u16>() {
        Ok(port @ 1..) if is_host => Ok((host.trim_matches(['[', ']']).to_owned(), port)),
        _ => Err(is_not(
            text,
            "a host and port",
            "use the form homer.example.com:9060 or 192.0.2.9:9060",
        )),
    }
}
