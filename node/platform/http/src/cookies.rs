//! The cookies of one series of requests (RFC 6265), and their stored form.

use cookie_store::CookieStore;
use url::Url;

use crate::Response;

/// The cookies that responses have set.
#[derive(Clone, Debug, Default)]
pub struct Cookies(CookieStore);

impl Cookies {
    /// Reads what [`Cookies::to_text`] has written.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        let cookies = text.lines().map(serde_json::from_str);
        Self(CookieStore::from_cookies(cookies, false).unwrap_or_default())
    }

    /// Returns a text of at most `max_bytes`, without the largest cookies if not all fit. The same
    /// cookies give the same text.
    #[must_use]
    pub fn to_text(&self, max_bytes: usize) -> String {
        let cookies = self.0.iter_unexpired();
        let mut lines: Vec<_> = cookies.filter_map(|one| serde_json::to_string(one).ok()).collect();
        lines.sort_by(|one, other| (one.len(), one).cmp(&(other.len(), other)));
        let mut text = String::new();
        for line in lines {
            if text.len() + line.len() < max_bytes {
                text.push_str(&line);
                text.push('\n');
            }
        }
        text
    }

    /// Returns the `Cookie` header of a request, if it has any.
    pub(crate) fn header(&self, url: &Url) -> Option<String> {
        let mut cookies = self.0.matches(url);
        // Longer paths come first (RFC 6265, section 5.4).
        cookies.sort_by_key(|cookie| std::cmp::Reverse(cookie.path.len()));
        let pairs = cookies.iter().map(|cookie| format!("{}={}", cookie.name(), cookie.value()));
        Some(pairs.collect::<Vec<_>>().join("; ")).filter(|header| !header.is_empty())
    }

    pub(crate) fn store(&mut self, url: &Url, response: &Response) {
        let headers = response.headers.get_all("set-cookie").iter();
        for header in headers.filter_map(|value| value.to_str().ok()).take(MAX_SET_COOKIES) {
            // A cookie that is malformed, expired or for another host is ignored.
            _ = self.0.parse(header, url);
        }
    }
}

/// The number of cookies that are taken from one response.
const MAX_SET_COOKIES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_cookies_cause_no_panic() {
        let url = Url::parse("https://app.example.com/a/b").unwrap();
        let samples = [
            "a=1; Domain=example.com; Path=/a; Max-Age=3600; Secure; SameSite=Lax",
            "b=\"2\"; Expires=Wed, 21 Oct 2099 07:28:00 GMT",
        ];
        holdline_fuzz::text(&samples, 1_000, |header| {
            let mut cookies = Cookies::default();
            _ = cookies.0.parse(header, &url);
            _ = Cookies::from_text(&cookies.to_text(4_096)).header(&url);
            cookies.header(&url).is_some()
        });
    }
}
