//! Real keys and certificates, and an HTTPS server on the loopback interface.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
    CustomExtension, DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tempfile::TempDir;

use super::*;

/// 15 January 2027.
const NOW: Millis = Millis(1_800_000_000_000);
const NUMBER: &str = "12025550100";
const SERIAL: u64 = 77;

/// TNAuthLists: a service provider code, and the 100 numbers from [`NUMBER`] on.
const CODE: &[u8] = b"\x30\x08\xa0\x06\x16\x041234";
const RANGE: &[u8] = b"\x30\x14\xa1\x12\x30\x10\x16\x0b12025550100\x02\x01\x64";

type Ca = Issuer<'static, KeyPair>;

/// Responds with the page for a path. For any other path it never responds.
#[derive(Default)]
struct Server {
    pages: Mutex<HashMap<String, Vec<u8>>>,
    requests: Mutex<Vec<String>>,
}

impl Server {
    fn respond(&self, tls: Arc<ServerConfig>, stream: TcpStream) -> std::io::Result<()> {
        let mut stream = StreamOwned::new(ServerConnection::new(tls).unwrap(), stream);
        let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
        self.requests.lock().push(path.to_owned());
        let page = self.pages.lock().get(path).cloned();
        if let Some(page) = page {
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", page.len())?;
            stream.write_all(&page)?;
        }
        stream.read_to_end(&mut Vec::new()).map(drop)
    }
}

/// A root, an intermediate CA, and a server for their certificates.
struct Pki {
    dir: TempDir,
    server: Arc<Server>,
    port: u16,
    ca: (String, Ca),
    options: StirOptions,
}

fn authority(name: &str, issuer: Option<&Ca>) -> (String, Ca) {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate =
        issuer.map_or_else(|| params.self_signed(&key), |issuer| params.signed_by(&key, issuer));
    (certificate.unwrap().pem(), Issuer::new(params, key))
}

fn revocation_of(serial: u64, by: &Ca) -> Vec<u8> {
    let revoked = RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: date_time_ymd(2027, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2027, 1, 1),
        next_update: date_time_ymd(2027, 2, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(by).unwrap().der().to_vec()
}

fn tn_auth_list(list: &[u8]) -> Vec<CustomExtension> {
    vec![CustomExtension::from_oid_content(&[1, 3, 6, 1, 5, 5, 7, 1, 26], list.into())]
}

impl Pki {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let (root_pem, root) = authority("root", None);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let names = CertificateParams::new(["127.0.0.1".into(), "localhost".into()]).unwrap();
        let chain = vec![names.signed_by(&key, &root).unwrap().der().clone()];
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let tls = ServerConfig::builder_with_provider(holdline_tls::provider());
        let tls = tls.with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_no_client_auth().with_single_cert(chain, key);
        let tls = Arc::new(tls.unwrap());
        let server = Arc::<Server>::default();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::clone(&server);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = Arc::clone(&shared);
                let tls = Arc::clone(&tls);
                std::thread::spawn(move || server.respond(tls, stream));
            }
        });
        let path = |name| dir.path().join(name);
        std::fs::write(path("root.pem"), root_pem).unwrap();
        let max_age = Duration::from_secs(60);
        let fetch_timeout = Duration::from_secs(10);
        let options = StirOptions {
            signing: Some(SigningOptions {
                key: path("key.pem"),
                certificate: path("chain.pem"),
                certificate_url: format!("https://127.0.0.1:{port}/a.pem"),
            }),
            verifying: Some(VerifyOptions {
                roots: path("root.pem"),
                crls: Vec::new(),
                tls_ca: Some(path("root.pem")),
                allow_addresses: vec!["127.0.0.0/8".parse().unwrap()],
                times: VerifyTimes { max_age, fetch_timeout },
                cache: Duration::from_secs(3_600),
            }),
        };
        let pki = Self { dir, server, port, ca: authority("ca", Some(&root)), options };
        pki.issue(|_| {});
        pki
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        std::fs::write(self.dir.path().join(name), bytes).unwrap();
        self.dir.path().join(name)
    }

    fn url(&self, path: &str) -> String {
        format!("https://127.0.0.1:{}{path}", self.port)
    }

    fn serve(&self, path: &str, page: impl Into<Vec<u8>>) {
        self.server.pages.lock().insert(path.to_owned(), page.into());
    }

    /// Creates our key and certificate, and publishes the chain at `/a.pem`.
    fn issue(&self, change: impl FnOnce(&mut CertificateParams)) {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        params.custom_extensions = tn_auth_list(CODE);
        params.serial_number = Some(SERIAL.into());
        params.not_after = date_time_ymd(2028, 1, 1);
        change(&mut params);
        let chain = params.signed_by(&key, &self.ca.1).unwrap().pem() + &self.ca.0;
        self.write("key.pem", key.serialize_pem());
        self.write("chain.pem", &chain);
        self.serve("/a.pem", chain);
    }

    fn verifying(&mut self) -> &mut VerifyOptions {
        self.options.verifying.as_mut().unwrap()
    }

    fn load(&self) -> Stir {
        Stir::default().reload(&self.options).0
    }

    /// Returns the status and cause of the failure of a signature by a new node, or `ok`.
    async fn outcome(&self) -> String {
        outcome(&self.load(), NOW, &self.url("/a.pem"), NUMBER).await
    }
}

