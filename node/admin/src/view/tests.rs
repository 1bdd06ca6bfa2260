use holdline_api::TenantScope;
use holdline_model::EndReason;
use serde_json::json;

use super::*;
use crate::document::OPENAPI;

fn tenant() -> View {
    let filter = TenantFilter {
        name: "acme".into(),
        own_trunks: ["pbx".into()].into(),
        schemas: Schema::root(&OPENAPI),
    };
    View { tenant: Some(Arc::new(filter)), masks_numbers: false }
}

fn filtered(schema: &str, mut value: Value) -> Value {
    tenant().apply(&mut value, |all| Some(all.named(schema)));
    value
}

#[test]
fn every_listed_field_exists() {
    for (name, fields) in fields::SHOWN.iter().filter(|it| !it.0.contains('.')) {
        let name = if *name == "PageView" { "PageView_CallView" } else { name };
        let parts = Schema::root(&OPENAPI).named(name).parts();
        for field in fields.split_ascii_whitespace() {
            assert!(parts.iter().any(|it| it.property(field).is_some()), "{name}.{field}");
        }
        assert!(fields::SHOWN.iter().filter(|it| it.0 == name).count() <= 1, "{name}");
    }
}

/// Otherwise a tenant would get a response in which everything is blank.
#[test]
fn every_type_that_a_tenant_reaches_is_listed() {
    fn visit(json: &Value, missing: &mut BTreeSet<String>) {
        for key in ["allOf", "oneOf"] {
            json[key].as_array().into_iter().flatten().for_each(|it| visit(it, missing));
        }
        json.get("items").into_iter().for_each(|it| visit(it, missing));
        let Some(name) = json["$ref"].as_str().and_then(|it| it.rsplit('/').next()) else { return };
        let schema = &OPENAPI["components"]["schemas"][name];
        let listed = fields::SHOWN.iter().find(|it| Some(it.0) == name.split('_').next());
        let parts = schema["allOf"].as_array().into_iter().flatten().chain([schema]);
        for (key, field) in parts.filter_map(|it| it["properties"].as_object()).flatten() {
            match listed {
                Some((_, shown)) if fields::has(shown, key) => visit(field, missing),
                Some(_) => {}
                None => missing.extend([name.to_owned()]),
            }
        }
        visit(schema, missing);
    }
    let mut missing = BTreeSet::new();
    let open = holdline_api::endpoints().filter(|it| it.right.scope == TenantScope::OwnTenant);
    for endpoint in open.filter(|it| it.path.starts_with("/v1")) {
        let operation = &OPENAPI["paths"][endpoint.path][endpoint.method.as_str().to_lowercase()];
        for response in operation["responses"].as_object().unwrap().values() {
            visit(&response["content"]["application/json"]["schema"], &mut missing);
        }
    }
    assert!(missing.is_empty(), "add to view/fields.rs: {missing:?}");
}

#[test]
fn a_hidden_field_keeps_its_type_and_an_unknown_one_is_removed() {
    let leg = json!({"call_id": "secret", "peer": "192.0.2.9:5060", "dialog": {"remote": "x"}});
    let call = json!({
        "id": "7", "trunk_in": "pbx", "trunk_out": "carrier", "route": "cheap", "new": "secret",
        "caller": leg, "callee": leg, "targets": [{"trunk": "carrier"}],
    });
    let expected = json!({
        "id": "7", "trunk_in": "pbx", "trunk_out": null, "route": null,
        "caller": leg, "callee": {"call_id": "", "peer": null, "dialog": null}, "targets": [],
    });
    assert_eq!(filtered("CallDetailView", call), expected);
    let page = json!({"items": [{"trunk_in": "carrier", "trunk_out": "users"}], "next": "8"});
    let expected = json!({"items": [{"trunk_in": "", "trunk_out": "users"}], "next": "8"});
    assert_eq!(filtered("PageView_CallView", page), expected);
    assert_eq!(filtered("Undocumented", json!({"cost": "1"})), json!({}));
}

#[test]
fn only_the_listed_keys_of_a_free_form_object_remain() {
    let config = json!({"sources": ["192.0.2.1"], "transit": ["rival"], "proxy": {"new": 1}});
    assert_eq!(
        filtered("TrunkDetailView", json!({"name": "pbx", "config": config})),
        json!({"name": "pbx", "config": {"sources": ["192.0.2.1"], "proxy": {}}})
    );
}

#[test]
fn a_filter_cannot_ask_about_a_hidden_value() {
    let masked = View { tenant: None, masks_numbers: true };
    for (query, expected) in [
        ("trunk=pbx&by=trunk_in,day&number=%2B4930123456", [true, true]),
        ("trunk=carrier", [false, true]),
        ("trunk%5Fin=carrier", [false, true]),
        ("by=tenant%2Ctrunk", [false, true]),
        ("address=192.0.2.9", [false, true]),
        ("callee=%2B493012%2A", [true, false]),
    ] {
        let uri: Uri = format!("/v1/cdrs?{query}").parse().unwrap();
        assert_eq!(
            [&tenant(), &masked].map(|it| it.check_filters(&uri).is_ok()),
            expected,
            "{query}"
        );
    }
}

#[test]
fn a_cause_is_reduced_to_our_own_text() {
    use EndReason::{
        ApplicationFailed, CalleeHangup, Forbidden, LimitReached, NotConnected, NotDialed,
    };
    for (cause, expected) in [
        (CalleeHangup.cause(200), "hung up by the callee"),
        (Forbidden.cause_with(403, "Carrier Inc: account 4711 suspended"), "Forbidden"),
        (Forbidden.cause_with(403, "canceled"), "Forbidden"),
        (LimitReached.cause_with(503, "carrier-channels"), "rejected by limit (hidden)"),
        (ApplicationFailed.cause_with(502, "status 404"), "application failed: status 404"),
        (
            NotDialed.cause_with(503, "+4930: rejected by limit a"),
            "not dialed: +4930: rejected by limit (hidden)",
        ),
        (
            NotDialed.cause_with(403, "+4930: number blocked by a rate deck"),
            "not dialed: +4930: the provider could not complete the call",
        ),
        (
            NotConnected.cause_with(200, "not dialed: sip:a@b: Carrier Inc"),
            "no party was connected: not dialed: sip:a@b: (hidden)",
        ),
        (
            NotConnected.cause_with(200, "Carrier Inc"),
            "no party was connected: the last party was busy or rejected the call",
        ),
    ] {
        let shown = tenant().cause(&cause);
        assert_eq!((shown.reason, shown.text.as_str()), (cause.reason, expected));
    }
}

#[test]
fn a_tenant_is_not_told_that_its_call_was_unprofitable() {
    let cause = EndReason::Unprofitable.cause(503);
    assert_eq!(tenant().cause(&cause), EndReason::ProviderFailure.cause(503));
    assert_eq!(View::default().cause(&cause), cause);
}

#[tokio::test]
async fn a_body_that_cannot_be_filtered_is_not_sent() {
    let csv = || ([(header::CONTENT_TYPE, "text/csv")], "cost\n0.01\n").into_response();
    assert!(tenant().response(&Method::GET, "/v1/new", csv()).await.is_err());
    let listed = holdline_api::export_cdrs::PATH;
    assert!(tenant().response(&Method::GET, listed, csv()).await.is_ok());
}
