//! The OpenAPI document: what the handlers and their types say of themselves, and here, once, what goes
//! for many of them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::Method;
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

use super::auth::rights::{AuditRule, Right, TenantScope};
use super::problem::kind::{
    AnswerNotKept, BadRequest, BodyTooLarge, HttpsNeeded, KeyInUse, KeyReused, NotAvailable,
    OutcomeUnknown, RoleNeeded, StateUnreadable, TokenNeeded, TooManyRequests, TookTooLong,
};
use super::problem::{KIND, MEDIA_TYPE};
use super::{Problem, consistency, handler, idempotency, metered, version};

/// The document, as it is served.
pub(super) static DOCUMENT: LazyLock<String> =
    LazyLock::new(|| document().to_json().expect("no map in it has other keys than texts"));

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
    let mut guarded = handler::of_any_node().into_openapi();
    let mut of_the_cluster = handler::of_the_cluster().into_openapi();
    for get in of_the_cluster.paths.paths.values_mut().filter_map(|item| item.get.as_mut()) {
        reads_the_cluster(get);
    }
    guarded.merge(of_the_cluster);
    for (path, item) in &mut guarded.paths.paths {
        operations(item).for_each(|operation| is_guarded(path, operation));
        name_rights(path, item);
        item.post.iter_mut().for_each(takes_a_key);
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
        answers_are_whole(schema);
        pages_name_their_items(name, schema);
    }
    let token = Http::builder().scheme(HttpAuthScheme::Bearer).description(Some(TOKEN)).build();
    components.add_security_scheme("token", SecurityScheme::Http(token));
    document
}

fn operations(item: &mut PathItem) -> impl Iterator<Item = &mut Operation> {
    let all = [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
    all.into_iter().filter_map(Option::as_mut)
}

/// What [`super::auth`], [`super::guard`] and [`super::metered`] may answer in a handler's place, and
/// what whoever asks the cluster may hear.
fn is_guarded(path: &str, operation: &mut Operation) {
    let responses = &mut operation.responses.responses;
    responses.extend(TokenNeeded::responses());
    responses.extend(RoleNeeded::responses());
    responses.extend(HttpsNeeded::responses());
    responses.extend(BadRequest::responses());
    responses.extend(BodyTooLarge::responses());
    responses.extend(StateUnreadable::responses());
    responses.extend(NotAvailable::responses());
    responses.extend(TookTooLong::responses());
    responses.extend(OutcomeUnknown::responses());
    if !metered::is_free(path) {
        responses.extend(TooManyRequests::responses());
    }
}

/// What [`super::idempotency`] adds to a POST.
fn takes_a_key(post: &mut Operation) {
    let text = ObjectBuilder::new().schema_type(Type::String).min_length(Some(1));
    let key = ParameterBuilder::new()
        .name(idempotency::KEY)
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(
            "A repetition within a day, at any node, does nothing and gets the first answer",
        ))
        .schema(Some(text.max_length(Some(idempotency::MAX_KEY_BYTES))));
    post.parameters.get_or_insert_default().push(key.build().into());
    let kinds = [KeyInUse::responses(), AnswerNotKept::responses(), KeyReused::responses()];
    post.responses.responses.extend(kinds.into_iter().flatten());
}

/// Who may ask: in words, and for programs.
fn name_rights(path: &str, item: &mut PathItem) {
    let methods = [Method::GET, Method::PUT, Method::POST, Method::PATCH, Method::DELETE];
    let all = [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
    for (method, operation) in methods.iter().zip(all) {
        let Some(operation) = operation else { continue };
        let right = Right::of(method, path);
        let about = operation.description.take().unwrap_or_default();
        operation.description = Some(format!("{about}\n\nNeeds {right}.").trim().to_owned());
        let access = serde_json::json!({
            "roles": right.roles,
            "one_tenant": right.scope == TenantScope::OwnTenant,
            "audited": right.audit != AuditRule::Never,
        });
        operation.extensions.get_or_insert_default().insert("x-access".to_owned(), access);
    }
}

/// What [`super::consistency`] adds to a GET.
fn reads_the_cluster(get: &mut Operation) {
    get.parameters.get_or_insert_default().push(consistency().into());
    let age = HeaderBuilder::new().schema(Some(ObjectBuilder::new().schema_type(Type::String)));
    let age = age.description(Some(
        "How old a stale answer may be, in milliseconds; unknown before this node first caught up",
    ));
    if let Some(RefOr::T(answer)) = get.responses.responses.get_mut("200") {
        answer.headers.insert(consistency::STATE_AGE.to_string(), age.build().into());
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
            "linearizable: everything that was committed before is shown, or 503; stale: what this \
             node knows, with its age in Holdline-State-Age-Ms",
        ))
        .schema(Some(words))
        .build()
}

/// Handlers name kinds of problems. Those of one status become one response, which all share that may
/// answer with the same kinds.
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
        // A handler may say the same in a way of its own, too.
        if let Some(RefOr::T(own)) = operation.responses.responses.get_mut(&status) {
            own.content.insert(MEDIA_TYPE.to_owned(), content.into());
            continue;
        }
        let response = ResponseBuilder::new().description(titles.join(", or: "));
        components.responses.insert(name.clone(), response.content(MEDIA_TYPE, content).into());
        operation.responses.responses.insert(status, Ref::from_response_name(name).into());
    }
}

/// An answer always has all its fields, `null` or not. What is sent may leave some out; it is known by
/// taking no others.
fn answers_are_whole(schema: &mut RefOr<Schema>) {
    match schema {
        RefOr::T(Schema::Object(object)) if object.additional_properties.is_none() => {
            object.required = object.properties.keys().cloned().collect();
        }
        RefOr::T(Schema::AllOf(parts)) => parts.items.iter_mut().for_each(answers_are_whole),
        _ => {}
    }
}

/// What is derived for a generic type repeats the schema of its parameter.
fn pages_name_their_items(name: &str, schema: &mut RefOr<Schema>) {
    let Some(item) = name.strip_prefix("PageView_") else { return };
    if let RefOr::T(Schema::Object(page)) = schema
        && let Some(RefOr::T(Schema::Array(items))) = page.properties.get_mut("items")
    {
        items.items = ArrayItems::RefOrSchema(Box::new(Ref::from_schema_name(item).into()));
    }
}

const ABOUT: &str = "Every node answers for the whole cluster. Times are RFC 3339 in UTC; durations \
                     are milliseconds. Every error is application/problem+json with the cause and the \
                     next step.";

const TOKEN: &str = "One of POST /v1/tokens, or the first one: the file admin.token in a node's data \
                     folder. A client certificate of POST /v1/tokens does as well. x-access of each \
                     operation says who may. A node without admin.token_file answers /metrics without";
