//! Subscriptions for busy lamps and message waiting.

use holdline_api::{PageView, Problem, SubscriptionApi, SubscriptionQuery, SubscriptionView};
use holdline_control::Control;
use holdline_model::{Aor, CallId, ClockReading, Name, StandaloneRecord};
use holdline_runtime::Replica;
use holdline_storage::{StateError, StateReader};

use crate::dispatch::Context;
use crate::params;

/// The number of records read at a time.
const CHUNK: usize = 1_000;

/// The maximum number of records scanned for one page.
const SCAN_LIMIT: usize = 20_000;

pub(super) struct Subscriptions {
    replica: Replica,
}

impl SubscriptionApi<Context> for Subscriptions {
    async fn list_subscriptions(
        &self,
        Context { caller, .. }: &Context,
        query: SubscriptionQuery,
    ) -> Result<PageView<SubscriptionView>, Problem> {
        let after = query.cursor.map(|text| params::parse("cursor", &text, "0007000000000000feed"));
        let user = query.user.map(|text| params::parse("user", &text, "alice@example.com"));
        let scan = SubscriptionScan {
            after: after.transpose()?,
            user: user.transpose()?,
            limit: params::limit(query.limit)?,
            tenant: caller.tenant.clone(),
            clock: self.replica.clock.read(),
        };
        Ok(self.replica.read(move |state| scan.page(state)).await?)
    }
}

impl Subscriptions {
    pub(super) fn new(control: &Control) -> Self {
        Self { replica: control.replica.clone() }
    }
}

struct SubscriptionScan {
    tenant: Option<Name>,
    /// Only the subscriptions that this user holds or is watched by.
    user: Option<Aor>,
    after: Option<CallId>,
    limit: usize,
    clock: ClockReading,
}

impl SubscriptionScan {
    fn page(&self, state: &StateReader) -> Result<PageView<SubscriptionView>, StateError> {
        let mut items = Vec::new();
        let mut after = self.after;
        let mut scanned = 0;
        'scan: while scanned < SCAN_LIMIT {
            let from = after.map(|id| [StandaloneRecord::key(id), vec![0]].concat());
            let records = state.scan_keyed::<StandaloneRecord>(&from.unwrap_or_default(), CHUNK)?;
            if records.is_empty() {
                return Ok(PageView { items, next: None });
            }
            for (_, record) in records {
                match self.select(&record) {
                    Some(_) if items.len() == self.limit => break 'scan,
                    selected => items.extend(selected),
                }
                after = Some(record.call.call);
                scanned += 1;
            }
        }
        Ok(PageView { items, next: after.map(|id| id.to_string()) })
    }

    fn select(&self, record: &StandaloneRecord) -> Option<SubscriptionView> {
        let involves = |user: &Aor| {
            record.sender().as_ref() == Some(user)
                || record.watch().is_some_and(|watch| watch.user == *user)
        };
        let is_visible =
            self.tenant.as_ref().is_none_or(|tenant| *tenant == record.call.admission.tenant);
        if !is_visible || !self.user.as_ref().is_none_or(involves) {
            return None;
        }
        SubscriptionView::new(record, self.clock)
    }
}
