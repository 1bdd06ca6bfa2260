//! TLS for PostgreSQL and Kafka. The server's certificate and name are always verified.

use std::io;
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};

/// Returns a client that trusts `roots`, or the public CAs if there are none.
pub(super) fn client(roots: &[Vec<u8>]) -> io::Result<Arc<ClientConfig>> {
    let mut store = RootCertStore::empty();
    if roots.is_empty() {
        store.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    for der in roots {
        store.add(der.clone().into()).map_err(io::Error::other)?;
    }
    let provider = holdline_tls::provider();
    let versions =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = versions.map_err(io::Error::other)?.with_root_certificates(store);
    Ok(Arc::new(config.with_no_client_auth()))
}
