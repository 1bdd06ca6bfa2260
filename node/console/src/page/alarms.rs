//! The alarms page: active alarms with next steps, silences, and ended alarms.

use holdline_api as api;
use holdline_api::{AlarmView, PagingQuery, SilenceView};
use maud::{Markup, html};

use super::{PageQuery, older};
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::text::{given, sentence};
use crate::widget::{Tone, badge, card, notice, render, table, timestamp};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    let history = PagingQuery { limit: Some(25), cursor: given(&query.cursor) };
    let (alarms, history) =
        tokio::join!(user.read(api::list_alarms()), user.read(api::list_ended_alarms(&history)));
    render(&alarms, |alarms| {
        html! {
            (card("Active", "alarm list", &html! {
                @if alarms.items.is_empty() { p.empty { "No active alarms." } }
                @for alarm in &alarms.items { (active(user, alarm)) }
                @if let Some(warning) = &alarms.warning { (notice(Tone::Warn, warning, "")) }
                p.more.muted {
                    @if alarms.receivers.is_empty() { "No receiver is configured, so no notifications are sent." }
                    @for it in &alarms.receivers {
                        "Receiver " (it.name) ": " (it.pending) " pending, " (it.dropped) " dropped. "
                    }
                }
            }))
            (card("Silences", "", &silences(user, &alarms.silences)))
            (card("Ended", "alarm history", &render(&history, |page| html! {
                (table("Severity|Cause|Started|Ended", "None.", &html! { @for alarm in &page.items { tr {
                    td { (badge(Tone::Plain, &alarm.severity)) }
                    td.wrap { (sentence(&alarm.cause)) }
                    @for at in [&alarm.started_at, &alarm.ended_at] {
                        td { @if let Some(at) = at { (timestamp(at, user.now())) } }
                    }
                } } }))
                (older("#/alarms", page.next.as_deref()))
            })))
        }
    })
}

pub(super) fn tone(alarm: &AlarmView) -> Tone {
    if alarm.severity == "critical" { Tone::Bad } else { Tone::Warn }
}

fn active(user: &ConsoleUser, alarm: &AlarmView) -> Markup {
    let silence = ConsoleAction::Silence {
        kind: alarm.kind.clone(),
        subject: alarm.subject.clone(),
        hours: 2,
    };
    let now = user.now();
    html! { article.alarm id=[alarm.id.map(|id| format!("alarm-{id}"))] {
        (badge(tone(alarm), &alarm.severity))
        div {
            h3 { (sentence(&alarm.cause)) }
            p.next { (alarm.next_step) }
            small {
                (alarm.kind) " · " (alarm.subject)
                @if let Some(at) = &alarm.started_at { " · since " (timestamp(at, now)) }
                @if let Some(it) = &alarm.acknowledged { " · acknowledged by " (it.by) " " (it.comment) }
                @if let Some(at) = &alarm.silenced_until { " · silenced until " (timestamp(at, now)) }
            }
        }
        @if let Some(id) = alarm.id { span.buttons {
            @if alarm.acknowledged.is_none() { (ConsoleAction::Acknowledge(id).button(user)) }
            @if alarm.silenced_until.is_none() { (silence.button(user)) }
        } }
    } }
}

fn silences(user: &ConsoleUser, silences: &[SilenceView]) -> Markup {
    table(
        "Kind|Subject|Until|By|",
        "None.",
        &html! { @for it in silences { tr id={ "silence-" (it.id) } {
            th { (it.kind.as_deref().unwrap_or("any")) }
            td { (it.subject.as_deref().unwrap_or("any")) }
            td { (timestamp(&it.until, user.now())) }
            td.wrap { (it.by) small { (it.comment) } }
            td.num { (ConsoleAction::Unsilence(it.id).button(user)) }
        } } },
    )
}
