//! The contract between the console's pages and the node that serves them.
//!
//! `node/manage/console` renders pages and knows only this crate. `node/manage/admin` checks each request's origin,
//! signs users in, limits the load, and gives the pages a [`ConsoleHost`].

use std::fmt::Display;
use std::pin::Pin;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use holdline_model::{Millis, NodeId};
use toml::Value;

use crate::problem::Problem;
use crate::resource::IdentityView;

/// The node that serves a request of the console. It is in the request's extensions, as an
/// `Arc<dyn ConsoleHost>`, and belongs to that request's connection.
pub trait ConsoleHost: Send + Sync {
    fn node(&self) -> NodeId;

    /// Returns the time in UTC.
    fn now(&self) -> Millis;

    /// Returns whether single sign-on is configured.
    fn has_identity_provider(&self) -> bool;

    /// Returns the origins that a page may fail over to. `headers` are those of its request.
    fn fallbacks(&self, headers: &HeaderMap) -> Vec<String>;

    /// Sends a request to the admin API, with the connection's address and security.
    fn send(&self, request: Request) -> Pending<'_, Response>;

    /// Waits briefly for the node to apply everything committed. Returns whether it has.
    fn catch_up(&self) -> Pending<'_, bool>;

    /// Reserves a stream of updates, if the user's quota allows it.
    fn reserve_stream(&self, user: &IdentityView) -> Option<Permit>;

    /// Waits for a turn to do work. Cancel-safe. Fails with 503 if the node is too busy.
    fn turn(&self, user: &IdentityView, work: Work) -> Pending<'_, Result<Permit, Problem>>;

    /// Describes the keys of a resource. A table is replaced by its keys.
    fn keys(&self, resource: EditableResource) -> Vec<KeyDescription>;

    /// Converts a text to the key's type, as the command line does with `KEY=TEXT`.
    fn read_value(&self, resource: EditableResource, key: &str, text: &str) -> Value;
}

pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A share of the node's capacity, which is returned when it is dropped.
pub type Permit = Box<dyn Send + Sync>;

/// What a turn is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// The first rendering of a page in a response.
    FirstFrame {
        /// Whether the request is an automatic reconnect rather than a click.
        is_resumed: bool,
        has_stream: bool,
    },
    /// A further rendering, over a stream.
    Update,
    /// A button or a form.
    Action,
    /// One page of a download.
    Download,
}

/// A kind of resource, in the configuration or in a row, that the console has a form for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditableResource {
    Tenant,
    Trunk,
    Route,
    Group,
    Domain,
    Sink,
    Profile,
    Barring,
    FraudRule,
    Application,
    Webhook,
}

/// A configuration key. Its texts are Markdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyDescription {
    /// The dotted path within the resource.
    pub path: String,
    /// The type, or the allowed values.
    pub type_name: String,
    /// A literal, a phrase, `none` or `required`.
    pub default: String,
    pub description: &'static str,
    pub is_list: bool,
    /// Whether the items of the list are tables.
    pub has_tables: bool,
    pub is_secret: bool,
}

/// Formats the value of a key so that [`ConsoleHost::read_value`] reads it back.
#[must_use]
pub fn key_text(value: &Value) -> String {
    let is_plain = |text: &str| {
        !text.is_empty() && text == text.trim() && !text.starts_with(['"', '\'', '[', '{'])
    };
    match value {
        Value::String(text) if is_plain(text) => text.clone(),
        Value::Array(items) if !items.is_empty() => {
            let words = items.iter().map(|item| {
                // A member of a trunk group that has no other keys is written as its name.
                let member = item.as_table().filter(|keys| keys.len() == 1);
                let word = member.and_then(|keys| keys.get("trunk")).unwrap_or(item).as_str();
                word.filter(|word| is_plain(word) && !word.contains(','))
            });
            match words.collect::<Option<Vec<_>>>() {
                Some(words) => words.join(", "),
                None if items.iter().any(Value::is_table) => {
                    items.iter().map(Value::to_string).collect::<Vec<_>>().join(",\n")
                }
                None => value.to_string(),
            }
        }
        other => other.to_string(),
    }
}

/// Returns an error of the console in the API's problem format.
pub fn problem(status: StatusCode, detail: impl Display, next_step: &str) -> Problem {
    Problem {
        kind: "urn:holdline:problem:console".to_owned(),
        title: status.canonical_reason().unwrap_or_default().to_owned(),
        status: status.as_u16(),
        detail: detail.to_string(),
        next_step: next_step.to_owned(),
        version: None,
        retry_after_s: 0,
    }
}

/// Reports a request that the console's script would not send.
pub fn malformed(cause: impl Display) -> Problem {
    problem(StatusCode::BAD_REQUEST, cause, "reload the console")
}

/// Returns the value of `Authorization`. A client certificate is not enough, because a browser
/// presents it for requests from any site (CSRF).
///
/// # Errors
/// 401, if the request has no such header field.
pub fn authorization(headers: &HeaderMap) -> Result<HeaderValue, Problem> {
    let missing = || problem(StatusCode::UNAUTHORIZED, "the request has no token", "sign in");
    headers.get(header::AUTHORIZATION).cloned().ok_or_else(missing)
}
