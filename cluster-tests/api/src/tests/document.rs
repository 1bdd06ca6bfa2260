//! Checks the OpenAPI document against real responses. The compiler already ensures that it covers
//! every endpoint and field.

use std::sync::LazyLock;

use super::*;
use crate::document::DOCUMENT;

/// An operation's method, path template and OpenAPI description.
pub(super) type Documented = (Method, String, Value);

pub(super) static PARSED: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&DOCUMENT).unwrap());

pub(super) fn operations() -> Vec<Documented> {
    let paths = PARSED["paths"].as_object().unwrap();
    let operations = paths.iter().flat_map(|(path, methods)| {
        methods.as_object().unwrap().iter().map(move |(method, operation)| {
            let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
            (method, path.clone(), operation.clone())
        })
    });
    operations.collect()
}

pub(super) fn paths() -> Vec<String> {
    PARSED["paths"].as_object().unwrap().keys().cloned().collect()
}

/// Builds a request from the document's examples. `and` adds a query parameter.
pub(super) fn example(
    (method, path, operation): &Documented,
    and: Option<(&str, &str)>,
) -> Request<Body> {
    let mut uri = path.clone();
    let mut query = Vec::new();
    let none = Vec::new();
    for parameter in operation["parameters"].as_array().unwrap_or(&none) {
        let name = parameter["name"].as_str().unwrap();
        let example = match &parameter["example"] {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        if parameter["in"] == "path" {
            uri = uri.replace(&format!("{{{name}}}"), &example);
        } else if parameter["required"] == true {
            query.push(format!("{name}={example}"));
        } else if name == "yes" {
            query.push("yes=true".to_owned());
        } else if name == "version" && method != Method::GET {
            query.push("version=1".to_owned());
        }
    }
    query.extend(and.map(|(name, value)| format!("{name}={value}")));
    let body = &operation["requestBody"]["content"]["application/json"]["example"];
    let csv = operation["requestBody"]["content"]["text/csv"]["example"].as_str();
    let body = if body.is_null() { csv.unwrap_or_default().to_owned() } else { body.to_string() };
    let request = Request::builder().method(method).uri(format!("{uri}?{}", query.join("&")));
    request.body(Body::from(body)).unwrap()
}

/// Returns a cluster with one resource of every kind.
pub(super) async fn populated(dead: bool) -> Arc<Fake> {
    let dead = dead.then_some(holdline_model::NodeId(3)).into_iter().collect();
    let fake = Fake { dead, ..Fake::populated() }.shared();
    // The examples assume that the active configuration is version 1, so the limits are added to that version.
    let limits: toml::Table =
        serde_json::from_value(serde_json::json!({ "limits": *super::limits::LIMITS })).unwrap();
    fake.configs.lock()[0].text += &toml::to_string(&limits).unwrap();
    let limits = serde_json::from_value(super::limits::LIMITS.clone()).unwrap();
    fake.limits.lock().set(&limits, crate::fake::START).unwrap();
    // A failed change creates an audit entry, but no version.
    assert!(put(&fake, "/v1/limits", "{").await.status.is_client_error());
    super::limits::use_them(&fake);
    fake
}

#[tokio::test]
async fn every_example_gets_the_documented_response() {
    assert_eq!(PARSED["openapi"], "3.1.0");
    for operation in operations() {
        let (method, path, documented) = &operation;
        let at = format!("{method} {path}");
        for text in ["summary", "operationId"] {
            assert!(documented[text].is_string(), "{at} has no {text}");
        }
        // A dead node ensures that lists of problems are not empty.
        let fake = populated(method == Method::GET && path != "/readyz").await;
        let response = send(options(&fake), example(&operation, None)).await;
        assert!(response.status.is_success(), "{at}: {} {}", response.status, response.body);
        let content = &documented["responses"][response.status.as_str()]["content"];
        let Some(kind) = response.headers.get("content-type") else {
            assert!(content.is_null(), "{at}: there is no body");
            continue;
        };
        let kind = kind.to_str().unwrap().split(';').next().unwrap();
        assert!(content[kind].is_object(), "{at}: {kind} is not documented");
        if kind == "application/json" && path != "/v1/openapi.json" {
            conforms(&content[kind]["schema"], &response.json(), &at);
        }
    }
}

#[tokio::test]
async fn values_outside_a_parameters_bounds_are_rejected() {
    let mut bounds = 0;
    for operation in operations() {
        let none = Vec::new();
        for parameter in operation.2["parameters"].as_array().unwrap_or(&none) {
            let (name, schema) = (parameter["name"].as_str().unwrap(), &parameter["schema"]);
            let beyond = match (schema["maximum"].as_u64(), &schema["enum"]) {
                (Some(maximum), _) => (maximum + 1).to_string(),
                (None, Value::Array(_)) => "another".to_owned(),
                (None, _) => continue,
            };
            if parameter["in"] == "query" {
                let fake = populated(false).await;
                let request = example(&operation, Some((name, &beyond)));
                let rejected = send(options(&fake), request).await;
                assert_eq!(rejected.problem().status, 400, "{} {name}={beyond}", operation.1);
                bounds += 1;
            }
        }
    }
    assert!(bounds > 20, "{bounds}");
}

/// Asserts that a response's status and problem type are documented for the request. Every test
/// response goes through this.
pub(super) fn assert_documented(method: &Method, path: &str, response: &TestResponse) {
    let fits = |documented: &str| {
        let (mut given, mut known) = (path.split('/'), documented.split('/'));
        let alike = known.by_ref().zip(given.by_ref()).all(|(a, b)| a == b || a.starts_with('{'));
        alike && known.count() == 0 && path.split('/').count() == documented.split('/').count()
    };
    static ALL: LazyLock<Vec<Documented>> = LazyLock::new(operations);
    let mut all = ALL.iter().filter(|it| it.0 == *method && fits(&it.1));
    // A literal segment takes precedence over a parameter.
    let Some((_, path, operation)) = all.by_ref().min_by_key(|it| it.1.matches('{').count()) else {
        return;
    };
    let documented = resolved(&operation["responses"][response.status.as_str()]);
    assert!(
        documented.is_object(),
        "{method} {path} is not documented to return {}",
        response.status
    );
    if let Some(problem) = documented["content"].get("application/problem+json")
        && response.headers["content-type"] == "application/problem+json"
    {
        conforms(&problem["schema"], &response.json(), &format!("{method} {path}"));
    }
}

/// Resolves a reference, and merges the parts of an `allOf`.
pub(super) fn resolved(schema: &Value) -> Value {
    if let Some(reference) = schema["$ref"].as_str() {
        let found = PARSED.pointer(reference.trim_start_matches('#')).expect(reference);
        return resolved(found);
    }
    let Some(parts) = schema["allOf"].as_array() else { return schema.clone() };
    let (mut properties, mut required) = (serde_json::Map::new(), Vec::new());
    for part in parts.iter().map(resolved) {
        properties.extend(part["properties"].as_object().unwrap().clone());
        required.extend(part["required"].as_array().cloned().unwrap_or_default());
    }
    serde_json::json!({"type": "object", "properties": properties, "required": required})
}

/// Validates a value against the subset of JSON Schema that the document uses. Undocumented keys
/// are errors too.
fn conforms(schema: &Value, value: &Value, at: &str) {
    let schema = &resolved(schema);
    if let Some(choices) = schema["oneOf"].as_array() {
        let is_null = |choice: &&Value| choice["type"] == "null";
        let choice = choices.iter().find(|choice| is_null(choice) == value.is_null()).expect(at);
        return conforms(choice, value, at);
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let kinds = match &schema["type"] {
        Value::Array(kinds) => kinds.clone(),
        one => vec![one.clone()],
    };
    assert!(kinds.contains(&kind.into()), "{at} is {kind}, documented as {kinds:?}");
    if let Some(allowed) = schema["enum"].as_array() {
        assert!(allowed.contains(value), "{at} is {value}, documented as one of {allowed:?}");
    }
    match (value, &schema["properties"]) {
        (Value::Array(items), _) => {
            assert!(!items.is_empty() || !at.ends_with(".items"), "{at}: nothing was checked");
            items.iter().for_each(|item| conforms(&schema["items"], item, at));
        }
        (Value::Object(fields), Value::Object(documented)) => {
            assert!(fields.keys().eq(documented.keys()), "{at}: {fields:?}");
            let required = schema["required"].as_array().expect(at);
            assert_eq!(required.len(), documented.len(), "{at}: every field is required");
            for (key, field) in fields {
                conforms(&documented[key], field, &format!("{at}.{key}"));
            }
        }
        // A map with arbitrary keys, such as PoP names, or an object documented elsewhere.
        (Value::Object(fields), _) => match &schema["additionalProperties"] {
            Value::Null => assert!(schema["description"].is_string(), "{at}"),
            each => fields.values().for_each(|field| conforms(each, field, at)),
        },
        _ => {}
    }
}
