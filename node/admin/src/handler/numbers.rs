//! `/v1/numbers`: the number table. Only an operator for all tenants assigns and removes numbers. A
//! tenant's own tokens may list and reroute the numbers that it has.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures::{StreamExt as _, stream};
use holdline_api as api;
use holdline_api::kind::{
    BadRequest, ChangeRejected, ConfirmationRequired, InUse, InvalidNumbers, NotFound,
};
use holdline_api::{
    NumberBody, NumberChangeQuery, NumberExportQuery, NumberQuery, NumberView, NumbersChangedView,
    PageView, Problem,
};
use holdline_control::{MAX_NUMBER_FILE_BYTES, NUMBER_FILE_HEADER, NumberApi, NumberChange};
use holdline_model::number::{NumberEntry, NumberRange, NumberTarget, PhoneNumber};
use holdline_model::{Aor, Name};
use serde::Deserialize;
use utoipa::IntoParams;

use super::deck_import::{FileImports, receive};
use crate::params::{self, PathParams, QueryParams, RequestBody};
use crate::{AdminOptions, Caller};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct NumberPath {
    /// A number in E.164 form, or a range such as `+4930555100..+4930555149` or `+49305551XX`
    #[param(example = "+4930555100")]
    id: String,
}

fn range(name: &str, text: &str) -> Result<NumberRange, Problem> {
    params::parse(name, text, "%2B4930555100 (encode + as %2B)")
}

/// List numbers and ranges, shortest and lowest first
#[utoipa::path(
    get, path = api::list_numbers::PATH, operation_id = "listNumbers", tag = "numbers", params(NumberQuery),
    responses((status = 200, description = "A page", body = PageView<NumberView>), BadRequest),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<NumberQuery>,
) -> Result<Json<PageView<NumberView>>, Problem> {
    let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
    let within = query.number.map(|text| range("number", &text)).transpose()?;
    // The cursor has no +, which is easily lost in a URL.
    let cursor = query.cursor.map(|it| params::parse("cursor", &format!("+{it}"), "4930555100"));
    let from: Option<PhoneNumber> = cursor.transpose()?.max(within.map(|it| it.first));
    let (limit, target) = (params::limit(query.limit)?, query.target);
    let page = NumberApi(&options.api).read(move |table| {
        let target = target.as_deref().map(NumberTarget::parse).transpose()?;
        let is_wanted = |entry: &NumberEntry<'_>| {
            let has = |it: &NumberTarget<'_>| match it {
                NumberTarget::User(name) => entry.target.user() == Some(&**name),
                other => *other == entry.target,
            };
            tenant.as_deref().is_none_or(|it| it == entry.tenant) && target.as_ref().is_none_or(has)
        };
        let entries = table.entries_from(from.unwrap_or_default());
        let entries =
            entries.take_while(|entry| within.is_none_or(|it| entry.range.first <= it.last));
        let mut wanted = entries.filter(is_wanted);
        let items = wanted.by_ref().take(limit).map(NumberView::from).collect();
        let next = wanted.next().map(|entry| entry.range.first.to_string().replace('+', ""));
        Ok(PageView { items, next })
    });
    page.await?.map(Json).map_err(|error: holdline_model::number::InvalidNumber| {
        BadRequest::problem(format!("invalid target: {error}"), "use the form target=trunk:office")
    })
}

/// Download the numbers as a file that can be imported again
#[utoipa::path(
    get, path = api::export_numbers::PATH, operation_id = "exportNumbers", tag = "numbers", params(NumberExportQuery),
    responses((status = 200, description = "One version of the table", body = String, content_type = "text/csv"), BadRequest),
)]
pub(crate) async fn export(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<NumberExportQuery>,
) -> Result<Response, Problem> {
    let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
    let table = NumberApi(&options.api).read(|table| table).await?;
    let rows = stream::iter(0..table.pages().len()).then(move |position| {
        let (table, tenant) = (Arc::clone(&table), tenant.clone());
        async move {
            // Calls share these threads.
            tokio::task::yield_now().await;
            let entries = table.pages()[position].1.entries_from(PhoneNumber::default());
            let own = entries.filter(|entry| tenant.as_deref().is_none_or(|it| it == entry.tenant));
            own.map(|entry| format!("{entry}\n")).collect::<String>()
        }
    });
    let file = stream::iter([format!("{NUMBER_FILE_HEADER}\n")]).chain(rows);
    let body = Body::from_stream(file.map(Ok::<_, Infallible>));
    Ok(([(header::CONTENT_TYPE, "text/csv; charset=utf-8; header=present")], body).into_response())
}

