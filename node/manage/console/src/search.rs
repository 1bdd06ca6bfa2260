//! The call search. It combines three lists of the API, because each kind of call is stored
//! elsewhere: active calls, the CDRs of ended calls, and the traces of calls that were rejected
//! before admission. A list that the user may not read is left out.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Query;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use holdline_api as api;
use holdline_api::console::Work;
use holdline_api::enums::CallDirection;
use holdline_api::time::{self, Timestamp};
use holdline_api::{
    AccessRole, CallView, CallsQuery, CdrKind, CdrView, CdrsQuery, Cell, Currency, EndReason,
    Millis, Money, Name, Problem, TracedCallView, TracesQuery, View, csv_field, number_of,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::client::ConsoleUser;
use crate::problem::problem;
use crate::text::{dash, given};

/// The filters of a search, and the position of one of its pages. An omitted value is empty.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CallSearch {
    /// The beginning of the calling or the called number.
    pub(crate) number: String,
    pub(crate) status: String,
    /// `active`, `ended` or `rejected`.
    pub(crate) state: String,
    /// The period in which calls ended or were rejected, in UTC unless it has an offset.
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) tenant: String,
    pub(crate) trunk: String,
    pub(crate) address: String,
    pub(crate) call_id: String,
    /// The position among the CDRs.
    pub(crate) cursor: String,
    /// The position among the rejected calls: a time, and a cursor before it.
    pub(crate) rejected_to: String,
    pub(crate) rejected_cursor: String,
}

/// One page of results: the active calls, then the others, each newest first.
#[derive(Default)]
pub(crate) struct FoundCalls {
    pub(crate) calls: Vec<FoundCall>,
    /// Why calls may be missing.
    pub(crate) gaps: Vec<String>,
    /// The time of the oldest trace, before which no rejected calls can be found.
    pub(crate) traced_since: Option<Timestamp>,
    pub(crate) next: Option<CallSearch>,
}

/// A call of any kind.
#[derive(Default, View)]
pub(crate) struct FoundCall {
    /// Unique among the results.
    pub(crate) key: String,
    pub(crate) id: String,
    #[view(column = "To")]
    pub(crate) to: String,
    #[view(column = "From")]
    pub(crate) from: String,
    /// The state of an active call or `held`, the disposition of a CDR in lower case, or `rejected`.
    #[view(column = "Status")]
    pub(crate) state: String,
    pub(crate) status: Option<u16>,
    /// `None` while the call is active.
    pub(crate) end_reason: Option<EndReason>,
    #[view(column = "Reason")]
    pub(crate) reason: String,
    pub(crate) started_at: Option<Timestamp>,
    #[view(column = "Time", cell = Self::time)]
    pub(crate) ended_at: Option<Timestamp>,
    #[view(column = "Duration")]
    pub(crate) duration_ms: Option<u64>,
    #[view(column = "Price", cell = Self::price)]
    pub(crate) price: Option<Money>,
    pub(crate) cost: Option<Money>,
    pub(crate) currency: Option<Currency>,
    #[view(column = "Trunks", cell = Self::trunks)]
    pub(crate) trunk_in: Option<Name>,
    pub(crate) trunk_out: Option<Name>,
    #[view(column = "Tenant")]
    pub(crate) tenant: Option<Name>,
    pub(crate) address: Option<String>,
    pub(crate) call_id: Option<String>,
}

impl CallSearch {
    /// Returns the search as a query string.
    pub(crate) fn query(&self) -> String {
        let all = serde_urlencoded::to_string(self).unwrap_or_default();
        all.split('&').filter(|pair| !pair.ends_with('=')).collect::<Vec<_>>().join("&")
    }

    fn first_page(&self) -> Self {
        Self {
            cursor: String::new(),
            rejected_to: String::new(),
            rejected_cursor: String::new(),
            ..self.clone()
        }
    }

    /// Returns the number as the API's pattern. A pasted number may contain punctuation.
    pub(crate) fn pattern(&self, user: &ConsoleUser) -> Option<String> {
        let mut digits: String =
            self.number.trim().trim_end_matches('*').split_whitespace().collect();
        if !digits.contains(char::is_alphabetic) {
            digits = digits
                .replace("(0)", if digits.starts_with('+') { "" } else { "0" })
                .replace(['-', '.', '/', '(', ')'], "");
        }
        given(&digits).map(|digits| if finds_prefixes(user) { digits + "*" } else { digits })
    }

