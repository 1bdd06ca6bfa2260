//! `holdline token create`, `renew` and `revoke`. A new secret is the only text on standard
//! output, so it can be redirected to a file.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{AccessRole, RenewQuery, TokenBody, TokenQuery};

use super::describe;
use crate::credentials::{self, CredentialsError};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print its secret, which cannot be retrieved later
    Create {
        /// Token name, typically the person or application that will use it
        name: String,
        /// Role, which determines the token's permissions
        #[arg(long, value_parser = human::one_of::<AccessRole>(AccessRole::ALL.map(AccessRole::as_str)))]
        role: AccessRole,
        /// Restrict the token to this tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// Lifetime, such as 90d or 36h, or `forever`
        #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = human::lifetime)]
        ttl: u64,
        /// Authenticate with this client certificate (PEM) instead of a secret
        #[arg(long, value_name = "FILE")]
        certificate: Option<PathBuf>,
    },
    /// Set a new expiry time for a token
    Renew {
        /// Token name
        name: String,
        /// The token's tenant, if several tokens have this name
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// Lifetime from now, such as 90d or 36h, or `forever`
        #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = human::lifetime)]
        ttl: u64,
        /// Also replace the secret. The old secret stops working immediately
        #[arg(long)]
        rotate: bool,
    },
    /// Revoke a token and close its connections on all nodes
    Revoke {
        /// Token name
        name: String,
        /// The token's tenant, if several tokens have this name
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &TokenCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let token = match command {
        TokenCommand::Revoke { name, tenant } => {
            return target.perform_confirmed(
                |yes| api::revoke_token(name, &TokenQuery { tenant: tenant.clone(), yes }),
                &format!("token {name} revoked"),
                output,
            );
        }
        TokenCommand::Create { name, role, tenant, ttl, certificate } => {
            let certificate = certificate.as_deref().map(first_certificate).transpose()?;
            let name = name.clone();
            let tenant = tenant.clone();
            let body = TokenBody { name, role: *role, tenant, ttl_s: Some(*ttl), certificate };
            target.fetch(api::create_token(&body), output)?
        }
        TokenCommand::Renew { name, tenant, ttl, rotate } => {
            let ttl_s = Some(*ttl);
            let rotate = *rotate;
            let query = |yes| RenewQuery { tenant: tenant.clone(), ttl_s, rotate, yes };
            target.fetch_confirmed(|yes| api::renew_token(name, &query(yes)), output)?
        }
    };
    let Some(token) = token else { return Ok(()) };
    let identity = describe(&token.identity);
    if token.secret.is_some() {
        output.note(&format!("{identity}; save the secret now, it cannot be shown again"));
    }
    Ok(output.line(&token.secret.unwrap_or(identity))?)
}

/// Returns only the first certificate of a PEM file, so that a private key in the same file is
/// never sent.
fn first_certificate(path: &Path) -> Result<String, CredentialsError> {
    let text = credentials::text_of(path)?;
    let end = "-----END CERTIFICATE-----";
    let found = text.find("-----BEGIN CERTIFICATE-----").zip(text.find(end));
    let pem = found.and_then(|(from, to)| text.get(from..to + end.len()));
    pem.map(str::to_owned).ok_or_else(|| CredentialsError::file(path, "no PEM certificate found"))
}