async fn outcome(stir: &Stir, now: Millis, url: &str, number: &str) -> String {
    let signature = stir.sign(b"message").unwrap_or_default();
    stir.fetch(now, url).await;
    match stir.verify(now, &Signed { url, message: b"message", signature: &signature, number }) {
        Some(Ok(())) => "ok".to_owned(),
        Some(Err(Cause { status, text, .. })) => format!("{status} {text}"),
        None => panic!("the result of the download is not cached"),
    }
}

#[tokio::test]
async fn a_certificate_is_fetched_once_until_it_leaves_the_cache() {
    let pki = Pki::new();
    let stir = pki.load();
    let url = pki.url("/a.pem");
    let all = futures::future::join_all((0..50).map(|_| outcome(&stir, NOW, &url, NUMBER))).await;
    assert_eq!(all, ["ok"; 50]);
    let (stir, _) = stir.reload(&pki.options);
    assert_eq!(outcome(&stir, NOW.plus_ms(3_599_000), &url, NUMBER).await, "ok");
    assert_eq!(pki.server.requests.lock().len(), 1);
    pki.issue(|_| {});
    let later = outcome(&stir, NOW.plus_ms(3_600_000), &url, NUMBER).await;
    assert_eq!(later, "438 the signature is invalid", "the certificate now has another key");
}

#[tokio::test]
async fn unsuitable_certificates_get_437() {
    let mut pki = Pki::new();
    pki.issue(|params| params.custom_extensions.clear());
    assert_eq!(pki.outcome().await, "437 the certificate has no TNAuthList");
    pki.issue(|params| params.custom_extensions = tn_auth_list(b"\x30\x00"));
    assert_eq!(pki.outcome().await, "437 the certificate has no TNAuthList");
    pki.issue(|params| params.not_after = date_time_ymd(2027, 1, 1));
    assert_eq!(pki.outcome().await, "437 the certificate has expired");
    pki.serve("/a.pem", "<html>");
    assert_eq!(pki.outcome().await, "437 the certificate is malformed");
    pki.ca = authority("ca", None);
    pki.issue(|_| {});
    assert_eq!(pki.outcome().await, "437 the certificate does not chain to a trusted root");
}

#[tokio::test]
async fn a_range_of_numbers_limits_the_authority() {
    let pki = Pki::new();
    pki.issue(|params| params.custom_extensions = tn_auth_list(RANGE));
    let stir = pki.load();
    let url = pki.url("/a.pem");
    for (number, is_covered) in
        [(NUMBER, true), ("12025550199", true), ("12025550200", false), ("12025550099", false)]
    {
        assert_eq!(outcome(&stir, NOW, &url, number).await == "ok", is_covered, "{number}");
    }
}

