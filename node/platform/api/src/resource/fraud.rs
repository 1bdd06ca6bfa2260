//! Suspensions of tenants and users, and the counters of the fraud rules that can cause them.

use holdline_derive::{View, endpoints};
use holdline_model::limit::{Customer, SuspendedBy, Suspension};
use holdline_model::{Aor, Money, Name, UtcOffset};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{TENANT_NAME, USER_ID};
use crate::operation::{LOG_INDEX, RequestBody, status};
use crate::parameter::shortened;
use crate::route::Reply;
use crate::schema;
use crate::table::ToCell as _;
use crate::time::{self, Timestamp};

endpoints! {
    handler: FraudApi,
    tag: "tenants",

    /// Reject a tenant's new calls on all nodes, except emergency calls
    fn suspend_tenant(
        #[path(TENANT_NAME)] name: String,
        body: SuspendBody,
    ) -> Reply<SuspensionView> {
        route: POST "/v1/tenants/{name}/suspend",
        roles: OPERATOR,
        audit: Change,
        body: suspend_body(r#"{"hang_up": true, "reason": "unpaid"}"#),
        responses: [status(200, "The suspension is committed").headers(&[LOG_INDEX])],
        problems: [NotFound],
    }

    /// End the suspension of a tenant, and reset the fraud counters of the tenant as a whole
    fn resume_tenant(#[path(TENANT_NAME)] name: String) -> Reply<()> {
        route: POST "/v1/tenants/{name}/resume",
        roles: OPERATOR,
        audit: Change,
        responses: [status(204, "The tenant is active").headers(&[LOG_INDEX])],
        problems: [NotFound],
    }

    /// Reject a user's new calls on all nodes, except emergency calls
    fn suspend_user(#[path(USER_ID)] id: Aor, body: SuspendBody) -> Reply<SuspensionView> {
        route: POST "/v1/users/{id}/suspend",
        roles: OPERATOR,
        audit: Change,
        body: suspend_body(r#"{"hang_up": true}"#),
        responses: [status(200, "The suspension is committed").headers(&[LOG_INDEX])],
        problems: [NotFound, ChangeRejected],
    }

    /// End the suspension of a user, and reset the user's fraud counters
    fn resume_user(#[path(USER_ID)] id: Aor) -> Reply<()> {
        route: POST "/v1/users/{id}/resume",
        roles: OPERATOR,
        audit: Change,
        responses: [status(204, "The user is active").headers(&[LOG_INDEX])],
        problems: [NotFound],
    }

    /// Show suspensions, the usage under each fraud rule, and logins with too many wrong passwords
    fn get_fraud_status() -> FraudStatusView {
        route: GET "/v1/fraud",
        roles: OPERATOR,
        audit: Read,
        responses: [status(200, "The state of fraud control")],
    }
}

const fn suspend_body(example: &'static str) -> RequestBody {
    RequestBody::json(example, r#"send, for example, {"hang_up": true}"#)
        .optional()
        .detail(|error| format!("invalid request body: {}", shortened(&error.to_string())))
}

/// A request to suspend a tenant or a user.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SuspendBody {
    /// Also end the active calls, except emergency calls.
    pub hang_up: bool,
    /// A note for operators, at most 256 bytes. The tenant does not see it.
    pub reason: String,
}

/// The suspension of a tenant or a user.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct SuspensionView {
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The suspended user; `null` if the whole tenant is suspended.
    #[view(tenant, column = "User")]
    #[schema(value_type = Option<schema::Aor>)]
    pub user: Option<Aor>,
    /// When the suspension began.
    #[view(tenant, column = "Suspended since")]
    pub since: Timestamp,
    /// The token that requested it; `null` if a fraud rule did, and for a tenant's token.
    #[view(column = "By", cell = Self::cause)]
    #[schema(value_type = Option<schema::Name>)]
    pub by: Option<Name>,
    /// The fraud rule that caused it; `null` if an operator did, and for a tenant's token.
    #[schema(value_type = Option<schema::Name>)]
    pub rule: Option<Name>,
    /// The operator's note, or the threshold that was exceeded; `null` for a tenant's token.
    pub reason: Option<String>,
    /// Whether the calls that were active are ended.
    #[view(tenant)]
    pub hang_up: bool,
}

impl SuspensionView {
    #[must_use]
    pub fn new(customer: &Customer, suspension: &Suspension, offset: UtcOffset) -> Self {
        let (by, rule) = match &suspension.by {
            SuspendedBy::Token(token) => (Some(token.clone()), None),
            SuspendedBy::Rule(rule) => (None, Some(rule.clone())),
        };
        Self {
            tenant: customer.tenant.clone(),
            user: customer.user.clone(),
            since: time::format(offset.to_utc(suspension.since)),
            by,
            rule,
            reason: Some(suspension.reason.clone()),
            hang_up: suspension.hangs_up,
        }
    }

    /// Returns who caused the suspension and why, as far as the token may see it.
    #[must_use]
    pub fn cause(&self) -> Option<String> {
        let author = match &self.rule {
            Some(rule) => format!("fraud rule {rule}"),
            None => self.by.as_ref()?.to_string(),
        };
        Some(match self.reason.as_deref() {
            None | Some("") => author,
            Some(reason) => format!("{author}: {reason}"),
        })
    }

    /// Returns the start and the cause, such as `since 2026-12-27 03:12:09 by ann: unpaid`.
    #[must_use]
    pub fn summary(&self) -> String {
        let by = self.cause().map(|cause| format!(" by {cause}")).unwrap_or_default();
        format!("since {}{by}", self.since.to_cell())
    }
}

/// The state of fraud control. Each list has at most 1,000 items.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct FraudStatusView {
    /// The suspended tenants and users, ordered by tenant.
    pub suspensions: Vec<SuspensionView>,
    /// The usage under each fraud rule. Counters that have exceeded a threshold come first.
    pub counters: Vec<FraudCounterView>,
    /// The accounts, such as `user alice@example.com`, that have had too many wrong passwords.
    pub throttled_logins: Vec<String>,
}

/// The usage of one tenant or user under one fraud rule.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema, View)]
pub struct FraudCounterView {
    #[view(column = "Rule")]
    #[schema(value_type = schema::Name)]
    pub rule: Name,
    #[view(column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The user; `null` if the tenant's calls count together.
    #[view(column = "User")]
    #[schema(value_type = Option<schema::Aor>)]
    pub user: Option<Aor>,
    /// The matching call attempts within the rule's window.
    #[view(column = "Attempts")]
    pub attempts: u32,
    /// The matching calls that are active.
    #[view(column = "Calls")]
    pub calls: u32,
    /// The price of the matching calls that are active or ended within the window, as a decimal.
    #[view(column = "Spend")]
    #[schema(value_type = schema::Money)]
    pub spend: Money,
    /// The threshold that was exceeded within the window, if any.
    #[view(column = "Exceeded")]
    pub exceeded: Option<String>,
}
