//! The golden OpenAPI document, which `.ci/compatibility` compares with those of the releases.

use holdline_model::event::EventType;
use serde_json::Value;

use super::document::PARSED;

#[test]
fn golden_openapi_document_is_current() {
    let mut document = (*PARSED).clone();
    document.as_object_mut().unwrap().remove("info");
    remove_prose(&mut document);
    let event_types = EventType::ALL.map(EventType::as_str);
    document["x-event-types"] = event_types.to_vec().into();
    holdline_golden::check_file("openapi.json", &format!("{document:#}\n"));
}

fn remove_prose(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            // A field that is named "description" has a schema, not a text.
            let is_prose = |name: &str| matches!(name, "description" | "summary");
            fields.retain(|name, field| !(is_prose(name) && field.is_string()));
            fields.values_mut().for_each(remove_prose);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_prose),
        _ => {}
    }
}
