//! The alarms page: active alarms with next steps, silences, and ended alarms.

use holdline_api as api;
use holdline_api::{AlarmSeverity, AlarmView, Grid, PagingQuery, SilenceView};
use maud::{Html, html};

use super::{PageQuery, older};
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::list::List;
use crate::text::{given, sentence};
use crate::widget::{Tone, badge, card, notice, prose, render, timestamp};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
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
                    @for receiver in &alarms.receivers {
                        "Receiver " (receiver.name) ": " (receiver.pending) " pending, " (receiver.dropped) " dropped. "
                    }
                }
            }))
            (card("Silences", "", &silences(user, &alarms.silences)))
            (card("Ended", "alarm history", &render(&history, |page| html! {
                (ended(user, &page.items))
                (older("#/alarms", page.next.as_deref()))
            })))
        }
    })
}

pub(super) const fn tone(alarm: &AlarmView) -> Tone {
    match alarm.severity {
        AlarmSeverity::Warning => Tone::Warn,
        AlarmSeverity::Critical => Tone::Bad,
    }
}

fn active(user: &ConsoleUser, alarm: &AlarmView) -> Html {
    let silence = ConsoleAction::Silence {
        kind: alarm.kind.clone(),
        subject: alarm.subject.clone(),
        hours: 2,
    };
    let now = user.now();
    html! { article.alarm id=[alarm.id.map(|id| format!("alarm-{id}"))] {
        (badge(tone(alarm), alarm.severity.as_str()))
        div {
            h3 { (sentence(&alarm.cause)) }
            p.next { (prose(&alarm.next_step)) }
            small {
                (alarm.kind) " · " (alarm.subject)
                @if let Some(at) = &alarm.started_at { " · since " (timestamp(at, now)) }
                @if let Some(note) = &alarm.acknowledged { " · acknowledged by " (note.by) " " (note.comment) }
                @if let Some(at) = &alarm.silenced_until { " · silenced until " (timestamp(at, now)) }
            }
        }
        @if let Some(id) = alarm.id { span.buttons {
            @if alarm.acknowledged.is_none() { (ConsoleAction::Acknowledge(id).button(user)) }
            @if alarm.silenced_until.is_none() { (silence.button(user)) }
        } }
    } }
}

fn silences(user: &ConsoleUser, silences: &[SilenceView]) -> Html {
    List::new(silences, user.now())
        .id(|silence| format!("silence-{}", silence.id))
        .actions(|silence| ConsoleAction::Unsilence(silence.id).button(user))
        .render_or("None.")
}

fn ended(user: &ConsoleUser, alarms: &[AlarmView]) -> Html {
    let grid = Grid::new(alarms).only(&["Severity", "Cause", "Started", "Ended"]);
    List::with_columns(alarms, grid, user.now())
        .cell("Cause", |alarm, _| html! { (sentence(&alarm.cause)) })
        .render_or("None.")
}
