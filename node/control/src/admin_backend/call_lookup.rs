//! Admin API backend: what a request to place or redirect a call is validated against.

use std::net::{IpAddr, Ipv4Addr};

use holdline_http::AddressPolicy;
use holdline_model::Name;
use holdline_routing::ApplicationRoute;

use super::api::NodeApi;

/// The configured applications, and the URLs that a tenant may choose.
#[derive(Clone, Copy, Debug)]
pub struct ApplicationApi<'a>(&'a NodeApi);

impl NodeApi {
    /// Returns the part of the backend that concerns applications.
    pub const fn applications(&self) -> ApplicationApi<'_> {
        ApplicationApi(self)
    }
}

impl ApplicationApi<'_> {
    /// Returns a configured application.
    #[must_use]
    pub fn find(self, name: &Name) -> Option<ApplicationRoute> {
        self.0.config.borrow().routing.application(name).cloned()
    }

    /// Returns whether a tenant's normalized URL may be requested, as far as that is known without
    /// DNS. The addresses of a host name are checked at each request.
    #[must_use]
    pub fn allows_url(self, url: &str) -> bool {
        let networks = self.0.config.borrow().call_api.allow_networks.clone();
        let is_tls = url.starts_with("https:");
        match literal_address(url) {
            Some(address) => AddressPolicy::Tenant(networks).allows(address, is_tls),
            None => is_tls || !networks.is_empty(),
        }
    }
}

fn literal_address(url: &str) -> Option<IpAddr> {
    let authority = url.split('/').nth(2)?.rsplit('@').next()?;
    let host = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next()?,
        None => authority.split(':').next()?,
    };
    if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_of_a_url_is_its_address() {
        for (url, address) in [
            ("http://10.0.0.1/", Some("10.0.0.1")),
            ("https://public.example:x@169.254.169.254:8443/a@b", Some("169.254.169.254")),
            ("http://[::1]:80/", Some("::1")),
            ("http://localhost:8080/", Some("127.0.0.1")),
            ("https://10.0.0.1@app.example/10.0.0.1", None),
        ] {
            assert_eq!(literal_address(url), address.map(|it| it.parse().unwrap()), "{url}");
        }
    }
}
