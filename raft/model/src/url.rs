//! The part of an outbound URL that is no secret.

/// Returns the scheme, host and port of a URL. Its credentials, path and query may be secrets.
#[must_use]
pub fn url_origin(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return String::new() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let origin = format!("{scheme}://{}", authority.rsplit('@').next().unwrap_or_default());
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"+-._:/[]".contains(&byte);
    if origin.bytes().all(is_plain) { origin } else { String::new() }
}
