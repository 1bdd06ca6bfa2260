//! Forms for SIP users and API tokens. Their endpoints have no dry run, so a plan compares the
//! entries with what the API returns.

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdline_api as api;
use holdline_api::{
    AccessRole, MIN_PASSWORD, Problem, RenewQuery, TokenBody, UserBody, YesQuery, time,
};
use serde_json::json;

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome, invalid};
use crate::client::ConsoleUser;
use crate::problem::problem;
use crate::text::{quoted, with_options};

pub(super) async fn user_layout(user: &ConsoleUser, aor: &str) -> Result<Layout, Problem> {
    let known = if aor.is_empty() { None } else { Some(user.read(api::show_user(aor)).await?) };
    let (tenant, devices) =
        known.map(|known| (known.tenant, known.max_bindings)).unwrap_or_default();
    let hint = format!("At least {MIN_PASSWORD} characters. Leave it empty to generate a new one.");
    let default_tenant = if aor.is_empty() { "that of the domain" } else { "unchanged" };
    let fields = vec![
        Field::subject("Address", aor).placeholder("alice@example.com"),
        Field::new("password", "Password").input(Input::Password).hint(&hint),
        Field::new("tenant", "Tenant").value(&tenant).placeholder(default_tenant),
        Field::new("max_bindings", "Max bindings")
            .value(&devices.map(|most| most.to_string()).unwrap_or_default())
            .hint("How many devices may be registered at the same time, 1 to 32."),
    ];
    let title = if aor.is_empty() { "Add a user".into() } else { format!("Edit user {aor}") };
    Ok(Layout { title, fields, can_remove: !aor.is_empty(), ..Layout::default() })
}

pub(super) async fn submit_user(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let aor = draft.required("name")?;
    let known = match user.client.fetch(api::show_user(aor)).await {
        Err(problem) if problem.status == 404 && !draft.is_set("remove") => None,
        found => Some(found?),
    };
    let mut outcome = Outcome::default();
    if draft.is_set("remove") {
        outcome.effects.push(format!("removes user {aor} and its registrations"));
        outcome.command = format!("user remove {}", quoted(aor));
        if !draft.is_plan {
            user.client.send(api::remove_user(aor, &YesQuery { yes: draft.is_set("yes") })).await?;
        }
        return Ok(outcome);
    }
    let entered = draft.entries.get("password").filter(|password| !password.is_empty());
    if entered.is_some_and(|password| password.chars().count() < MIN_PASSWORD) {
        return Err(invalid(format!("the password is shorter than {MIN_PASSWORD} characters")));
    }
    let tenant = draft.optional("tenant").or_else(|| Some(known.as_ref()?.tenant.to_string()));
    let limit: Option<u16> = draft.number("max_bindings")?;
    // The API keeps a limit that the request omits, so an emptied field is sent as 0.
    let max_bindings = limit.or_else(|| known.as_ref()?.max_bindings.and(Some(0)));
    outcome.changes = vec![
        format!("{} user {aor}", if known.is_some() { "replace" } else { "add" }),
        format!("tenant: {}", tenant.as_deref().unwrap_or("that of the domain")),
        format!("password: {}", if entered.is_some() { "as entered" } else { "generated" }),
    ];
    outcome.changes.extend(max_bindings.map(|most| match most {
        0 => "devices: the default limit".to_owned(),
        _ => format!("devices: at most {most}"),
    }));
    let mut command = format!("user add {}", quoted(aor));
    if known.is_some() {
        outcome
            .effects
            .push(format!("sets the password of {aor}, which its devices must then use"));
        command.push_str(" --replace");
    }
    command.push_str(if entered.is_some() { "" } else { " --generate" });
    let most = max_bindings.map(|most| most.to_string()).unwrap_or_default();
    let options = [("tenant", draft.text("tenant")), ("max-bindings", most.as_str())];
    outcome.command = with_options(&command, &options);
    if !draft.is_plan {
        let password = entered.cloned().map_or_else(random_text, Ok)?;
        outcome.secret = entered.is_none().then(|| ("password", password.clone()));
        // A user that was added after the plan is not replaced.
        let password = Some(password);
        let replace = draft.is_set("yes");
        let body = UserBody { tenant, password, max_bindings, replace, ..UserBody::default() };
        user.client.send(api::put_user(aor, &body)).await?;
    }
    Ok(outcome)
}

