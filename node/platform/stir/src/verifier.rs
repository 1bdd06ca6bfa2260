//! Fetches, validates and caches the certificates of other signers (RFC 8224 section 6.2).
//!
//! Invariant: a peer chooses the URLs, so each download is bounded in time and size, and one host
//! or domain can occupy only a small share of the downloads that may run at once.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdline_http::{AddressPolicy, Client, Request};
use holdline_model::{Cause, EndReason, Millis};
use holdline_routing::Signed;
use parking_lot::Mutex;
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tracing::warn;
use x509_parser::certificate::X509Certificate;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::cache::Cache;
use crate::certificate::{self, MALFORMED, Roots, TnAuthList};
use crate::crl::{self, Revoked};
use crate::options::{VerifyOptions, read, unusable};

/// The trusted roots, and the certificates that have been validated against them.
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) options: VerifyOptions,
    /// The contents of the files, to detect a change.
    files: Vec<Vec<u8>>,
    roots: Roots,
    revoked: Revoked,
    client: Client,
    credentials: Cache<Result<Arc<Credential>, Cause>>,
    /// `None` stands for a list that has never been available.
    lists: Cache<Option<Arc<Revoked>>>,
    downloads: Semaphore,
    /// For revocation lists and certificates that were valid before, which a flood of new URLs must
    /// not keep from being fetched again.
    trusted_downloads: Semaphore,
    downloads_by_host: Mutex<HashMap<String, Weak<Semaphore>>>,
}

/// What verification needs of a valid certificate.
#[derive(Debug)]
struct Credential {
    key: Vec<u8>,
    /// The lists of the certificate and its issuers, all of which must cover a number (RFC 9060).
    authority: Vec<TnAuthList>,
}

impl Verifier {
    /// Loads the files. Returns `known`, with its cache, if they have not changed.
    pub(crate) fn load(
        options: &VerifyOptions,
        known: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, String> {
        let pem = read("roots", &options.roots)?;
        let tls_ca = options.tls_ca.as_ref().map(|path| read("tls_ca", path)).transpose()?;
        let lists = options.crls.iter().map(|path| read("crls", path));
        let lists = lists.collect::<Result<Vec<_>, _>>()?;
        let files: Vec<_> = [&pem].into_iter().chain(&tls_ca).chain(&lists).cloned().collect();
        if let Some(known) = known.filter(|known| known.files == files) {
            return Ok(Arc::clone(known));
        }
        let empty = "it holds no valid certificate in PEM";
        let roots = Roots::parse(&pem).ok_or_else(|| unusable("roots", &options.roots, empty))?;
        let web_roots = holdline_http::certificates(&tls_ca.unwrap_or_default());
        if let Some(path) = options.tls_ca.as_ref().filter(|_| web_roots.is_empty()) {
            return Err(unusable("tls_ca", path, empty));
        }
        let mut revoked = Revoked::default();
        for (list, path) in lists.iter().zip(&options.crls) {
            let added = revoked.add(list, |_| true);
            added.ok_or_else(|| unusable("crls", path, "it holds no valid revocation list"))?;
        }
        let addresses = AddressPolicy::Public(options.allow_addresses.clone());
        Ok(Arc::new(Self {
            options: options.clone(),
            files,
            roots,
            revoked,
            client: Client { addresses, roots: web_roots, ..Client::new(Duration::ZERO) },
            credentials: Cache::new(MAX_CERTIFICATES),
            lists: Cache::new(MAX_LISTS),
            downloads: Semaphore::new(MAX_DOWNLOADS),
            trusted_downloads: Semaphore::new(MAX_TRUSTED_DOWNLOADS),
            downloads_by_host: Mutex::default(),
        }))
    }

    pub(crate) fn verify(&self, now: Millis, signed: &Signed<'_>) -> Option<Result<(), Cause>> {
        Some(self.credentials.get(now, signed.url)?.and_then(|credential| {
            let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &credential.key);
            if key.verify(signed.message, signed.signature).is_err() {
                return Err(failure(438, "the signature is invalid"));
            }
            match credential.authority.iter().all(|list| list.covers(signed.number)) {
                true => Ok(()),
                false => Err(unsupported("the certificate's TNAuthList does not cover the number")),
            }
        }))
    }

