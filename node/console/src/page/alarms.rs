//! Alarms with their next steps, silences, and those that have ended.

use holdline_admin::view::{AlarmView, AlarmsView, PageView, SilenceView};
use maud::{Markup, html};

use super::{PageQuery, older};
use crate::action::ConsoleAction;
use crate::client::Visitor;
use crate::text::{sentence, with_query};
use crate::widget::{Tone, badge, card, moment, notice, shown, table};

pub(super) async fn page(visitor: &Visitor, query: &PageQuery) -> Markup {
    let history = with_query("/v1/alarms/history?limit=25", &[("cursor", &query.cursor)]);
    let (alarms, history) = tokio::join!(
        visitor.read::<AlarmsView>("/v1/alarms"),
        visitor.read::<PageView<AlarmView>>(&history),
    );
    shown(&alarms, |alarms| {
        html! {
            (card("Active", "alarm list", &html! {
                @if alarms.items.is_empty() { p.empty { "No alarm." } }
                @for alarm in &alarms.items { (active(visitor, alarm)) }
                @if let Some(warning) = &alarms.warning { (notice(Tone::Warn, warning, "")) }
                p.more.muted {
                    @if alarms.receivers.is_empty() { "No receiver is configured: nobody is notified." }
                    @for it in &alarms.receivers {
                        "Receiver " (it.name) ": " (it.pending) " pending, " (it.dropped) " dropped. "
                    }
                }
            }))
            (card("Silences", "", &silences(visitor, &alarms.silences)))
            (card("Ended", "alarm history", &shown(&history, |page| html! {
                (table("Severity|Cause|Began|Ended", "None.", &html! { @for alarm in &page.items { tr {
                    td { (badge(Tone::Plain, &alarm.severity)) }
                    td.wrap { (sentence(&alarm.cause)) }
                    @for at in [&alarm.started_at, &alarm.ended_at] {
                        td { @if let Some(at) = at { (moment(at, visitor.now())) } }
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

fn active(visitor: &Visitor, alarm: &AlarmView) -> Markup {
    let silence = ConsoleAction::Silence {
        kind: alarm.kind.clone(),
        subject: alarm.subject.clone(),
        hours: 2,
    };
    let now = visitor.now();
    html! { article.alarm id=[alarm.id.map(|id| format!("alarm-{id}"))] {
        (badge(tone(alarm), &alarm.severity))
        div {
            h3 { (sentence(&alarm.cause)) }
            p.next { (alarm.next_step) }
            small {
                (alarm.kind) " · " (alarm.subject)
                @if let Some(at) = &alarm.started_at { " · since " (moment(at, now)) }
                @if let Some(it) = &alarm.acknowledged { " · acknowledged by " (it.by) " " (it.comment) }
                @if let Some(at) = &alarm.silenced_until { " · silenced until " (moment(at, now)) }
            }
        }
        @if let Some(id) = alarm.id { span.buttons {
            @if alarm.acknowledged.is_none() { (ConsoleAction::Acknowledge(id).button(visitor)) }
            @if alarm.silenced_until.is_none() { (silence.button(visitor)) }
        } }
    } }
}

fn silences(visitor: &Visitor, silences: &[SilenceView]) -> Markup {
    table(
        "Kind|Subject|Until|By|",
        "None.",
        &html! { @for it in silences { tr id={ "silence-" (it.id) } {
            th { (it.kind.as_deref().unwrap_or("any")) }
            td { (it.subject.as_deref().unwrap_or("any")) }
            td { (moment(&it.until, visitor.now())) }
            td.wrap { (it.by) small { (it.comment) } }
            td.num { (ConsoleAction::Unsilence(it.id).button(visitor)) }
        } } },
    )
}
