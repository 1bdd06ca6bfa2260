//! The page of fraud rules, with what they have counted and suspended.

use holdline_api as api;
use holdline_api::SuspensionView;
use maud::{Html, html};

use super::resources::ResourceList;
use super::{PAGE_ROWS, PageQuery};
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::list::List;
use crate::resource::Resource;
use crate::widget::{card, omitted, render};

const ABOUT: &str = "A fraud rule counts a customer's calls to risky destinations, and raises an \
                     alert or suspends the customer at a threshold.";

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let (rules, status) = tokio::join!(
        ResourceList::new(Resource::FraudRule, "fraud", query).page(user, ABOUT),
        user.part(api::get_fraud_status()),
    );
    let tenant = query.tenant.trim();
    let is_wanted = |name: &str| tenant.is_empty() || name == tenant;
    html! {
        (rules)
        @if let Some(status) = &status { (render(status, |status| {
            let suspended: Vec<_> = status.suspensions.iter().filter(|one| is_wanted(&one.tenant)).collect();
            let counters: Vec<_> = status.counters.iter().filter(|one| is_wanted(&one.tenant)).collect();
            let shown = counters.get(..PAGE_ROWS).unwrap_or(&counters);
            html! {
                div #suspended { (card("Suspended customers and users", "fraud status", &suspensions(user, &suspended))) }
                div #counters { (card("Usage under the rules", "fraud status", &html! {
                    (List::new(shown, user.now()).render_or("No calls have been counted."))
                    (omitted(counters.len() - shown.len()))
                })) }
            }
        })) }
    }
}

/// Renders the first suspensions, each with the button that ends it.
pub(super) fn suspensions(user: &ConsoleUser, all: &[&SuspensionView]) -> Html {
    let shown = all.get(..PAGE_ROWS).unwrap_or(all);
    let list = List::new(shown, user.now()).actions(|suspension| {
        let action = match &suspension.user {
            Some(aor) => ConsoleAction::ResumeUser(aor.to_string()),
            None => ConsoleAction::ResumeTenant(suspension.tenant.to_string()),
        };
        action.button(user)
    });
    html! { (list.render_or("None.")) (omitted(all.len() - shown.len())) }
}
