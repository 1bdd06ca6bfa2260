//! Authentication of RPCs between nodes. Every request carries the cluster secret as a bearer
//! token, the sender's format versions, and its cluster ID if it has one.
//!
//! The secret keeps out unauthenticated peers. The cluster ID keeps out nodes that have the same
//! secret but another history, such as those from before a restore. TLS provides the encryption.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdline_types::{ClusterId, Format};
use subtle::ConstantTimeEq;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::ClusterIdCell;

/// The secret that all nodes of a cluster share, in hexadecimal. `Debug` does not print it.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret(Arc<str>);

/// The text is not a valid cluster secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a cluster secret must be {MIN_DIGITS} to {MAX_DIGITS} hexadecimal digits; this one has {length} characters"
)]
pub struct InvalidSecret {
    /// The length of the rejected text, in bytes.
    pub length: usize,
}

/// 128 bits.
const MIN_DIGITS: usize = 32;
const MAX_DIGITS: usize = 256;
const HEADER: &str = "authorization";
const SCHEME: &str = "Bearer ";
/// Carries the format version of the sender's replicated state.
const FORMAT_HEADER: &str = "holdline-format";
/// Carries the newest format version that the sender supports.
const READS_HEADER: &str = "holdline-reads-format";
/// Carries the sender's cluster ID.
const CLUSTER_HEADER: &str = "holdline-cluster";
/// The prefix of the error message for incompatible format versions.
pub const FORMAT_MISMATCH: &str = "incompatible format versions";

impl FromStr for ClusterSecret {
    type Err = InvalidSecret;

    fn from_str(text: &str) -> Result<Self, InvalidSecret> {
        let fits = (MIN_DIGITS..=MAX_DIGITS).contains(&text.len());
        if fits && text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Ok(Self(text.to_ascii_lowercase().into()));
        }
        Err(InvalidSecret { length: text.len() })
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(…)")
    }
}

/// Provides the current format version of this node's replicated state.
#[derive(Clone)]
pub struct ActiveFormat(Arc<dyn Fn() -> Format + Send + Sync>);

impl ActiveFormat {
    /// Wraps `format`, which is called for every RPC and must not block.
    pub fn new(format: impl Fn() -> Format + Send + Sync + 'static) -> Self {
        Self(Arc::new(format))
    }
}

impl Default for ActiveFormat {
    /// Reports the oldest format, as a node without state does.
    fn default() -> Self {
        Self::new(|| Format::OLDEST)
    }
}

impl fmt::Debug for ActiveFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Spoken").field(&(self.0)()).finish()
    }
}

/// Adds the cluster secret, the cluster ID and this node's format versions to every outgoing request.
#[derive(Clone, Debug)]
pub struct RpcCredentials {
    value: MetadataValue<Ascii>,
    cluster: ClusterIdCell,
    active_format: ActiveFormat,
}

impl RpcCredentials {
    /// Returns an interceptor that sends `secret`, the cluster ID and the given format version.
    #[must_use]
    pub fn new(
        secret: &ClusterSecret,
        cluster: ClusterIdCell,
        active_format: ActiveFormat,
    ) -> Self {
        let mut value = MetadataValue::try_from(format!("{SCHEME}{}", secret.0))
            .expect("hexadecimal digits are a valid header value");
        value.set_sensitive(true);
        Self { value, cluster, active_format }
    }
}

impl Interceptor for RpcCredentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(HEADER, self.value.clone());
        let active_format = MetadataValue::from(u16::from((self.active_format.0)().0));
        request.metadata_mut().insert(FORMAT_HEADER, active_format);
        let reads = MetadataValue::from(u16::from(Format::newest().0));
        request.metadata_mut().insert(READS_HEADER, reads);
        if let Some(cluster) = self.cluster.get() {
            request.metadata_mut().insert(CLUSTER_HEADER, MetadataValue::from(cluster.0));
        }
        Ok(request)
    }
}

/// Rejects requests that lack the cluster secret, or come from a node of another cluster or one
/// with no format version in common with this one.
#[derive(Clone, Debug)]
pub struct RpcAuthenticator {
    secret: ClusterSecret,
    active_format: ActiveFormat,
    service: &'static str,
    cluster: ClusterIdCell,
    is_open_to_newcomers: bool,
    /// The foreign cluster ID that was logged last.
    logged: Arc<AtomicU64>,
}

