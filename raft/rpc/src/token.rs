//! The secret that the nodes of a cluster share, carried by every call as a bearer token.
//!
//! It keeps strangers and the nodes of other clusters out. It does not encrypt.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use holdline_model::Format;
use subtle::ConstantTimeEq;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The secret, as hexadecimal digits. Not shown in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterToken(Arc<str>);

/// The text is not a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a cluster token is {MIN_DIGITS} to {MAX_DIGITS} hexadecimal digits; this text has {length} characters"
)]
pub struct InvalidToken {
    /// Length of the text.
    pub length: usize,
}

/// 128 bits.
const MIN_DIGITS: usize = 32;
const MAX_DIGITS: usize = 256;
const HEADER: &str = "authorization";
const SCHEME: &str = "Bearer ";
/// The format that the sender's state has.
const FORMAT_HEADER: &str = "holdline-format";
/// The newest format that the sender reads.
const READS_HEADER: &str = "holdline-reads-format";
/// How the refusal of another format begins.
pub const FORMAT_REFUSED: &str = "the formats differ";

impl FromStr for ClusterToken {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let fits = (MIN_DIGITS..=MAX_DIGITS).contains(&text.len());
        if fits && text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Ok(Self(text.to_ascii_lowercase().into()));
        }
        Err(InvalidToken { length: text.len() })
    }
}

impl fmt::Debug for ClusterToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterToken(…)")
    }
}

/// Which format this node's state has, as it is now.
#[derive(Clone)]
pub struct SpokenFormat(Arc<dyn Fn() -> Format + Send + Sync>);

impl SpokenFormat {
    /// Asked for every call: it must not wait.
    pub fn new(format: impl Fn() -> Format + Send + Sync + 'static) -> Self {
        Self(Arc::new(format))
    }
}

impl Default for SpokenFormat {
    /// That of a node that has no state yet.
    fn default() -> Self {
        Self::new(|| Format::OLDEST)
    }
}

impl fmt::Debug for SpokenFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Spoken").field(&(self.0)()).finish()
    }
}

/// Puts the token on every call that leaves, and which formats this node speaks and reads.
#[derive(Clone, Debug)]
pub struct TokenSigner {
    value: MetadataValue<Ascii>,
    spoken: SpokenFormat,
}

impl TokenSigner {
    /// What calls of a node with this token say.
    #[must_use]
    pub fn new(token: &ClusterToken, spoken: SpokenFormat) -> Self {
        let mut value = MetadataValue::try_from(format!("{SCHEME}{}", token.0))
            .expect("hexadecimal digits are a header value");
        value.set_sensitive(true);
        Self { value, spoken }
    }
}

impl Interceptor for TokenSigner {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(HEADER, self.value.clone());
        let spoken = MetadataValue::from(u16::from((self.spoken.0)().0));
        request.metadata_mut().insert(FORMAT_HEADER, spoken);
        let reads = MetadataValue::from(u16::from(Format::NEWEST.0));
        request.metadata_mut().insert(READS_HEADER, reads);
        Ok(request)
    }
}

/// Refuses every call that comes without the token, or from a node that this one has no format in common
/// with.
#[derive(Clone, Debug)]
pub struct TokenCheck {
    token: ClusterToken,
    spoken: SpokenFormat,
    service: &'static str,
}

impl TokenCheck {
    /// Creates the check. `service` labels its rejections in `holdline_rpc_rejected_total`.
    #[must_use]
    pub fn new(token: &ClusterToken, spoken: SpokenFormat, service: &'static str) -> Self {
        Self { token: token.clone(), spoken, service }
    }

    fn is_right(&self, request: &Request<()>) -> bool {
        let value = request.metadata().get(HEADER).map(MetadataValue::as_encoded_bytes);
        let Some(shown) = value.and_then(|value| value.strip_prefix(SCHEME.as_bytes())) else {
            return false;
        };
        // Takes as long for a wrong token as for the right one.
        shown.ct_eq(self.token.0.as_bytes()).into()
    }
}

/// Why we and the caller do not understand each other, if we do not.
fn contradiction(request: &Request<()>, ours: Format) -> Option<String> {
    let header = |name| request.metadata().get(name)?.to_str().ok()?.parse().ok().map(Format);
    let (Some(spoken), Some(reads)) = (header(FORMAT_HEADER), header(READS_HEADER)) else {
        return Some(format!("the {FORMAT_HEADER} or {READS_HEADER} header is missing or invalid"));
    };
    if Format::known(spoken.0.into()).is_none() {
        let (oldest, newest) = (Format::OLDEST, Format::NEWEST);
        return Some(format!("the caller speaks {spoken}, this node reads {oldest} to {newest}"));
    }
    (reads < ours).then(|| {
        format!("the caller reads up to {reads}, this cluster speaks {ours}: upgrade its program")
    })
}

