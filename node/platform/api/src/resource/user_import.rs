//! Imports of users in bulk.

use axum::body::Body;
use holdline_derive::{TenantQuery, View, endpoints};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::operation::{RequestBody, status};

endpoints! {
    handler: UserImportApi,
    tag: "users",

    /// Import a file of users with their passwords or HA1 hashes, all or none
    fn import_users(query: UserImportQuery, file: Body) -> UsersImportedView {
        route: PATCH "/v1/users",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::csv("user,password\nerin@example.com,correct-horse-battery\n")
            .description("A CSV or XLSX file (docs/how-to/import-files.md)"),
        responses: [status(200, "The changes")],
        problems: [InvalidFile, ConfirmationRequired, ChangeRejected],
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UserImportQuery {
    /// Replace existing users that have other settings
    #[view(tenant)]
    pub replace: bool,
    /// Show what would change, without changing it
    #[view(tenant)]
    pub dry_run: bool,
    /// Confirm the destructive effects
    #[view(tenant)]
    pub yes: bool,
}

/// The result of an import of users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct UsersImportedView {
    /// How the file was read, and its first rows.
    #[view(tenant)]
    pub understood: Vec<String>,
    /// How many users are new.
    #[view(tenant)]
    pub added: usize,
    /// How many existing users get another password, tenant or device limit.
    #[view(tenant)]
    pub replaced: usize,
    /// How many users already are as the file has them.
    #[view(tenant)]
    pub unchanged: usize,
    /// How many passwords are shorter than 12 characters, or are easily guessed.
    #[view(tenant)]
    pub weak: usize,
    /// How many users have only hashes, so that the length of their passwords is unknown.
    #[view(tenant)]
    pub hashed: usize,
    /// The destructive effects, which need confirmation.
    #[view(tenant)]
    pub effects: Vec<String>,
    /// What should be done next.
    #[view(tenant)]
    pub warnings: Vec<String>,
}

impl UsersImportedView {
    /// Returns the counts as one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { added, replaced, unchanged, weak, hashed, .. } = self;
        let hashed =
            if *hashed > 0 { format!(", {hashed} with only a hash") } else { String::new() };
        format!(
            "users: {added} added, {replaced} replaced, {unchanged} unchanged; {weak} with a weak password{hashed}"
        )
    }
}

/// The maximum size of a file of users.
pub const MAX_USER_FILE_BYTES: usize = 128 << 20;
