//! Tests of what the macros generate, on a resource that exists only here.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use self::resource::*;
use crate::{
    Aor, CallId, Cell, Grid, LOG_INDEX, NodeId, PageView, Presentation, Problem, Raw, Reply,
    RouteRequest, TenantFilter, TenantQuery, Tone, View, as_text, schema,
};

#[expect(unreachable_pub, reason = "`endpoints!` generates public items")]
mod resource {
    use holdline_derive::endpoints;

    use super::*;
    use crate::operation::{RequestBody, status};
    use crate::resource::{ConfigHeaders, NODE_ID, USER_ID};

    endpoints! {
        handler: LineApi,
        tag: "lines",

        /// List lines
        ///
        /// In any order.
        fn list_lines(query: LineQuery) -> PageView<LineView> {
            route: GET "/lines",
            roles: VIEWER,
            scope: OwnTenant,
            audit: Never,
            responses: [status(200, "A page")],
            command: "line list",
        }

        /// Change a line
        fn put_line(#[path(USER_ID)] id: Aor, body: LineBody) -> Reply<LineView> {
            route: PUT "/lines/{id}",
            roles: ADMIN,
            audit: Change,
            body: RequestBody::json(r#"{"calls": 2}"#, "send a number").optional(),
            responses: [status(201, "The line").headers(&[LOG_INDEX])],
            problems: [NotFound],
        }

        /// Remove all lines
        fn remove_lines() {
            route: DELETE "/lines",
            roles: ADMIN,
            audit: Change,
            responses: [status(204, "Done")],
        }

        /// Send a file back
        fn echo(file: Body) -> Reply<Raw> {
            route: POST "/echo",
            roles: ADMIN,
            audit: Change,
            consistency: Local,
            body: RequestBody::csv("a,b\n"),
            responses: [status(200, "The file").content(&[("text/csv", schema::text)])],
        }

        /// Probe a node
        fn probe(#[path(NODE_ID)] id: NodeId, body: Value) -> Reply<Raw> {
            route: POST "/nodes/{id}/probe",
            roles: ANY,
            scope: OwnTenant,
            audit: Never,
            authentication: Probe,
            handler_filters: true,
            parameters: [ConfigHeaders],
            body: RequestBody::json("{}", "send an object"),
            responses: [status(200, "The node's id").content(&[("text/plain", schema::text)])],
            tag: "nodes",
            operation_id: "probeNode",
        }
    }

    #[derive(Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
    #[serde(deny_unknown_fields)]
    #[into_params(parameter_in = Query)]
    pub struct LineQuery {
        #[view(tenant(own_trunk))]
        pub trunk: Option<String>,
        #[view(tenant(only = ["tenant", "day"]))]
        pub by: Option<String>,
        #[view(tenant)]
        #[serde(rename = "all")]
        pub is_all: Option<bool>,
        pub address: Option<String>,
    }

    #[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct LineBody {
        pub calls: u64,
    }

    #[derive(Debug, Serialize, Deserialize, ToSchema, View)]
    pub struct LineView {
        #[view(tenant, column = "Call")]
        #[serde(with = "as_text")]
        #[schema(value_type = schema::CallId)]
        pub call: CallId,
        #[view(tenant, column = "State")]
        pub state: LineState,
        #[view(column = "Calls")]
        #[view(detail = "Double", cell = |line: &Self| line.calls * 2)]
        pub calls: u64,
        #[view(tenant, columns)]
        pub legs: Vec<LegView>,
        #[view(tenant(only = ["sources", "proxy"]))]
        #[schema(value_type = Object)]
        pub config: toml::Table,
    }

    #[derive(Debug, Serialize, Deserialize, ToSchema, View)]
    pub struct LegView {
        #[view(tenant(own_trunk), column = "Trunk")]
        pub trunk: Option<String>,
        #[view(tenant, column = "PDD")]
        pub pdd_ms: Option<u32>,
    }

    #[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema, View)]
    #[serde(rename_all = "snake_case")]
    pub enum LineState {
        Idle,
        #[view(tone = Bad)]
        NoAnswer,
        #[serde(rename = "in-use")]
        InUse,
    }
}

const CALL: &str = "000100c0ffee00000001";

fn line() -> LineView {
    let legs = json!([{"trunk": "pbx", "pdd_ms": 1_500}, {"trunk": "carrier", "pdd_ms": null}]);
    let config = json!({"sources": ["192.0.2.1"], "inbound": ["rival"], "proxy": {"new": 1}});
    let line =
        json!({"call": CALL, "state": "no_answer", "calls": 3, "legs": legs, "config": config});
    serde_json::from_value(line).unwrap()
}

struct Lines;

impl LineApi<()> for Lines {
    async fn list_lines(&self, _: &(), _: LineQuery) -> Result<PageView<LineView>, Problem> {
        Ok(PageView { items: vec![line()], next: Some("8".into()) })
    }

