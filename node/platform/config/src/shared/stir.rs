//! `[stir]`, and the `stir` table of a trunk.

use std::time::Duration;

use holdline_model::Attestation;
use holdline_routing::{TrunkStir, VerifyPolicy, VerifyTimes};
use holdline_stir::{SigningOptions, StirOptions, VerifyOptions};

use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

const MAX_URL_BYTES: usize = 256;
const MAX_CRLS: usize = 16;

pub(super) fn read(table: &Table<'_>) -> Option<StirOptions> {
    keys! { table:
        /// The P-256 private key that signs calls, in PEM. Like all files of this table, it must
        /// exist on every node, and is reloaded when it changes.
        key: ty::absolute_path();
        /// The certificate of `key`, in PEM.
        certificate: ty::absolute_path();
        /// The HTTPS URL at which you publish that certificate with its chain (`x5u`).
        certificate_url: ty::text("URL", parse_url);
        /// The root certificates of the CAs whose signers you trust, in PEM.
        roots: ty::absolute_path();
        /// Files with certificate revocation lists, in PEM or DER. The lists that certificates
        /// name are fetched in any case.
        crls: ty::list(ty::absolute_path()).length(0..=MAX_CRLS), or_default();
        /// How far the date of a signature may be from the current time, in either direction.
        max_age_s: ty::seconds(1..=3_600), or(Duration::from_secs(60));
        /// The longest that a call waits for certificates.
        fetch_timeout_ms: ty::millis(100..=10_000), or(Duration::from_secs(2));
        /// How long a fetched certificate or revocation list is used.
        cache_s: ty::seconds(15..=86_400), or(Duration::from_secs(3_600));
        /// Internal addresses from which certificates may be fetched. Otherwise only public
        /// addresses are allowed, because the caller chooses the URL.
        allow_addresses: ty::list(ty::cidr()), or_default();
        /// The CA certificates that authenticate the HTTPS servers, in PEM.
        tls_ca: ty::absolute_path(), defaults_to("the public roots of the web");
    }
    table.requires("key", "certificate");
    table.requires("certificate", "certificate_url");
    table.requires("certificate_url", "key");
    table.requires("crls", "roots");
    let signing = key.zip(certificate).zip(certificate_url);
    Some(StirOptions {
        signing: signing.map(|((key, certificate), certificate_url)| SigningOptions {
            key,
            certificate,
            certificate_url,
        }),
        verifying: roots.map(|roots| VerifyOptions {
            roots,
            crls,
            tls_ca,
            allow_addresses,
            times: VerifyTimes { max_age: max_age_s, fetch_timeout: fetch_timeout_ms },
            cache: cache_s,
        }),
    })
}

pub(super) fn read_trunk(table: &Table<'_>) -> Option<TrunkStir> {
    let policies = [
        ("off", VerifyPolicy::Off),
        ("pass", VerifyPolicy::Pass),
        ("reject_failed", VerifyPolicy::RejectFailed),
        ("require", VerifyPolicy::Require),
    ];
    keys! { table:
        /// Sign calls to the trunk. This needs `stir.key`.
        sign: ty::boolean(), or(false);
        /// Verify calls from the trunk. `pass` lets every call continue with its result,
        /// `reject_failed` rejects failures with 403, 436, 437 or 438, and `require` also rejects
        /// unsigned calls with 428. Emergency calls always continue. This needs `stir.roots`.
        verify: ty::choice(policies), or(VerifyPolicy::Off);
        /// The strongest attestation with which calls from the trunk are signed. With `A`, a call
        /// from a number that the trunk's tenant does not own gets B.
        attestation: ty::choice(Attestation::ALL.map(|level| (level.as_str(), level))), defaults_to("`\"C\"` for a carrier and with `sign` or `verify`, otherwise `\"A\"`");
    }
    Some(TrunkStir { sign, verify, attestation })
}

/// Reports the trunks that sign without a key, or verify without roots. `path` returns the key path of
/// the trunk at an index.
pub(super) fn check<'a>(
    root: &Table<'_>,
    options: &StirOptions,
    trunks: impl Iterator<Item = &'a TrunkStir>,
    path: impl Fn(usize) -> String,
) {
    for (index, trunk) in trunks.enumerate() {
        if trunk.sign && options.signing.is_none() {
            let fix = "set key, certificate and certificate_url in [stir]";
            root.error(
                &format!("{}.stir.sign", path(index)),
                invalid("there is no signing key", fix),
            );
        }
        if trunk.verify != VerifyPolicy::Off && options.verifying.is_none() {
            let error = invalid("there are no trusted roots", "set roots in [stir]");
            root.error(&format!("{}.stir.verify", path(index)), error);
        }
    }
}

/// The URL goes into a header field between angle brackets.
fn parse_url(text: &str) -> Result<String, InvalidValue> {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"<>\"\\".contains(&byte);
    let has_host = text.parse::<http::Uri>().is_ok_and(|uri| uri.host().is_some());
    let is_valid = text.starts_with("https://") && text.len() <= MAX_URL_BYTES && has_host;
    match is_valid && text.bytes().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err(is_not(text, "an HTTPS URL", "use the form https://example.com/shaken.pem")),
    }
}
