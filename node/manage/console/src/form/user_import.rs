//! The form that imports a file of users.

use axum::body::Body;
use holdline_api as api;
use holdline_api::{Problem, UserImportQuery};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome, TABLE_FILES, understood};
use crate::client::ConsoleUser;

pub(super) fn layout() -> Layout {
    let hint = "CSV or XLSX with the columns `user,password,tenant`, or Kamailio's `subscriber` table. If a \
                line has an error, nothing is changed.";
    let fields = vec![
        Field::new("file", "File").input(Input::File(TABLE_FILES)).required().hint(hint),
        Field::new("replace", "Replace users that exist").input(Input::Check),
    ];
    Layout { title: "Import users".to_owned(), fields, ..Layout::default() }
}

pub(super) async fn submit(
    user: &ConsoleUser,
    draft: &Draft,
    file: Body,
) -> Result<Outcome, Problem> {
    let replace = draft.is_set("replace");
    let query = UserImportQuery { replace, dry_run: draft.is_plan, yes: draft.is_set("yes") };
    let view = user.client.upload(api::import_users(&query), file).await?;
    Ok(Outcome {
        changes: (view.added + view.replaced > 0).then(|| view.summary()).into_iter().collect(),
        details: understood(&view.understood),
        command: format!("user import FILE{}", if replace { " --replace" } else { "" }),
        effects: view.effects,
        warnings: view.warnings,
        ..Outcome::default()
    })
}
