//! The columns of the CDR table, derived from the API's description of a CDR.

use holdline_api::{CSV_HEADER, CdrView};
use serde_json::Value;
use utoipa::{PartialSchema as _, ToSchema as _};

/// Returns the name and SQL type of each field, in the order of the CSV columns.
pub(super) fn of_cdr() -> Vec<(&'static str, &'static str)> {
    let mut named = Vec::new();
    CdrView::schemas(&mut named);
    let named: serde_json::Map<_, _> = named
        .into_iter()
        .map(|(name, schema)| (name, serde_json::to_value(schema).unwrap_or_default()))
        .collect();
    let cdr = serde_json::to_value(CdrView::schema()).unwrap_or_default();
    let names = CSV_HEADER.trim_end().split(',');
    names.map(|name| (name, sql_type(&cdr["properties"][name], &named))).collect()
}

fn sql_type(schema: &Value, named: &serde_json::Map<String, Value>) -> &'static str {
    let name = schema["$ref"].as_str().and_then(|reference| reference.rsplit('/').next());
    // An optional reference is a choice between null and that reference.
    let choice = schema["oneOf"]
        .as_array()
        .and_then(|all| all.iter().find(|variant| variant["type"] != "null"));
    if let Some(inner) = name.and_then(|name| named.get(name)).or(choice) {
        return sql_type(inner, named);
    }
    let kind = schema["type"].as_str().or_else(|| schema["type"][0].as_str());
    match (kind, schema["format"].as_str()) {
        (_, Some("date-time")) => "timestamptz",
        // Without a precision, `numeric` keeps every digit.
        (_, Some("decimal")) | (Some("number"), _) => "numeric",
        (Some("integer"), _) => "bigint",
        (Some("boolean"), _) => "boolean",
        (Some("array" | "object"), _) => "jsonb",
        _ => "text",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn every_field_of_a_cdr_has_a_column_of_the_right_type() {
        let columns = BTreeMap::from_iter(of_cdr());
        let schema = serde_json::to_value(CdrView::schema()).unwrap();
        let fields = schema["properties"].as_object().unwrap().keys().map(String::as_str);
        assert_eq!(BTreeSet::from_iter(fields), columns.keys().copied().collect());
        for (names, kind) in [
            ("id call tenant from disposition trunk_out sell_prefix", "text"),
            ("kind rating stir_result caller_address currency", "text"),
            ("started_at answered_at cost_from cost_until", "timestamptz"),
            ("duration_ms q850_cause billed_seconds", "bigint"),
            ("price cost sell_rate sell_connect_fee cost_rate cost_connect_fee", "numeric"),
            ("cost_exchange_rate overrun", "numeric"),
            ("emergency", "boolean"),
            ("owners metadata media attempts", "jsonb"),
        ] {
            names.split(' ').for_each(|name| assert_eq!(columns[name], kind, "{name}"));
        }
    }
}