    async fn put_line(&self, _: &(), _: Aor, body: LineBody) -> Result<Reply<LineView>, Problem> {
        Ok(Reply::new(LineView { calls: body.calls, ..line() }).header(LOG_INDEX, 7))
    }

    async fn remove_lines(&self, _: &()) -> Result<(), Problem> {
        Ok(())
    }

    async fn echo(&self, _: &(), file: Body) -> Result<Reply<Raw>, Problem> {
        Ok(Reply::raw(file))
    }

    async fn probe(&self, _: &(), id: NodeId, _: Value) -> Result<Reply<Raw>, Problem> {
        Ok(Reply::raw(id.to_string()).status(StatusCode::SERVICE_UNAVAILABLE))
    }
}

fn tenant() -> TenantFilter {
    TenantFilter { name: "acme".into(), own_trunks: ["pbx".into()].into() }
}

fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("nothing in these tests waits"),
    }
}

fn send(id: &str, request: RouteRequest) -> Response {
    let route = Lines.routes().into_iter().find(|route| route.operation.id == id).unwrap();
    let reply = ready(route.call((), request));
    reply.map(|reply| reply.into_response(route.operation)).into_response()
}

fn put(id: &str, json: &'static str) -> RouteRequest {
    RouteRequest { segments: vec![id.to_owned()], json: json.into(), ..RouteRequest::default() }
}

fn text(response: Response) -> String {
    String::from_utf8(ready(to_bytes(response.into_body(), usize::MAX)).unwrap().into()).unwrap()
}

fn body(response: Response) -> Value {
    serde_json::from_str(&text(response)).unwrap()
}

#[test]
fn a_tenant_sees_only_marked_fields_own_trunks_and_listed_keys() {
    let request = RouteRequest { tenant: Some(Arc::new(tenant())), ..RouteRequest::default() };
    let restricted = json!({
        "call": CALL, "state": "no_answer", "calls": 0,
        "legs": [{"trunk": "pbx", "pdd_ms": 1_500}, {"trunk": null, "pdd_ms": null}],
        "config": {"sources": ["192.0.2.1"], "proxy": {}},
    });
    assert_eq!(body(send("listLines", request)), json!({"items": [restricted], "next": "8"}));
    assert_eq!(body(send("listLines", RouteRequest::default()))["items"][0], json!(line()));
}

#[test]
fn a_view_of_an_endpoint_for_all_tenants_never_reaches_a_tenant() {
    let request = RouteRequest { tenant: Some(Arc::new(tenant())), ..put("a@b", "") };
    assert_eq!(send("putLine", request).status(), 403);
}

#[test]
fn a_tenant_may_pass_only_marked_parameters() {
    for (name, value, expected) in [
        ("trunk", "pbx", true),
        ("trunk", "users", true),
        ("trunk", "carrier", false),
        ("by", "tenant,day", true),
        ("by", "tenant,trunk", false),
        ("all", "true", true),
        ("address", "192.0.2.9", false),
    ] {
        let allowed = OPERATIONS[0].tenant_parameters;
        assert_eq!(tenant().allows(allowed, name, value), expected, "{name}={value}");
    }
}

