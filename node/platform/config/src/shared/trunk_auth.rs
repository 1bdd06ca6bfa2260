//! The authentication keys of a `[[trunk]]`, for both directions.

use holdline_routing::{PeerSecret, TrunkAuth, TrunkCredentials, TrunkSecret};
use holdline_sip::digest::{Algorithm, Algorithms};

use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, Type, keys, ty};

const MAX_QUOTED_BYTES: usize = 128;

/// A value of `trunk.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuthMethod {
    Source,
    Digest,
    Certificate,
}

impl AuthMethod {
    pub(super) const ALL: [(&'static str, Self); 3] =
        [("source", Self::Source), ("digest", Self::Digest), ("certificate", Self::Certificate)];
}

/// Checks that `auth` and `peer_credentials` agree. The caller adds the certificate's name.
pub(super) fn combine(
    trunk: &Table<'_>,
    auth: Option<&[AuthMethod]>,
    peer: Option<PeerSecret>,
) -> TrunkAuth {
    let auth = auth.unwrap_or(&[AuthMethod::Source]);
    match (auth.contains(&AuthMethod::Digest), trunk.has("peer_credentials")) {
        (true, false) => {
            let fix = "add peer_credentials = { username = \"…\", password = \"…\" }";
            trunk.error("auth", invalid("\"digest\" requires a password", fix));
        }
        (false, true) => {
            let fix = "add \"digest\" to auth, or remove peer_credentials";
            trunk.error("peer_credentials", invalid("auth does not include \"digest\"", fix));
        }
        (true, true) | (false, false) => {}
    }
    TrunkAuth {
        by_source: auth.contains(&AuthMethod::Source),
        by_certificate: None,
        by_digest: peer,
    }
}

pub(super) fn read_credentials(table: &Table<'_>) -> Option<TrunkCredentials> {
    keys! { table:
        /// The user name that the carrier assigned.
        username: ty::text("string", parse_quoted), required();
        /// The password.
        password: ty::string();
        /// The MD5 hash of `USER:REALM:PASSWORD`, as 32 hexadecimal digits.
        ha1_md5: ty::text("string", parse_ha1);
        /// The SHA-256 hash of `USER:REALM:PASSWORD`, as 64 hexadecimal digits.
        ha1_sha256: ty::text("string", parse_ha1);
        /// The digest algorithms that we respond to. SHA-256 is used if it is listed and offered.
        algorithms: algorithm_list(), defaults_to("all");
    }
    table.exactly_one("password", if table.has("ha1_sha256") { "ha1_sha256" } else { "ha1_md5" });
    let hashes = TrunkSecret::Ha1 { md5: ha1_md5, sha256: ha1_sha256 };
    Some(TrunkCredentials {
        username: username?,
        secret: password.map_or(hashes, TrunkSecret::Password),
        algorithms: Algorithms(algorithms.unwrap_or_default()),
    })
}

pub(super) fn read_peer_credentials(table: &Table<'_>) -> Option<PeerSecret> {
    keys! { table:
        /// The user name that the trunk authenticates with.
        username: ty::text("string", parse_quoted), required();
        /// The trunk's password.
        password: ty::string::<String>(), required();
        /// The realm of the digest challenge. A request that names one of our domains may be
        /// challenged with that domain instead, and the password is valid there too.
        realm: ty::text("string", parse_quoted), or("holdline".to_owned());
        /// The digest algorithms that are offered, in this order, and accepted.
        algorithms: algorithm_list(), defaults_to("MD5 is offered first or alone; both are accepted");
    }
    let algorithms = Algorithms(algorithms.unwrap_or_default());
    Some(PeerSecret { username: username?, realm: realm.into(), password: password?, algorithms })
}

/// A list of digest algorithms.
pub(super) fn algorithm_list() -> impl Type<Output = Vec<Algorithm>> {
    ty::list(ty::choice(
        [Algorithm::Md5, Algorithm::Sha256].map(|algorithm| (algorithm.as_str(), algorithm)),
    ))
    .length(1..=2)
}

/// Validates a value that is sent as a quoted string in a header.
fn parse_quoted(text: &str) -> Result<String, InvalidValue> {
    let is_allowed = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '\\');
    if text.is_empty() || text.len() > MAX_QUOTED_BYTES || !text.chars().all(is_allowed) {
        let fix = "use 1 to 128 printable ASCII characters without spaces, quotes or backslashes";
        return Err(is_not(text, "valid in a digest header", fix));
    }
    Ok(text.to_owned())
}

fn parse_ha1<const N: usize>(text: &str) -> Result<[u8; N], InvalidValue> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).map(|()| bytes).map_err(|_| {
        let fix = "compute it with: printf '%s' 'USER:REALM:PASSWORD' | md5sum (or sha256sum)";
        invalid(format!("expected {} hexadecimal digits", 2 * N), fix)
    })
}