/// Returns 144 random bits as 24 characters.
pub(super) fn random_text() -> Result<String, Problem> {
    let mut bytes = [0; 18];
    getrandom::fill(&mut bytes).map_err(|error| {
        let detail = format!("cannot read random bytes from the operating system: {error}");
        problem(StatusCode::INTERNAL_SERVER_ERROR, detail, "try another node")
    })?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

pub(super) fn token_layout(user: &ConsoleUser) -> Layout {
    let roles = AccessRole::ALL.map(|role| (role.as_str(), role.as_str()));
    let tenant = match &user.identity.tenant {
        Some(own) => Field::hidden("tenant", own),
        None => Field::new("tenant", "Tenant")
            .placeholder("all tenants")
            .hint("Restricts the token to what this tenant may see."),
    };
    let fields = vec![
        Field::subject("Name", "").hint("The person or application that will use it."),
        Field::new("role", "Role").choice(&roles).hint(ROLES),
        tenant,
        lifetime(),
    ];
    Layout { title: "Create a token".into(), fields, ..Layout::default() }
}

pub(super) async fn create_token(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let name = draft.required("name")?;
    let role = draft.text("role");
    let tenant = draft.optional("tenant");
    let body = json!({ "name": name, "role": role, "tenant": tenant, "ttl_s": ttl_s(draft)? });
    let body: TokenBody = serde_json::from_value(body).map_err(invalid)?;
    let scope = tenant.map_or("all tenants".into(), |tenant| format!("tenant {tenant}"));
    let changes = vec![
        format!("create token {name}"),
        format!("role: {role} for {scope}"),
        expiry(user, draft)?,
    ];
    let options = ["role", "tenant", "ttl"].map(|name| (name, draft.text(name)));
    let command = with_options(&format!("token create {}", quoted(name)), &options);
    let mut outcome = Outcome { changes, command, ..Outcome::default() };
    if !draft.is_plan {
        let token = user.client.fetch(api::create_token(&body)).await?;
        outcome.secret = token.secret.map(|secret| ("token", secret));
    }
    Ok(outcome)
}

/// `id` is the token's name, after its tenant and a slash if it has one.
pub(super) fn renewal_layout(id: &str) -> Layout {
    let (tenant, name) = id.rsplit_once('/').unwrap_or(("", id));
    let rotate = Field::new("rotate", "Also replace the secret").input(Input::Check);
    let fields =
        vec![Field::hidden("name", name), Field::hidden("tenant", tenant), lifetime(), rotate];
    Layout { title: format!("Renew token {id}"), fields, ..Layout::default() }
}

pub(super) async fn renew_token(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let name = draft.required("name")?;
    let rotate = draft.is_set("rotate");
    let command = format!("token renew {}{}", quoted(name), if rotate { " --rotate" } else { "" });
    let mut outcome = Outcome {
        changes: vec![format!("renew token {name}"), expiry(user, draft)?],
        command: with_options(&command, &["tenant", "ttl"].map(|name| (name, draft.text(name)))),
        ..Outcome::default()
    };
    outcome.effects.extend(rotate.then(|| "makes the present secret invalid at once".to_owned()));
    if !draft.is_plan {
        let ttl_s = Some(ttl_s(draft)?);
        let tenant = draft.optional("tenant");
        let query = RenewQuery { tenant, ttl_s, rotate, yes: draft.is_set("yes") };
        let token = user.client.fetch(api::renew_token(name, &query)).await?;
        outcome.secret = token.secret.map(|secret| ("token", secret));
    }
    Ok(outcome)
}

fn lifetime() -> Field {
    let times = [
        ("1d", "1 day"),
        ("30d", "30 days"),
        ("90d", "90 days"),
        ("365d", "1 year"),
        ("forever", "forever"),
    ];
    Field::new("ttl", "Valid for").choice(&times).value("90d")
}

fn ttl_s(draft: &Draft) -> Result<u64, Problem> {
    match draft.required("ttl")? {
        "forever" => Ok(0),
        ttl => {
            time::seconds(ttl).ok_or_else(|| invalid("the lifetime is not a duration such as 90d"))
        }
    }
}

fn expiry(user: &ConsoleUser, draft: &Draft) -> Result<String, Problem> {
    Ok(match ttl_s(draft)? {
        0 => "expires: never".to_owned(),
        ttl_s => format!(
            "expires: {:.10}",
            time::format(user.now().plus_ms(ttl_s.saturating_mul(1_000)))
        ),
    })
}

const ROLES: &str = "`viewer` reads status and statistics, `support` also calls with masked numbers, \
                     `billing` CDRs and rates. `operator` manages calls, routes and users, and \
                     `admin` everything.";