#[test]
fn a_response_has_the_declared_status_and_the_handlers_headers() {
    let response = send("putLine", put("a@b", r#"{"calls": 2}"#));
    assert_eq!(response.status(), 201);
    assert_eq!(response.headers()["holdline-log-index"], "7");
    assert_eq!(response.headers()["content-type"], "application/json");
    assert_eq!(body(response)["calls"], 2);
    assert_eq!(body(send("putLine", put("a@b", "")))["calls"], 0);

    let response = send("removeLines", RouteRequest::default());
    assert_eq!(response.status(), 204);
    assert_eq!(text(response), "");
    let upload = RouteRequest { file: "a,b\n".into(), ..RouteRequest::default() };
    assert_eq!(text(send("echo", upload)), "a,b\n");
    let response = send("probeNode", put("2", "{}"));
    assert_eq!(response.status(), 503);
    assert_eq!(text(response), "2");
}

#[test]
fn an_invalid_path_query_or_body_is_a_bad_request() {
    let query = RouteRequest { uri: "/lines?x=1".parse().unwrap(), ..RouteRequest::default() };
    for (id, request, detail) in [
        ("putLine", put("alice", "{"), "invalid id \"alice\": "),
        ("putLine", put("a@b", "{"), "invalid request body: EOF"),
        ("listLines", query, "invalid query string: x: unknown field `x`"),
    ] {
        let problem: Problem = serde_json::from_value(body(send(id, request))).unwrap();
        assert_eq!(problem.status, 400);
        assert!(problem.detail.starts_with(detail), "{}", problem.detail);
    }
}

#[test]
fn a_client_builds_its_requests_from_the_declaration() {
    let query = LineQuery { is_all: Some(true), ..LineQuery::default() };
    assert_eq!(format!("{:?}", list_lines(&query)), "GET /lines?all=true");
    assert_eq!(format!("{:?}", put_line("a@b", &LineBody::default())), "PUT /lines/a%40b");
    assert_eq!(format!("{:?}", remove_lines()), "DELETE /lines");
    assert_eq!(format!("{:?}", echo()), "POST /echo");
    assert_eq!(format!("{:?}", probe(2, &json!({}))), "POST /nodes/2/probe");
    let untyped = OPERATIONS[1].request(&["a@b".into()], &[("by".into(), "day".into())]);
    assert_eq!(format!("{untyped:?}"), "PUT /lines/a%40b?by=day");
}

#[test]
fn the_openapi_operation_follows_from_the_declaration() {
    let mut components = Vec::new();
    let list = json!(OPERATIONS[0].to_openapi(&mut components));
    assert_eq!(list["summary"], "List lines");
    assert_eq!(list["description"], "In any order.");
    assert_eq!(list["parameters"][0]["name"], "trunk");
    let page = &list["responses"]["200"]["content"]["application/json"]["schema"];
    assert_eq!(page["$ref"], "#/components/schemas/PageView_LineView");
    let schemas = json!(components.iter().cloned().collect::<std::collections::BTreeMap<_, _>>());
    let item = &schemas["PageView_LineView"]["properties"]["items"]["items"];
    assert_eq!(item["$ref"], "#/components/schemas/LineView");
    assert!(["LineView", "LegView", "CallId"].iter().all(|name| schemas[name].is_object()));

    let put = json!(OPERATIONS[1].to_openapi(&mut components));
    assert_eq!(put["parameters"][0]["example"], "alice@example.com");
    assert_eq!(put["requestBody"]["content"]["application/json"]["example"], json!({"calls": 2}));
    assert!(put["responses"]["201"]["headers"]["holdline-log-index"].is_object());
    assert!(put["responses"]["404 not-found"].is_object());

    let probe = json!(OPERATIONS[4].to_openapi(&mut components));
    assert_eq!(probe["tags"], json!(["nodes"]));
    assert_eq!(probe["security"], json!([{}]));
    assert_eq!(probe["parameters"][0]["example"], 2);
    assert_eq!(probe["parameters"][1]["name"], "If-Match");
}

#[test]
fn a_list_has_one_row_per_nested_item_and_omits_the_details() {
    let present = OPERATIONS[0].command.unwrap().present;
    let page = json!({"items": [line()], "next": null});
    let Presentation::Page { grid, next: None } = present(page).unwrap() else { panic!() };
    assert_eq!(grid.columns, ["Call", "State", "Calls", "Trunk", "PDD"]);
    let texts = |row: &[Cell]| row.iter().map(Cell::to_string).collect::<Vec<_>>();
    assert_eq!(texts(&grid.rows[0])[..4], [CALL, "no_answer", "3", "pbx"]);
    assert_eq!(texts(&grid.rows[1]), [CALL, "no_answer", "3", "carrier", "-"]);
    assert_eq!(grid.rows[0][1], Cell::State(Tone::Bad, "no_answer".into()));
    assert_eq!(grid.rows[0][4], Cell::Duration(std::time::Duration::from_millis(1_500)));
    assert_eq!([0, 2, 4].map(|column| grid.is_numeric(column)), [false, true, true]);
}

#[test]
fn columns_can_be_selected_by_name() {
    let mut line = line();
    line.legs.remove(0);
    let grid = Grid::wide(&[line]).only(&["Double", "PDD", "Trunk"]);
    let grid = grid.without_empty(&["PDD", "Trunk"]);
    assert_eq!(grid.columns, ["Double", "Trunk"]);
    assert_eq!(grid.rows, [[Cell::Count(6), Cell::Text("carrier".into())]]);
}

#[test]
fn a_boolean_parameter_is_a_flag() {
    let flags = OPERATIONS[0].query_parameters().into_iter().filter(|parameter| parameter.is_flag);
    assert_eq!(flags.map(|flag| flag.name).collect::<Vec<_>>(), ["all"]);
}

#[test]
fn the_words_of_an_enum_are_those_of_its_json() {
    for state in LineState::ALL {
        assert_eq!(json!(state), state.as_str());
    }
}

#[test]
fn an_optional_id_is_written_as_text() {
    #[derive(Serialize, Deserialize)]
    struct Optional(#[serde(with = "as_text::optional")] Option<CallId>);

    for written in [json!(CALL), Value::Null] {
        let read: Optional = serde_json::from_value(written.clone()).unwrap();
        assert_eq!(json!(read), written);
    }
}
