//! Forms. Every form works in the same three steps:
//!
//! 1. Its page shows the fields of a [`Layout`].
//! 2. `plan` shows the [`Outcome`] that the entries would have, and changes nothing.
//! 3. `apply` receives the same entries again, with what the plan gave to confirm it.
//!
//! Invariants: a plan is applied only to the version of the configuration, or of the tenant's row,
//! that it was made for. No response repeats a password that the user entered.

mod access;
mod ban;
mod call;
mod config;
mod customer;
mod deck;
mod deck_price;
mod field;
mod groups;
mod number;
mod resource;
mod route_test;
mod tenant;
mod user_import;

use std::collections::BTreeMap;

use axum::body::Body;
use axum::extract::{Path, RawQuery};
use axum::http::StatusCode;
use axum::response;
use holdline_api as api;
use holdline_api::{ConfigChangedView, ConfigQuery, Endpoint, Problem};
use maud::{Html, html};
use sha2::{Digest as _, Sha256};

use crate::client::ConsoleUser;
use crate::problem::{malformed, problem};
use crate::resource::{Kind, Resource};
use crate::text::{given, tenant_url, visible, with_query};
use crate::widget::{Tone, card, failure, notice, render};
use field::Field;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Config,
    Rollback,
    Resource(Resource),
    Customer,
    CustomerImport,
    Carrier,
    Ban,
    RouteTest,
    Transfer,
    Suspend,
    TopUp,
    Number,
    NumberImport,
    Deck,
    DeckPrice,
    User,
    UserImport,
    Token,
    TokenRenewal,
}

/// The path of each form's page. Its first segment is the page's entry in the navigation.
const FORMS: &[(&str, Form)] = &[
    ("calls/transfer", Form::Transfer),
    ("config/edit", Form::Config),
    ("config/rollback", Form::Rollback),
    ("tenants/add", Form::Customer),
    ("tenants/import", Form::CustomerImport),
    ("tenants/edit", Form::Resource(Resource::Tenant)),
    ("tenants/suspend", Form::Suspend),
    ("tenants/top-up", Form::TopUp),
    ("profiles/edit", Form::Resource(Resource::Profile)),
    ("applications/edit", Form::Resource(Resource::Application)),
    ("webhooks/edit", Form::Resource(Resource::Webhook)),
    ("barrings/edit", Form::Resource(Resource::Barring)),
    ("fraud/edit", Form::Resource(Resource::FraudRule)),
    ("bans/add", Form::Ban),
    ("trunks/carrier", Form::Carrier),
    ("trunks/edit", Form::Resource(Resource::Trunk)),
    ("routes/edit", Form::Resource(Resource::Route)),
    ("routes/group", Form::Resource(Resource::Group)),
    ("routes/test", Form::RouteTest),
    ("numbers/edit", Form::Number),
    ("numbers/import", Form::NumberImport),
    ("decks/upload", Form::Deck),
    ("decks/price", Form::DeckPrice),
    ("users/edit", Form::User),
    ("users/import", Form::UserImport),
    ("users/domain", Form::Resource(Resource::Domain)),
    ("sinks/edit", Form::Resource(Resource::Sink)),
    ("tokens/create", Form::Token),
    ("tokens/renew", Form::TokenRenewal),
];

/// The kinds of files that a browser offers for a table.
const TABLE_FILES: &str = ".csv,.tsv,.txt,.xlsx";

/// What a form is opened for.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    /// Empty for a new resource.
    pub(crate) name: &'a str,
    /// The customer that a new resource is for, and to whose page the form returns. May be empty.
    pub(crate) tenant: &'a str,
}

/// What a form's page shows.
#[derive(Default)]
struct Layout {
    title: String,
    fields: Vec<Field>,
    /// They follow the fields.
    sections: Vec<Section>,
    /// Whether the form also offers to remove its subject.
    can_remove: bool,
    /// The page to return to; defaults to the customer's, and then to that of the navigation entry.
    back: Option<String>,
}

