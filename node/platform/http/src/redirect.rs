//! Follows redirects (RFC 9110, section 15.4). Each step is a request of its own, so the address
//! policy applies to it.

use tokio::time::Instant;
use url::Url;

use crate::{Client, Connections, Cookies, Error, Request, Response, failed};

/// The maximum number of redirects that one request follows.
pub const MAX_REDIRECTS: usize = 5;

/// The URL and the method of one request in a chain of redirects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub url: String,
    /// Whether the method is GET. It is after any redirect but 307 and 308.
    pub is_get: bool,
}

impl Connections {
    /// Sends a GET, and follows its redirects.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get_following(&self, client: &Client, url: &str) -> Result<Response, Error> {
        let build = |target: &Target| Request::get(&target.url);
        let mut target = Target { url: url.to_owned(), is_get: true };
        self.follow(client, &mut target, &mut Cookies::default(), build).await
    }

    /// Sends the request that `build` returns for `target`, and follows redirects, all within the
    /// client's timeout. Afterwards, `target` is the last one that was requested.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn follow(
        &self,
        client: &Client,
        target: &mut Target,
        cookies: &mut Cookies,
        build: impl Fn(&Target) -> Request,
    ) -> Result<Response, Error> {
        let started = Instant::now();
        for _ in 0..=MAX_REDIRECTS {
            let mut request = build(target);
            let sent = Url::parse(&request.url).map_err(failed)?;
            request.headers.extend(cookies.header(&sent).map(|value| ("cookie".to_owned(), value)));
            let timeout = client.timeout.saturating_sub(started.elapsed());
            let response = match self.send(&Client { timeout, ..client.clone() }, request).await {
                Err(Error::Timeout(_)) => Err(Error::Timeout(client.timeout)),
                other => other,
            }?;
            cookies.store(&sent, &response);
            let is_redirect = matches!(response.status, 301..=303 | 307 | 308);
            let Some(location) = response.header("location").filter(|_| is_redirect) else {
                return Ok(response);
            };
            target.url = next_url(&target.url, &sent, location).ok_or(Error::InvalidRedirect)?;
            target.is_get |= response.status < 307;
        }
        Err(Error::TooManyRedirects)
    }
}

/// Resolves a `Location`. `sent` is `current` with the fields that the request has added to its query.
fn next_url(current: &str, sent: &Url, location: &str) -> Option<String> {
    let current = Url::parse(current).ok()?;
    let mut next = current.join(location).ok()?;
    next.set_fragment(None);
    if next.origin() == current.origin() && next.username().is_empty() {
        next.set_username(current.username()).ok()?;
        next.set_password(current.password()).ok()?;
    }
    // A server often copies the query to the new URL, where the next request would add the fields again.
    let added: Vec<_> = sent.query_pairs().skip(current.query_pairs().count()).collect();
    if !added.is_empty() && added.iter().all(|field| next.query_pairs().any(|pair| pair == *field))
    {
        let kept = next.query_pairs().filter(|pair| !added.contains(pair));
        let query =
            url::form_urlencoded::Serializer::new(String::new()).extend_pairs(kept).finish();
        next.set_query(Some(query.as_str()).filter(|query| !query.is_empty()));
    }
    (matches!(next.scheme(), "http" | "https") && next.as_str().len() <= MAX_URL_BYTES)
        .then(|| next.into())
}

/// The maximum length of a URL that a redirect leads to.
const MAX_URL_BYTES: usize = 8 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_locations_cause_no_panic() {
        let sent = Url::parse("https://u:p@app.example/a?b=1&c=2").unwrap();
        holdline_fuzz::text(
            &["../d?c=2&e=%41#f", "http://v@[2001:db8::1]:8080/"],
            1_000,
            |location| next_url("https://u:p@app.example/a?b=1", &sent, location).is_some(),
        );
    }
}
