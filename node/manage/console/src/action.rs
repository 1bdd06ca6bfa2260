//! Console actions. Each maps to one admin API request and to the equivalent CLI command.

use axum::body::Body;
use holdline_api as api;
use holdline_api::{
    ConfirmQuery, Problem, Raw, Request, ResetQuery, SilenceQuery, TokenQuery, counted,
};
use maud::{Html, html};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::client::ConsoleUser;
use crate::problem::malformed;
use crate::text::{given, quoted, with_options};

/// An action. A button carries it as JSON and posts it when confirmed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConsoleAction {
    Drain(u64),
    Undrain(u64),
    HangUp(String),
    Hold(String),
    ResumeCall(String),
    DeleteRecording(String),
    DisableTrunk(String),
    EnableTrunk(String),
    Refill(String),
    LiftBan(String),
    Acknowledge(u64),
    Silence { kind: String, subject: String, hours: u8 },
    Unsilence(u64),
    ResumeTenant(String),
    ResumeUser(String),
    RevokeToken { name: String, tenant: Option<String> },
    Confirm(u64),
}

pub(crate) async fn act(user: ConsoleUser, body: Body) -> Result<(), Problem> {
    let (_turn, form) = user.form(body).await?;
    let action: ConsoleAction = serde_json::from_slice(&form).map_err(malformed)?;
    user.client.send(action.request()).await?;
    user.client.console.shared.forget().await;
    Ok(())
}

impl ConsoleAction {
    /// Renders the action's button, or nothing if the user lacks the permission.
    pub(crate) fn button(&self, user: &ConsoleUser) -> Html {
        let (verb, object) = self.title();
        html! {
            @if user.identity.may(self.request().endpoint()) {
                button.primary[matches!(self, Self::Confirm(_))]
                    data-click="prompt" data-action=(json!(self)) aria-label={ (verb) " " (object) }
                    data-effect=(self.effect()) title={ "holdline " (self.command()) } { (verb) }
            }
        }
    }

    fn request(&self) -> Request<Raw> {
        match self {
            Self::Drain(id) => api::drain_node(*id).reading(),
            Self::Undrain(id) => api::undrain_node(*id).reading(),
            Self::HangUp(id) => api::hang_up_call(id).reading(),
            Self::Hold(id) => api::hold_call(id).reading(),
            Self::ResumeCall(id) => api::resume_call(id).reading(),
            Self::DeleteRecording(id) => {
                api::delete_recording(id, &api::DeleteRecordingQuery { yes: true }).reading()
            }
            Self::DisableTrunk(name) => {
                api::disable_trunk(name, &api::DisableQuery { yes: true, ..Default::default() })
                    .reading()
            }
            Self::EnableTrunk(name) => api::enable_trunk(name).reading(),
            Self::Refill(class) => {
                api::reset_limits(&ResetQuery { class: Some(class.clone()) }).reading()
            }
            Self::LiftBan(block) => api::remove_ban(block).reading(),
            Self::Acknowledge(id) => api::acknowledge_alarm(*id, &Default::default()).reading(),
            Self::Silence { kind, subject, hours } => {
                let kind = given(kind);
                let subject = given(subject);
                let duration_s = Some(u64::from(*hours) * 3_600);
                api::add_silence(&SilenceQuery { kind, subject, duration_s, comment: None })
                    .reading()
            }
            Self::Unsilence(id) => api::remove_silence(*id).reading(),
            Self::ResumeTenant(name) => api::resume_tenant(name).reading(),
            Self::ResumeUser(aor) => api::resume_user(aor).reading(),
            Self::RevokeToken { name, tenant } => {
                api::revoke_token(name, &TokenQuery { tenant: tenant.clone(), yes: true }).reading()
            }
            Self::Confirm(version) => {
                api::confirm_config(&ConfirmQuery { version: *version }).reading()
            }
        }
    }

    fn command(&self) -> String {
        match self {
            Self::Drain(id) => format!("node drain {id}"),
            Self::Undrain(id) => format!("node undrain {id}"),
            Self::HangUp(id) => format!("call hangup {}", quoted(id)),
            Self::Hold(id) => format!("call hold {}", quoted(id)),
            Self::ResumeCall(id) => format!("call resume {}", quoted(id)),
            Self::DeleteRecording(id) => format!("recording delete {}", quoted(id)),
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
            Self::ResumeTenant(name) => format!("tenant resume {}", quoted(name)),
            Self::ResumeUser(aor) => format!("user resume {}", quoted(aor)),
            Self::RevokeToken { name, tenant } => with_options(
                &format!("token revoke {}", quoted(name)),
                &[("tenant", tenant.as_deref().unwrap_or_default())],
            ),
            Self::Confirm(_) => "config confirm".to_owned(),
        }
    }

    fn title(&self) -> (&'static str, String) {
        match self {
            Self::Drain(id) => ("Drain", format!("node {id}")),
            Self::Undrain(id) => ("Undrain", format!("node {id}")),
            Self::HangUp(id) => ("Hang up", format!("call {id}")),
            Self::Hold(id) => ("Hold", format!("call {id}")),
            Self::ResumeCall(id) => ("Resume", format!("call {id}")),
            Self::DeleteRecording(id) => ("Delete", format!("recording {id}")),
            Self::DisableTrunk(name) => ("Disable", format!("trunk {name}")),
            Self::EnableTrunk(name) => ("Enable", format!("trunk {name}")),
            Self::Refill(class) => ("Refill", format!("the buckets of {class}")),
            Self::LiftBan(block) => ("Lift", format!("the ban on {block}")),
            Self::Acknowledge(id) => ("Acknowledge", format!("alarm {id}")),
            Self::Silence { kind, subject, hours } => (
                "Silence",
                format!("{kind} for {subject} for {hours}", hours = counted(hours, "hour")),
            ),
            Self::Unsilence(id) => ("End", format!("silence {id}")),
            Self::ResumeTenant(name) => ("Resume", format!("tenant {name}")),
            Self::ResumeUser(aor) => ("Resume", format!("user {aor}")),
            Self::RevokeToken { name, .. } => ("Revoke", format!("token {name}")),
            Self::Confirm(version) => ("Confirm", format!("version {version}")),
        }
    }

    const fn effect(&self) -> &'static str {
        match self {
            Self::Drain(_) => "Its slots and calls move to the other nodes.",
            Self::Undrain(_) => "Its slots and their calls move back to it.",
            Self::HangUp(_) => "Both legs are disconnected. This cannot be undone.",
            Self::Hold(_) => "Both parties hear silence until the call is resumed.",
            Self::ResumeCall(_) => "The parties hear each other again.",
            Self::DeleteRecording(_) => "Its audio and transcript are lost. This cannot be undone.",
            Self::DisableTrunk(_) => {
                "New calls to it and from it stop, also emergency calls that have no other trunk. Active calls continue."
            }
            Self::EnableTrunk(_) => "New calls to it and from it are accepted again.",
            Self::Refill(_) => "A full burst can pass immediately.",
            Self::LiftBan(_) => "All nodes accept its traffic again.",
            Self::Acknowledge(_) => {
                "Other operators see that you are handling it. It stays active until its cause is resolved."
            }
            Self::Silence { .. } => {
                "No notifications are sent for it during this time. It stays in the list."
            }
            Self::Unsilence(_) => "Notifications resume.",
            Self::ResumeTenant(_) | Self::ResumeUser(_) => "Its new calls are accepted again.",
            Self::RevokeToken { .. } => "It stops working on all nodes. This cannot be undone.",
            Self::Confirm(_) => "It stays active and is not rolled back.",
        }
    }
}
