//! `holdline token create`, `list`, `renew` and `revoke`. A new secret is the only text on standard
//! output, so it can be redirected to a file.

use std::path::Path;

use holdline_api::TokenView;
use serde_json::json;

use super::describe;
use crate::args::access::TokenCommand;
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::{AdminClient, encoded};
use crate::command::paged;
use crate::credentials::{self, CredentialsError};
use crate::output::Console;
use crate::{CliError, human, require_confirmation};

pub(super) fn run(
    target: &ClusterTarget,
    command: &TokenCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = AdminClient::new(target)?;
    let response = match command {
        TokenCommand::List => {
            let header =
                ["NAME", "ROLE", "TENANT", "CREDENTIAL", "EXPIRES", "CREATED", "CREATED BY"];
            return paged::print(target, (PATH, &[]), (&header, &[]), |it| vec![row(it)], output);
        }
        TokenCommand::Revoke { name } => {
            require_confirmation(target, output, &format!("Permanently revoke token {name}?"))?;
            client.delete(&format!("{PATH}/{}", encoded(name)))?;
            if target.output == OutputFormat::Table {
                output.line(&format!("token {name} revoked"))?;
            }
            return Ok(());
        }
        TokenCommand::Create { name, role, tenant, ttl, certificate } => {
            let pem = certificate.as_deref().map(first_certificate).transpose()?;
            let body = json!({"name": name, "role": role, "tenant": tenant, "ttl_s": ttl, "certificate": pem});
            client.post_body(PATH, &body.to_string())?
        }
        TokenCommand::Renew { name, ttl, rotate } => {
            client.post(&format!("{PATH}/{}/renew?ttl_s={ttl}&rotate={rotate}", encoded(name)))?
        }
    };
    let token: TokenView = response.read()?;
    match (target.output, &token.secret) {
        (OutputFormat::Json, _) => output.line(&response.body)?,
        (OutputFormat::Table, None) => output.line(&describe(&token.identity))?,
        (OutputFormat::Table, Some(secret)) => {
            output.note(&format!(
                "{}; save the secret now, it cannot be shown again",
                describe(&token.identity)
            ));
            output.line(secret)?;
        }
    }
    Ok(())
}

/// Returns only the first certificate of a PEM file, so that a private key in the same file is
/// never sent.
fn first_certificate(path: &Path) -> Result<String, CredentialsError> {
    let (text, end) = (credentials::text_of(path)?, "-----END CERTIFICATE-----");
    let found = text.find("-----BEGIN CERTIFICATE-----").zip(text.find(end));
    let pem = found.and_then(|(from, to)| text.get(from..to + end.len()));
    pem.map(str::to_owned).ok_or_else(|| CredentialsError::file(path, "no PEM certificate found"))
}

fn row(token: &TokenView) -> Vec<String> {
    let identity = &token.identity;
    let expires = identity.expires_at.as_deref().map_or_else(|| "never".to_owned(), human::time);
    vec![
        identity.name.clone(),
        identity.role.as_str().to_owned(),
        identity.tenant.clone().unwrap_or_else(|| "(all)".to_owned()),
        if token.certificate.is_some() { "certificate" } else { "secret" }.to_owned(),
        if token.expired { format!("{expires} (expired)") } else { expires },
        human::time(&token.created_at),
        token.created_by.clone(),
    ]
}

const PATH: &str = "/v1/tokens";