impl RpcAuthenticator {
    /// Creates the check. `service` labels its rejections in `holdline_rpc_rejected_total`.
    #[must_use]
    pub fn new(
        secret: &ClusterSecret,
        cluster: ClusterIdCell,
        active_format: ActiveFormat,
        service: &'static str,
    ) -> Self {
        let secret = secret.clone();
        let logged = Arc::default();
        Self { secret, active_format, service, cluster, is_open_to_newcomers: false, logged }
    }

    /// Also accepts a request if its sender or this node has no cluster ID yet.
    #[must_use]
    pub fn open_to_newcomers(self) -> Self {
        Self { is_open_to_newcomers: true, ..self }
    }

    fn check_cluster(&self, request: &Request<()>) -> Result<(), Status> {
        let header = request.metadata().get(CLUSTER_HEADER);
        let theirs = header.and_then(|value| value.to_str().ok()?.parse::<ClusterId>().ok());
        match (self.cluster.get(), theirs) {
            (Some(ours), Some(theirs)) if ours == theirs => Ok(()),
            (Some(ours), Some(theirs)) => {
                holdline_metrics::rpc_rejected_total(self.service, "cluster").increment(1);
                if self.logged.swap(theirs.0, Ordering::Relaxed) != theirs.0 {
                    tracing::error!(
                        event = "peer.cluster_mismatch", %ours, %theirs,
                        "rejected a node that has the data of another cluster: run holdline status"
                    );
                }
                let text = format!("this node belongs to cluster {ours}, not to cluster {theirs}");
                Err(Status::failed_precondition(text))
            }
            _ if self.is_open_to_newcomers => Ok(()),
            _ => Err(Status::unavailable("this node or the caller has no cluster ID yet")),
        }
    }

    fn has_secret(&self, request: &Request<()>) -> bool {
        let value = request.metadata().get(HEADER).map(MetadataValue::as_encoded_bytes);
        let Some(presented) = value.and_then(|value| value.strip_prefix(SCHEME.as_bytes())) else {
            return false;
        };
        // Compare in constant time, so that timing does not reveal the secret.
        presented.ct_eq(self.secret.0.as_bytes()).into()
    }
}

/// Returns the reason why the caller's format versions are incompatible with ours, if they are.
fn format_mismatch(request: &Request<()>, ours: Format) -> Option<String> {
    let header = |name| request.metadata().get(name)?.to_str().ok()?.parse().ok().map(Format);
    let (Some(active_format), Some(reads)) = (header(FORMAT_HEADER), header(READS_HEADER)) else {
        return Some(format!("the {FORMAT_HEADER} or {READS_HEADER} header is missing or invalid"));
    };
    if Format::known(active_format.0.into()).is_none() {
        let oldest = Format::OLDEST;
        let newest = Format::newest();
        return Some(format!(
            "the caller uses format {active_format}, but this node supports only {oldest} to {newest}"
        ));
    }
    (reads < ours).then(|| {
        format!("the caller supports formats up to {reads}, but this cluster uses {ours}: upgrade the caller")
    })
}

