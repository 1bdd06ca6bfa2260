//! Tests of how a receiver's settings become the URL and the headers of its requests. The crash
//! points of notifications are tested together with those of the alarms, in `node/manage/control`.

use std::path::Path;

use holdline_config::{AlarmsConfig, SharedConfig};
use holdline_model::Millis;

/// A receiver with the secret from the Standard Webhooks test vector.
const HOOK: &str = "[[alarms.receiver]]\nname = \"hook\"\nurl = \"http://127.0.0.1:9\"\n\
    secret = \"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\"\n";

fn config(text: &str) -> AlarmsConfig {
    SharedConfig::from_toml(text, Path::new("c.toml")).unwrap().0.alarms
}

#[test]
fn the_signature_matches_the_standard_webhooks_test_vector() {
    let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
    let body = r#"{"test": 2432232314}"#;
    let hook = &config(&format!("{HOOK}username = \"u\"\npassword = \"p\"")).receivers[0].webhook;
    let key = hook.secret.as_deref();
    let authorization = hook.authorization.as_deref();
    let headers =
        holdline_http::webhook_headers(id, body, Millis(1_614_265_330_999), key, authorization);
    assert_eq!(headers[3].1, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    assert_eq!(headers[4].1, "Basic dTpw");
}

#[test]
fn the_token_replaces_its_placeholder_in_the_url() {
    let text = format!("{}token = \"T0/B1\"", HOOK.replace(":9", ":9/{token}"));
    let receiver = &config(&text).receivers[0].webhook;
    assert_eq!((&*receiver.url, &receiver.authorization), ("http://127.0.0.1:9/T0/B1", &None));
}

#[test]
fn an_invalid_receiver_is_rejected_without_revealing_its_secret() {
    for (text, expected) in [
        (HOOK.replace("http:", "ftp:"), "use http://"),
        (HOOK.replace("//", "//u:MfKQ@"), "contains credentials"),
        (HOOK.replace("LaSw", ""), "24 bytes"),
        (format!("{HOOK}token = \"MfKQ\\r\\n\""), "c.toml:5"),
        (format!("{HOOK}password = \"MfKQ\""), "requires \"username\""),
        (HOOK.repeat(2), "appears more than once"),
        (HOOK.repeat(9), "the list has 9 entries"),
    ] {
        let error = SharedConfig::from_toml(&text, Path::new("c.toml")).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("MfKQ"), "{error}");
    }
}
