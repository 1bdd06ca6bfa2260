//! Console actions. Each maps to one admin API request and to the equivalent CLI command.

use axum::Json;
use axum::body::Body;
use axum::http::Method;
use holdline_api as api;
use holdline_api::Problem;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::ConsoleUser;
use crate::malformed;
use crate::page::editor::ConfigDraft;
use crate::text::{encoded, quoted, with_options, with_query};

/// An action. A button carries it as JSON and posts it when confirmed.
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
}

pub(crate) async fn act(user: ConsoleUser, body: Body) -> Result<Json<Value>, Problem> {
    let (_turn, form) = user.form(body).await?;
    let action: ConsoleAction = serde_json::from_slice(&form).map_err(malformed)?;
    let (method, route, subject) = action.route();
    let subject = encoded(&subject);
    let path: Vec<&str> =
        route.split('/').map(|it| if it.starts_with('{') { &subject } else { it }).collect();
    let (query, body) = action.parameters();
    user.client.send(method, &(path.join("/") + &query), body).await?;
    user.client.console.shared.forget().await;
    let next = matches!(action, ConsoleAction::Apply(_)).then_some("#/config");
    Ok(Json(json!({ "next": next })))
}

impl ConsoleAction {
    /// Renders the action's button, or nothing if the user lacks the permission.
    pub(crate) fn button(&self, user: &ConsoleUser) -> Markup {
        let ((method, route, _), (verb, object)) = (self.route(), self.title());
        html! {
            @if api::Right::of(&method, route).allows(user.identity.role, user.identity.tenant.as_deref()) {
                button.primary[matches!(self, Self::Apply(_) | Self::Confirm(_))]
                    data-click="prompt" data-action=(json!(self)) aria-label={ (verb) " " (object) }
                    data-effect=(self.effect()) title={ "holdline " (self.command()) } { (verb) }
            }
        }
    }

    /// Returns the method, the OpenAPI path template, and the value of its parameter.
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
            Self::Apply(_) => (Method::PUT, "/v1/config", String::new()),
            Self::Confirm(_) => (Method::POST, "/v1/config/confirm", String::new()),
        }
    }

    /// Returns the query string and the body.
    fn parameters(&self) -> (String, String) {
        match self {
            Self::Refill(class) => (format!("?class={}", encoded(class)), String::new()),
            Self::Silence { kind, subject, hours } => {
                let time = format!("?duration_s={}", u64::from(*hours) * 3_600);
                (with_query(&time, &[("kind", kind), ("subject", subject)]), String::new())
            }
            Self::Apply(draft) => {
                (format!("?version={}&yes={}", draft.version, draft.yes), draft.body())
            }
            Self::Confirm(version) => (format!("?version={version}"), String::new()),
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
            Self::LiftBan(block) => ("Lift", format!("the ban on {block}")),
            Self::Acknowledge(id) => ("Acknowledge", format!("alarm {id}")),
            Self::Silence { kind, subject, hours } => {
                ("Silence", format!("{kind} for {subject} for {hours} hours"))
            }
            Self::Unsilence(id) => ("End", format!("silence {id}")),
            Self::Apply(_) => ("Apply", "this plan".to_owned()),
            Self::Confirm(version) => ("Confirm", format!("version {version}")),
        }
    }

    const fn effect(&self) -> &'static str {
        match self {
            Self::Drain(_) => "Its slots and calls move to the other nodes.",
            Self::Undrain(_) => "Its slots and their calls move back to it.",
            Self::HangUp(_) => "Both legs are disconnected. This cannot be undone.",
            Self::DisableTrunk(_) => "No new calls are routed to it. Active calls continue.",
            Self::EnableTrunk(_) => "New calls are routed to it again.",
            Self::Refill(_) => "A full burst can pass immediately.",
            Self::LiftBan(_) => "All nodes accept its traffic again.",
            Self::Acknowledge(_) => {
                "Other operators see that you are handling it. It stays active until its cause is resolved."
            }
            Self::Silence { .. } => {
                "No notifications are sent for it during this time. It stays in the list."
            }
            Self::Unsilence(_) => "Notifications resume.",
            Self::Apply(draft) if draft.yes => {
                "This plan is destructive. Applying it confirms the effects that it lists."
            }
            Self::Apply(_) => "It becomes active on all nodes immediately. Active calls continue.",
            Self::Confirm(_) => "It stays active and is not rolled back.",
        }
    }
}
