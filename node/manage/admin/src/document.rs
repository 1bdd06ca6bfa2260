//! The OpenAPI document: the declarations of `node/platform/api`, plus the parameters and responses that
//! middleware adds to them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::Method;
use holdline_api::kind::{
    BadRequest, BodyTimeout, BodyTooLarge, CrossOrigin, Forbidden, HttpsRequired, KeyReused,
    OutcomeUnknown, QuotaExceeded, RequestInProgress, ResponseNotStored, StateUnreadable, Timeout,
    TooManyRequests, Unauthorized, Unavailable, UnsupportedMediaType,
};
use holdline_api::{
    AuditRule, Authentication, Consistency, KIND, MEDIA_TYPE, Problem, Right, TenantScope,
};
use utoipa::openapi::content::ContentBuilder;
use utoipa::openapi::header::HeaderBuilder;
use utoipa::openapi::path::{HttpMethod, Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{AllOfBuilder, Components, ObjectBuilder, Schema, Type};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    InfoBuilder, LicenseBuilder, OpenApi, OpenApiBuilder, Ref, RefOr, Required, Response,
    ResponseBuilder, Server,
};
use utoipa::{IntoResponses, PartialSchema, ToSchema};

use super::{consistency, idempotency, metered, version};

/// The OpenAPI document as JSON.
pub static DOCUMENT: LazyLock<String> =
    LazyLock::new(|| document().to_json().expect("all map keys are strings"));

fn document() -> OpenApi {
    let mut document = OpenApiBuilder::new()
        .info(
            InfoBuilder::new()
                .title("Holdline admin API")
                .version(version::API)
                .description(Some(ABOUT))
                .license(Some(
                    LicenseBuilder::new().name("Apache-2.0").identifier(Some("Apache-2.0")).build(),
                )),
        )
        .servers(Some([Server::new("/")]))
        .security(Some([SecurityRequirement::new("token", [""; 0])]))
        .build();
    let mut components = Components::new();
    let mut schemas = vec![(Problem::name().into_owned(), Problem::schema())];
    for declared in holdline_api::operations() {
        let mut operation = declared.to_openapi(&mut schemas);
        if declared.authentication != Authentication::Probe {
            add_middleware(declared, &mut operation);
        }
        share_problems(&mut operation, &mut components);
        let methods = vec![http_method(&declared.endpoint.method)];
        document.paths.add_path_operation(declared.endpoint.path, methods, operation);
    }
    components.schemas.extend(schemas);
    for (name, schema) in &mut components.schemas {
        // Streams and webhooks omit the fields that do not apply to an event's type.
        if *name != holdline_api::EventDataView::name() {
            require_all_fields(schema);
        }
    }
    let token = Http::builder().scheme(HttpAuthScheme::Bearer).description(Some(TOKEN)).build();
    components.add_security_scheme("token", SecurityScheme::Http(token));
    document.components = Some(components);
    document
}

fn http_method(method: &Method) -> HttpMethod {
    serde_json::from_value(method.as_str().to_ascii_lowercase().into())
        .expect("endpoints use only standard methods")
}

/// Documents what the middleware adds to an endpoint.
fn add_middleware(declared: &holdline_api::Operation, operation: &mut Operation) {
    let endpoint = &declared.endpoint;
    if endpoint.method == Method::GET && declared.consistency == Consistency::Linearizable {
        add_consistency(operation);
    }
    add_common_problems(endpoint.path, operation);
    add_roles(endpoint.right, operation);
    if endpoint.method == Method::POST {
        add_idempotency(operation);
    }
}

/// Adds the problems that [`super::auth`], [`super::guard`], [`super::metered`] and any cluster
/// operation can return.
fn add_common_problems(path: &str, operation: &mut Operation) {
    let responses = &mut operation.responses.responses;
    responses.extend(Unauthorized::responses());
    responses.extend(Forbidden::responses());
    responses.extend(HttpsRequired::responses());
    responses.extend(CrossOrigin::responses());
    responses.extend(UnsupportedMediaType::responses());
    responses.extend(BadRequest::responses());
    responses.extend(BodyTooLarge::responses());
    responses.extend(BodyTimeout::responses());
    responses.extend(QuotaExceeded::responses());
    responses.extend(StateUnreadable::responses());
    responses.extend(Unavailable::responses());
    responses.extend(Timeout::responses());
    responses.extend(OutcomeUnknown::responses());
    if !metered::is_exempt(path) {
        responses.extend(TooManyRequests::responses());
    }
}

