//! The OpenAPI document: the handlers' annotations, plus the parameters and responses that
//! middleware adds to them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::Method;
use holdline_api::kind::{
    BadRequest, BodyTimeout, BodyTooLarge, CrossOrigin, Forbidden, HttpsRequired, KeyReused,
    OutcomeUnknown, QuotaExceeded, RequestInProgress, ResponseNotStored, StateUnreadable, Timeout,
    TooManyRequests, Unauthorized, Unavailable, UnsupportedMediaType,
};
use holdline_api::{AuditRule, KIND, MEDIA_TYPE, Problem, Right, TenantScope};
use utoipa::openapi::content::ContentBuilder;
use utoipa::openapi::header::HeaderBuilder;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::schema::{AllOfBuilder, ArrayItems, Components, ObjectBuilder, Schema, Type};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    Deprecated, InfoBuilder, LicenseBuilder, OpenApi, OpenApiBuilder, Ref, RefOr, Required,
    Response, ResponseBuilder, Server,
};
use utoipa::{IntoResponses, PartialSchema, ToSchema};

use super::{consistency, handler, idempotency, metered, version};

/// The OpenAPI document as JSON.
pub static DOCUMENT: LazyLock<String> =
    LazyLock::new(|| document().to_json().expect("all map keys are strings"));

/// The parsed document, along whose schemas the view filters responses.
pub(crate) static OPENAPI: LazyLock<serde_json::Value> =
    LazyLock::new(|| serde_json::from_str(&DOCUMENT).expect("the document is JSON"));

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
    document.merge(handler::probes().into_openapi());
    let mut guarded = handler::local_endpoints().into_openapi();
    let mut linearizable_endpoints = handler::linearizable_endpoints().into_openapi();
    for get in linearizable_endpoints.paths.paths.values_mut().filter_map(|item| item.get.as_mut())
    {
        add_consistency(get);
    }
    guarded.merge(linearizable_endpoints);
    for (path, item) in &mut guarded.paths.paths {
        operations(item).for_each(|operation| add_common_problems(path, operation));
        add_roles(path, item);
        item.post.iter_mut().for_each(add_idempotency);
        if version::DEPRECATED.iter().any(|old| old.path == path) {
            operations(item).for_each(|operation| operation.deprecated = Some(Deprecated::True));
        }
    }
    document.merge(guarded);
    let components = document.components.get_or_insert_default();
    components.schemas.insert(Problem::name().into_owned(), Problem::schema());
    for item in document.paths.paths.values_mut() {
        operations(item).for_each(|operation| share_problems(operation, components));
    }
    for (name, schema) in &mut components.schemas {
        require_all_fields(schema);
        reference_page_items(name, schema);
    }
    let token = Http::builder().scheme(HttpAuthScheme::Bearer).description(Some(TOKEN)).build();
    components.add_security_scheme("token", SecurityScheme::Http(token));
    document
}

fn operations(item: &mut PathItem) -> impl Iterator<Item = &mut Operation> {
    let all = [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
    all.into_iter().filter_map(Option::as_mut)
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
fn add_roles(path: &str, item: &mut PathItem) {
    let methods = [Method::GET, Method::PUT, Method::POST, Method::PATCH, Method::DELETE];
    let all = [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
    for (method, operation) in methods.iter().zip(all) {
        let Some(operation) = operation else { continue };
        let right = Right::of(method, path);
        let about = operation.description.take().unwrap_or_default();
        operation.description = Some(format!("{about}\n\nRequires {right}.").trim().to_owned());
        let access = serde_json::json!({
            "roles": right.roles,
            "one_tenant": right.scope == TenantScope::OwnTenant,
            "audited": !matches!(right.audit, AuditRule::Never | AuditRule::Cdr),
        });
        operation.extensions.get_or_insert_default().insert("x-access".to_owned(), access);
    }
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
    get.responses.responses.extend(BadRequest::responses());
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

/// Merges the problem types that a handler lists into one response per status. Operations with the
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
        // The handler may document its own body for this status too.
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

/// Replaces the item schema that utoipa inlines into each generic page with a reference.
fn reference_page_items(name: &str, schema: &mut RefOr<Schema>) {
    let Some(item) = name.strip_prefix("PageView_") else { return };
    if let RefOr::T(Schema::Object(page)) = schema
        && let Some(RefOr::T(Schema::Array(items))) = page.properties.get_mut("items")
    {
        items.items = ArrayItems::RefOrSchema(Box::new(Ref::from_schema_name(item).into()));
    }
}

const ABOUT: &str = "Any node serves requests for the whole cluster. Times are RFC 3339 in UTC, and a duration \
 has its unit in its name. Errors are application/problem+json, with the cause and the next \
 step.";

const TOKEN: &str = "A token created with POST /v1/tokens, or the root token from admin.token in a node's data \
 directory. A client certificate registered with POST /v1/tokens also works. Each operation \
 lists its roles in x-access. A node without admin.token_file serves /metrics without a \
 token.";