#[tokio::test]
async fn a_configured_list_revokes_as_soon_as_it_changes() {
    let mut pki = Pki::new();
    pki.verifying().crls = vec![pki.write("crl", revocation_of(SERIAL + 1, &pki.ca.1))];
    let stir = pki.load();
    let url = pki.url("/a.pem");
    assert_eq!(outcome(&stir, NOW, &url, NUMBER).await, "ok");
    pki.write("crl", revocation_of(SERIAL, &pki.ca.1));
    let (stir, _) = stir.reload(&pki.options);
    assert_eq!(outcome(&stir, NOW, &url, NUMBER).await, "437 the certificate is revoked");
}

#[tokio::test]
async fn the_list_that_a_certificate_names_must_be_authentic_and_outlasts_an_outage() {
    let pki = Pki::new();
    let point = CrlDistributionPoint { uris: vec![pki.url("/crl")] };
    pki.issue(|params| params.crl_distribution_points = vec![point]);
    pki.serve("/crl", revocation_of(SERIAL, &authority("ca", None).1));
    assert_eq!(pki.outcome().await, "ok", "another key has signed the list");
    pki.serve("/crl", revocation_of(SERIAL, &pki.ca.1));
    let stir = pki.load();
    let url = pki.url("/a.pem");
    assert_eq!(outcome(&stir, NOW, &url, NUMBER).await, "437 the certificate is revoked");
    pki.serve("/crl", "broken");
    let later = outcome(&stir, NOW.plus_ms(7_200_000), &url, NUMBER).await;
    assert_eq!(later, "437 the certificate is revoked");
}

#[test]
fn an_indirect_list_revokes_the_certificates_of_the_issuer_that_it_names() {
    let der = |tag: u8, parts: &[&[u8]]| {
        let content = parts.concat();
        let length = u8::try_from(content.len()).unwrap();
        [&[tag][..], if length < 128 { &[] } else { &[0x81] }, &[length], &content].concat()
    };
    let pki = Pki::new();
    let chain = certificate::chain(&pki.server.pages.lock()["/a.pem"]);
    let signer = &certificate::parse_all(&chain).unwrap()[0];
    let time = b"\x17\x0d270101000000Z";
    let algorithm = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
    let names = der(0x30, &[&der(0xa4, &[signer.issuer().as_raw()])]);
    let issuer = der(0x30, &[&der(0x30, &[b"\x06\x03\x55\x1d\x1d", &der(0x04, &[&names])])]);
    for (extensions, is_revoked) in [(&issuer[..], true), (&[], false)] {
        // The second entry has our serial number, and inherits the issuer of the first.
        let first = der(0x30, &[b"\x02\x01\x01", time, extensions]);
        let entries = der(0x30, &[&first, &der(0x30, &[b"\x02\x01\x4d", time])]);
        let signed = der(0x30, &[b"\x02\x01\x01", algorithm, b"\x30\x00", time, &entries]);
        let mut revoked = crl::Revoked::default();
        revoked.add(&der(0x30, &[&signed, algorithm, b"\x03\x02\x00\x00"]), |_| true).unwrap();
        assert_eq!(revoked.has(signer), is_revoked);
    }
}

#[tokio::test]
async fn downloads_are_restricted() {
    let mut pki = Pki::new();
    let failure = |why: &str| format!("436 cannot fetch the certificate: {why}");
    let plain = pki.url("/a.pem").replace("https", "http");
    assert_eq!(outcome(&pki.load(), NOW, &plain, NUMBER).await, failure("its URL is not HTTPS"));
    pki.serve("/a.pem", vec![b'x'; 70_000]);
    assert_eq!(pki.outcome().await, failure("the response is larger than 65536 bytes"));
    pki.verifying().allow_addresses.clear();
    let by_name = pki.url("/b.pem").replace("127.0.0.1", "localhost");
    let forbidden = failure(&holdline_http::Error::Forbidden.to_string());
    assert_eq!(outcome(&pki.load(), NOW, &by_name, NUMBER).await, forbidden);
    assert_eq!(*pki.server.requests.lock(), ["/a.pem"]);
    let mut pki = Pki::new();
    pki.verifying().times.fetch_timeout = Duration::from_millis(200);
    assert_eq!(outcome(&pki.load(), NOW, &pki.url("/hangs"), NUMBER).await, failure("timed out"));
}

