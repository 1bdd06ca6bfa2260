//! Sessions: short-lived tokens for users authenticated by an identity provider.
//!
//! A session is an ordinary token, so it is valid on every node, is listed, and can be revoked. It
//! counts toward the quota of tokens like any other.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use holdline_api::Problem;
use holdline_api::kind::Unavailable;
use holdline_control::NodeApi;
use holdline_model::Name;
use holdline_model::access::{AccessCommand, AccessRole, ApiToken, AuditEvent, AuditKind};
use sha2::{Digest as _, Sha256};

use super::{Caller, audit};
use crate::{ClientConnection, token};

/// A user authenticated by the identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// The provider's stable identifier for the user.
    pub subject: String,
    /// The display name.
    pub name: String,
    /// The role granted to the user.
    pub role: AccessRole,
    /// The tenant that the user is restricted to; `None` for all tenants.
    pub tenant: Option<Name>,
}

/// Opens and closes sessions on behalf of one client.
pub struct Sessions<'a> {
    /// The cluster that stores the sessions.
    pub api: &'a NodeApi,
    /// The client's connection, which the audit log records as the source.
    pub connection: &'a ClientConnection,
}

impl Sessions<'_> {
    /// Opens a session and returns its secret. Also revokes a few expired sessions, and the user's
    /// oldest ones beyond eight.
    ///
    /// # Errors
    /// Fails without a quorum, or if the quota of tokens has been reached.
    pub async fn open(&self, person: Person, lasts: Duration) -> Result<String, Problem> {
        let random = token::fresh().map_err(|error| {
            Unavailable::problem(format!("cannot generate a secret: {error}"), "try another node")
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
            created_by: format!(
                "{}{}",
                ApiToken::SESSION_PREFIX,
                hex::encode(&Sha256::digest(&person.subject)[..8])
            )
            .into(),
            expires_at: Some(now.plus_ms(lasts.as_secs() * 1_000)),
        };
        let caller = Caller::from(token.clone());
        let details = vec![caller.to_string(), audit::line(&format!("subject {}", person.subject))];
        let change = async {
            self.evict_old_sessions(&token).await?;
            let command = AccessCommand::PutToken { token: token.clone(), replaces: None };
            Ok(self.api.change_access(command).await?)
        };
        self.audited(self.event("sign in", Some(&caller)), details, change).await?;
        Ok(secret)
    }

    /// Closes the session with this secret. Does nothing if the token is not a session.
    ///
    /// # Errors
    /// Fails without a quorum.
    pub async fn close(&self, secret: &str) -> Result<(), Problem> {
        let digest = Sha256::digest(secret).into();
        let Some(token) = self.api.token(digest).await?.filter(ApiToken::is_session) else {
            return Ok(());
        };
        let change =
            async { Ok(self.api.change_access(AccessCommand::RevokeToken(digest)).await?) };
        self.audited(self.event("sign out", Some(&token.into())), Vec::new(), change).await
    }

    /// Audits a failed sign-in.
    pub async fn reject(&self, problem: &Problem) {
        let (status, details) = (Some(problem.status), vec![audit::line(&problem.detail)]);
        let event = self.event("sign in", None);
        let _counted = self
            .api
            .audit(AuditEvent { kind: AuditKind::Rejection, status, details, ..event })
            .await;
    }

    async fn evict_old_sessions(&self, new: &ApiToken) -> Result<(), Problem> {
        let sessions = self.api.tokens().await?.into_iter().filter(ApiToken::is_session);
        let (mut gone, mut good): (Vec<_>, Vec<_>) =
            sessions.partition(|it| it.has_expired(new.created_at));
        good.retain(|it| it.created_by == new.created_by);
        good.sort_by_key(|it| std::cmp::Reverse(it.created_at));
        gone.truncate(PURGED_AT_ONCE);
        gone.extend(good.into_iter().skip(MAX_OF_PERSON - 1));
        for token in gone {
            // Another node may have revoked it already.
            let _outcome = self.api.change_access(AccessCommand::RevokeToken(token.digest)).await;
        }
        Ok(())
    }

    /// Runs `change` after committing its intent to the audit log, then logs the result.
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

const MAX_OF_PERSON: usize = 8;
const PURGED_AT_ONCE: usize = 4;