impl Interceptor for RpcAuthenticator {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        if self.has_secret(&request) {
            let Some(why) = format_mismatch(&request, (self.active_format.0)()) else {
                return self.check_cluster(&request).map(|()| request);
            };
            holdline_metrics::rpc_rejected_total(self.service, "format").increment(1);
            return Err(Status::failed_precondition(format!("{FORMAT_MISMATCH}: {why}")));
        }
        holdline_metrics::rpc_rejected_total(self.service, "secret").increment(1);
        Err(Status::unauthenticated("the request does not carry this cluster's secret"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "000102030405060708090a0b0c0d0e0f";

    fn presented(value: &str) -> Request<()> {
        let mut request = Request::new(());
        request.metadata_mut().insert(HEADER, value.parse().unwrap());
        request
    }

    #[test]
    fn a_secret_must_be_long_and_hexadecimal() {
        assert!(SECRET.parse::<ClusterSecret>().is_ok());
        assert_eq!("00".parse::<ClusterSecret>(), Err(InvalidSecret { length: 2 }));
        let other = SECRET.replace('0', "g");
        assert_eq!(other.parse::<ClusterSecret>(), Err(InvalidSecret { length: 32 }));
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let text = format!("{:?}", SECRET.parse::<ClusterSecret>().unwrap());
        assert!(!text.contains("0a0b"), "{text}");
    }

    #[test]
    fn rejects_a_missing_wrong_or_truncated_secret() {
        let secret: ClusterSecret = SECRET.parse().unwrap();
        let check =
            RpcAuthenticator::new(&secret, ClusterId(7).into(), ActiveFormat::default(), "raft");
        assert!(check.has_secret(&presented(&format!("Bearer {SECRET}"))));
        assert!(!check.has_secret(&Request::new(())));
        assert!(!check.has_secret(&presented(SECRET)));
        assert!(!check.has_secret(&presented(&format!("Bearer {}", &SECRET[..30]))));
        assert!(!check.has_secret(&presented(&format!("Bearer {}", SECRET.replace('e', "f")))));
    }

    #[test]
    fn reports_incompatible_format_versions() {
        let why = |active_format: &str, reads: Option<&str>, ours: u8| {
            let mut request = Request::new(());
            request.metadata_mut().insert(FORMAT_HEADER, active_format.parse().unwrap());
            if let Some(reads) = reads {
                request.metadata_mut().insert(READS_HEADER, reads.parse().unwrap());
            }
            format_mismatch(&request, Format(ours))
        };
        assert!(why("1", None, 1).is_some(), "both headers are required");
        assert_eq!(why("1", Some("1"), 1), None);
        assert_eq!(why("1", Some("2"), 1), None, "the caller runs a newer binary");
        assert_eq!(why("1", Some("2"), 2), None, "the caller has not applied the upgrade yet");
        let older =
            "the caller supports formats up to 1, but this cluster uses 2: upgrade the caller";
        assert_eq!(why("1", Some("1"), 2).as_deref(), Some(older));
        let newer = "the caller uses format 3, but this node supports only 1 to 2";
        assert_eq!(why("3", Some("3"), 1).as_deref(), Some(newer));
        assert!(why("0", Some("1"), 1).is_some());
        assert!(why("two", Some("1"), 1).is_some());
    }

    #[test]
    fn rejects_a_caller_with_an_unsupported_format() {
        let secret: ClusterSecret = SECRET.parse().unwrap();
        let mut request =
            RpcCredentials::new(&secret, ClusterId(7).into(), ActiveFormat::default())
                .call(Request::new(()))
                .unwrap();
        request.metadata_mut().insert(FORMAT_HEADER, "9".parse().unwrap());
        let rejected =
            RpcAuthenticator::new(&secret, ClusterId(7).into(), ActiveFormat::default(), "raft")
                .call(request)
                .unwrap_err();
        let text = "incompatible format versions: the caller uses format 9, but this node supports only 1 to ";
        assert!(rejected.message().starts_with(text), "{}", rejected.message());
    }

    #[test]
    fn requires_the_same_cluster_id_and_admits_newcomers_only_where_allowed() {
        let secret: ClusterSecret = SECRET.parse().unwrap();
        let accepts = |ours: Option<u64>, theirs: Option<u64>| {
            let cell = |id: Option<u64>| id.map(|id| ClusterId(id).into()).unwrap_or_default();
            let mut sender = RpcCredentials::new(&secret, cell(theirs), ActiveFormat::default());
            let check = RpcAuthenticator::new(&secret, cell(ours), ActiveFormat::default(), "raft");
            [check.clone(), check.open_to_newcomers()]
                .map(|mut check| check.call(sender.call(Request::new(())).unwrap()).is_ok())
        };
        assert_eq!(accepts(Some(7), Some(7)), [true, true]);
        assert_eq!(accepts(Some(7), Some(8)), [false, false]);
        for (ours, theirs) in [(Some(7), None), (None, Some(7)), (None, None)] {
            assert_eq!(accepts(ours, theirs), [false, true], "{ours:?}, {theirs:?}");
        }
    }

    #[test]
    fn accepts_a_request_with_our_credentials() {
        let secret: ClusterSecret = SECRET.to_ascii_uppercase().parse().unwrap();
        let request = RpcCredentials::new(&secret, ClusterId(7).into(), ActiveFormat::default())
            .call(Request::new(()))
            .unwrap();
        assert!(
            RpcAuthenticator::new(&secret, ClusterId(7).into(), ActiveFormat::default(), "raft")
                .call(request)
                .is_ok()
        );
    }
}
