//! The configuration page: the active version and its history.

use holdline_api as api;
use holdline_api::ConfigView;
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::widget::{Tone, card, notice, render, table, timestamp};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let (retention, config, history) = tokio::join!(
        user.part(api::get_cdr_retention()),
        user.read(api::get_config()),
        user.read(api::list_config_versions()),
    );
    let warning = retention.and_then(Result::ok).and_then(|it| it.warning());
    render(&config, |config| {
        html! {
            div.heading {
                h2 { @if config.version == 0 { "No configuration yet" } @else { "Version " (config.version) } }
                (Form::Config.button(user, "Edit", ""))
            }
            @if let Some(by) = &config.confirm_by { div #unconfirmed .notice.warn.heading {
                p { "This version will be rolled back at " (timestamp(by, user.now())) " UTC unless it is confirmed." }
                (ConsoleAction::Confirm(config.version).button(user))
            } }
            @if let Some((what, next_step)) = &warning { div #retention { (notice(Tone::Warn, what, next_step)) } }
            div #config .columns {
                (card("Active", "config show", &html! { pre { (config.text) } }))
                (card("History", "config history", &render(&history, |it| versions(user, &it.items, config.version))))
            }
        }
    })
}

fn versions(user: &ConsoleUser, versions: &[ConfigView], from: u64) -> Markup {
    table(
        "Version|Changes|",
        "No version has been applied yet.",
        &html! { @for it in versions {
            tr id={ "version-" (it.version) } {
                th { (it.version) small { (it.author) } @if let Some(at) = &it.at { small { (timestamp(at, user.now())) } } }
                td.wrap {
                    b { (it.comment) }
                    @for change in it.changes.iter().take(CHANGES) { div { (change) } }
                    @if it.changes.len() > CHANGES { div.muted { "And " (it.changes.len() - CHANGES) " more." } }
                }
                td.num { @if it.version != from { (Form::Rollback.button(user, "Roll back", &it.version.to_string())) } }
            }
        } },
    )
}

const CHANGES: usize = 6;
