//! The root token's file in the data directory. Only the node's user and root can read it, which
//! makes them the only administrators on the host.
//!
//! Unless a token is configured, each start generates a new one. A token captured by a process that
//! listened on the node's address while it was down is therefore useless.

use std::io;
use std::path::Path;

use holdline_config::AdminToken;
use holdline_config::files;

/// The name of the token file in the data directory.
pub const TOKEN_FILE: &str = "admin.token";

/// The name of the file, in the same directory, with the CA certificate that signs the nodes' admin
/// certificates.
pub const CA_FILE: &str = "admin-ca.pem";

/// The prefix of token secrets, which lets secret scanners recognise them.
pub(crate) const PREFIX: &str = "hlt_";

/// Writes the configured token, or a newly generated one, to the token file.
///
/// # Errors
/// Fails if the file cannot be written or the system RNG is unavailable.
pub fn publish(data_dir: &Path, configured: Option<&AdminToken>) -> io::Result<AdminToken> {
    let token = match configured {
        Some(token) => token.clone(),
        None => fresh()?,
    };
    files::replace(&data_dir.join(TOKEN_FILE), &format!("{}\n", token.as_str()), 0o600)?;
    Ok(token)
}

/// Generates a token of 256 random bits.
pub(crate) fn fresh() -> io::Result<AdminToken> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    AdminToken::try_from(hex::encode(bytes).as_str()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use holdline_config::read_secret;

    #[test]
    fn each_start_generates_a_new_token_that_only_the_owner_can_read() {
        let data_dir = tempfile::TempDir::new().unwrap();
        let path = data_dir.path().join(TOKEN_FILE);
        std::fs::write(&path, "an old token").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666)).unwrap();
        let first = publish(data_dir.path(), None).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read_secret(&path).unwrap(), first.as_str());
        assert_ne!(publish(data_dir.path(), None).unwrap(), first);
        publish(data_dir.path(), Some(&first)).unwrap();
        assert_eq!(
            read_secret(&path).unwrap(),
            first.as_str(),
            "a configured token is written too"
        );
    }
}
