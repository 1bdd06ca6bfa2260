//! The page of a list that `node/platform/api` declares with `command: "NOUN list"`, and that has no page of
//! its own. It has the list's columns, and a filter for each query parameter.

use holdline_api as api;
use holdline_api::{
    AlarmKind, AuditRule, Command, IdentityView, Operation, Presentation, QueryParameter,
};
use maud::{Html, html};

use crate::client::ConsoleUser;
use crate::list;
use crate::problem::malformed;
use crate::text::sentence;
use crate::widget::{card, filter_form, next_page, render, select};

#[derive(Clone, Copy)]
pub(super) struct DeclaredList {
    /// The page's path, which is the last part of the endpoint's.
    pub(super) path: &'static str,
    operation: &'static Operation,
    command: Command,
}

impl DeclaredList {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        api::operations().filter_map(|operation| {
            let command = operation.command.filter(|command| command.verb == "list")?;
            let (_, path) = operation.endpoint.path.rsplit_once('/')?;
            operation.segments().next().is_none().then_some(Self { path, operation, command })
        })
    }

    pub(super) fn title(self) -> String {
        sentence(&self.path.replace('-', " "))
    }

    pub(super) fn is_offered_to(self, identity: &IdentityView) -> bool {
        identity.may(&self.operation.endpoint)
    }

    pub(super) fn is_audited(self) -> bool {
        self.operation.endpoint.right.audit == AuditRule::Read
    }

    /// `given` is the query of the page's URL.
    pub(super) async fn page(self, user: &ConsoleUser, given: &[(String, String)]) -> Html {
        let value = |name: &str| {
            given.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.trim())
        };
        let mut filters = self.operation.query_parameters();
        let query: Vec<_> = filters
            .iter()
            .map(|parameter| (parameter.name.clone(), value(&parameter.name).to_owned()))
            .filter(|(_, value)| !value.is_empty())
            .collect();
        filters.retain(|parameter| self.is_filter(&parameter.name, &user.identity));
        let response = user.read(self.operation.request(&[], &query)).await;
        let response = response.and_then(|json| (self.command.present)(json).map_err(malformed));
        let table = render(&response, |presentation| match presentation {
            Presentation::Details(grid) => list::grid(grid, user.now(), "None."),
            Presentation::Page { grid, next } => {
                let columns: Vec<_> = grid.columns.iter().map(String::as_str).collect();
                let kept = query.iter().filter(|(name, _)| name != "cursor");
                let kept: Vec<_> = kept.map(|(name, value)| (&**name, &**value)).collect();
                html! {
                    (list::grid(&grid.clone().without_empty(&columns), user.now(), "None."))
                    (next_page(self.path, &kept, "cursor", next.as_deref()))
                }
            }
        });
        html! {
            @if !filters.is_empty() {
                (filter_form(self.path, &html! {
                    @for filter in &filters { (self.field(filter, value(&filter.name))) }
                }))
            }
            (card(&self.title(), &format!("{} list", self.command.noun), &table))
        }
    }

    fn field(self, filter: &QueryParameter, value: &str) -> Html {
        let label = sentence(&filter.name.replace('_', " "));
        // The API's schema does not list the kinds, because new ones may be added.
        if self.operation.endpoint.path == api::list_alerts::PATH && filter.name == "kind" {
            let mut options = vec![("", "Any")];
            options.extend(AlarmKind::of_alerts().map(|kind| (kind.as_str(), kind.as_str())));
            return select(&label, &filter.name, value, &options);
        }
        html! { label { (label) input name=(filter.name) value=(value) title=(filter.description); } }
    }

    fn is_filter(self, name: &str, identity: &IdentityView) -> bool {
        let is_for_tenants =
            self.operation.tenant_parameters.iter().any(|(known, _)| *known == name);
        let is_useful = identity.tenant.is_none() || (is_for_tenants && name != "tenant");
        !["limit", "cursor"].contains(&name) && is_useful
    }
}
