//! The summary of a trace, which is all that a search reads. It is written anew when a call begins, moves and ends.

use holdline_model::{CallId, Millis, Name};
use serde::{Deserialize, Serialize};

use crate::TraceId;
use crate::keys::IndexTerm;

/// Who called whom, and how it ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSummary {
    /// Of which trace.
    pub trace: TraceId,
    /// The calls that its INVITE has led to, the newest last.
    pub calls: Vec<CallId>,
    /// When that came.
    pub started: Millis,
    /// When this was so.
    pub updated: Millis,
    /// Whose it is; `*`, which is no tenant's name, if several have used its Call-ID.
    pub tenant: Option<Name>,
    /// Where it came from.
    pub trunk: Option<Name>,
    /// The caller's number.
    pub from: Name,
    /// The dialled number.
    pub to: Name,
    /// The numbers as they were before rules or a redirection.
    pub aliases: Vec<Name>,
    /// The caller's Call-ID.
    pub call_id: Name,
    /// What it ended with.
    pub status: Option<u16>,
    /// See [`crate::CallEnding::is_failure`].
    pub is_failure: bool,
}

/// Which traces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSearch {
    /// That of this call.
    pub call: Option<CallId>,
    /// Or those with this number, with or without its `+`, or with this Call-ID of a caller.
    pub text: Option<String>,
    /// Only this tenant's.
    pub tenant: Option<Name>,
    /// Only failures.
    pub failed: bool,
    /// Only those before this [`CallSummary::position`].
    pub before: Option<(Millis, TraceId)>,
    /// The newest so many.
    pub limit: usize,
}

impl CallSummary {
    /// What people call it.
    #[must_use]
    pub fn id(&self) -> CallId {
        self.calls.last().copied().unwrap_or(self.trace.as_call())
    }

    /// Its place in a list.
    #[must_use]
    pub const fn position(&self) -> (Millis, TraceId) {
        (self.started, self.trace)
    }

    /// Takes in another summary of the same trace: the newer one counts.
    pub(crate) fn merge(&mut self, mut other: Self) {
        if other.updated > self.updated {
            std::mem::swap(self, &mut other);
        }
        self.started = self.started.min(other.started);
        if self.calls.is_empty() {
            self.calls = other.calls;
        }
        if let Some(tenant) = other.tenant {
            self.belongs_to(tenant);
        }
    }

    pub(crate) fn belongs_to(&mut self, tenant: Name) {
        let is_alone = self.tenant.as_ref().is_none_or(|known| *known == tenant);
        self.tenant = Some(if is_alone { tenant } else { "*".into() });
    }

    pub(crate) fn numbers(&self) -> impl Iterator<Item = &str> {
        [&self.from, &self.to].into_iter().chain(&self.aliases).map(Name::as_str)
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.numbers().chain([self.call_id.as_str()])
    }

    fn ids(&self) -> impl Iterator<Item = CallId> {
        self.calls.iter().copied().chain([self.trace.as_call()])
    }

    pub(crate) fn terms(&self) -> impl Iterator<Item = IndexTerm<'_>> {
        let names = self.ids().map(IndexTerm::Call).chain(self.texts().map(IndexTerm::Text));
        let tenant = self.tenant.as_deref().map(IndexTerm::Tenant);
        names.chain(tenant).chain(self.is_failure.then_some(IndexTerm::Failed))
    }
}

impl TraceSearch {
    /// Whether a trace is meant.
    #[must_use]
    pub fn matches(&self, summary: &CallSummary) -> bool {
        let text = self.text.as_deref().map(|text| text.trim_start_matches('+'));
        let is_named = (self.call.is_none() && text.is_none())
            || summary.ids().any(|id| Some(id) == self.call)
            || summary.texts().any(|it| Some(it.trim_start_matches('+')) == text);
        is_named
            && (self.tenant.is_none() || self.tenant == summary.tenant)
            && (!self.failed || summary.is_failure)
            && self.before.is_none_or(|before| summary.position() < before)
    }

    /// A block that has none of these has nothing that is meant.
    pub(crate) fn terms(&self) -> Vec<IndexTerm<'_>> {
        let names = [self.call.map(IndexTerm::Call), self.text.as_deref().map(IndexTerm::Text)];
        match (names, &self.tenant) {
            ([None, None], Some(tenant)) => vec![IndexTerm::Tenant(tenant)],
            ([None, None], None) if self.failed => vec![IndexTerm::Failed],
            ([None, None], None) => vec![IndexTerm::Summaries],
            _ => names.into_iter().flatten().collect(),
        }
    }
}
