//! The configuration in force, and its history.

use axum::http::Method;
use holdline_admin::view::{ConfigView, PageView};
use maud::{Markup, html};

use crate::action::ConsoleAction;
use crate::client::Visitor;
use crate::widget::{card, moment, shown, table};

pub(super) async fn page(visitor: &Visitor) -> Markup {
    let (config, history) = tokio::join!(
        visitor.read::<ConfigView>("/v1/config"),
        visitor.read::<PageView<ConfigView>>("/v1/config/versions"),
    );
    shown(&config, |config| {
        html! {
            div.heading {
                h2 { @if config.version == 0 { "No configuration yet" } @else { "Version " (config.version) } }
                @if visitor.identity.may(&Method::PUT, "/v1/config") { a.button href="#/config/edit" { "Edit" } }
            }
            @if let Some(by) = &config.confirm_by { div #unconfirmed .notice.warn.heading {
                p { "It is taken back at " (moment(by, visitor.now())) " UTC unless it is confirmed." }
                (ConsoleAction::Confirm(config.version).button(visitor))
            } }
            div #config .columns {
                (card("In force", "config show", &html! { pre { (config.text) } }))
                (card("History", "config history", &shown(&history, |it| versions(visitor, &it.items, config.version))))
            }
        }
    })
}

fn versions(visitor: &Visitor, versions: &[ConfigView], from: u64) -> Markup {
    table(
        "Version|Changes|",
        "No version was applied yet.",
        &html! { @for it in versions {
            tr id={ "version-" (it.version) } {
                th { (it.version) small { (it.author) } @if let Some(at) = &it.at { small { (moment(at, visitor.now())) } } }
                td.wrap {
                    b { (it.comment) }
                    @for change in it.changes.iter().take(CHANGES) { div { (change) } }
                    @if it.changes.len() > CHANGES { div.muted { "And " (it.changes.len() - CHANGES) " more." } }
                }
                td.num { @if it.version != from { (ConsoleAction::RollBack { to: it.version, from }.button(visitor)) } }
            }
        } },
    )
}

const CHANGES: usize = 6;
