//! Sessions: short-lived tokens for users authenticated by an identity provider.
//!
//! A session is an ordinary token, so it is valid on every node, is listed, and can be revoked. It
//! counts toward the quota of tokens like any other.

use std::net::IpAddr;
use std::time::Duration;

use holdline_api::Problem;
use holdline_api::kind::Unavailable;
use holdline_control::{AccessStore, Control};
use holdline_model::Name;
use holdline_model::access::{AccessCommand, AccessRole, ApiToken};
use holdline_runtime::clock::Clock;
use sha2::{Digest as _, Sha256};

use super::Caller;
use super::audit::{self, Auditor};
use crate::token;

/// A user authenticated by the identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// The provider's stable identifier for the user.
    pub subject: String,
    /// The display name.
    pub name: String,
    pub role: AccessRole,
    /// The tenant that the user is restricted to; `None` for all tenants.
    pub tenant: Option<Name>,
}

/// Opens and closes sessions. `source` is the client's address, for the audit log.
#[derive(Debug)]
pub struct Sessions {
    access: AccessStore,
    auditor: Auditor,
    clock: Clock,
}

impl Sessions {
    #[must_use]
    pub fn new(control: &Control) -> Self {
        Self {
            access: control.access.clone(),
            auditor: Auditor::new(control),
            clock: control.replica.clock.clone(),
        }
    }

    /// Opens a session and returns its secret. Also revokes a few expired sessions, and the user's
    /// oldest ones beyond eight.
    ///
    /// # Errors
    /// Fails without a quorum, or if the quota of tokens has been reached.
    pub async fn open(
        &self,
        person: Person,
        lasts: Duration,
        source: Option<IpAddr>,
    ) -> Result<String, Problem> {
        let random = token::fresh().map_err(|error| {
            Unavailable::problem(format!("cannot generate a secret: {error}"), "try another node")
        })?;
        let secret = format!("{}{}", token::PREFIX, random.as_str());
        let now = self.clock.utc();
        let digest = Sha256::digest(&secret);
        let plain = |letter: char| match letter.is_ascii_alphanumeric() || ".@-".contains(letter) {
            true => letter,
            false => '_',
        };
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
            Ok(self.access.change(command).await?)
        };
        let event = self.auditor.action("sign in", None, source, Some(&caller));
        self.auditor.change(event, details, change).await?;
        Ok(secret)
    }

    /// Closes the session with this secret. Does nothing if the token is not a session.
    ///
    /// # Errors
    /// Fails without a quorum.
    pub async fn close(&self, secret: &str, source: Option<IpAddr>) -> Result<(), Problem> {
        let digest = Sha256::digest(secret).into();
        let Some(token) = self.access.token(digest).await?.filter(ApiToken::is_session) else {
            return Ok(());
        };
        let change = async { Ok(self.access.change(AccessCommand::RevokeToken(digest)).await?) };
        let event = self.auditor.action("sign out", None, source, Some(&token.into()));
        self.auditor.change(event, Vec::new(), change).await
    }

    /// Audits a failed sign-in.
    pub(crate) async fn reject(&self, problem: &Problem, source: Option<IpAddr>) {
        let event = self.auditor.action("sign in", None, source, None);
        self.auditor.record_rejection(event, problem).await;
    }

    async fn evict_old_sessions(&self, new: &ApiToken) -> Result<(), Problem> {
        let sessions = self.access.sessions().await?.into_iter();
        let (mut gone, mut good): (Vec<_>, Vec<_>) =
            sessions.partition(|session| session.has_expired(new.created_at));
        good.retain(|session| session.created_by == new.created_by);
        good.sort_by_key(|session| std::cmp::Reverse(session.created_at));
        gone.truncate(PURGED_AT_ONCE);
        gone.extend(good.into_iter().skip(MAX_OF_PERSON - 1));
        for token in gone {
            // Another node may have revoked it already.
            let _outcome = self.access.change(AccessCommand::RevokeToken(token.digest)).await;
        }
        Ok(())
    }
}

const MAX_OF_PERSON: usize = 8;
const PURGED_AT_ONCE: usize = 4;
