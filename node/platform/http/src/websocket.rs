//! What a WebSocket client needs in order to keep a [`Client`]'s address policy and roots.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use url::Url;

use crate::{Client, Error, failed, on_thread};

impl Client {
    /// Returns the addresses of a `ws://` or `wss://` URL that the policy allows, at least one. The
    /// caller must connect to these, and not resolve the host again.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn resolve_websocket(&self, url: &str) -> Result<Vec<SocketAddr>, Error> {
        let url = Url::parse(url).map_err(failed)?;
        let is_tls = match url.scheme() {
            "wss" => true,
            "ws" => false,
            _ => return Err(failed("expected a ws:// or wss:// URL")),
        };
        let resolving = on_thread(move || url.socket_addrs(|| None).unwrap_or_default());
        let resolved = tokio::time::timeout(self.timeout, resolving).await;
        let mut found = resolved.map_err(|_| Error::Timeout(self.timeout))??;
        found.retain(|address| self.addresses.allows(address.ip(), is_tls));
        if found.is_empty() { Err(Error::NoAllowedAddress) } else { Ok(found) }
    }

    /// Returns a TLS configuration that trusts the client's roots.
    ///
    /// # Errors
    /// The crypto provider supports no safe version of TLS.
    pub fn tls_config(&self) -> Result<Arc<ClientConfig>, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.roots.iter().map(|der| der.as_slice().into()));
        if self.roots.is_empty() {
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        let builder = ClientConfig::builder_with_provider(holdline_tls::provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(failed)?;
        Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
    }
}
