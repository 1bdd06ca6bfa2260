//! The configuration editor: `plan`, then `apply`.
//!
//! Invariant: only the text that was planned is applied, and only on top of the version that was
//! edited.

use axum::body::Body;
use axum::http::Method;
use axum::response::Html;
use holdline_api as api;
use holdline_api::{ConfigChangedView, ConfigView, Problem};
use maud::{Markup, html};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::action::ConsoleAction;
use crate::client::{ConsoleUser, decode};
use crate::malformed;
use crate::text::{visible, with_options};
use crate::widget::{Tone, card, notice, render, select, table};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConfigDraft {
    pub(crate) version: u64,
    text: Option<String>,
    /// The version to restore, instead of `text`.
    rollback_to: Option<u64>,
    /// Whether the plan that the user saw listed destructive effects.
    #[serde(default)]
    pub(crate) yes: bool,
    #[serde(default)]
    comment: String,
    confirm_within_s: Option<u64>,
}

impl ConfigDraft {
    pub(crate) fn body(&self) -> String {
        json!({ "text": self.text, "rollback_to": self.rollback_to, "comment": self.comment, "confirm_within_s": self.confirm_within_s }).to_string()
    }

    pub(crate) fn command(&self) -> String {
        let confirm = self.confirm_within_s.map(|it| format!("{it}s")).unwrap_or_default();
        let verb =
            self.rollback_to.map_or("apply cluster.toml".into(), |to| format!("rollback {to}"));
        let command = format!("config {verb} --if-version {}", self.version);
        with_options(&command, &[("comment", &self.comment), ("confirm", &confirm)])
    }
}

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    if !user.identity.may(&api::set_config::ENDPOINT) {
        return notice(
            Tone::Plain,
            "editing requires the role admin for all tenants",
            "contact an admin",
        );
    }
    let times = [("", "never"), ("300", "after 5 minutes"), ("1800", "after 30 minutes")];
    render(&user.read::<ConfigView>("/v1/config").await, |config| {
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
    let draft: ConfigDraft = serde_urlencoded::from_bytes(&form).map_err(malformed)?;
    let path = format!("/v1/config?dry_run=true&version={}", draft.version);
    let response = user.client.send(Method::PUT, &path, draft.body()).await;
    let planned = render(&response.and_then(|it| decode::<ConfigChangedView>(&it)), |plan| {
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
            div.more { (ConsoleAction::Apply(ConfigDraft { yes: !plan.effects.is_empty(), ..draft }).button(&user)) }
        }
    });
    Ok(Html(planned.0))
}