    pub(crate) async fn fetch(&self, now: Millis, url: &str) {
        // The calls' own deadline is the timeout. They should get this result rather than reach it.
        let deadline = Instant::now() + self.options.times.fetch_timeout * 9 / 10;
        let fetch = |previous: Option<Result<_, _>>| async move {
            let was_valid = previous.is_some_and(|result| result.is_ok());
            let pool = if was_valid { &self.trusted_downloads } else { &self.downloads };
            let found = self.credential(now, url, pool, deadline).await;
            count("certificate", found.is_ok());
            match found {
                Ok((credential, until)) => (Ok(Arc::new(credential)), until),
                Err(cause) => (Err(cause), now + RETRY_CERTIFICATE),
            }
        };
        self.credentials.get_or_fetch(now, url, fetch).await;
    }

    /// Fetches and validates a certificate. Returns it with the time until which it may be used.
    async fn credential(
        &self,
        now: Millis,
        url: &str,
        pool: &Semaphore,
        deadline: Instant,
    ) -> Result<(Credential, Millis), Cause> {
        let body = match is_https(url) {
            true => self.download(url, MAX_CHAIN_BYTES, pool, deadline).await,
            false => Err("its URL is not HTTPS".to_owned()),
        };
        let body =
            body.map_err(|why| failure(436, &format!("cannot fetch the certificate: {why:.120}")))?;
        let path = self.roots.path(now, certificate::chain(&body)).map_err(unsupported)?;
        let path = certificate::parse_all(&path).ok_or_else(|| unsupported(MALFORMED))?;
        let credential = Credential::of(&path).map_err(unsupported)?;
        let mut until = certificate::validity(&path).end.min(now + self.options.cache);
        for (subject, issuer) in path.iter().zip(path.iter().skip(1)) {
            let list = self.list(now, subject, issuer, deadline).await;
            let (list, expiry) = list.unwrap_or((None, until));
            if self.revoked.has(subject) || list.is_some_and(|list| list.has(subject)) {
                return Err(unsupported("the certificate is revoked"));
            }
            until = until.min(expiry);
        }
        Ok((credential, until))
    }

    /// Returns the revocation list that a certificate names, and when to fetch it again. If it is
    /// unavailable, the last copy applies: an outage of one server must not fail every call.
    async fn list(
        &self,
        now: Millis,
        subject: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        deadline: Instant,
    ) -> Option<(Option<Arc<Revoked>>, Millis)> {
        let url = crl::url_of(subject)?;
        // The signer of an indirect list is outside the path, so only TLS can authenticate that.
        let is_authentic = |list: &CertificateRevocationList<'_>| match list.issuer().as_raw()
            == issuer.subject().as_raw()
        {
            true => crl::is_signed_by(list, issuer),
            false => is_https(url),
        };
        let pool = &self.trusted_downloads;
        let fetch = |previous: Option<Option<Arc<Revoked>>>| async move {
            let found = self.download(url, MAX_LIST_BYTES, pool, deadline).await.and_then(|body| {
                let mut revoked = Revoked::default();
                revoked.add(&body, is_authentic).ok_or("it is malformed or not authentic")?;
                Ok(revoked)
            });
            count("crl", found.is_ok());
            match found {
                Ok(revoked) => (Some(Arc::new(revoked)), now + self.options.cache),
                Err(error) => {
                    warn!(
                        event = "stir.crl_unavailable",
                        url,
                        error,
                        "cannot fetch a revocation list, so new revocations are missed; check \
                         that this node can reach the URL, or supply the list in stir.crls"
                    );
                    (previous.flatten(), now + RETRY_LIST)
                }
            }
        };
        self.lists.get_or_fetch(now, url, fetch).await
    }