#[tokio::test]
async fn a_host_that_hangs_does_not_delay_another() {
    let pki = Pki::new();
    let stir = pki.load();
    let hostile: Vec<_> = (0..300).map(|index| pki.url(&format!("/hangs/{index}"))).collect();
    let other = pki.url("/a.pem").replace("127.0.0.1", "localhost");
    tokio::select! {
        biased;
        _ = futures::future::join_all(hostile.iter().map(|url| stir.fetch(NOW, url))) => panic!(),
        outcome = outcome(&stir, NOW, &other, NUMBER) => assert_eq!(outcome, "ok"),
    }
    assert!(pki.server.requests.lock().len() <= 9);
}

#[test]
fn ports_and_subdomains_do_not_raise_a_share_of_the_downloads() {
    for (url, host, domain) in [
        ("https://evil.example:20001/a", "evil.example", "*.evil.example"),
        ("https://u:p@A.b.Evil.example.:20002?a", "a.b.evil.example", "*.evil.example"),
        ("https://192.0.2.1:8443/a", "192.0.2.1", "*.192.0.2.1"),
        ("https://[2001:db8::1]:8443/a", "2001:db8::1", "*.2001:db8::1"),
    ] {
        assert_eq!(verifier::host_and_domain(url), (host.to_owned(), domain.to_owned()));
    }
}

#[tokio::test]
async fn a_full_cache_evicts_what_expires_first() {
    let cache = cache::Cache::new(2);
    for (url, lifetime) in [("good", 1_000), ("bad-1", 10), ("bad-2", 10), ("bad-3", 10)] {
        cache.get_or_fetch(NOW, url, |_| async move { ((), NOW.plus_ms(lifetime)) }).await.unwrap();
    }
    let cached = ["good", "bad-1", "bad-2", "bad-3"].map(|url| cache.get(NOW, url).is_some());
    assert_eq!(cached, [true, false, false, true]);
}

#[test]
fn a_key_that_does_not_load_is_reported_and_the_previous_one_stays() {
    let pki = Pki::new();
    let running = pki.load();
    assert!(running.reload(&pki.options).0.is_same(&running));
    pki.write(
        "key.pem",
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
    );
    let (kept, problems) = running.reload(&pki.options);
    assert!(kept.is_same(&running));
    assert!(problems[0].contains("does not hold the certificate's private key"), "{problems:?}");
    let restarted = pki.load();
    assert!(restarted.certificate_url(NOW).is_none() && restarted.verify_times().is_some());
    pki.issue(|_| {});
    let (renewed, problems) = kept.reload(&pki.options);
    assert!(!renewed.is_same(&running) && problems.is_empty());
}

#[test]
fn an_expired_certificate_signs_nothing() {
    let stir = Pki::new().load();
    let (_, end) = stir.expiry().unwrap();
    assert_eq!(end, Millis(1_830_297_600_000));
    assert!(stir.certificate_url(NOW).is_some() && stir.certificate_url(end).is_none());
}

#[test]
fn fuzzed_certificates_and_revocation_lists_cause_no_panic() {
    use crate::{certificate, crl};
    let (pem, root) = authority("root", None);
    let roots = certificate::Roots::parse(pem.as_bytes()).unwrap();
    let mut params = CertificateParams::default();
    params.custom_extensions = tn_auth_list(RANGE);
    params.crl_distribution_points =
        vec![CrlDistributionPoint { uris: vec!["https://a.example/crl".into()] }];
    let signer = params
        .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &root)
        .unwrap();
    let samples = [signer.der().to_vec(), signer.pem().into_bytes(), revocation_of(SERIAL, &root)];
    holdline_fuzz::bytes(&samples, 500, |bytes| {
        let mut revoked = crl::Revoked::default();
        let is_list = revoked.add(bytes, |_| true).is_some();
        let chain = certificate::chain(bytes);
        let parsed = certificate::parse_all(&chain).unwrap_or_default();
        for one in &parsed {
            _ = certificate::TnAuthList::of(one).map(|list| list.covers(NUMBER));
            _ = (certificate::es256_key(one), crl::url_of(one), revoked.has(one));
        }
        _ = (certificate::validity(&parsed), roots.path(NOW, chain.clone()));
        is_list || !parsed.is_empty()
    });
}
