//! The page of subscriptions for busy lamps and message waiting.

use holdline_api as api;
use holdline_api::{SubscriptionQuery, SubscriptionView};
use maud::{Markup, html};

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::text::{dash, given, with_options, with_query};
use crate::widget::{card, render, table};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let filter = [("user", query.user.trim())];
    let wanted = SubscriptionQuery {
        user: given(query.user.trim()),
        cursor: given(&query.cursor),
        limit: None,
    };
    let list = render(&user.read(api::list_subscriptions(&wanted)).await, |page| {
        let rows = html! { @for it in &page.items { (row(it)) } };
        html! {
            (table("Subscriber|Event|Resource|Lamp|Address", "None.", &rows))
            @if let Some(next) = &page.next {
                a.more href=(with_query("#/subscriptions", &[filter[0], ("cursor", next)])) { "More" }
            }
        }
    });
    html! {
        form.filter data-submit="filter" data-page="subscriptions" data-keep {
            label { "User" input name="user" value=(query.user) placeholder="user@domain"; }
            button.primary { "Show" }
        }
        (card("Subscriptions", &with_options("subscription list", &[("aor", query.user.trim())]), &list))
    }
}

fn row(subscription: &SubscriptionView) -> Markup {
    html! { tr id={ "subscription-" (subscription.id) } {
        th { (subscription.subscriber) }
        td { (subscription.event) }
        td.wrap { (subscription.resource) }
        td { (dash(subscription.lamp.as_ref())) }
        td { (subscription.peer) }
    } }
}
