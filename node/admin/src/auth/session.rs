//! Sessions: short-lived tokens for people for whom an identity provider has vouched.
//!
//! A session is a token like any other, so it counts at every node, is listed, and can be revoked. Its
//! `created_by` has a colon, which no token's name has: nobody can make one through the API.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use holdline_model::Name;
use holdline_model::access::{AccessCommand, AccessRole, ApiToken, AuditEvent, AuditKind};
use sha2::{Digest as _, Sha256};

use super::{Caller, audit};
use crate::problem::kind::{ChangeRefused, NotAvailable};
use crate::{ClientConnection, ClusterApi, Problem, token};

/// Somebody who has proved who he is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// What the provider knows him by for good.
    pub subject: String,
    /// What people know him by.
    pub name: String,
    /// What he may do.
    pub role: AccessRole,
    /// For this tenant only.
    pub tenant: Option<Name>,
}

/// The cluster's sessions, for one client.
pub struct Sessions<'a> {
    /// The cluster.
    pub api: &'a dyn ClusterApi,
    /// Whom the audit log names as the source.
    pub connection: &'a ClientConnection,
}

impl Sessions<'_> {
    /// Begins one, and returns its secret. Removes expired ones, and the person's oldest beyond eight.
    ///
    /// # Errors
    /// There is no majority, or no room.
    pub async fn open(&self, person: Person, lasts: Duration) -> Result<String, Problem> {
        let random = token::fresh().map_err(|error| {
            NotAvailable::problem(
                format!("there are no random numbers: {error}"),
                "ask another node",
            )
        })?;
        let (secret, now) = (format!("{}{}", token::PREFIX, random.as_str()), self.api.now());
        let digest = Sha256::digest(&secret);
        let plain =
            |it: char| if it.is_ascii_alphanumeric() || ".@-".contains(it) { it } else { '_' };
        let name: String = person.name.chars().map(plain).take(56).collect();
        let token = ApiToken {
            name: format!("{name}~{}", hex::encode(&digest[..3])).into(),
            role: person.role,
            tenant: person.tenant,
            digest: digest.into(),
            is_certificate: false,
            created_at: now,
            created_by: format!("{MAKER}{}", hex::encode(&Sha256::digest(&person.subject)[..8])).into(),
            expires_at: Some(now.plus_ms(lasts.as_secs() * 1_000)),
        };
        let caller = Caller::from(token.clone());
        let told = vec![caller.to_string(), audit::line(&format!("subject {}", person.subject))];
        let change = async {
            self.make_room(&token).await?;
            let command = AccessCommand::PutToken { token: token.clone(), replaces: None };
            Ok(self.api.change_access(command).await?)
        };
        self.audited(self.event("sign in", Some(&caller)), told, change).await?;
        Ok(secret)
    }

    /// Ends the one with this secret. Any other token stays.
    ///
    /// # Errors
    /// There is no majority.
    pub async fn close(&self, secret: &str) -> Result<(), Problem> {
        let digest = Sha256::digest(secret).into();
        let Some(token) = self.api.token(digest).await?.filter(is_session) else { return Ok(()) };
        let change =
            async { Ok(self.api.change_access(AccessCommand::RevokeToken(digest)).await?) };
        self.audited(self.event("sign out", Some(&token.into())), Vec::new(), change).await
    }

    /// Tells the audit log that somebody was not let in.
    pub async fn refuse(&self, problem: &Problem) {
        let (status, details) = (Some(problem.status), vec![audit::line(&problem.detail)]);
        let event = self.event("sign in", None);
        let _counted =
            self.api.audit(AuditEvent { kind: AuditKind::Rejection, status, details, ..event }).await;
    }

    async fn make_room(&self, new: &ApiToken) -> Result<(), Problem> {
        let sessions = self.api.tokens().await?.into_iter().filter(is_session);
        let (mut gone, mut good): (Vec<_>, Vec<_>) =
            sessions.partition(|it| it.has_expired(new.created_at));
        if good.len() >= MAX {
            let detail = format!("the cluster has {MAX} sessions");
            return Err(ChangeRefused::problem(detail, "revoke some: holdline token list"));
        }
        good.retain(|it| it.created_by == new.created_by);
        good.sort_by_key(|it| std::cmp::Reverse(it.created_at));
        gone.truncate(PURGED_AT_ONCE);
        gone.extend(good.into_iter().skip(MAX_OF_PERSON - 1));
        for token in gone {
            // Another node may have been quicker.
            let _outcome = self.api.change_access(AccessCommand::RevokeToken(token.digest)).await;
        }
        Ok(())
    }

    /// The intent is committed first, as for every change.
    async fn audited(
        &self,
        event: AuditEvent,
        details: Vec<String>,
        change: impl Future<Output = Result<u64, Problem>>,
    ) -> Result<(), Problem> {
        self.api.audit(event.clone()).await?;
        self.api.commit_audit().await?;
        let outcome = change.await;
        let status = Some(outcome.as_ref().map_or_else(|problem| problem.status, |_| 200));
        let _counted =
            self.api.audit(AuditEvent { at: self.api.now(), status, details, ..event }).await;
        outcome.map(drop)
    }

    fn event(&self, action: &str, caller: Option<&Caller>) -> AuditEvent {
        let request = self.connection.carry(Request::new(Body::empty()));
        AuditEvent { action: action.to_owned(), ..audit::event(self.api, &request, caller) }
    }
}

impl std::fmt::Debug for Sessions<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sessions").field("connection", self.connection).finish_non_exhaustive()
    }
}

pub(crate) fn is_session(token: &ApiToken) -> bool {
    token.created_by.starts_with(MAKER)
}

const MAKER: &str = "oidc:";
/// The other half is for tokens that admins make.
const MAX: usize = ApiToken::MAX_COUNT / 2;
const MAX_OF_PERSON: usize = 8;
const PURGED_AT_ONCE: usize = 4;