    /// Returns `from` and `to`.
    pub(crate) fn period(&self) -> Result<[Option<Millis>; 2], Problem> {
        // A browser's time field has no offset, and omits the seconds if they are zero.
        let read = |text: &str| {
            let parsed =
                ["", "Z", ":00Z"].iter().find_map(|end| time::parse(&format!("{text}{end}")));
            if parsed.is_none() && !text.is_empty() {
                let detail = format!("\"{text}\" is not a time");
                return Err(problem(
                    StatusCode::BAD_REQUEST,
                    detail,
                    "use the form 2026-11-23T08:00",
                ));
            }
            Ok(parsed)
        };
        Ok([read(&self.from)?, read(&self.to)?])
    }

    /// Finds up to `limit` calls of each kind.
    pub(crate) async fn page(
        &self,
        user: &ConsoleUser,
        limit: usize,
    ) -> Result<FoundCalls, Problem> {
        let wants = |state| self.state.is_empty() || self.state == state;
        let mut found = FoundCalls::default();
        let [from, to] = self.period()?;
        let is_current = *self == self.first_page() && to.is_none_or(|to| to > user.now());
        if wants("active") && is_current && self.status.trim().is_empty() {
            self.add_active(user, limit, &mut found).await?;
        }
        let (mut cdrs, more) = match wants("ended") {
            true => self.cdrs(user, limit, &mut found.gaps).await?,
            false => (Vec::new(), None),
        };
        // The page covers the time down to its last CDR, or further if no CDRs follow.
        let mut next = self.clone();
        let mut has_next = more.is_some();
        let top = given(&self.rejected_to).and_then(|text| time::parse(&text)).or(to);
        let bottom = match (&more, cdrs.last()) {
            (None, _) => from.or(Some(Millis(0))),
            (Some(_), last) => last.and_then(|last| time::parse(&last.ended_at)),
        };
        let mut rejected = Vec::new();
        next.cursor = more.unwrap_or_default();
        if let Some(bottom) =
            bottom.filter(|bottom| wants("rejected") && top.is_none_or(|top| *bottom < top))
            && let Some(traces) =
                user.part(api::list_traces(&self.rejected(user, bottom, top, limit))).await
        {
            let traces = traces?;
            next.rejected_to = bottom.to_string();
            next.rejected_cursor = String::new();
            if let (Some(cursor), Some(last)) = (traces.next, traces.items.last()) {
                // The rejected calls fill the page first, so the older CDRs wait for the next one.
                cdrs.truncate(
                    cdrs.iter().take_while(|cdr| cdr.ended_at >= last.started_at).count(),
                );
                next = Self { rejected_cursor: cursor, ..self.clone() };
                next.cursor = cdrs.last().map_or(next.cursor, |cdr| cdr.id.to_string());
                has_next = true;
            }
            found.gaps.extend(traces.gaps);
            found.traced_since = traces.since;
            rejected = traces.items;
        }
        let mut ended: Vec<FoundCall> = cdrs.into_iter().map(Into::into).collect();
        ended.extend(rejected.into_iter().map(FoundCall::from));
        ended.sort_by(|one, other| other.ended_at.cmp(&one.ended_at));
        found.calls.extend(ended);
        found.next = has_next.then_some(next);
        Ok(found)
    }

    async fn add_active(
        &self,
        user: &ConsoleUser,
        limit: usize,
        found: &mut FoundCalls,
    ) -> Result<(), Problem> {
        let mut query = CallsQuery {
            number: self.pattern(user),
            tenant: given(self.tenant.trim()),
            trunk: given(self.trunk.trim()),
            address: given(self.address.trim()),
            call_id: given(self.call_id.trim()),
            ..CallsQuery::default()
        };
        for _ in 0..SCANS {
            query.limit = Some(limit - found.calls.len());
            let Some(page) = user.part(api::list_calls(&query)).await.transpose()? else { break };
            found
                .calls
                .extend(page.items.into_iter().map(|call| FoundCall::active(call, user.now())));
            query.cursor = page.next;
            if query.cursor.is_none() || found.calls.len() >= limit {
                break;
            }
        }
        let gap = "not all active calls are listed: narrow the search, or use `holdline call list`";
        found.gaps.extend(query.cursor.map(|_| gap.to_owned()));
        found.calls.sort_by(|one, other| other.started_at.cmp(&one.started_at));
        Ok(())
    }

