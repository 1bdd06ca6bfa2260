//! Reads the files that a destination names. The functions block.

use std::io;
use std::path::Path;

use holdline_config::WebhookConfig;

/// Reads the certificates of a destination's `tls_ca` in DER. None stand for the public CAs.
pub(crate) fn trusted_roots(path: Option<&Path>) -> io::Result<Vec<Vec<u8>>> {
    let all =
        path.map(holdline_transport::read_authorities).transpose().map_err(io::Error::other)?;
    Ok(all.iter().flatten().map(|der| der.to_vec()).collect())
}

/// Returns the signing key and the CA certificates of a webhook.
///
/// # Errors
/// A file is unreadable or invalid. The text is for the operator.
pub fn webhook_files(webhook: &WebhookConfig) -> Result<(Vec<u8>, Vec<Vec<u8>>), String> {
    let roots = trusted_roots(webhook.tls_ca.as_deref());
    Ok((webhook.signing_key()?, roots.map_err(|error| error.to_string())?))
}
