//! The configuration editor: `plan`, then `apply`.
//!
//! Invariant: only the text that was planned is applied, and only on top of the version that was
//! edited.

use axum::body::Body;
use axum::response::Html;
use holdline_api as api;
use holdline_api::Problem;
use maud::{Markup, html};

use crate::action::{ConfigDraft, ConsoleAction};
use crate::client::ConsoleUser;
use crate::problem::malformed;
use crate::text::visible;
use crate::widget::{Tone, card, notice, render, select, table};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    if !user.identity.may(&api::set_config::ENDPOINT) {
        return notice(
            Tone::Plain,
            "editing requires the role admin for all tenants",
            "contact an admin",
        );
    }
    let times = [("", "never"), ("300", "after 5 minutes"), ("1800", "after 30 minutes")];
    render(&user.read(api::get_config()).await, |config| {
        html! { div.columns id={ "editor-" (config.version) } data-keep {
            (card(&format!("Edit version {}", config.version), "config edit", &html! { form data-submit="plan" {
                input type="hidden" name="version" value=(config.version);
                // HTML drops the first line break in a textarea, so add one to preserve the text's
                // own.
                textarea #text name="text" aria-label="Configuration, in TOML" rows="26" spellcheck="false" required {
                    "\n" (config.text)
                }
                div.filter {
                    label { "Comment" input name="comment" autocomplete="off"; }
                    (select("Roll back unless confirmed", "confirm_within_s", "", &times))
                    button.primary { "Plan" }
                }
            } }))
            (card("Plan", "config plan cluster.toml", &html! { div #plan tabindex="-1" role="status" {} }))
        } }
    })
}

pub(crate) async fn plan(user: ConsoleUser, body: Body) -> Result<Html<String>, Problem> {
    let (_turn, form) = user.form(body).await?;
    let mut draft: ConfigDraft = serde_urlencoded::from_bytes(&form).map_err(malformed)?;
    let plan = user.client.fetch(draft.request(true)).await;
    draft.yes = plan.as_ref().is_ok_and(|plan| !plan.effects.is_empty());
    let planned = render(&plan, |plan| {
        html! {
            (table("Planned changes", "No changes that affect calls.", &html! {
                @for change in &plan.changes { tr { td.wrap { (visible(change)) } } }
            }))
            @for effect in &plan.effects { (notice(Tone::Warn, &format!("this change {}", visible(effect)), "")) }
            @for warning in &plan.warnings { (notice(Tone::Warn, warning, "")) }
            @if let Some(calls) = plan.rerouted.as_ref().filter(|it| it.calls > 0) { div.more {
                p { "Of " (calls.calls) " calls in the last hour, " (calls.changed) " would have been routed differently." }
                @for it in &calls.moves { p { (it.from) " → " (it.to) ": " (it.calls) } }
            } }
            div.more { (ConsoleAction::Apply(draft).button(&user)) }
        }
    });
    Ok(Html(planned.0))
}
