//! Forms for the number table.

use axum::body::Body;
use holdline_api as api;
use holdline_api::{
    MAX_NUMBER_TARGETS, NumberBody, NumberChangeQuery, NumbersChangedView, Problem,
    TenantDetailView,
};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome, Section, Subject, invalid};
use crate::client::ConsoleUser;
use crate::text::{quoted, with_options};

pub(super) const NUMBER_HINT: &str =
    "Such as `+4930555100`, `+49305551XX` or `+4930555100..+4930555149`.";

/// The hints of the targets that are always shown.
const TARGET_HINTS: [&str; 3] = [
    "`trunk:NAME` for a PBX, `user:NAME@DOMAIN` for a phone, `pbx:NAME@DOMAIN` for a PBX that \
     registers, `application:NAME`, or a number.",
    "Gets the call if the first target is down or not registered, such as a second PBX.",
    "Numbers, such as `+4915112345678`, come last. The customer pays for the forwarded call.",
];

pub(super) async fn layout(
    user: &ConsoleUser,
    Subject { name: number, tenant }: Subject<'_>,
) -> Result<Layout, Problem> {
    let known =
        if number.is_empty() { None } else { Some(user.read(api::show_number(number)).await?) };
    let own = user.identity.tenant.as_deref();
    let tenant = known.as_ref().map_or(own.unwrap_or(tenant), |entry| entry.tenant.as_str());
    let mut fields = vec![Field::subject("Number or range", number).hint(NUMBER_HINT)];
    if own.is_none() {
        fields
            .push(Field::new("tenant", "Tenant").value(tenant).placeholder("that of the targets"));
    }
    let suggestions = match tenant {
        "" => Vec::new(),
        _ => targets_of(&user.read(api::get_tenant(tenant)).await?),
    };
    let targets = known.as_ref().map_or(&[][..], |entry| entry.targets.as_slice());
    let target_field = |index: usize| {
        let mut field = Field::new(&target_entry(index), &format!("Target {}", index + 1))
            .input(Input::Suggest(suggestions.clone()))
            .value(targets.get(index).map_or("", String::as_str))
            .hint(TARGET_HINTS.get(index).copied().unwrap_or_default());
        field.is_required = index == 0;
        field
    };
    let mut first: Vec<_> = (0..MAX_NUMBER_TARGETS).map(target_field).collect();
    let mut further = Section::collapsed("Further targets", first.split_off(TARGET_HINTS.len()));
    further.is_open = targets.len() > first.len();
    let sections = vec![Section::open("Where its calls go, in this order", first), further];
    let title = if number.is_empty() { "Assign a number".into() } else { format!("Edit {number}") };
    let can_remove = !number.is_empty() && user.identity.may(&api::remove_number::ENDPOINT);
    Ok(Layout { title, fields, sections, can_remove, ..Layout::default() })
}

/// Returns a tenant's trunks, applications and first users as targets.
fn targets_of(detail: &TenantDetailView) -> Vec<String> {
    let trunks = detail.tenant.trunks.iter().map(|trunk| format!("trunk:{}", trunk.name));
    let applications = detail.applications.iter().map(|name| format!("application:{name}"));
    let users = detail.users.iter().map(|aor| format!("user:{aor}"));
    trunks.chain(applications).chain(users).collect()
}

fn target_entry(index: usize) -> String {
    format!("target{}", index + 1)
}

pub(super) async fn submit(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let number = draft.compact("name").ok_or_else(|| invalid("the number is missing"))?;
    let query = query(draft);
    let (request, command) = if draft.is_set("remove") {
        (api::remove_number(&number, &query), format!("number remove {}", quoted(&number)))
    } else {
        let entries = (0..MAX_NUMBER_TARGETS).map(target_entry);
        let targets: Vec<_> = entries.filter_map(|entry| draft.compact(&entry)).collect();
        let command = command(&number, &targets, draft.text("tenant"));
        let body = NumberBody { targets, target: None, tenant: draft.optional("tenant") };
        (api::put_number(&number, &query, &body), command)
    };
    Ok(outcome(user.client.fetch(request).await?, command))
}

/// Returns the command that assigns a number. `tenant` may be empty.
pub(super) fn command(number: &str, targets: &[String], tenant: &str) -> String {
    let targets: Vec<_> = targets.iter().map(|target| quoted(target)).collect();
    let command = format!("number add {} {}", quoted(number), targets.join(" "));
    with_options(&command, &[("tenant", tenant)])
}

pub(super) fn import_layout() -> Layout {
    let hint = "CSV or XLSX with the columns `number,tenant,target`. Numbers that it does not list stay as they are.";
    let file = Field::new("file", "File").input(Input::File(super::TABLE_FILES)).required();
    Layout { title: "Import numbers".into(), fields: vec![file.hint(hint)], ..Layout::default() }
}

pub(super) async fn import(
    user: &ConsoleUser,
    draft: &Draft,
    file: Body,
) -> Result<Outcome, Problem> {
    let changed = user.client.upload(api::import_numbers(&query(draft)), file).await?;
    Ok(outcome(changed, "number import FILE".to_owned()))
}

fn query(draft: &Draft) -> NumberChangeQuery {
    NumberChangeQuery { dry_run: draft.is_plan, yes: draft.is_set("yes") }
}

pub(super) fn outcome(changed: NumbersChangedView, command: String) -> Outcome {
    let has_effect = [changed.added, changed.changed, changed.removed] != [0; 3];
    let changes = has_effect.then(|| changed.summary()).into_iter().collect();
    Outcome {
        changes,
        details: super::understood(&changed.understood),
        effects: changed.effects,
        command,
        ..Outcome::default()
    }
}
