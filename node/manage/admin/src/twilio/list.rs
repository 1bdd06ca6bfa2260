//! Lists an account's calls, with Twilio's paging.

use std::collections::BTreeMap;
use std::ops::Range;

use axum::Json;
use axum::extract::RawQuery;
use holdline_api::{CallStatusName, CallView, time};
use holdline_model::program::CallError;
use holdline_model::{CallId, Millis};
use holdline_twiml::twilio::parse_call_sid;
use serde_json::{Value, json};

use super::error::{Code, TwilioError};
use super::form::Form;
use super::history::HistoryQuery;
use super::{Account, children, resource};
use crate::call_error::CallRequestError;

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
    let paging = Paging::new(&mut form)?;
    let size = paging.size;
    let parent = form.parsed("ParentCallSid", Code::Parameter, "a Call SID", parse_call_sid)?;
    let (query, ended) = read_filters(form)?;
    let query = HistoryQuery { cursor: paging.token.clone(), ..query };
    let (calls, next) = match parent {
        Some(parent) => child_page(&account, parent, &query, ended.as_ref(), size).await?,
        None => fill_page(&account, query, ended.as_ref(), size).await?,
    };
    Ok(Json(paging.page(&account.uri("/Calls"), "calls", calls, next.as_deref())))
}

/// The page of a list that a request asks for.
pub(super) struct Paging {
    pub(super) size: usize,
    pub(super) token: Option<String>,
    number: u32,
    /// The other parameters, which the links to pages repeat.
    filters: Vec<(String, String)>,
}

impl Paging {
    /// Takes the parameters for paging. The filters must still be in the form.
    pub(super) fn new(form: &mut Form) -> Result<Self, TwilioError> {
        let is_valid = |size: &usize| (1..=MAX_PAGE_SIZE).contains(size);
        let size = form.parsed("PageSize", Code::PageSize, "from 1 to 1000", |text| {
            text.parse().ok().filter(is_valid)
        })?;
        let number = form.number::<u32>("Page")?.unwrap_or(0);
        let token = form.text("PageToken")?;
        if number > 0 && token.is_none() {
            let message = "a Page after the first needs its PageToken: follow next_page_uri";
            return Err(TwilioError::invalid(Code::Parameter, message));
        }
        Ok(Self { size: size.unwrap_or(DEFAULT_PAGE_SIZE), token, number, filters: form.0.clone() })
    }

    /// Returns the page of the list at `path`, with its items under `key`.
    pub(super) fn page(
        &self,
        path: &str,
        key: &str,
        items: Vec<Value>,
        next: Option<&str>,
    ) -> Value {
        let uri = |number: u32, token: Option<&str>| {
            let paging = [("PageSize", self.size.to_string()), ("Page", number.to_string())];
            let token = token.map(|token| ("PageToken", token.to_owned()));
            let filters = self.filters.iter().map(|(name, value)| (name.as_str(), value.clone()));
            let all: Vec<_> = filters.chain(paging).chain(token).collect();
            format!("{path}?{}", serde_urlencoded::to_string(all).unwrap_or_default())
        };
        let start = u64::from(self.number) * self.size as u64;
        let mut page = json!({
            "page": self.number,
            "page_size": self.size,
            "start": start,
            "end": start + items.len().saturating_sub(1) as u64,
            "uri": uri(self.number, self.token.as_deref()),
            "first_page_uri": uri(0, None),
            "previous_page_uri": (self.number == 1).then(|| uri(0, None)),
            "next_page_uri": next.map(|next| uri(self.number.saturating_add(1), Some(next))),
        });
        page[key] = items.into();
        page
    }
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
pub(super) fn period(
    form: &mut Form,
    name: &str,
) -> Result<(Option<Millis>, Option<Millis>), TwilioError> {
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
    ended: Option<&Range<Millis>>,
    size: usize,
) -> Result<(Vec<Value>, Option<String>), TwilioError> {
    let mut calls = Vec::new();
    for _ in 0..MAX_READS {
        query.limit = size - calls.len();
        let page = account.history(&query).await?;
        let items = page.items.iter().filter(|call| has_ended_in(call, ended));
        calls.extend(items.map(|call| resource::call(account, call)));
        query.cursor = page.next;
        if query.cursor.is_none() || calls.len() >= size {
            break;
        }
    }
    Ok((calls, query.cursor))
}

/// Like [`fill_page`], for the child calls of one call, newest first. The cursor is a number.
async fn child_page(
    account: &Account,
    parent: CallId,
    query: &HistoryQuery,
    ended: Option<&Range<Millis>>,
    size: usize,
) -> Result<(Vec<Value>, Option<String>), TwilioError> {
    let first = query.cursor.as_deref().map_or(Ok(u8::MAX), str::parse);
    let first = first.map_err(|_| TwilioError::invalid(Code::Parameter, "invalid PageToken"))?;
    let all = match account.children(parent).await {
        Err(CallRequestError::Call(CallError::NotFound)) => BTreeMap::new(),
        all => all?,
    };
    let mut found = all.range(..=first).rev().filter(|(_, call)| {
        has_ended_in(call, ended)
            && time::parse(&call.started_at).is_some_and(|at| query.matches(call, at))
    });
    let page = found.by_ref().take(size);
    let calls = page.map(|(number, call)| children::resource(account, *number, call)).collect();
    Ok((calls, found.next().map(|(number, _)| number.to_string())))
}

fn has_ended_in(call: &CallView, period: Option<&Range<Millis>>) -> bool {
    let at = call.ended_at.as_ref().and_then(|at| time::parse(at));
    period.is_none_or(|period| at.is_some_and(|at| period.contains(&at)))
}
