//! Forms for the number table.

use axum::body::Body;
use holdline_api as api;
use holdline_api::{NumberBody, NumberChangeQuery, NumbersChangedView, Problem};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome};
use crate::client::ConsoleUser;
use crate::text::{quoted, with_options};

pub(super) async fn layout(user: &ConsoleUser, number: &str) -> Result<Layout, Problem> {
    let known =
        if number.is_empty() { None } else { Some(user.read(api::show_number(number)).await?) };
    let (target, tenant) =
        known.map(|entry| (entry.targets.join(" "), entry.tenant)).unwrap_or_default();
    let fields = vec![
        Field::subject("Number or range", number)
            .hint("Such as `+4930555100`, `+49305551XX` or `+4930555100..+4930555149`."),
        Field::new("target", "Targets").value(&target).required().hint(TARGETS),
        Field::new("tenant", "Tenant").value(&tenant).placeholder("that of the target"),
    ];
    let title = if number.is_empty() { "Assign numbers".into() } else { format!("Edit {number}") };
    let can_remove = !number.is_empty() && user.identity.may(&api::remove_number::ENDPOINT);
    Ok(Layout { title, fields, can_remove, ..Layout::default() })
}

pub(super) async fn submit(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let number = draft.required("name")?;
    let query = query(draft);
    let (request, command) = if draft.is_set("remove") {
        (api::remove_number(number, &query), format!("number remove {}", quoted(number)))
    } else {
        let target = draft.required("target")?;
        let tenant = draft.optional("tenant");
        let targets: Vec<String> = target.split_whitespace().map(str::to_owned).collect();
        let words: Vec<_> = targets.iter().map(|target| quoted(target)).collect();
        let command = format!("number add {} {}", quoted(number), words.join(" "));
        let request =
            api::put_number(number, &query, &NumberBody { targets, target: None, tenant });
        (request, with_options(&command, &[("tenant", draft.text("tenant"))]))
    };
    Ok(outcome(user.client.fetch(request).await?, command))
}

pub(super) fn import_layout() -> Layout {
    let hint = "CSV with the columns `number,tenant,target`. Numbers that it does not list stay as they are.";
    let fields = vec![Field::new("file", "File").input(Input::File).required().hint(hint)];
    Layout { title: "Import numbers".into(), fields, ..Layout::default() }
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

fn outcome(changed: NumbersChangedView, command: String) -> Outcome {
    let has_effect = [changed.added, changed.changed, changed.removed] != [0; 3];
    let changes = has_effect.then(|| changed.summary()).into_iter().collect();
    Outcome { changes, effects: changed.effects, command, ..Outcome::default() }
}

const TARGETS: &str = "Where calls go, in order and separated by spaces: `trunk:NAME`, `user:NAME@DOMAIN`, `pbx:NAME@DOMAIN`, `application:NAME` or `+NUMBER`.";