    /// Returns the CDRs, and the cursor if more may follow.
    async fn cdrs(
        &self,
        user: &ConsoleUser,
        limit: usize,
        gaps: &mut Vec<String>,
    ) -> Result<(Vec<CdrView>, Option<String>), Problem> {
        let [from, to] = self.period()?.map(|at| at.map(|at| at.to_string()));
        let mut query = CdrsQuery {
            from,
            to,
            number: self.pattern(user),
            status: given(self.status.trim()),
            tenant: given(self.tenant.trim()),
            trunk: given(self.trunk.trim()),
            address: given(self.address.trim()),
            call_id: given(self.call_id.trim()),
            reverse: true,
            cursor: given(&self.cursor),
            ..CdrsQuery::default()
        };
        let mut cdrs = Vec::new();
        for _ in 0..SCANS {
            query.limit = Some(limit - cdrs.len());
            let page = user.read(api::list_cdrs(&query)).await?;
            let lost = page.lost.iter();
            gaps.extend(lost.map(|range| {
                format!("CDRs from {} up to but excluding {} are lost", range.from, range.to)
            }));
            cdrs.extend(page.items);
            query.cursor = page.next;
            if query.cursor.is_none() || cdrs.len() >= limit {
                break;
            }
        }
        Ok((cdrs, query.cursor))
    }

    fn rejected(
        &self,
        user: &ConsoleUser,
        from: Millis,
        to: Option<Millis>,
        limit: usize,
    ) -> TracesQuery {
        TracesQuery {
            rejected: Some(true),
            from: Some(from.to_string()),
            to: to.map(|at| at.to_string()),
            number: self.pattern(user),
            status: given(self.status.trim()),
            tenant: given(self.tenant.trim()),
            trunk: given(self.trunk.trim()),
            address: given(self.address.trim()),
            q: given(self.call_id.trim()),
            limit: Some(limit),
            cursor: given(&self.rejected_cursor),
            ..TracesQuery::default()
        }
    }
}

/// Returns whether the user may search by the beginning of a number. A role that sees numbers
/// masked may not, because it could find the hidden digits one by one.
pub(crate) fn finds_prefixes(user: &ConsoleUser) -> bool {
    user.identity.role != AccessRole::Support
}