impl Interceptor for TokenCheck {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        if self.is_right(&request) {
            let Some(why) = contradiction(&request, (self.spoken.0)()) else {
                return Ok(request);
            };
            holdline_metrics::rpc_rejected_total(self.service, "format").increment(1);
            return Err(Status::failed_precondition(format!("{FORMAT_REFUSED}: {why}")));
        }
        holdline_metrics::rpc_rejected_total(self.service, "secret").increment(1);
        Err(Status::unauthenticated("this call does not carry the cluster's token"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "000102030405060708090a0b0c0d0e0f";

    fn shown(value: &str) -> Request<()> {
        let mut request = Request::new(());
        request.metadata_mut().insert(HEADER, value.parse().unwrap());
        request
    }

    #[test]
    fn takes_only_long_hexadecimal_text() {
        assert!(TOKEN.parse::<ClusterToken>().is_ok());
        assert_eq!("00".parse::<ClusterToken>(), Err(InvalidToken { length: 2 }));
        let other = TOKEN.replace('0', "g");
        assert_eq!(other.parse::<ClusterToken>(), Err(InvalidToken { length: 32 }));
    }

    #[test]
    fn is_not_shown_by_debug() {
        let text = format!("{:?}", TOKEN.parse::<ClusterToken>().unwrap());
        assert!(!text.contains("0a0b"), "{text}");
    }

    #[test]
    fn refuses_a_missing_a_wrong_and_a_shortened_token() {
        let token: ClusterToken = TOKEN.parse().unwrap();
        let check = TokenCheck::new(&token, SpokenFormat::default(), "raft");
        assert!(check.is_right(&shown(&format!("Bearer {TOKEN}"))));
        assert!(!check.is_right(&Request::new(())));
        assert!(!check.is_right(&shown(TOKEN)));
        assert!(!check.is_right(&shown(&format!("Bearer {}", &TOKEN[..30]))));
        assert!(!check.is_right(&shown(&format!("Bearer {}", TOKEN.replace('e', "f")))));
    }

    #[test]
    fn formats_that_have_nothing_in_common_are_named() {
        let why = |spoken: &str, reads: Option<&str>, ours: u8| {
            let mut request = Request::new(());
            request.metadata_mut().insert(FORMAT_HEADER, spoken.parse().unwrap());
            if let Some(reads) = reads {
                request.metadata_mut().insert(READS_HEADER, reads.parse().unwrap());
            }
            contradiction(&request, Format(ours))
        };
        assert!(why("2", None, 2).is_some(), "both headers are required");
        assert_eq!(why("2", Some("3"), 3), None, "it has not applied the change yet");
        assert_eq!(why("3", Some("3"), 2), None, "we have not applied the change yet");
        assert_eq!(why("2", Some("9"), 3), None, "a later program in this cluster");
        let older = "the caller reads up to 2, this cluster speaks 3: upgrade its program";
        assert_eq!(why("2", Some("2"), 3).as_deref(), Some(older));
        let newest = Format::NEWEST.0;
        let later = format!("the caller speaks 9, this node reads 2 to {newest}");
        assert_eq!(why("9", Some("10"), 3), Some(later));
        assert!(why("1", Some("2"), 2).is_some());
        assert!(why("two", Some("2"), 2).is_some());
    }

    #[test]
    fn a_caller_of_another_format_is_refused_by_name() {
        let token: ClusterToken = TOKEN.parse().unwrap();
        let mut request =
            TokenSigner::new(&token, SpokenFormat::default()).call(Request::new(())).unwrap();
        request.metadata_mut().insert(FORMAT_HEADER, "9".parse().unwrap());
        let refused =
            TokenCheck::new(&token, SpokenFormat::default(), "raft").call(request).unwrap_err();
        let text = "the formats differ: the caller speaks 9, this node reads 2 to ";
        assert!(refused.message().starts_with(text), "{}", refused.message());
    }

    #[test]
    fn a_call_that_leaves_passes_the_check() {
        let token: ClusterToken = TOKEN.to_ascii_uppercase().parse().unwrap();
        let request =
            TokenSigner::new(&token, SpokenFormat::default()).call(Request::new(())).unwrap();
        assert!(TokenCheck::new(&token, SpokenFormat::default(), "raft").call(request).is_ok());
    }
}