/// Show the entry that has a number, or all numbers of a range
#[utoipa::path(
    get, path = api::show_number::PATH, operation_id = "showNumber", tag = "numbers", params(NumberPath),
    responses((status = 200, description = "The entry", body = NumberView), BadRequest, NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NumberPath>,
) -> Result<Json<NumberView>, Problem> {
    let wanted = range("id", &path.id)?;
    let found = NumberApi(&options.api).read(move |table| {
        table.get(wanted.first).filter(|it| wanted.last <= it.range.last).map(NumberView::from)
    });
    found.await?.filter(|it| caller.can_see(&it.tenant)).map(Json).ok_or_else(|| {
        NotFound::problem(format!("no entry has {wanted}"), "list the numbers to see which exist")
    })
}

/// Assign a number or range, or change its target
#[utoipa::path(
    put, path = api::put_number::PATH, operation_id = "putNumber", tag = "numbers", params(NumberPath, NumberChangeQuery),
    request_body(content = NumberBody, example = json!({"target": "user:alice@example.com"})),
    responses(
        (status = 200, description = "The changes", body = NumbersChangedView),
        BadRequest, InvalidNumbers, ConfirmationRequired, ChangeRejected,
    ),
)]
pub(crate) async fn put(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NumberPath>,
    QueryParams(query): QueryParams<NumberChangeQuery>,
    RequestBody(body): RequestBody,
) -> Result<Json<NumbersChangedView>, Problem> {
    let NumberBody { target, tenant } = serde_json::from_slice(&body).map_err(|error| {
        let next_step = "send, for example, {\"target\": \"trunk:office\"}";
        BadRequest::problem(format!("invalid request body: {error}"), next_step)
    })?;
    let (range, tenant) = (range("id", &path.id)?, caller.resolve_tenant(tenant.map(Name::from))?);
    let (assigned, tenant) = (format!("{range}: {target}"), tenant.unwrap_or_default().to_string());
    let view =
        change(&options, &caller, NumberChange::Assign { range, tenant, target }, query).await?;
    caller.audit((!query.dry_run).then_some(assigned));
    Ok(view)
}

/// Remove a number, or all numbers of a range
#[utoipa::path(
    delete, path = api::remove_number::PATH, operation_id = "removeNumber", tag = "numbers", params(NumberPath, NumberChangeQuery),
    responses(
        (status = 200, description = "The changes", body = NumbersChangedView),
        BadRequest, NotFound, InvalidNumbers, ConfirmationRequired, ChangeRejected,
    ),
)]
pub(crate) async fn remove(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(path): PathParams<NumberPath>,
    QueryParams(query): QueryParams<NumberChangeQuery>,
) -> Result<Json<NumbersChangedView>, Problem> {
    change(&options, &caller, NumberChange::Remove(range("id", &path.id)?), query).await
}

/// Import a number file atomically; numbers that it does not list stay as they are
#[utoipa::path(
    patch, path = api::import_numbers::PATH, operation_id = "importNumbers", tag = "numbers", params(NumberChangeQuery),
    request_body(content = String, content_type = "text/csv", description = "Rows of number,tenant,target (docs/how-to/manage-numbers.md)",
        example = "number,tenant,target\n+49305552XX,,pbx:alice@example.com\n"),
    responses(
        (status = 200, description = "The changes", body = NumbersChangedView),
        BadRequest, InvalidNumbers, ConfirmationRequired, ChangeRejected,
    ),
)]
pub(crate) async fn import(
    State(options): State<AdminOptions>,
    Extension(imports): Extension<FileImports>,
    caller: Caller,
    QueryParams(query): QueryParams<NumberChangeQuery>,
    body: Body,
) -> Result<Json<NumbersChangedView>, Problem> {
    let _alone = imports.0.lock().await;
    let file = receive(body, options.limits.head_timeout, MAX_NUMBER_FILE_BYTES).await?;
    // Valid rows are ASCII, so a row in another encoding is rejected with its line.
    let file = String::from_utf8(file)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
    change(&options, &caller, NumberChange::Import(file), query).await
}

async fn change(
    options: &AdminOptions,
    caller: &Caller,
    change: NumberChange,
    query: NumberChangeQuery,
) -> Result<Json<NumbersChangedView>, Problem> {
    let view = NumberApi(&options.api).change(change, caller.tenant.clone(), query).await?;
    if !query.dry_run {
        caller.audit([view.summary()].into_iter().chain(view.effects.clone()));
    }
    Ok(Json(view))
}

/// Rejects the removal of a user from its tenant while numbers route to it.
pub(super) async fn check_unused(options: &AdminOptions, user: &Aor) -> Result<(), Problem> {
    let aor = user.clone();
    let first = NumberApi(&options.api).read(move |table| {
        table.entries().find(|it| it.target.user() == Some(aor.as_str())).map(|it| it.range)
    });
    first.await?.map_or(Ok(()), |range| {
        Err(InUse::problem(
            format!("calls to {range} are routed to user {user}"),
            format!(
                "reroute or remove its numbers first: holdline number list --target user:{user}"
            ),
        ))
    })
}
