//! Checks the OpenAPI document against real responses. The compiler already ensures that it covers
//! every endpoint and field.

use std::sync::LazyLock;

use holdline_admin::DOCUMENT;
use holdline_api::{AuditRule, Right};
use holdline_model::delivery::QueueId;
use holdline_model::{CallId, State as _};

use super::*;

/// An operation of the OpenAPI document.
pub(super) struct Documented {
    pub(super) method: Method,
    /// The template, such as `/v1/calls/{id}`.
    pub(super) path: String,
    pub(super) operation: Value,
}

pub(super) static PARSED: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&DOCUMENT).unwrap());

pub(super) fn operations() -> Vec<Documented> {
    let paths = PARSED["paths"].as_object().unwrap();
    let operations = paths.iter().flat_map(|(path, methods)| {
        methods.as_object().unwrap().iter().map(move |(method, operation)| {
            let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
            Documented { method, path: path.clone(), operation: operation.clone() }
        })
    });
    operations.collect()
}

pub(super) fn paths() -> Vec<String> {
    PARSED["paths"].as_object().unwrap().keys().cloned().collect()
}

/// Builds a request from the document's examples. `call` replaces the example of a call's id, and
/// `and` adds a query parameter, as `NAME=VALUE`.
pub(super) fn example(
    Documented { method, path, operation }: &Documented,
    call: CallId,
    and: Option<String>,
) -> Request<Body> {
    let mut uri = path.clone();
    let mut query = Vec::new();
    let none = Vec::new();
    for parameter in operation["parameters"].as_array().unwrap_or(&none) {
        let name = parameter["name"].as_str().unwrap();
        let example = match &parameter["example"] {
            id if id == "000100c0ffee00000001" => call.to_string(),
            // A test cluster has a short log, and no fourth node.
            cursor if cursor == "4701.0" => "1.1".to_owned(),
            _ if name == "with" => "3".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        if parameter["in"] == "path" {
            uri = uri.replace(&format!("{{{name}}}"), &example);
        } else if parameter["required"] == true {
            query.push(format!("{name}={example}"));
        } else if name == "follow" {
            query.push("follow=false".to_owned());
        } else if name == "yes" {
            query.push("yes=true".to_owned());
        } else if name == "version" && method != Method::GET {
            query.push("version=1".to_owned());
        }
    }
    query.extend(and);
    let body = &operation["requestBody"]["content"]["application/json"]["example"];
    let file = ["text/csv", "application/octet-stream"]
        .into_iter()
        .find_map(|kind| operation["requestBody"]["content"][kind]["example"].as_str());
    let body = if body.is_null() { file.unwrap_or_default().to_owned() } else { body.to_string() };
    let request = Request::builder().method(method).uri(format!("{uri}?{}", query.join("&")));
    request.body(Body::from(body)).unwrap()
}

/// Returns a cluster with one resource of every kind, and its active call.
pub(super) async fn populated(nodes: u8) -> (TestCluster, CallId) {
    // The examples assume that the active configuration is version 1, so it includes the limits.
    let limits: toml::Table =
        serde_json::from_value(json!({ "limits": *super::limits::LIMITS })).unwrap();
    let rule = "[[profile]]\nname = 'small'\n[[tenant]]\nname = 'third'\n\
        [[fraud_rule]]\nname = 'satellite'\nprefixes = ['+870']\nmax_attempts = 9\n";
    let sink =
        "[[sink]]\nname = 'billing'\ntype = 'https'\nurl = 'http://127.0.0.1:9'\nstart = 'now'\n";
    let webhook = webhooks::table("http://127.0.0.1:9", "events = ['call.taken_over']")
        + "[[application]]\nname = 'ivr'\ntenant = 'default'\nurl = 'https://127.0.0.1:9'\n";
    let config =
        Some(CONFIG.to_owned() + sink + &webhook + rule + &toml::to_string(&limits).unwrap());
    let cluster = Setup { nodes, config, ..Setup::default() }.start();
    assert_eq!(put(&cluster, "/v1/tenants/globex", "{}").await.status, 200);
    cluster.raise_alarms();
    cluster.raise_alerts();
    webhooks::add_dead_letter(&cluster, &QueueId::Webhook("crm".into()), None);
    let forward = r#"{"tenant": "acme", "target": "number:+4915112345678"}"#;
    assert_eq!(put(&cluster, "/v1/numbers/+4930555100", forward).await.status, 200);
    assert_eq!(put(&cluster, "/v1/prompts/welcome", "ID3").await.status, 200);
    recordings::add_conference(&cluster);
    // A failed change creates an audit entry, but no version.
    assert!(put(&cluster, "/v1/limits", "{").await.status.is_client_error());
    let call = cluster.call("49691", 200);
    cluster.subscribe_like(call);
    (cluster, call)
}

/// Asserts that a response is a success with the documented content.
fn assert_succeeded(operation: &Documented, response: &TestResponse) {
    let Documented { method, path, operation: documented } = operation;
    let at = format!("{method} {path}");
    for text in ["summary", "operationId"] {
        assert!(documented[text].is_string(), "{at} has no {text}");
    }
    assert!(response.status.is_success(), "{at}: {} {}", response.status, response.body);
    let content = &documented["responses"][response.status.as_str()]["content"];
    let Some(kind) = response.headers.get("content-type") else {
        return assert!(content.is_null(), "{at}: there is no body");
    };
    let kind = kind.to_str().unwrap().split(';').next().unwrap();
    assert!(content[kind].is_object(), "{at}: {kind} is not documented");
    if kind == "application/json" && path != "/v1/openapi.json" {
        conforms(&content[kind]["schema"], &response.json(), &at);
    }
}

#[tokio::test]
async fn every_example_of_a_read_gets_the_documented_response() {
    assert_eq!(PARSED["openapi"], "3.1.0");
    let (mut cluster, call) = populated(3).await;
    // No call of a test lasts the hour after which it would get an interim record. The index expects
    // records in log order, so this one must precede the first call's CDR.
    cluster.tamper(|tables| tables.put_interim(&records::cdr(99)).unwrap());
    put(&cluster, "/v1/nodes/2/test-calls/monday", "{}").await;
    let top_up = operations()
        .into_iter()
        .find(|documented| documented.operation["operationId"] == "topUp")
        .unwrap();
    assert_eq!(send(cluster.options(), example(&top_up, call, None)).await.status, 201);
    let import = operations()
        .into_iter()
        .find(|documented| documented.operation["operationId"] == "putDeck")
        .unwrap();
    assert_eq!(send(cluster.options(), example(&import, call, None)).await.status, 200);
    // A dead node ensures that lists of problems are not empty.
    cluster.kill_last_node();
    cluster.call("49692", 486);
    for operation in operations().iter().filter(|documented| documented.method == Method::GET) {
        println!("GET {}", operation.path);
        // Traces, top talkers and readiness follow a call or a takeover with a delay.
        let read = async || send(cluster.options(), example(operation, call, None)).await;
        let has_items = |response: &TestResponse| !response.body.contains(r#""items":[]"#);
        let response =
            eventually(read, |response| response.status.is_success() && has_items(response)).await;
        assert_succeeded(operation, &response);
    }
}

#[tokio::test]
async fn every_example_of_a_change_succeeds_and_logs_its_intent_and_then_its_effects() {
    let mut silent = Vec::new();
    for operation in operations().iter().filter(|documented| documented.method != Method::GET) {
        let Documented { method, path, operation: documented } = operation;
        let needs_peers =
            ["/v1/nodes", "/v1/members", "/v1/leader"].map(|prefix| path.starts_with(prefix));
        let (cluster, call) = populated(if needs_peers.contains(&true) { 3 } else { 1 }).await;
        if documented["operationId"] == "resumeCall" {
            assert_eq!(run(&cluster, &format!("POST /v1/calls/{call}/hold")).await.status, 202);
        }
        if matches!(documented["operationId"].as_str(), Some("startRecording" | "deleteRecording"))
        {
            let stop = format!("POST /v1/recordings/{}/stop", recordings::RECORDING);
            assert_eq!(run(&cluster, &stop).await.status, 200);
        }
        if path.ends_with("/promote") {
            assert_eq!(run(&cluster, "POST /v1/members/2/demote").await.status, 200);
        }
        let response = send(cluster.options(), example(operation, call, None)).await;
        assert_succeeded(operation, &response);
        if matches!(Right::of(method, path).audit, AuditRule::Read | AuditRule::Cdr) {
            continue;
        }
        let entries = audit_entries(&cluster, "reverse=true&limit=2").await;
        let [result, intent] = &entries[..] else { panic!("{entries:?}") };
        assert_eq!((&intent["status"], &intent["request"]), (&Value::Null, &result["request"]));
        assert_eq!(result["status"], response.status.as_u16());
        if result["details"] == json!([]) {
            silent.push(documented["operationId"].clone());
        }
    }
    assert_eq!(
        silent,
        [
            "setAuditRetention",
            "acceptCdrLoss",
            "rerateCdrs",
            "finalizeUpgrade",
            "initCluster",
            "undrainNode",
            "enableTrunk"
        ],
        "only requests that change nothing have no details"
    );
}

#[tokio::test]
async fn values_outside_a_parameters_bounds_are_rejected() {
    let (cluster, call) = populated(1).await;
    let mut bounds = 0;
    for documented in operations() {
        let none = Vec::new();
        for parameter in documented.operation["parameters"].as_array().unwrap_or(&none) {
            let name = parameter["name"].as_str().unwrap();
            let schema = &parameter["schema"];
            let beyond = match (schema["maximum"].as_u64(), &schema["enum"]) {
                (Some(maximum), _) => (maximum + 1).to_string(),
                (None, Value::Array(_)) => "another".to_owned(),
                (None, _) => continue,
            };
            if parameter["in"] == "query" {
                let request = example(&documented, call, Some(format!("{name}={beyond}")));
                let rejected = send(cluster.options(), request).await;
                assert_eq!(rejected.problem().status, 400, "{} {name}={beyond}", documented.path);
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
        let mut given = path.split('/');
        let mut known = documented.split('/');
        let alike = known.by_ref().zip(given.by_ref()).all(|(a, b)| a == b || a.starts_with('{'));
        alike && known.count() == 0 && path.split('/').count() == documented.split('/').count()
    };
    static ALL: LazyLock<Vec<Documented>> = LazyLock::new(operations);
    let all =
        ALL.iter().filter(|documented| documented.method == *method && fits(&documented.path));
    // A literal segment takes precedence over a parameter.
    let best = all.min_by_key(|known| known.path.matches('{').count());
    let Some(Documented { path, operation, .. }) = best else { return };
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
    let mut properties = serde_json::Map::new();
    let mut required = Vec::new();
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
            let required = schema["required"].as_array().map_or(0, Vec::len);
            if *schema == PARSED["components"]["schemas"]["EventDataView"] {
                assert_eq!(required, 0, "{at}: streams and webhooks omit what is null");
            } else {
                assert_eq!(required, documented.len(), "{at}: every field is required");
            }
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