/// Documents what [`super::idempotency`] adds to a POST.
fn add_idempotency(post: &mut Operation) {
    let text = ObjectBuilder::new().schema_type(Type::String).min_length(Some(1));
    let key = ParameterBuilder::new()
        .name(idempotency::KEY)
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(
            "A retry with the same key within a day, on any node, has no effect and returns the first response",
        ))
        .schema(Some(text.max_length(Some(idempotency::MAX_KEY_BYTES))));
    post.parameters.get_or_insert_default().push(key.build().into());
    let kinds =
        [RequestInProgress::responses(), ResponseNotStored::responses(), KeyReused::responses()];
    post.responses.responses.extend(kinds.into_iter().flatten());
}

/// Documents the required roles, in the description and in `x-access`.
fn add_roles(right: Right, operation: &mut Operation) {
    let about = operation.description.take().unwrap_or_default();
    operation.description = Some(format!("{about}\n\nRequires {right}.").trim().to_owned());
    let access = serde_json::json!({
        "roles": right.roles,
        "one_tenant": right.scope == TenantScope::OwnTenant,
        "audited": !matches!(right.audit, AuditRule::Never | AuditRule::Cdr),
    });
    operation.extensions.get_or_insert_default().insert("x-access".to_owned(), access);
}

/// Documents what [`super::consistency`] adds to a GET.
fn add_consistency(get: &mut Operation) {
    get.parameters.get_or_insert_default().push(consistency().into());
    let age = HeaderBuilder::new().schema(Some(ObjectBuilder::new().schema_type(Type::String)));
    let age = age.description(Some(
        "Maximum age of a stale response in milliseconds, or unknown if the node has never caught up",
    ));
    if let Some(RefOr::T(response)) = get.responses.responses.get_mut("200") {
        response.headers.insert(consistency::STATE_AGE.to_string(), age.build().into());
    }
}

fn consistency() -> Parameter {
    let words = ObjectBuilder::new()
        .schema_type(Type::String)
        .enum_values(Some(["linearizable", "stale"]))
        .default(Some("linearizable".into()));
    ParameterBuilder::new()
        .name("consistency")
        .parameter_in(ParameterIn::Query)
        .required(Required::False)
        .description(Some(
            "linearizable: reflects everything committed before the request, or fails with \
             503; stale: the node's local state, with its age in Holdline-State-Age-Ms",
        ))
        .schema(Some(words))
        .build()
}

/// Merges the problem types that an endpoint lists into one response per status. Operations with the
/// same types share that response as a component.
fn share_problems(operation: &mut Operation, components: &mut Components) {
    let all = std::mem::take(&mut operation.responses.responses);
    let mut kinds: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
    for (key, response) in all {
        match (key.split_once(' '), response) {
            (Some((status, slug)), RefOr::T(Response { description, .. })) => {
                kinds.entry(status.to_owned()).or_default().push((slug.to_owned(), description));
            }
            (_, response) => {
                operation.responses.responses.insert(key, response);
            }
        }
    }
    for (status, kinds) in kinds {
        let (slugs, titles): (Vec<_>, Vec<_>) = kinds.into_iter().unzip();
        let name = slugs.join("-or-");
        let types = slugs.iter().map(|slug| format!("{KIND}{slug}"));
        let types = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(types));
        let schema = AllOfBuilder::new()
            .item(Ref::from_schema_name(Problem::name()))
            .item(ObjectBuilder::new().property("type", types));
        let content = ContentBuilder::new().schema(Some(Schema::from(schema))).build();
        // The endpoint may document its own body for this status too.
        if let Some(RefOr::T(own)) = operation.responses.responses.get_mut(&status) {
            own.content.insert(MEDIA_TYPE.to_owned(), content.into());
            continue;
        }
        let response = ResponseBuilder::new().description(titles.join(", or: "));
        components.responses.insert(name.clone(), response.content(MEDIA_TYPE, content).into());
        operation.responses.responses.insert(status, Ref::from_response_name(name).into());
    }
}

/// Marks every field of a response as required, because absent values are sent as `null`. Request
/// bodies, which are recognised by denying unknown fields, are left alone.
fn require_all_fields(schema: &mut RefOr<Schema>) {
    match schema {
        RefOr::T(Schema::Object(object)) if object.additional_properties.is_none() => {
            object.required = object.properties.keys().cloned().collect();
        }
        RefOr::T(Schema::AllOf(parts)) => parts.items.iter_mut().for_each(require_all_fields),
        _ => {}
    }
}

const ABOUT: &str = "Any node serves requests for the whole cluster. Times are RFC 3339 in UTC, and a duration \
 has its unit in its name. Errors are application/problem+json, with the cause and the next \
 step.";

const TOKEN: &str = "A token created with POST /v1/tokens, or the root token from admin.token in a node's data \
 directory. A client certificate registered with POST /v1/tokens also works. Each operation \
 lists its roles in x-access. A node without admin.token_file serves /metrics without a \
 token.";
