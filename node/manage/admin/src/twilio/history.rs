//! One list of a tenant's calls: the active ones by their start, then the ended ones by their end,
//! each newest first.
//!
//! A call that ends between two pages may be listed twice, but is never missed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use holdline_api::{CallStatusName, CallView, PageView, Problem};
use holdline_model::{CallId, CdrId, Millis};
use holdline_storage::CdrQuery;

use super::Account;
use crate::call_error::CallRequestError;
use crate::params;
use crate::resource::call::CallScan;
use crate::resource::cdr::newest_cdrs;

/// The filters and the page of [`Account::history`].
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryQuery {
    /// Only calls with exactly this [`CallView::called_party`].
    pub(super) to: Option<String>,
    /// Only calls with exactly this [`CallView::calling_party`].
    pub(super) from: Option<String>,
    pub(super) status: Option<CallStatusName>,
    pub(super) started_from: Option<Millis>,
    pub(super) started_before: Option<Millis>,
    pub(super) cursor: Option<String>,
    pub(super) limit: usize,
}

/// The last call of the previous page.
#[derive(Clone, Copy, Debug)]
enum Cursor {
    Active(Millis, CallId),
    Ended(CdrId),
}

impl HistoryQuery {
    pub(super) fn matches(&self, call: &CallView, started_at: Millis) -> bool {
        self.to.as_ref().is_none_or(|to| *to == call.called_party)
            && self.from.as_ref().is_none_or(|from| *from == call.calling_party)
            && self.status.is_none_or(|status| status == call.status)
            && self.started_from.is_none_or(|from| started_at >= from)
            && self.started_before.is_none_or(|before| started_at < before)
    }
}

impl Account {
    /// Returns a page of the account's active and ended calls. It may be short or empty although
    /// `next` is set.
    pub(super) async fn history(
        &self,
        query: &HistoryQuery,
    ) -> Result<PageView<CallView>, CallRequestError> {
        let limit = query.limit.clamp(1, params::MAX_PAGE);
        let cursor = query.cursor.as_deref().map(cursor).transpose();
        let cursor = cursor.map_err(|problem| CallRequestError::Invalid {
            field: "cursor",
            detail: problem.detail,
        })?;
        let is_active = query.status.map(CallStatusName::is_active);
        let (active, before) = match (cursor, is_active) {
            (Some(Cursor::Ended(cdr)), _) => (Vec::new(), Some(cdr)),
            (_, Some(false)) => (Vec::new(), None),
            (Some(Cursor::Active(at, call)), _) => {
                (self.active_calls(query, Some((at, call)), limit).await?, None)
            }
            (None, _) => (self.active_calls(query, None, limit).await?, None),
        };
        let last = active.get(limit - 1).map(|((at, call), _)| format!("{}-{call}", at.0));
        let items = active.into_iter().map(|(_, call)| call).collect();
        let mut page = PageView { items, next: last };
        if page.next.is_none() && is_active != Some(true) {
            self.add_ended_calls(query, before, limit, &mut page).await?;
        }
        Ok(page)
    }

    /// Returns the newest active calls before a position. Calls are stored by ID, so it reads all.
    async fn active_calls(
        &self,
        query: &HistoryQuery,
        before: Option<(Millis, CallId)>,
        limit: usize,
    ) -> Result<Vec<((Millis, CallId), CallView)>, CallRequestError> {
        let mut after = None;
        let mut found = Vec::new();
        loop {
            let tenant = Some(self.tenant.clone());
            let scan = CallScan { tenant, after, limit: params::MAX_PAGE, ..CallScan::default() };
            let page = self.handles.replica.read(move |state| scan.page(state)).await?;
            for record in &page.items {
                let started_at = record.admission.utc_offset.to_utc(record.admission.at);
                let position = (started_at, record.call);
                let call = self.context.view.call(record, None, &[]);
                if before.is_none_or(|before| position < before) && query.matches(&call, started_at)
                {
                    found.push((position, call));
                }
            }
            found.sort_by_key(|(position, _)| Reverse(*position));
            found.truncate(limit);
            after = page.next;
            if after.is_none() {
                return Ok(found);
            }
        }
    }

    /// Fills a page with the calls whose own CDRs precede `before`.
    async fn add_ended_calls(
        &self,
        query: &HistoryQuery,
        mut before: Option<CdrId>,
        limit: usize,
        page: &mut PageView<CallView>,
    ) -> Result<(), CallRequestError> {
        let replica = &self.handles.replica;
        let view = &self.context.view;
        // A call may have ended since the active ones were read.
        let listed: BTreeSet<_> = page.items.iter().map(|call| call.id).collect();
        let scan = [CdrQuery {
            tenant: Some(self.tenant.clone()),
            ended_from: query.started_from,
            is_per_call: true,
            ..CdrQuery::default()
        }];
        for _ in 0..MAX_SCANS {
            let found = newest_cdrs(replica, &scan, before, limit.max(MIN_SCAN)).await?;
            for cdr in &found.items {
                let call = view.ended_call(cdr, &[]).call;
                if listed.contains(&call.id) || !query.matches(&call, cdr.started_at) {
                    continue;
                }
                page.items.push(view.ended_call(cdr, &replica.cdrs_of(cdr.call).await?).call);
                if page.items.len() == limit {
                    page.next = Some(cdr.id.to_string());
                    return Ok(());
                }
            }
            before = found.next;
            if before.is_none() {
                break;
            }
        }
        page.next = before.map(|cdr| cdr.to_string());
        Ok(())
    }
}

fn cursor(text: &str) -> Result<Cursor, Problem> {
    const EXAMPLE: &str = "4711.0";
    Ok(match text.split_once('-') {
        Some((at, call)) => Cursor::Active(
            Millis(params::parse("cursor", at, EXAMPLE)?),
            params::parse("cursor", call, EXAMPLE)?,
        ),
        None => Cursor::Ended(params::parse("cursor", text, EXAMPLE)?),
    })
}

/// The maximum number of scans for one page, and the least number of CDRs that each asks for.
const MAX_SCANS: usize = 16;
const MIN_SCAN: usize = 128;
