//! The cluster's certificate authority (CA). The operator creates it once and keeps it off the
//! nodes. It signs one certificate per node.
//!
//! Its directory holds `ca.pem`, `ca.key`, `node-N.pem`, `node-N.key`, and `issued`, which has one
//! line per certificate. Keys are readable only by their owner.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use holdline_config::{NameHash, files};
use holdline_model::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SerialNumber,
};
use sha2::{Digest, Sha256};
use time::{Duration, OffsetDateTime};

use super::name;

/// The file name of the CA certificate, which every node needs.
pub const CA: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const ISSUED: &str = "issued";
const AUTHORITY_DAYS: i64 = 3_650;

/// A CA stored in a directory.
#[derive(Debug)]
pub struct CertificateAuthority {
    directory: PathBuf,
    cluster: String,
    id: NameHash,
}

/// An issued node certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub node: NodeId,
    /// The serial number, in hexadecimal.
    pub serial: String,
    /// The expiry time, in RFC 3339 format.
    pub not_after: String,
    /// SHA-256 of the certificate, in hexadecimal.
    pub fingerprint: String,
}

/// The reason why a CA operation failed.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The directory already contains a CA.
    #[error("{} already contains a certificate authority: use it, or choose another directory", .0.display())]
    Exists(PathBuf),
    /// The directory contains no CA.
    #[error("{} contains no certificate authority: create one with `holdline ca init --cluster NAME`", .0.display())]
    Missing(PathBuf),
    /// A file of the CA is malformed.
    #[error("{} is not a valid `holdline ca` file: {}", .0.display(), .1)]
    Malformed(PathBuf, String),
    /// A file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    /// A certificate cannot be generated.
    #[error("cannot create the certificate: {0}")]
    Generate(#[from] rcgen::Error),
}

type AuthorityResult<T> = Result<T, AuthorityError>;

impl CertificateAuthority {
    /// Creates a CA for `cluster` in `directory`.
    ///
    /// # Errors
    /// Fails if the directory already contains a CA or cannot be written.
    pub fn init(
        directory: &Path,
        cluster: &str,
        id: NameHash,
        now: OffsetDateTime,
    ) -> AuthorityResult<Self> {
        fs::create_dir_all(directory)
            .map_err(|error| AuthorityError::Io(directory.to_owned(), error))?;
        if directory.join(CA).exists() || directory.join(CA_KEY).exists() {
            return Err(AuthorityError::Exists(directory.to_owned()));
        }
        let key = new_key()?;
        let certificate = authority(cluster, now).self_signed(&key)?;
        let header = format!("{cluster}\n{}\n", now.unix_timestamp());
        write(&directory.join(CA_KEY), &key.serialize_pem(), 0o600)?;
        write(&directory.join(ISSUED), &header, 0o644)?;
        write(&directory.join(CA), &certificate.pem(), 0o644)?;
        Ok(Self { directory: directory.to_owned(), cluster: cluster.to_owned(), id })
    }

    /// Opens the CA in `directory`. `id_of` maps a cluster name to its ID.
    ///
    /// # Errors
    /// Fails if the directory contains no valid CA.
    pub fn open(directory: &Path, id_of: impl FnOnce(&str) -> NameHash) -> AuthorityResult<Self> {
        let (cluster, _) = header(directory)?;
        let id = id_of(&cluster);
        Ok(Self { directory: directory.to_owned(), cluster, id })
    }

    /// Returns the cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Issues a node certificate that is valid for `days`, replacing the files of any earlier one.
    /// `hosts` are the names and addresses of the node's admin port.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written.
    pub fn issue(
        &self,
        node: NodeId,
        hosts: &[String],
        days: u32,
        now: OffsetDateTime,
    ) -> AuthorityResult<IssuedCertificate> {
        let (_, created_at) = header(&self.directory)?;
        let key_path = self.directory.join(CA_KEY);
        let text = read(&key_path)?;
        let malformed =
            |error: rcgen::Error| AuthorityError::Malformed(key_path.clone(), error.to_string());
        let issuer = Issuer::new(
            authority(&self.cluster, created_at),
            KeyPair::from_pem(&text).map_err(malformed)?,
        );
        let mut serial = [0; 8];
        getrandom::fill(&mut serial)
            .map_err(|error| AuthorityError::Io(self.directory.clone(), io::Error::other(error)))?;
        serial[0] &= 0x7f;
        let names = [&[name::of_cluster(self.id), name::of_node(self.id, node)], hosts].concat();
        let mut params = of_node(names, &format!("holdline {} node {node}", self.cluster))?;
        // Backdate the certificate, so that a node whose clock is slightly behind accepts it.
        params.not_before = now - Duration::hours(1);
        params.not_after = now + Duration::days(days.into());
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        let key = new_key()?;
        let certificate = params.signed_by(&key, &issuer)?;
        let issued = IssuedCertificate {
            node,
            serial: hex::encode(serial),
            not_after: rfc3339(params.not_after),
            fingerprint: hex::encode(Sha256::digest(certificate.der())),
        };
        // Write the key first. A node that reloads in between finds a mismatched pair and keeps the
        // old one.
        write(&self.directory.join(format!("node-{node}.key")), &key.serialize_pem(), 0o600)?;
        write(&self.directory.join(format!("node-{node}.pem")), &certificate.pem(), 0o644)?;
        self.record(&issued)?;
        Ok(issued)
    }

