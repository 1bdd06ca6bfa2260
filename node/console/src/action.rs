//! Actions: each is one request of the admin API, with the command that does the same.

use axum::Json;
use axum::body::Body;
use axum::http::Method;
use holdline_admin::Problem;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::Visitor;
use crate::malformed;
use crate::page::editor::ConfigDraft;
use crate::text::{encoded, quoted, with_options, with_query};

/// A button carries it as JSON, and posts it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConsoleAction {
    Drain(u64),
    Undrain(u64),
    HangUp(String),
    DisableTrunk(String),
    EnableTrunk(String),
    Refill(String),
    LiftBan(String),
    Acknowledge(u64),
    Silence { kind: String, subject: String, hours: u8 },
    Unsilence(u64),
    Apply(ConfigDraft),
    Confirm(u64),
    RollBack { to: u64, from: u64 },
}

pub(crate) async fn act(visitor: Visitor, body: Body) -> Result<Json<Value>, Problem> {
    let (_turn, form) = visitor.form(body).await?;
    let action: ConsoleAction = serde_json::from_slice(&form).map_err(malformed)?;
    let (method, route, subject) = action.route();
    let subject = encoded(&subject);
    let path: Vec<&str> =
        route.split('/').map(|it| if it.starts_with('{') { &subject } else { it }).collect();
    let (query, body) = action.parameters();
    visitor.client.send(method, &(path.join("/") + &query), body).await?;
    visitor.client.console.shared.forget().await;
    let next = matches!(action, ConsoleAction::Apply(_)).then_some("#/config");
    Ok(Json(json!({ "next": next })))
}

impl ConsoleAction {
    /// Nothing for whoever may not do it.
    pub(crate) fn button(&self, visitor: &Visitor) -> Markup {
        let ((method, route, _), (verb, object)) = (self.route(), self.title());
        html! {
            @if visitor.identity.may(&method, route) {
                button.primary[matches!(self, Self::Apply(_) | Self::Confirm(_))]
                    data-click="ask" data-action=(json!(self)) aria-label={ (verb) " " (object) }
                    data-effect=(self.effect()) title={ "holdline " (self.command()) } { (verb) }
            }
        }
    }

    /// The method, the path as the OpenAPI document has it, and what stands for its parameter.
    fn route(&self) -> (Method, &'static str, String) {
        match self {
            Self::Drain(id) => (Method::POST, "/v1/nodes/{id}/drain", id.to_string()),
            Self::Undrain(id) => (Method::DELETE, "/v1/nodes/{id}/drain", id.to_string()),
            Self::HangUp(id) => (Method::DELETE, "/v1/calls/{id}", id.clone()),
            Self::DisableTrunk(name) => (Method::POST, "/v1/trunks/{name}/disable", name.clone()),
            Self::EnableTrunk(name) => (Method::DELETE, "/v1/trunks/{name}/disable", name.clone()),
            Self::Refill(_) => (Method::POST, "/v1/limits/reset", String::new()),
            Self::LiftBan(block) => (Method::DELETE, "/v1/bans/{cidr}", block.clone()),
            Self::Acknowledge(id) => (Method::POST, "/v1/alarms/{id}/ack", id.to_string()),
            Self::Silence { .. } => (Method::POST, "/v1/silences", String::new()),
            Self::Unsilence(id) => (Method::DELETE, "/v1/silences/{id}", id.to_string()),
            Self::Apply(_) | Self::RollBack { .. } => (Method::PUT, "/v1/config", String::new()),
            Self::Confirm(_) => (Method::POST, "/v1/config/confirm", String::new()),
        }
    }

    /// The query and the body.
    fn parameters(&self) -> (String, String) {
        match self {
            Self::Refill(class) => (format!("?class={}", encoded(class)), String::new()),
            Self::Silence { kind, subject, hours } => {
                let time = format!("?duration_s={}", u64::from(*hours) * 3_600);
                (with_query(&time, &[("kind", kind), ("subject", subject)]), String::new())
            }
            Self::Apply(draft) => (format!("?version={}", draft.version), draft.body()),
            Self::Confirm(version) => (format!("?version={version}"), String::new()),
            Self::RollBack { to, from } => {
                (format!("?version={from}"), json!({ "rollback_to": to }).to_string())
            }
            _ => Default::default(),
        }
    }

    fn command(&self) -> String {
        match self {
            Self::Drain(id) => format!("node drain {id}"),
            Self::Undrain(id) => format!("node undrain {id}"),
            Self::HangUp(id) => format!("call hangup {}", quoted(id)),
            Self::DisableTrunk(name) => format!("trunk disable {}", quoted(name)),
            Self::EnableTrunk(name) => format!("trunk enable {}", quoted(name)),
            Self::Refill(class) => format!("limit reset {}", quoted(class)),
            Self::LiftBan(block) => format!("ban remove {}", quoted(block)),
            Self::Acknowledge(id) => format!("alarm ack {id}"),
            Self::Silence { kind, subject, hours } => with_options(
                &format!("alarm silence --for {hours}h"),
                &[("kind", kind), ("subject", subject)],
            ),
            Self::Unsilence(id) => format!("alarm unsilence {id}"),
            Self::Apply(draft) => draft.command(),
            Self::Confirm(_) => "config confirm".to_owned(),
            Self::RollBack { to, from } => format!("config rollback {to} --if-version {from}"),
        }
    }

    fn title(&self) -> (&'static str, String) {
        match self {
            Self::Drain(id) => ("Drain", format!("node {id}")),
            Self::Undrain(id) => ("Undrain", format!("node {id}")),
            Self::HangUp(id) => ("Hang up", format!("call {id}")),
            Self::DisableTrunk(name) => ("Disable", format!("trunk {name}")),
            Self::EnableTrunk(name) => ("Enable", format!("trunk {name}")),
            Self::Refill(class) => ("Refill", format!("the buckets of {class}")),
            Self::LiftBan(block) => ("Lift", format!("the ban of {block}")),
            Self::Acknowledge(id) => ("Acknowledge", format!("alarm {id}")),
            Self::Silence { kind, subject, hours } => {
                ("Silence", format!("{kind} of {subject} for {hours} hours"))
            }
            Self::Unsilence(id) => ("End", format!("silence {id}")),
            Self::Apply(_) => ("Apply", "this plan".to_owned()),
            Self::Confirm(version) => ("Confirm", format!("version {version}")),
            Self::RollBack { to, .. } => ("Roll back", format!("to version {to}")),
        }
    }

    const fn effect(&self) -> &'static str {
        match self {
            Self::Drain(_) => "Its slots move to the other nodes, with their calls.",
            Self::Undrain(_) => "Its slots come back to it, with their calls.",
            Self::HangUp(_) => "Both sides are cut off. This cannot be undone.",
            Self::DisableTrunk(_) => "No new call is sent to it. Calls that are up go on.",
            Self::EnableTrunk(_) => "New calls are sent to it again.",
            Self::Refill(_) => "A whole burst may pass at once.",
            Self::LiftBan(_) => "All nodes listen to it again.",
            Self::Acknowledge(_) => {
                "Others see that you look after it. It lasts while its cause does."
            }
            Self::Silence { .. } => "Nobody is notified of it meanwhile. It stays in the list.",
            Self::Unsilence(_) => "Receivers are notified again.",
            Self::Apply(_) => "It is in force on all nodes at once. Calls that are up go on.",
            Self::Confirm(_) => "It stays in force.",
            Self::RollBack { .. } => {
                "Its text becomes a new version. All later changes are undone."
            }
        }
    }
}
