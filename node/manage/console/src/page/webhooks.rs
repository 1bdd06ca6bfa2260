//! The page of webhooks and status callbacks, with how far each is behind.

use holdline_api as api;
use holdline_api::{QueueType, WebhookState};
use maud::{Html, html};

use super::PageQuery;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::resource::Resource;
use crate::widget::{card, filter_form, heading, next_page, render, search_field, tenant_field};

const EDIT: Form = Form::Resource(Resource::Webhook);

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let list = render(&user.read(api::list_webhooks(&query.resources())).await, |page| {
        let list = List::new(&page.items, user.now())
            .id(|queue| format!("{}-{}", queue.kind, queue.name))
            .cell("URL", |queue, url| {
                html! { (url) @if let Some(error) = &queue.error { small.wrap { (error) } } }
            })
            .actions(|queue| {
                html! { @if queue.kind == QueueType::Webhook && queue.state != WebhookState::Removed {
                    (EDIT.button(user, "Edit", &queue.name))
                } }
            });
        html! {
            (list.render_or("No webhooks were found."))
            (next_page("webhooks", &query.filters(), "cursor", page.next.as_deref()))
        }
    });
    html! {
        (heading("Webhooks", &EDIT.button_for(user, "Add a webhook", "", query.tenant.trim())))
        p.muted { "A webhook receives the events of calls and registrations, and alerts." }
        (filter_form("webhooks", &html! {
            (search_field("Name", &query.search))
            (tenant_field(&user.identity, &query.tenant))
        }))
        (card("Webhooks and status callbacks", "webhook list", &list))
    }
}
