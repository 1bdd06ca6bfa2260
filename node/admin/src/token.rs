//! The admin API's token in a file of the data folder, by which whoever may read that folder (the
//! node's own user, and root) is the administrator, and nobody else on the host.
//!
//! Unless one is configured, each start makes another: whoever listened at the node's address while it
//! was down, and was shown the old one, has nothing.

use std::io;
use std::path::Path;

use holdline_config::AdminToken;
use holdline_config::files;

/// Its name in the data folder.
pub const TOKEN_FILE: &str = "admin.token";

/// Beside it: the authority of the certificates that nodes make for their admin ports.
pub const CA_FILE: &str = "admin-ca.pem";

/// What the secrets of the cluster's tokens begin with, so that scanners find them.
pub(crate) const PREFIX: &str = "hlt_";

/// Puts the token that is in force into its file: the configured one, or a new one.
///
/// # Errors
/// It cannot be written, or the system gives no random numbers.
pub fn publish(folder: &Path, configured: Option<&AdminToken>) -> io::Result<AdminToken> {
    let token = match configured {
        Some(token) => token.clone(),
        None => fresh()?,
    };
    files::replace(&folder.join(TOKEN_FILE), &format!("{}\n", token.as_str()), 0o600)?;
    Ok(token)
}

/// 256 random bits.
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
    fn each_start_makes_another_that_only_its_user_can_read() {
        let folder = tempfile::TempDir::new().unwrap();
        let path = folder.path().join(TOKEN_FILE);
        std::fs::write(&path, "left by somebody").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666)).unwrap();
        let first = publish(folder.path(), None).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read_secret(&path).unwrap(), first.as_str());
        assert_ne!(publish(folder.path(), None).unwrap(), first);
        publish(folder.path(), Some(&first)).unwrap();
        assert_eq!(read_secret(&path).unwrap(), first.as_str(), "a configured one is found, too");
    }
}
