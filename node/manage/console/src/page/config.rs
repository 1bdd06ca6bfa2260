//! The configuration page: the active version and its history.

use holdline_api as api;
use holdline_api::ConfigView;
use maud::{Html, html};

use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::widget::{Tone, card, notice, render, timestamp};

pub(super) async fn page(user: &ConsoleUser) -> Html {
    let (retention, config, history) = tokio::join!(
        user.part(api::get_cdr_retention()),
        user.read(api::get_config()),
        user.read(api::list_config_versions()),
    );
    let warning = retention.and_then(Result::ok).and_then(|retention| retention.warning());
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
                (card("History", "config history", &render(&history, |page| versions(user, &page.items, config.version))))
            }
        }
    })
}

fn versions(user: &ConsoleUser, versions: &[ConfigView], active: u64) -> Html {
    List::new(versions, user.now())
        .id(|config| format!("version-{}", config.version))
        .cell("Version", |config, number| {
            html! {
                (number)
                small { (config.author) }
                @if let Some(at) = &config.at { small { (timestamp(at, user.now())) } }
            }
        })
        .cell("Changes", |config, _| changes(config))
        .actions(|config| match config.version == active {
            true => html! {},
            false => Form::Rollback.button(user, "Roll back", &config.version.to_string()),
        })
        .render_or("No version has been applied yet.")
}

fn changes(ConfigView { comment, changes, .. }: &ConfigView) -> Html {
    html! { div.wrap {
        b { (comment) }
        @for change in changes.iter().take(CHANGES) { div { (change) } }
        @if changes.len() > CHANGES { div.muted { "And " (changes.len() - CHANGES) " more." } }
    } }
}

/// The maximum number of changes shown for one version.
const CHANGES: usize = 6;