/// Responds with the results of a search as CSV. The status is 206 if some may be missing.
pub(crate) async fn download(
    user: ConsoleUser,
    Query(mut search): Query<CallSearch>,
    body: Body,
) -> Result<impl IntoResponse, Problem> {
    drop(user.form(body).await?);
    let mut file = format!("{CSV_HEADER}\r\n");
    let mut rows = 0;
    let mut has_gaps = false;
    let deadline = Instant::now() + DOWNLOAD_TIME;
    loop {
        let _turn = user.turn(Work::Download).await?;
        let found = Box::pin(search.page(&user, DOWNLOAD_PAGE)).await?;
        file.extend(found.calls.iter().map(|call| call.csv() + "\r\n"));
        rows += found.calls.len();
        has_gaps |= !found.gaps.is_empty();
        let Some(next) = found.next else { break };
        if rows >= DOWNLOAD_ROWS || Instant::now() >= deadline {
            has_gaps = true;
            break;
        }
        search = next;
    }
    let status = if has_gaps { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
    Ok((status, [(header::CONTENT_TYPE, "text/csv; charset=utf-8; header=present")], file))
}

impl FoundCall {
    fn active(call: CallView, now: Millis) -> Self {
        let answered = call.answered_at.as_deref().and_then(time::parse);
        Self {
            key: format!("active-{}", call.id),
            id: call.id.to_string(),
            state: call.state_or_held().to_owned(),
            from: number_of(&call.from).to_owned(),
            to: number_of(&call.to).to_owned(),
            trunk_in: Some(call.origin().into()),
            trunk_out: call.trunk_out,
            started_at: Some(call.started_at),
            duration_ms: answered.map(|at| now.since(at)),
            tenant: Some(call.tenant),
            ..Self::default()
        }
    }

    fn time(&self) -> Option<&Timestamp> {
        self.ended_at.as_ref().or(self.started_at.as_ref())
    }

    fn price(&self) -> Option<Cell> {
        self.price.map(|price| Cell::Money(price, self.currency))
    }

    fn trunks(&self) -> String {
        let outbound = self.trunk_out.as_ref().map(|trunk| format!(" → {trunk}"));
        dash(self.trunk_in.as_ref()) + &outbound.unwrap_or_default()
    }

    /// Returns the columns of [`CSV_HEADER`].
    fn csv(&self) -> String {
        fn optional(value: Option<impl ToString>) -> String {
            value.map(|value| value.to_string()).unwrap_or_default()
        }
        let columns = [
            self.id.clone(),
            optional(self.started_at.as_ref()),
            optional(self.ended_at.as_ref()),
            self.from.clone(),
            self.to.clone(),
            self.state.clone(),
            optional(self.status),
            self.reason.clone(),
            optional(self.duration_ms),
            optional(self.tenant.as_ref()),
            optional(self.trunk_in.as_ref()),
            optional(self.trunk_out.as_ref()),
            optional(self.address.as_ref()),
            optional(self.call_id.as_ref()),
            optional(self.price),
            optional(self.cost),
            optional(self.currency),
            optional(self.end_reason.map(EndReason::as_str)),
        ];
        columns.each_ref().map(|value| csv_field(value)).join(",")
    }
}

impl From<CdrView> for FoundCall {
    fn from(cdr: CdrView) -> Self {
        let is_placed = cdr.direction == CallDirection::OutboundApi && cdr.kind == CdrKind::Call;
        Self {
            key: format!("cdr-{}", cdr.id),
            reason: format!("{}{}", cdr.cause, cdr.kind_note()),
            id: cdr.call.to_string(),
            state: cdr.disposition.as_str().to_lowercase(),
            status: Some(cdr.status),
            end_reason: Some(cdr.end_reason),
            from: number_of(&cdr.from).to_owned(),
            to: number_of(&cdr.to).to_owned(),
            started_at: Some(cdr.started_at),
            ended_at: Some(cdr.ended_at),
            duration_ms: cdr.answered_at.map(|_| cdr.duration_ms),
            tenant: Some(cdr.tenant),
            trunk_in: Some(if is_placed { "api".into() } else { cdr.trunk_in }),
            trunk_out: cdr.trunk_out,
            address: cdr.caller_address.map(|address| address.to_string()),
            call_id: Some(cdr.caller_call_id),
            price: cdr.price,
            cost: cdr.cost,
            currency: cdr.currency,
        }
    }
}

impl From<TracedCallView> for FoundCall {
    fn from(call: TracedCallView) -> Self {
        // The detail of any other reason only repeats it.
        let has_detail =
            matches!(call.end_reason, Some(EndReason::LimitReached | EndReason::InvalidRequest));
        let by = call.rejected_by.filter(|_| has_detail).map(|by| format!(": {by}"));
        let words = call.end_reason.map_or("", EndReason::as_str).replace('_', " ");
        Self {
            key: format!("rejected-{}", call.id),
            id: call.id.to_string(),
            state: "rejected".to_owned(),
            status: call.status,
            end_reason: call.end_reason,
            reason: words + &by.unwrap_or_default(),
            from: call.from,
            to: call.to,
            ended_at: Some(call.started_at.clone()),
            started_at: Some(call.started_at),
            tenant: call.tenant,
            trunk_in: call.trunk,
            address: call.caller_address.map(|address| address.to_string()),
            call_id: Some(call.call_id),
            ..Self::default()
        }
    }
}

const CSV_HEADER: &str = "call,started_at,ended_at,caller,callee,state,status,reason,duration_ms,\
                          tenant,trunk_in,trunk_out,caller_address,caller_call_id,price,cost,\
                          currency,end_reason";

/// The maximum number of requests per list and page. Each scans a bounded number of records, so it
/// may find nothing although more follow.
const SCANS: usize = 4;
const DOWNLOAD_PAGE: usize = 1_000;
/// A download ends with the page that reaches this many rows, or this much time.
const DOWNLOAD_ROWS: usize = 10_000;
const DOWNLOAD_TIME: Duration = Duration::from_secs(10);
