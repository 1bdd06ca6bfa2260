//! The page of CDR sinks, consumers and webhooks, with how far each is behind.

use holdline_api as api;
use holdline_api::{CdrConsumerView, SinkState, SinkView, WebhookView};
use maud::{Markup, html};

use crate::client::ConsoleUser;
use crate::text::{dash, duration, grouped};
use crate::widget::{Tone, badge, card, notice, render, table, timestamp};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let (sinks, consumers, webhooks) = tokio::join!(
        user.read(api::list_sinks()),
        user.read(api::list_cdr_consumers()),
        user.part(api::list_webhooks()),
    );
    html! {
        (card("Sinks, to which the cluster pushes CDRs", "sink list", &render(&sinks, |it| pushed(user, &it.items))))
        (card("Consumers, which pull CDRs", "cdr consumer list", &render(&consumers, |it| pulled(user, &it.items))))
        @if let Some(webhooks) = &webhooks {
            (card("Webhooks and status callbacks, which get events", "webhook list", &render(webhooks, |it| queues(&it.items))))
        }
    }
}

fn pushed(user: &ConsoleUser, sinks: &[SinkView]) -> Markup {
    let rows = html! { @for it in sinks { tr id={ "sink-" (it.name) } {
        @let tone = match it.state {
            SinkState::Starting => Tone::Plain,
            SinkState::Ok => Tone::Good,
            SinkState::Lagging => Tone::Warn,
            SinkState::Failing => Tone::Bad,
        };
        th { (it.name) small { (it.kind) } }
        td { (badge(tone, it.state.as_str())) }
        td.num { (lag(it.lag_s)) }
        td.num { (dash(it.pending.map(|count| grouped(count) + if count >= MAX_COUNTED { "+" } else { "" }))) }
        td { (timestamp(&it.committed_at, user.now())) }
        td.wrap { (it.destination) small { (it.filter.summary()) } }
    } } };
    html! {
        @for it in sinks {
            @if let Some(error) = &it.error { (notice(Tone::Bad, &format!("sink {}: {error}", it.name), "")) }
            @if let Some(id) = &it.missed_before {
                (notice(Tone::Bad, &format!("sink {} missed CDRs before {id}, which were purged", it.name), ""))
            }
        }
        (table("Sink|State|>Lag|>Pending|Last progress|Destination", "No sinks are configured.", &rows))
    }
}

fn pulled(user: &ConsoleUser, consumers: &[CdrConsumerView]) -> Markup {
    let rows = html! { @for it in consumers { tr id={ "consumer-" (it.name) } {
        th { (it.name) }
        td.num { (lag(it.lag_s)) }
        td { (timestamp(&it.committed_at, user.now())) }
        td.wrap { (it.filter.summary()) }
    } } };
    table("Consumer|>Lag|Last commit|Filter", "There are no consumers.", &rows)
}

fn queues(webhooks: &[WebhookView]) -> Markup {
    let rows = html! { @for it in webhooks { tr id={ (it.kind) "-" (it.name) } {
        @let tone = match it.state.as_str() {
            "ok" => Tone::Good,
            "lagging" => Tone::Warn,
            "failing" => Tone::Bad,
            _ => Tone::Plain,
        };
        th { (it.name) small { (it.kind) } }
        td { (badge(tone, &it.state)) }
        td.num { (lag(Some(it.lag_s))) }
        td.num { (grouped(it.pending)) }
        td.num { (grouped(it.dead_letters)) }
        td.wrap { (dash(it.url.clone())) @if let Some(error) = &it.error { small { (error) } } }
    } } };
    table("Name|State|>Lag|>Pending|>Dead letters|URL", "No webhooks are configured.", &rows)
}

fn lag(seconds: Option<u64>) -> String {
    dash(
        seconds
            .map(|it| if it == 0 { "none".to_owned() } else { duration(it.saturating_mul(1_000)) }),
    )
}

/// The API stops counting pending CDRs here.
const MAX_COUNTED: u64 = 1_000;
