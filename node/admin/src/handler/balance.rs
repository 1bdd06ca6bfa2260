//! `/v1/tenants/{name}/balance` and `/v1/tenants/{name}/top-ups`.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use holdline_api as api;
use holdline_api::kind::{BadRequest, KeyReused, NotFound};
use holdline_api::{BalanceView, PageView, PagingQuery, Problem, TopUpBody, TopUpView};
use holdline_control::ClusterApiError;
use holdline_model::balance::TopUp;
use holdline_model::{Money, Name, Rejection};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{LOG_INDEX, LoggedChange};
use crate::params::{self, PathParams, QueryParams, RequestBody, shortened};
use crate::{AdminOptions, Caller};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct AccountPath {
    /// The tenant's name
    #[param(max_length = 64, example = "acme")]
    name: String,
}

/// Show a tenant's balance, spend and reservations
#[utoipa::path(
    get, path = api::get_balance::PATH, operation_id = "getBalance", tag = "limits",
    params(AccountPath),
    responses((status = 200, description = "The balance", body = BalanceView), NotFound),
)]
pub(crate) async fn show(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(AccountPath { name }): PathParams<AccountPath>,
) -> Result<Json<BalanceView>, Problem> {
    find(&options, &caller, &name).await.map(Json)
}

/// List a tenant's top-ups, newest first
#[utoipa::path(
    get, path = api::list_top_ups::PATH, operation_id = "listTopUps", tag = "limits",
    params(AccountPath, PagingQuery),
    responses(
        (status = 200, description = "One page of top-ups", body = PageView<TopUpView>),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn list(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(AccountPath { name }): PathParams<AccountPath>,
    QueryParams(query): QueryParams<PagingQuery>,
) -> Result<Json<PageView<TopUpView>>, Problem> {
    let limit = params::limit(query.limit)?;
    let from = query.cursor.map_or(Ok(u64::MAX), |it| params::parse("cursor", &it, "17"))?;
    find(&options, &caller, &name).await?;
    let mut entries = options.api.balances().top_ups(name.into(), from, limit + 1).await?;
    let next = entries.get(limit).map(|entry| entry.number.to_string());
    entries.truncate(limit);
    Ok(Json(PageView { items: entries.into_iter().map(TopUpView::from).collect(), next }))
}

/// Add money to a tenant's balance, at most once per key
///
/// The key is checked in the same log entry that changes the balance. A request can therefore be repeated at any node, with any token and at any time.
#[utoipa::path(
    post, path = api::top_up::PATH, operation_id = "topUp", tag = "limits", params(AccountPath),
    request_body(content = TopUpBody, example = json!({"amount": "50.00", "key": "invoice-1017"})),
    responses(
        (status = 201, description = "The top-up", body = TopUpView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        (status = 200, description = "The earlier top-up with this key; nothing was added", body = TopUpView, headers(
            ("holdline-log-index" = u64, description = "The log index of the change"),
        )),
        BadRequest, NotFound, KeyReused,
    ),
)]
pub(crate) async fn top_up(
    State(options): State<AdminOptions>,
    caller: Caller,
    PathParams(AccountPath { name }): PathParams<AccountPath>,
    headers: HeaderMap,
    RequestBody(body): RequestBody,
) -> Result<LoggedChange<Json<TopUpView>>, Problem> {
    let (amount, key, note) = validate(&headers, &body)?;
    find(&options, &caller, &name).await?;
    let (tenant, actor) = (Name::from(name), caller.name.to_string());
    let at = options.api.clock().utc();
    let top_up = TopUp { tenant: tenant.clone(), key, amount, note, actor, at };
    let (entry, is_repeated) = options.api.balances().top_up(top_up).await.map_err(to_problem)?;
    let (number, key, balance) = (entry.number, &entry.top_up.key, entry.balance);
    if is_repeated {
        caller.audit([format!("top-up {number} with key {key:?} was repeated; nothing was added")]);
    } else {
        caller.audit([format!("top-up {number} of {amount} with key {key:?}; balance {balance}")]);
        tracing::info!(event = "tenant.topped_up", %tenant, %amount, "balance changed by an operator");
    }
    let status = if is_repeated { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, [(LOG_INDEX, entry.index.to_string())], Json(entry.into())))
}

/// Returns the amount, the key and the note of a request.
fn validate(headers: &HeaderMap, body: &[u8]) -> Result<(Money, String, String), Problem> {
    let invalid = |detail: String| {
        let next_step = "send, for example, {\"amount\": \"50.00\", \"key\": \"invoice-1017\"}";
        BadRequest::problem(detail, next_step)
    };
    let TopUpBody { amount, key, note } = serde_json::from_slice(body)
        .map_err(|error| invalid(format!("invalid request body: {error}")))?;
    let amount = shortened(&amount).parse::<Money>().map_err(|it| invalid(it.to_string()))?;
    let header = headers.get("idempotency-key").and_then(|it| it.to_str().ok());
    let key = key.or_else(|| header.map(str::to_owned)).unwrap_or_default();
    let most = TopUp::MAX_TEXT_BYTES;
    if amount == Money::ZERO {
        Err(invalid("the amount is zero".to_owned()))
    } else if key.is_empty() {
        Err(invalid("the top-up has no key, so a retry could add the amount twice".to_owned()))
    } else if [&key, &note].iter().any(|it| it.len() > most || it.contains(char::is_control)) {
        Err(invalid(format!("the key and the note must each be one line of at most {most} bytes")))
    } else {
        Ok((amount, key, note))
    }
}

async fn find(options: &AdminOptions, caller: &Caller, name: &str) -> Result<BalanceView, Problem> {
    let balance = options.api.balances().show(&name.into()).await?;
    balance.filter(|_| caller.can_see(name)).ok_or_else(|| {
        NotFound::problem(
            format!("tenant \"{}\" has no account", shortened(name)),
            "check the name, or create the tenant with `holdline tenant set`",
        )
    })
}

fn to_problem(error: ClusterApiError) -> Problem {
    let detail = error.to_string();
    match error {
        ClusterApiError::Rejected(Rejection::TopUpKeyUsed { .. }) => {
            KeyReused::problem(detail, "use a new key for a new payment")
        }
        ClusterApiError::Undecided => {
            api::kind::OutcomeUnknown::problem(detail, "repeat the request with the same key")
        }
        other => other.into(),
    }
}
