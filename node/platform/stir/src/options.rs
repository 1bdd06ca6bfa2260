//! The `[stir]` table, and the reading of the files that it names.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdline_model::Cidr;
use holdline_routing::VerifyTimes;
use holdline_transport::open_regular;

/// The `[stir]` table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StirOptions {
    pub signing: Option<SigningOptions>,
    pub verifying: Option<VerifyOptions>,
}

/// Our credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningOptions {
    /// A P-256 private key in PEM, as PKCS #8 or SEC 1.
    pub key: PathBuf,
    /// Its certificate in PEM, optionally followed by the intermediate certificates.
    pub certificate: PathBuf,
    /// Where verifiers fetch that file.
    pub certificate_url: String,
}

/// Which signers are trusted, and how their certificates are fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyOptions {
    /// The trusted root certificates, in PEM.
    pub roots: PathBuf,
    /// Revocation lists, in PEM or DER. They are trusted as they are, like the roots.
    pub crls: Vec<PathBuf>,
    /// The CAs of the HTTPS servers, if not the public roots of the web.
    pub tls_ca: Option<PathBuf>,
    /// The internal addresses from which certificates may be fetched.
    pub allow_addresses: Vec<Cidr>,
    pub times: VerifyTimes,
    /// How long a fetched certificate or revocation list is used.
    pub cache: Duration,
}

/// Reads the file that the configuration key `key` names.
pub(crate) fn read(key: &str, path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read =
        open_regular(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 <= MAX_FILE_BYTES => Ok(bytes),
        Ok(_) => Err(unusable(key, path, "it is larger than 16 MiB")),
        Err(error) => Err(unusable(key, path, &error.to_string())),
    }
}

pub(crate) fn unusable(key: &str, path: &Path, why: &str) -> String {
    format!("cannot load {}: {why}; fix the file or stir.{key}", path.display())
}

const MAX_FILE_BYTES: u64 = 16 << 20;
