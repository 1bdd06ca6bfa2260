use holdline_api as api;
use holdline_api::Endpoint;
use holdline_model::EndReason;

use super::*;

fn tenant() -> View {
    let filter = TenantFilter { name: "acme".into(), own_trunks: ["pbx".into()].into() };
    View { tenant: Some(Arc::new(filter)), masks_numbers: false }
}

fn support() -> View {
    View { tenant: None, masks_numbers: true }
}

fn operation(endpoint: &Endpoint) -> &'static Operation {
    api::operations().find(|operation| operation.endpoint == *endpoint).unwrap()
}

#[test]
fn a_filter_cannot_ask_about_a_hidden_value() {
    let cdrs = operation(&api::list_cdrs::ENDPOINT);
    let summary = operation(&api::summarize_cdrs::ENDPOINT);
    let trunks = operation(&api::list_trunks::ENDPOINT);
    for (operation, query, expected) in [
        (cdrs, "trunk=pbx&number=%2B4930123456", [true, true]),
        (summary, "trunk=pbx&by=trunk_in,day", [true, true]),
        (cdrs, "trunk=carrier", [false, true]),
        (summary, "trunk%5Fin=carrier", [false, true]),
        (summary, "by=tenant%2Ctrunk", [false, true]),
        (cdrs, "address=192.0.2.9", [false, true]),
        (cdrs, "callee=%2B493012%2A", [true, false]),
        (trunks, "limit=10", [true, true]),
        (trunks, "address=192.0.2.9", [false, true]),
    ] {
        let uri: Uri = format!("{}?{query}", operation.endpoint.path).parse().unwrap();
        let accepts = [tenant(), support()].map(|view| view.check_filters(operation, &uri).is_ok());
        assert_eq!(accepts, expected, "{query}");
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

#[test]
fn a_body_that_cannot_be_filtered_is_not_sent() {
    let csv = || Reply::raw("cost\n0.01\n");
    for view in [tenant(), support()] {
        assert!(view.reply(operation(&api::list_users::ENDPOINT), csv()).is_err());
        assert!(view.reply(operation(&api::export_cdrs::ENDPOINT), csv()).is_ok());
    }
}

#[test]
fn a_problem_is_masked_for_support() {
    let problem = support().problem(Forbidden::problem("no +4930123456", "try +4930123457"));
    assert_eq!([problem.detail, problem.next_step], ["no +49301xxxxx", "try +49301xxxxx"]);
}