    /// Returns the issued certificates, oldest first.
    ///
    /// # Errors
    /// Fails if the list cannot be read.
    pub fn list(&self) -> AuthorityResult<Vec<IssuedCertificate>> {
        let path = self.directory.join(ISSUED);
        let text = read(&path)?;
        let line = |line: &str| {
            let malformed = || AuthorityError::Malformed(path.clone(), line.to_owned());
            let mut words = line.split_whitespace();
            let mut word = || words.next().map(str::to_owned).ok_or_else(malformed);
            Ok(IssuedCertificate {
                node: word()?.parse().map_err(|_| malformed())?,
                serial: word()?,
                not_after: word()?,
                fingerprint: word()?,
            })
        };
        text.lines().skip(2).map(line).collect()
    }

    fn record(&self, issued: &IssuedCertificate) -> AuthorityResult<()> {
        let path = self.directory.join(ISSUED);
        let IssuedCertificate { node, serial, not_after, fingerprint } = issued;
        let opened = OpenOptions::new().append(true).open(&path);
        let written =
            opened.and_then(|mut file| writeln!(file, "{node} {serial} {not_after} {fingerprint}"));
        written.map_err(|error| AuthorityError::Io(path, error))
    }
}

/// Reads the cluster's name and the CA's creation time.
fn header(directory: &Path) -> AuthorityResult<(String, OffsetDateTime)> {
    let path = directory.join(ISSUED);
    if !path.exists() {
        return Err(AuthorityError::Missing(directory.to_owned()));
    }
    let text = read(&path)?;
    let mut lines = text.lines();
    let cluster = lines.next().unwrap_or_default().to_owned();
    let created_at = lines.next().and_then(|line| line.parse().ok());
    let created_at =
        created_at.and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    match created_at {
        Some(created_at) if !cluster.is_empty() => Ok((cluster, created_at)),
        _ => Err(AuthorityError::Malformed(path, "its header is invalid".to_owned())),
    }
}

/// Returns the parameters of the CA certificate, which depend only on the name and the creation
/// time.
fn authority(cluster: &str, created_at: OffsetDateTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&format!("holdline {cluster} authority"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = created_at - Duration::hours(1);
    params.not_after = created_at + Duration::days(AUTHORITY_DAYS);
    params
}

/// Generates the key of a certificate. rcgen would choose P-384, whose handshakes are slower.
pub(crate) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Returns the parameters of a node certificate, which serves as both a server and a client
/// certificate.
pub(crate) fn of_node(names: Vec<String>, name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = common_name(name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

fn common_name(name: &str) -> DistinguishedName {
    let mut common_name = DistinguishedName::new();
    common_name.push(DnType::CommonName, name);
    common_name
}

fn write(path: &Path, text: &str, mode: u32) -> AuthorityResult<()> {
    files::replace(path, text, mode).map_err(|error| AuthorityError::Io(path.to_owned(), error))
}

fn read(path: &Path) -> AuthorityResult<String> {
    fs::read_to_string(path).map_err(|error| AuthorityError::Io(path.to_owned(), error))
}

fn rfc3339(at: OffsetDateTime) -> String {
    let format = time::format_description::well_known::Rfc3339;
    at.replace_nanosecond(0).unwrap_or(at).format(&format).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rustls::RootCertStore;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, UnixTime};
    use rustls::server::WebPkiClientVerifier;

    use super::*;
    use crate::name::{CertificateName, of_certificate};

    const ID: NameHash = NameHash(77);

    fn now() -> OffsetDateTime {
        OffsetDateTime::from_unix_timestamp(1_800_000_000).unwrap()
    }

    #[test]
    fn an_issued_certificate_names_its_node_and_is_signed_by_the_ca() {
        let directory = tempfile::TempDir::new().unwrap();
        CertificateAuthority::init(directory.path(), "acme", ID, now()).unwrap();
        let again = CertificateAuthority::init(directory.path(), "acme", ID, now());
        assert_matches!(again, Err(AuthorityError::Exists(_)));
        let authority = CertificateAuthority::open(directory.path(), |name| {
            assert_eq!(name, "acme");
            ID
        });
        let authority = authority.unwrap();
        // Issue later, so that the CA's parameters have to be rebuilt.
        let later = now() + Duration::days(30);
        let first = authority.issue(NodeId(4), &["10.0.0.4".into()], 365, later).unwrap();
        let second = authority.issue(NodeId(4), &["10.0.0.4".into()], 365, later).unwrap();
        assert_ne!(first.fingerprint, second.fingerprint);
        assert_eq!(authority.list().unwrap(), [first, second]);
        let der = |name: &str| CertificateDer::from_pem_file(directory.path().join(name)).unwrap();
        let named = of_certificate(&der("node-4.pem"));
        assert_eq!(named, Some(CertificateName { cluster: ID, node: NodeId(4) }));
        let mut roots = RootCertStore::empty();
        roots.add(der(CA)).unwrap();
        let provider = holdline_tls::provider();
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().unwrap();
        let at = |time: OffsetDateTime| {
            let seconds = u64::try_from(time.unix_timestamp()).unwrap();
            UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))
        };
        let node = der("node-4.pem");
        assert!(verifier.verify_client_cert(&node, &[], at(later)).is_ok());
        let over = verifier.verify_client_cert(&node, &[], at(later + Duration::days(366)));
        assert!(over.is_err(), "the certificate has expired");
    }

    #[test]
    fn the_error_for_a_missing_ca_explains_how_to_create_one() {
        let directory = tempfile::TempDir::new().unwrap();
        let error = CertificateAuthority::open(directory.path(), |_| ID).unwrap_err().to_string();
        assert!(error.contains("holdline ca init --cluster NAME"), "{error}");
    }
}
