//! Forms for the whole configuration document, and for a rollback.

use holdline_api as api;
use holdline_api::{ConfigBody, ConfigQuery, Problem};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome};
use crate::client::ConsoleUser;
use crate::text::with_options;

pub(super) async fn document_layout(user: &ConsoleUser) -> Result<Layout, Problem> {
    let config = user.read(api::get_config()).await?;
    let text = Field::new("text", "Configuration, in TOML").input(Input::Lines(24));
    let fields = vec![
        Field::hidden("version", &config.version.to_string()),
        text.value(&config.text).required(),
        Field::comment(),
        confirm_within(),
    ];
    Ok(Layout { title: format!("Edit version {}", config.version), fields, ..Layout::default() })
}

pub(super) fn rollback_layout(version: &str) -> Layout {
    let fields = vec![Field::hidden("rollback_to", version), Field::comment(), confirm_within()];
    Layout { title: format!("Roll back to version {version}"), fields, ..Layout::default() }
}

fn confirm_within() -> Field {
    let times = [("", "never"), ("300", "after 5 minutes"), ("1800", "after 30 minutes")];
    Field::new("confirm_within_s", "Roll back unless confirmed").choice(&times)
}

pub(super) async fn submit_document(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let body = ConfigBody {
        text: draft.entries.get("text").cloned(),
        rollback_to: draft.number("rollback_to")?,
        comment: draft.text("comment").to_owned(),
        confirm_within_s: draft.number("confirm_within_s")?,
    };
    let query = ConfigQuery { comment: None, ..draft.config_query()? };
    let mut changed = user.client.fetch(api::set_config(&query, &body)).await?;
    if changed.changes.is_empty() {
        changed.changes.push("No changes that affect calls.".to_owned());
    }
    let verb = body.rollback_to.map_or("apply cluster.toml".into(), |to| format!("rollback {to}"));
    let confirm = body.confirm_within_s.map(|seconds| format!("{seconds}s")).unwrap_or_default();
    let command = with_options(
        &format!("config {verb} --if-version {}", changed.version),
        &[("comment", &body.comment), ("confirm", &confirm)],
    );
    Ok(Outcome::of_config(changed, command))
}