/// Fields under a title, which the user can expand and collapse.
struct Section {
    title: String,
    fields: Vec<Field>,
    is_open: bool,
}

impl Section {
    fn open(title: &str, fields: Vec<Field>) -> Self {
        Self { title: title.to_owned(), fields, is_open: true }
    }

    fn collapsed(title: &str, fields: Vec<Field>) -> Self {
        Self { is_open: false, ..Self::open(title, fields) }
    }
}

/// The entries of a submitted form.
struct Draft {
    entries: BTreeMap<String, String>,
    /// Whether nothing may be changed.
    is_plan: bool,
}

/// What a form would change, or has changed.
#[derive(Default)]
struct Outcome {
    changes: Vec<String>,
    /// The destructive effects. Each continues the sentence "this change".
    effects: Vec<String>,
    warnings: Vec<String>,
    details: Html,
    /// The equivalent CLI command.
    command: String,
    /// The commands that follow it, if the form makes several changes.
    further_commands: Vec<String>,
    /// The page to show after the change, in place of the one that the form returns to.
    next: Option<String>,
    /// The entries that `apply` receives in addition.
    confirmation: Vec<(&'static str, String)>,
    /// A new secret with its name. It is shown once, after the change.
    secret: Option<(&'static str, String)>,
}

pub(crate) async fn plan(
    user: ConsoleUser,
    Path(path): Path<String>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Result<response::Html<String>, Problem> {
    let form = Form::allowed(&user, &path)?;
    let outcome = Box::pin(form.submit(&user, query, body, true)).await;
    Ok(response::Html(visible(&render(&outcome, |outcome| outcome.plan(form)).into_string())))
}

/// Responds with what the page must still show, which is nothing unless there is a new secret.
pub(crate) async fn apply(
    user: ConsoleUser,
    Path(path): Path<String>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Result<response::Html<String>, Problem> {
    let form = Form::allowed(&user, &path)?;
    let outcome = Box::pin(form.submit(&user, query, body, false)).await;
    // A form that fails may have made the first of its changes.
    user.client.console.shared.forget().await;
    let secret = outcome?.secret;
    let shown = html! { @if let Some((name, secret)) = secret {
        (notice(Tone::Good, &format!("done. Copy the {name} now: it cannot be shown again."), ""))
        div.more { button #secret .secret type="button" data-click="copy" title="Copy" { (secret) } }
    } };
    Ok(response::Html(shown.into_string()))
}

impl Form {
    pub(crate) fn at(path: &str) -> Option<Self> {
        FORMS.iter().find(|(known, _)| *known == path).map(|&(_, form)| form)
    }

    /// Returns the URL of the form's page, or `None` if the user lacks the permission. `name` and
    /// `tenant` are those of its [`Subject`].
    pub(crate) fn url(self, user: &ConsoleUser, name: &str, tenant: &str) -> Option<String> {
        let url = with_query(&format!("#/{}", self.path()), &[("name", name), ("tenant", tenant)]);
        user.identity.may(&self.endpoint()).then_some(url)
    }

    /// Renders a button that opens the form, or nothing if the user lacks the permission.
    pub(crate) fn button(self, user: &ConsoleUser, label: &str, name: &str) -> Html {
        self.button_for(user, label, name, "")
    }

    /// Like [`Form::button`], for a form that is opened for one customer.
    pub(crate) fn button_for(
        self,
        user: &ConsoleUser,
        label: &str,
        name: &str,
        tenant: &str,
    ) -> Html {
        html! { @if let Some(url) = self.url(user, name, tenant) {
            a.button href=(url) aria-label=[given(name).map(|name| format!("{label}: {name}"))] { (label) }
        } }
    }

    pub(crate) async fn page(self, user: &ConsoleUser, subject: Subject<'_>) -> Html {
        if let Err(problem) = Self::allowed(user, self.path()) {
            return failure(&problem);
        }
        render(&self.layout(user, subject).await, |layout| {
            let content = self.content(layout, subject.tenant);
            // The script keeps an element with a known id, and with it the entries and the plan.
            let version = Sha256::digest(content.clone().into_string()).into_iter().take(8);
            let version = version.fold(0_u64, |all, byte| (all << 8) | u64::from(byte));
            html! { div.columns.editor id={ "form-" (version) } data-keep { (content) } }
        })
    }

    fn content(self, layout: &Layout, tenant: &str) -> Html {
        let section = self.path().split('/').next().unwrap_or_default();
        let back = layout.back.clone().unwrap_or_else(|| match tenant {
            "" => format!("#/{section}"),
            _ => tenant_url(tenant),
        });
        let is_test = self == Self::RouteTest;
        let (verb, result, hint) = match is_test {
            true => ("Test", "Result", "The test places no call."),
            false => ("Plan", "Plan", "Plan shows what would change, and changes nothing."),
        };
        let form = html! {
            form #draft data-submit="plan" data-form=(self.path()) data-back=(back) data-harmless[is_test] {
                div.fields { @for field in &layout.fields { (field) } }
                @for Section { title, fields, is_open } in &layout.sections { details open[*is_open] {
                    summary.more { (title) }
                    div.fields { @for field in fields { (field) } }
                } }
                div.more.actions {
                    button.primary { (verb) }
                    a.button href=(back) { "Back" }
                    @if layout.can_remove {
                        button.danger name="remove" value="true" formnovalidate { "Plan removal" }
                    }
                }
            }
        };
        html! {
            (card(&layout.title, "", &form))
            (card(result, "", &html! { div #plan tabindex="-1" role="status" data-hint=(hint) {} }))
        }
    }

    fn path(self) -> &'static str {
        FORMS.iter().find(|(_, form)| *form == self).map_or("", |&(path, _)| path)
    }

    /// Returns the form at a path if the user may submit it. The API checks the right again, but
    /// not every plan makes a request.
    fn allowed(user: &ConsoleUser, path: &str) -> Result<Self, Problem> {
        let form = Self::at(path).ok_or_else(|| malformed("this form does not exist"))?;
        let endpoint = form.endpoint();
        if user.identity.may(&endpoint) {
            return Ok(form);
        }
        let detail = format!("this form requires {}", endpoint.right);
        Err(problem(StatusCode::FORBIDDEN, detail, "contact an admin"))
    }

    fn endpoint(self) -> Endpoint {
        match self {
            Self::Config | Self::Rollback => api::set_config::ENDPOINT,
            Self::Resource(resource) => Kind::of(resource).changing(),
            Self::Customer | Self::CustomerImport => api::import_tenants::ENDPOINT,
            Self::Carrier => Kind::of(Resource::Trunk).changing(),
            Self::Ban => api::add_ban::ENDPOINT,
            Self::RouteTest => api::test_route::ENDPOINT,
            Self::Transfer => api::transfer_call::ENDPOINT,
            Self::Suspend => api::suspend_tenant::ENDPOINT,
            Self::TopUp => api::top_up::ENDPOINT,
            Self::Number => api::put_number::ENDPOINT,
            Self::NumberImport => api::import_numbers::ENDPOINT,
            Self::Deck => api::put_deck::ENDPOINT,
            Self::DeckPrice => api::put_deck_price::ENDPOINT,
            Self::User => api::put_user::ENDPOINT,
            Self::UserImport => api::import_users::ENDPOINT,
            Self::Token => api::create_token::ENDPOINT,
            Self::TokenRenewal => api::renew_token::ENDPOINT,
        }
    }

    async fn layout(self, user: &ConsoleUser, subject: Subject<'_>) -> Result<Layout, Problem> {
        let name = subject.name;
        match self {
            Self::Config => config::document_layout(user).await,
            Self::Rollback => Ok(config::rollback_layout(name)),
            Self::Resource(resource) => resource::layout(user, resource, subject).await,
            Self::Customer => customer::layout(user).await,
            Self::CustomerImport => Ok(customer::import_layout()),
            Self::Carrier => Ok(resource::carrier_layout(user)),
            Self::Ban => Ok(ban::layout()),
            Self::RouteTest => Ok(route_test::layout(name)),
            Self::Transfer => Ok(call::transfer_layout(name)),
            Self::Suspend => Ok(tenant::suspension_layout(name)),
            Self::TopUp => Ok(tenant::top_up_layout(name)),
            Self::Number => number::layout(user, subject).await,
            Self::NumberImport => Ok(number::import_layout()),
            Self::Deck => deck::layout(user, name).await,
            Self::DeckPrice => deck_price::layout(user, name).await,
            Self::UserImport => Ok(user_import::layout()),
            Self::User => access::user_layout(user, name).await,
            Self::Token => Ok(access::token_layout(user)),
            Self::TokenRenewal => Ok(access::renewal_layout(name)),
        }
    }

    async fn submit(
        self,
        user: &ConsoleUser,
        query: Option<String>,
        body: Body,
        is_plan: bool,
    ) -> Result<Outcome, Problem> {
        let draft = |entries: &[u8]| {
            let entries = serde_urlencoded::from_bytes(entries).map_err(malformed)?;
            Ok::<_, Problem>(Draft { entries, is_plan })
        };
        // A file is the body, and its form's entries are in the query. The file is streamed to the
        // API, which limits its size and the number of imports.
        let has_file = matches!(
            self,
            Self::Deck | Self::NumberImport | Self::CustomerImport | Self::UserImport
        );
        let (unread, file) = if has_file { (Body::empty(), body) } else { (body, Body::empty()) };
        let (turn, entries) = user.form(unread).await?;
        let _turn = (!has_file).then_some(turn);
        let query = query.unwrap_or_default();
        let draft = &draft(if has_file { query.as_bytes() } else { &entries[..] })?;
        match self {
            Self::Config | Self::Rollback => config::submit_document(user, draft).await,
            Self::Resource(resource) => {
                resource::submit(user, resource, draft).await.map_err(unlocated)
            }
            Self::Customer => customer::submit(user, draft).await.map_err(unlocated),
            Self::CustomerImport => customer::import(user, draft, file).await,
            Self::Carrier => {
                resource::submit(user, Resource::Trunk, draft).await.map_err(unlocated)
            }
            Self::Ban => ban::submit(user, draft).await,
            Self::RouteTest => route_test::submit(user, draft).await,
            Self::Transfer => call::transfer(user, draft).await,
            Self::Suspend => tenant::suspend(user, draft).await,
            Self::TopUp => tenant::top_up(user, draft).await,
            Self::Number => number::submit(user, draft).await,
            Self::NumberImport => number::import(user, draft, file).await,
            Self::Deck => deck::submit(user, draft, file).await,
            Self::DeckPrice => deck_price::submit(user, draft).await,
            Self::UserImport => user_import::submit(user, draft, file).await,
            Self::User => access::submit_user(user, draft).await,
            Self::Token => access::create_token(user, draft).await,
            Self::TokenRenewal => access::renew_token(user, draft).await,
        }
    }
}

impl Draft {
    /// Returns an entry without surrounding whitespace. A missing entry is empty.
    fn text(&self, name: &str) -> &str {
        self.entries.get(name).map_or("", |text| text.trim())
    }

    fn optional(&self, name: &str) -> Option<String> {
        given(self.text(name))
    }

    /// Returns an entry without any whitespace, which a pasted telephone number may contain.
    fn compact(&self, name: &str) -> Option<String> {
        given(&self.text(name).split_whitespace().collect::<String>())
    }

    fn is_set(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    fn required(&self, name: &str) -> Result<&str, Problem> {
        let missing = || invalid(format!("the field \"{name}\" is empty"));
        Some(self.text(name)).filter(|text| !text.is_empty()).ok_or_else(missing)
    }

    fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Problem> {
        let wrong = |_| invalid(format!("the field \"{name}\" is not a whole number in its range"));
        self.optional(name).map(|text| text.parse().map_err(wrong)).transpose()
    }

    /// Returns the options of a change to the configuration or to a tenant's row.
    fn config_query(&self) -> Result<ConfigQuery, Problem> {
        let version = self.number("version")?;
        if version.is_none() && !self.is_plan {
            return Err(malformed("the change was not planned"));
        }
        let dry_run = self.is_plan;
        let yes = self.is_set("yes");
        let comment = self.optional("comment");
        Ok(ConfigQuery { version, dry_run, yes, comment, ..ConfigQuery::default() })
    }
}

/// Removes the line numbers from errors in a text that a form has generated, and that the user has
/// never seen.
fn unlocated(cause: Problem) -> Problem {
    let message = |line: &str| {
        let place = line.strip_prefix("import:").or_else(|| line.strip_prefix("configuration:"))?;
        let rest = place.trim_start_matches(|next: char| next.is_ascii_digit() || next == ':');
        Some(rest.trim_start().to_owned())
    };
    if cause.detail.lines().all(|line| message(line).is_none()) {
        return cause;
    }
    let lines = cause.detail.lines().map(|line| message(line).unwrap_or_else(|| line.to_owned()));
    let mut lines: Vec<_> = lines.collect();
    lines.dedup();
    Problem { detail: lines.join("\n"), next_step: "correct the form".to_owned(), ..cause }
}

/// Renders how a file was read, and its first rows.
fn understood(lines: &[String]) -> Html {
    html! { @if !lines.is_empty() { dl.details.more {
        dt { "Read as" } dd { @for line in lines { div { (line) } } }
    } } }
}

/// Responds with the progress of the file that this node is working on, as JSON.
pub(crate) async fn progress(user: ConsoleUser) -> Result<axum::body::Bytes, Problem> {
    match user.identity.may(&api::get_progress::ENDPOINT) {
        true => user.client.send(api::get_progress()).await,
        false => Ok("{}".into()),
    }
}

fn invalid(detail: impl std::fmt::Display) -> Problem {
    problem(StatusCode::BAD_REQUEST, detail, "correct the form")
}

impl Outcome {
    /// Describes a change to the configuration or to a tenant's row. `version` is that of the one
    /// that the API has chosen.
    fn of_config(changed: ConfigChangedView, command: String) -> Self {
        let ConfigChangedView { version, changes, effects, warnings, rerouted, .. } = changed;
        let details = html! { @if let Some(calls) = rerouted.filter(|replayed| replayed.calls > 0) { div.more {
            p { "Of " (calls.calls) " calls in the last hour, " (calls.changed) " would have been routed differently." }
            @for moved in &calls.moves { p { (moved.from) " → " (moved.to) ": " (moved.calls) } }
        } } };
        let confirmation = vec![("version", version.to_string())];
        Self { changes, effects, warnings, details, command, confirmation, ..Self::default() }
    }

    fn plan(&self, form: Form) -> Html {
        let is_destructive = !self.effects.is_empty();
        let has_effect = is_destructive || !self.changes.is_empty();
        let mut confirmation = self.confirmation.clone();
        confirmation.extend(is_destructive.then(|| ("yes", "true".to_owned())));
        let confirmation = serde_urlencoded::to_string(confirmation).unwrap_or_default();
        html! {
            @if !has_effect && form != Form::RouteTest { p.empty { "Nothing would change." } }
            @if !self.changes.is_empty() { ul.changes { @for change in &self.changes { li { (change) } } } }
            @for effect in &self.effects { (notice(Tone::Bad, &format!("this change {effect}"), "")) }
            @for warning in &self.warnings { (notice(Tone::Warn, warning, "")) }
            (self.details)
            div.more.actions {
                @if has_effect {
                    button.primary.danger[is_destructive] data-click="apply" data-confirm=(confirmation) data-next=[self.next.as_deref()] {
                        @if is_destructive { "Confirm and apply" } @else { "Apply" }
                    }
                }
                @for command in std::iter::once(&self.command).chain(&self.further_commands) {
                    button.command data-click="copy" title="Copy" { "holdline " (command) }
                }
            }
            p #rejection .bad role="alert" {}
        }
    }
}
