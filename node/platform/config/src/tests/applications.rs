use std::time::Duration;

use holdline_model::program::{Dialect, HttpMethod};

use super::load_cluster;
use crate::{ConfigEdit, ConfigSection, ResourceChange};

const DOCUMENT: &str = r#"
[call_api]
allow_networks = ["10.0.0.0/8"]

[[application]]
name = "ivr"
tenant = "acme"
url = "https://app.example.com/calls"
method = "GET"
dialect = "twilio"
fallback_url = "https://backup.example.com/calls"
fallback_to = "+4930555100"
timeout_ms = 2000

[[trunk]]
name = "carrier"
address = "192.0.2.20"
application = "ivr"

[[route]]
prefix = "+4930"
application = "ivr"
"#;

#[test]
fn an_application_reaches_the_routing_table() {
    let (shared, warnings) = load_cluster(DOCUMENT).unwrap();
    assert_eq!(warnings, [""; 0]);
    assert_eq!((shared.call_api.allow_networks.len(), shared.call_api.burst.get()), (1, 100));
    let routing = shared.routing().unwrap();
    let ivr = routing.application_named("ivr").unwrap();
    assert_eq!((ivr.dialect, ivr.application.timeout), (Dialect::Twilio, Duration::from_secs(2)));
    assert_eq!(ivr.application.fallback.as_ref().unwrap().method, HttpMethod::Get);
}

#[test]
fn invalid_applications_and_references_are_rejected() {
    for (old, new, expected) in [
        ("https://app.example.com/calls", "ftp://app.example.com", "https://app.example.com/calls"),
        ("\"+4930555100\"", "\"alice\"", "is not a party"),
        ("2000", "60000", "timeout_ms"),
        ("name = \"ivr\"", "name = \"ivr2\"", "there is no application \"ivr\""),
        (
            "prefix = \"+4930\"",
            "prefix = \"+4930\"\ntrunks = [\"carrier\"]",
            "cannot have \"trunks\"",
        ),
        ("prefix = \"+4930\"", "prefix = \"112\"\nemergency = true", "cannot have \"emergency\""),
    ] {
        let error = load_cluster(&DOCUMENT.replace(old, new)).unwrap_err();
        assert!(error.contains(expected), "{new}: {error}");
    }
}

#[test]
fn an_application_that_is_in_use_cannot_be_removed() {
    let section = ConfigSection::Application;
    let change = ResourceChange::Remove;
    let error = ConfigEdit { section, name: "ivr".into(), change }.apply(DOCUMENT).unwrap_err();
    assert!(error.to_string().contains("is still used by"), "{error}");
}
