//! `holdline support-bundle`: writes one JSON file of diagnostics to attach to a support request.
//!
//! The file must contain no phone numbers, users, calls, CDRs, secrets or peer addresses. In
//! documents that could contain them, strings are redacted unless their key is on an allowlist, so
//! a newly added key is redacted by default.

use std::path::Path;

use holdline_api as api;
use holdline_api::{AlarmKind, Request};
use serde_json::{Value, json};

use super::download;
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

pub(crate) fn run(
    target: &ClusterTarget,
    file: &Path,
    output: &mut Console,
) -> Result<(), CliError> {
    download::check_absent(file)?;
    // The bundle is needed most when the cluster has no quorum.
    let client = target.client()?.with_stale_reads(true);
    let health = client.fetch(api::cluster_health())?;
    let mut missing = Vec::new();
    let mut part = |request: Request<Value>| {
        let name = format!("{request:?}");
        client
            .fetch(request)
            .map_err(|error| missing.push(format!("{name}: {error}")))
            .unwrap_or_default()
    };
    let mut bundle = json!({ "holdline": env!("CARGO_PKG_VERSION"), "health": health });
    bundle["doctor"] = part(api::doctor().reading());
    bundle["members"] = part(api::list_members().reading());
    bundle["pops"] = part(api::list_pops().reading());
    bundle["slots"] = part(api::list_slots().reading());
    bundle["listeners"] = part(api::list_listeners().reading());
    // Alarms quote peers' addresses, dialed prefixes and receivers' errors.
    for (list, code) in [("/health/reasons", "code"), ("/doctor/items", "check")] {
        let items = bundle.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for item in
            items.filter(|item| item[code].as_str().and_then(AlarmKind::from_name).is_some())
        {
            for key in ["detail", "subject"] {
                item.get_mut(key).into_iter().for_each(|text| *text = LEFT_OUT.into());
            }
        }
    }
    for node in &health.members {
        bundle["nodes"][node.id.to_string()] = part(api::node_report(node.id).reading());
    }
    for (path, mut document) in [
        ("trunks", part(api::list_trunks(&api::TrunkQuery::of_document()).reading())),
        ("alarms", part(api::list_alarms().reading())),
        ("config", part(api::get_config().reading())),
    ] {
        if let Some(text) = document.get_mut("text") {
            *text = json!(text.as_str().and_then(|text| text.parse::<toml::Table>().ok()));
        }
        redact(path, &mut document);
        bundle[path] = document;
    }
    bundle["missing"] = json!(missing);
    download::save(file, format!("{bundle:#}\n").as_bytes())?;
    missing.iter().for_each(|part| output.note(&format!("omitted: {part}")));
    output.document(&format!("Wrote {}. {CONTENTS}", file.display()))?;
    Ok(())
}

/// Redacts the strings in `value` that are not on the allowlist. `path` is the dotted key path of
/// `value`.
fn redact(path: &str, value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(key, field)| redact(&format!("{path}.{key}"), field))
        }
        Value::Array(items) => items.iter_mut().for_each(|item| redact(path, item)),
        Value::String(_) if !KEPT.iter().any(|end| path.ends_with(end)) => *value = LEFT_OUT.into(),
        Value::String(_) | Value::Number(_) | Value::Bool(_) | Value::Null => {}
    }
}

/// Key path suffixes whose values are kept: names of trunks, groups and tenants, timestamps, and
/// enumerated values.
const KEPT: [&str; 19] = [
    ".trunk.name",
    ".trunk_group.name",
    "trunks.items.name",
    ".trunk",
    ".trunks",
    ".group",
    ".tenant",
    ".role",
    ".at",
    "_at",
    ".transport",
    ".policy",
    ".when_down",
    ".trunk.auth",
    ".redirect",
    ".state",
    ".reachability",
    ".kind",
    ".severity",
];

const LEFT_OUT: &str = "…";

const CONTENTS: &str = "It contains the addresses of the nodes and the names of your trunks, tenants and \
 limits.\nIt contains no phone numbers, users, calls, secrets or peer addresses.";
