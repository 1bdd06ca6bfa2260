//! Lists an account's calls, with Twilio's paging.

use std::ops::Range;

use axum::Json;
use axum::extract::RawQuery;
use holdline_api::{CallStatusName, CallView, time};
use holdline_model::Millis;
use serde_json::{Value, json};

use super::error::{Code, TwilioError};
use super::form::Form;
use super::history::HistoryQuery;
use super::{Account, resource};

const DEFAULT_PAGE_SIZE: usize = 50;
const MAX_PAGE_SIZE: usize = 1_000;

/// How often the history is read to fill one page. A page can therefore be short, or even empty,
/// although another one follows.
const MAX_READS: usize = 4;

const DAY_MS: u64 = 86_400_000;

pub(super) async fn list(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    let mut form = Form::new(query.as_deref(), &[])?;
    let is_valid = |size: &usize| (1..=MAX_PAGE_SIZE).contains(size);
    let size = form.parsed("PageSize", Code::PageSize, "from 1 to 1000", |text| {
        text.parse().ok().filter(is_valid)
    })?;
    let size = size.unwrap_or(DEFAULT_PAGE_SIZE);
    let page = form.number::<u32>("Page")?.unwrap_or(0);
    let token = form.text("PageToken")?;
    if page > 0 && token.is_none() {
        let message = "a Page after the first needs its PageToken: follow next_page_uri";
        return Err(TwilioError::invalid(Code::Parameter, message));
    }
    let filters = form.0.clone();
    let uri = |page: u32, token: Option<&String>| {
        let paging = [("PageSize", size.to_string()), ("Page", page.to_string())].into_iter();
        let paging = paging.chain(token.map(|token| ("PageToken", token.clone())));
        let all = filters.iter().map(|(name, value)| (name.as_str(), value.clone())).chain(paging);
        let query = serde_urlencoded::to_string(all.collect::<Vec<_>>()).unwrap_or_default();
        format!("{}?{query}", account.uri("/Calls"))
    };
    let (query, ended) = read_filters(form)?;
    let query = HistoryQuery { cursor: token.clone(), ..query };
    let (calls, next) = fill_page(&account, query, ended, size).await?;
    let start = u64::from(page) * size as u64;
    Ok(Json(json!({
        "calls": calls.iter().map(|call| resource::call(&account, call)).collect::<Vec<_>>(),
        "page": page,
        "page_size": size,
        "start": start,
        "end": start + calls.len().saturating_sub(1) as u64,
        "uri": uri(page, token.as_ref()),
        "first_page_uri": uri(0, None),
        "previous_page_uri": (page == 1).then(|| uri(0, None)),
        "next_page_uri": next.map(|next| uri(page.saturating_add(1), Some(&next))),
    })))
}

/// Returns the query, and the period in which the calls must have ended.
fn read_filters(mut form: Form) -> Result<(HistoryQuery, Option<Range<Millis>>), TwilioError> {
    let statuses = CallStatusName::ALL.map(CallStatusName::as_str).join(", ");
    let status =
        |text: &str| CallStatusName::ALL.into_iter().find(|status| status.as_str() == text);
    let (started_from, started_before) = period(&mut form, "StartTime")?;
    let ended = match period(&mut form, "EndTime")? {
        (None, None) => None,
        (from, before) => Some(from.unwrap_or(Millis(0))..before.unwrap_or(Millis(u64::MAX))),
    };
    let query = HistoryQuery {
        to: form.party("To", Code::InvalidTo)?,
        from: form.party("From", Code::InvalidFrom)?,
        status: form.parsed("Status", Code::Parameter, &statuses, status)?,
        started_from,
        started_before,
        ..HistoryQuery::default()
    };
    form.finish()?;
    Ok((query, ended))
}

/// Returns the first time that is included and the first that is not. `NAME` selects a day in UTC,
/// `NAME>` a first second and `NAME<` a last one.
fn period(form: &mut Form, name: &str) -> Result<(Option<Millis>, Option<Millis>), TwilioError> {
    let expected = "YYYY-MM-DD or YYYY-MM-DDThh:mm:ssZ";
    // Digits alone would be read as Unix milliseconds.
    let parse = |text: &str| time::parse(text).filter(|_| text.contains('-'));
    let mut read =
        |suffix| form.parsed(&format!("{name}{suffix}"), Code::Parameter, expected, parse);
    let day = read("")?.map(|at| Millis(at.0 - at.0 % DAY_MS));
    let first = read(">")?;
    let last = read("<")?;
    let ends = [day.map(|day| day.plus_ms(DAY_MS)), last.map(|last| last.plus_ms(1_000))];
    Ok((day.max(first), ends.into_iter().flatten().min()))
}

/// Returns up to `size` calls, and the cursor of those that follow.
async fn fill_page(
    account: &Account,
    mut query: HistoryQuery,
    ended: Option<Range<Millis>>,
    size: usize,
) -> Result<(Vec<CallView>, Option<String>), TwilioError> {
    let matches = |call: &CallView| {
        let at = call.ended_at.as_ref().and_then(|at| time::parse(at));
        ended.as_ref().is_none_or(|period| at.is_some_and(|at| period.contains(&at)))
    };
    let mut calls = Vec::new();
    for _ in 0..MAX_READS {
        query.limit = size - calls.len();
        let page = account.history(&query).await?;
        calls.extend(page.items.into_iter().filter(matches));
        query.cursor = page.next;
        if query.cursor.is_none() || calls.len() >= size {
            break;
        }
    }
    Ok((calls, query.cursor))
}