    async fn download(
        &self,
        url: &str,
        max_body_bytes: u64,
        pool: &Semaphore,
        deadline: Instant,
    ) -> Result<Vec<u8>, String> {
        let (host, domain) = host_and_domain(url);
        let host = self.downloads_of(host, MAX_DOWNLOADS_PER_HOST);
        // New URLs in a domain must not keep a trusted download from the same domain waiting.
        let is_new = std::ptr::eq(pool, &raw const self.downloads);
        let domain = if is_new { domain } else { format!("trusted {domain}") };
        let domain = self.downloads_of(domain, MAX_DOWNLOADS_PER_DOMAIN);
        let download = async {
            let _permits = (host.acquire().await, domain.acquire().await, pool.acquire().await);
            let timeout = deadline.saturating_duration_since(Instant::now());
            Client { timeout, max_body_bytes, ..self.client.clone() }.send(Request::get(url)).await
        };
        match timeout_at(deadline, download).await {
            Ok(Ok(response)) if response.status == 200 => Ok(response.body),
            Ok(Ok(response)) => Err(format!("HTTP status {}", response.status)),
            Ok(Err(holdline_http::Error::Timeout(_))) | Err(_) => Err("timed out".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
        }
    }

    /// Returns the semaphore of a host or a domain, which exists while a download uses it.
    fn downloads_of(&self, name: String, max: usize) -> Arc<Semaphore> {
        let mut hosts = self.downloads_by_host.lock();
        hosts.retain(|_, semaphore| semaphore.strong_count() > 0);
        hosts.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(max));
            hosts.insert(name, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

/// Returns a URL's host without its port, and a name for all hosts with the same last two labels.
pub(crate) fn host_and_domain(url: &str) -> (String, String) {
    let authority = url.split(['/', '?', '#']).nth(2).unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    let end = if host.starts_with('[') { ']' } else { ':' };
    let host = host.split(end).next().unwrap_or_default().trim_matches(['[', '.']);
    let host = host.to_ascii_lowercase();
    let is_name = host.parse::<IpAddr>().is_err();
    let dot = host.rmatch_indices('.').nth(1).filter(|_| is_name);
    let domain = format!("*.{}", dot.map_or(host.as_str(), |(at, _)| &host[at + 1..]));
    (host, domain)
}

impl Credential {
    /// Checks what RFC 8226 requires of a path beyond RFC 5280.
    fn of(path: &[X509Certificate<'_>]) -> Result<Self, &'static str> {
        let signer = path.first().ok_or(MALFORMED)?;
        let key = certificate::es256_key(signer).ok_or("the certificate's key is not P-256")?;
        let usage = signer.key_usage().map_err(|_| MALFORMED)?;
        if usage.is_some_and(|usage| !usage.value.digital_signature()) {
            return Err("the certificate's key usage does not allow signatures");
        }
        TnAuthList::of(signer).ok_or("the certificate has no TNAuthList")?;
        Ok(Self { key: key.to_vec(), authority: path.iter().filter_map(TnAuthList::of).collect() })
    }
}

fn is_https(url: &str) -> bool {
    url.get(..8).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https://"))
}

/// Returns the cause for 437 Unsupported Credential.
fn unsupported(why: &str) -> Cause {
    failure(437, why)
}

fn failure(status: u16, why: &str) -> Cause {
    Cause { reason: EndReason::NotVerified, status, text: why.into() }
}

fn count(kind: &'static str, is_ok: bool) {
    holdline_metrics::stir_fetches_total(kind, if is_ok { "ok" } else { "failed" }).increment(1);
}

const MAX_CERTIFICATES: usize = 8_192;
const MAX_LISTS: usize = 64;
const MAX_CHAIN_BYTES: u64 = 64 << 10;
const MAX_LIST_BYTES: u64 = 2 << 20;

/// The downloads that run at once, each on a thread. Others wait, within their deadline.
const MAX_DOWNLOADS: usize = 256;
const MAX_TRUSTED_DOWNLOADS: usize = 32;
const MAX_DOWNLOADS_PER_HOST: usize = 8;
/// Subdomains cost nothing, but unrelated signers may share a domain such as a cloud provider's.
const MAX_DOWNLOADS_PER_DOMAIN: usize = 64;

/// How long a failure is remembered, from the start of the download. Calls fail at once meanwhile.
/// It is longer than the longest fetch timeout.
const RETRY_CERTIFICATE: Duration = Duration::from_secs(15);
const RETRY_LIST: Duration = Duration::from_secs(60);
