//! Twilio's identifiers, form fields and request signature
//! (<https://www.twilio.com/docs/usage/webhooks/webhooks-security>).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdline_model::program::{Destination, Endpoint, HttpMethod, InvalidDestination, Origin};
use holdline_model::recording::RecordingId;
use holdline_model::{CallId, Name};
use sha1::Sha1;
use sha2::{Digest as _, Sha256};
use url::{Url, form_urlencoded};

/// The version of Twilio's API, with which its paths start.
pub const API_VERSION: &str = "2010-04-01";

/// Fills a call's ID up to the 32 digits of a SID.
const PADDING: &str = "000000000000";

/// The direction of a child call.
pub const CHILD_DIRECTION: &str = "outbound-dial";

/// A request that is ready to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRequest {
    pub url: String,
    pub headers: Vec<(String, String)>,
    /// The body of a POST, or `None` for a GET.
    pub body: Option<Vec<u8>>,
}

/// What every request for a call says about it.
#[derive(Clone, Copy, Debug)]
pub struct CallFields<'a> {
    pub call: CallId,
    /// Set if the request is about this child call instead.
    pub child: Option<u8>,
    pub tenant: &'a Name,
    pub origin: Origin,
    pub from: &'a str,
    pub to: &'a str,
    /// A [`holdline_model::program::CallStatus`], or `initiated`.
    pub status: &'a str,
}

/// Returns the Account SID of a tenant. It is not a secret.
#[must_use]
pub fn account_sid(tenant: &Name) -> String {
    let digest = Sha256::new_with_prefix("account ").chain_update(tenant.as_str()).finalize();
    format!("AC{}", hex::encode(&digest[..16]))
}

/// Returns the SID of a call's stream with this number.
#[must_use]
pub fn stream_sid(call: CallId, number: u16) -> String {
    format!("MZ{call}{number:012x}")
}

/// Returns the Call SID: `CA`, the call's ID and 12 zeros.
#[must_use]
pub fn call_sid(call: CallId) -> String {
    format!("CA{call}{PADDING}")
}

/// Returns the SID of a child call: its number takes the place of the zeros.
#[must_use]
pub fn child_sid(call: CallId, number: u8) -> String {
    format!("CA{call}{number:012x}")
}

/// The inverse of [`child_sid`].
#[must_use]
pub fn parse_child_sid(sid: &str) -> Option<(CallId, u8)> {
    let digits = sid.strip_prefix("CA")?;
    let (call, number) = digits.split_at_checked(digits.len().checked_sub(PADDING.len())?)?;
    let call = call.parse().ok()?;
    let number = u8::from_str_radix(number, 16).ok().filter(|number| *number > 0)?;
    (child_sid(call, number) == sid).then_some((call, number))
}

/// The inverse of [`call_sid`].
#[must_use]
pub fn parse_call_sid(sid: &str) -> Option<CallId> {
    sid.strip_prefix("CA")?.strip_suffix(PADDING)?.parse().ok()
}

/// Returns the SID of a recording's transcript: `TR` and the digits of the recording's.
#[must_use]
pub fn transcription_sid(id: RecordingId) -> String {
    id.to_string().replacen("RE", "TR", 1)
}

/// Returns the URL at which an application fetches a recording. `base` is `call_api.url`, or empty.
#[must_use]
pub fn recording_url(base: &str, tenant: &Name, id: RecordingId) -> String {
    let base = base.trim_end_matches('/');
    format!("{base}/{API_VERSION}/Accounts/{}/Recordings/{id}", account_sid(tenant))
}

/// Returns the recording that a [`recording_url`] names, whatever its base and file extension.
#[must_use]
pub fn parse_recording_url(url: &str) -> Option<RecordingId> {
    let (account, file) = url.split(['?', '#']).next()?.rsplit_once("/Recordings/")?;
    let sid = file.strip_suffix(".wav").or(file.strip_suffix(".mp3")).unwrap_or(file);
    sid.parse().ok().filter(|_| account.contains(&format!("/{API_VERSION}/Accounts/")))
}

/// Parses a party as Twilio accepts it: a user may be written as `client:NAME[@DOMAIN]`, and a number
/// may contain spaces, hyphens, dots and parentheses.
///
/// # Errors
/// The text is not a [`Destination`] in any of these forms.
pub fn party(text: &str) -> Result<Destination, InvalidDestination> {
    match text.strip_prefix("client:") {
        Some(user) => format!("user:{user}").parse(),
        None if text.contains(':') => text.parse(),
        None => text.replace([' ', '-', '.', '(', ')'], "").parse(),
    }
}

/// Like [`party`], but a SIP URI may end with headers, as in `?X-Order=7&X-Queue=sales`. They are
/// decoded, but not checked.
///
/// # Errors
/// The text before the headers is not a [`party`].
pub fn party_with_headers(
    text: &str,
) -> Result<(Destination, Vec<(String, String)>), InvalidDestination> {
    let split = text.split_once('?').filter(|_| text.starts_with("sip"));
    let (uri, query) = split.unwrap_or((text, ""));
    // In a SIP URI, a plus sign is not a space.
    let headers =
        form_urlencoded::parse(query.replace('+', "%2B").as_bytes()).into_owned().collect();
    Ok((party(uri)?, headers))
}

/// Returns the inverse of [`party`] for a text that Holdline has written.
#[must_use]
pub fn party_name(text: &str) -> String {
    text.strip_prefix("user:").map_or_else(|| text.to_owned(), |user| format!("client:{user}"))
}

/// Returns the name of a call's direction, which is the same in both dialects.
#[must_use]
pub const fn direction(origin: Origin) -> &'static str {
    match origin {
        Origin::Inbound => "inbound",
        Origin::Api => "outbound-api",
    }
}

/// Returns the form fields that all requests for a call have.
#[must_use]
pub fn call_fields(call: &CallFields<'_>) -> Vec<(String, String)> {
    let from = party_name(call.from);
    let to = party_name(call.to);
    let own = call_sid(call.call);
    let (sid, direction, parent) = match call.child {
        Some(number) => (child_sid(call.call, number), CHILD_DIRECTION, Some(own)),
        None => (own, direction(call.origin), None),
    };
    let fields = [
        ("AccountSid", account_sid(call.tenant)),
        ("ApiVersion", API_VERSION.to_owned()),
        ("CallSid", sid),
        ("CallStatus", call.status.to_owned()),
        ("Called", to.clone()),
        ("Caller", from.clone()),
        ("Direction", direction.to_owned()),
        ("From", from),
        ("To", to),
    ];
    // Holdline does not know where a number is, but applications expect the fields.
    let places = ["From", "To", "Caller", "Called"].into_iter().flat_map(|party| {
        ["City", "State", "Zip", "Country"].map(|place| (format!("{party}{place}"), String::new()))
    });
    let fields = fields.into_iter().chain(parent.map(|sid| ("ParentCallSid", sid)));
    fields.map(|(name, value)| (name.to_owned(), value)).chain(places).collect()
}

/// Builds a request with `X-Twilio-Signature`: the HMAC-SHA1 of the URL and of a POST's sorted
/// fields. `request_id` must be the same in each retry.
#[must_use]
pub fn signed(
    endpoint: &Endpoint,
    mut fields: Vec<(String, String)>,
    token: &str,
    request_id: &str,
) -> HttpRequest {
    fields.sort();
    let mut headers = vec![("I-Twilio-Idempotency-Token".to_owned(), request_id.to_owned())];
    let (url, body) = match endpoint.method {
        HttpMethod::Get => (with_fields(&endpoint.url, &std::mem::take(&mut fields)), None),
        HttpMethod::Post => {
            let kind = "application/x-www-form-urlencoded; charset=UTF-8";
            headers.push(("Content-Type".to_owned(), kind.to_owned()));
            let form =
                form_urlencoded::Serializer::new(String::new()).extend_pairs(&fields).finish();
            (endpoint.url.clone(), Some(form.into_bytes()))
        }
    };
    let mut mac = Hmac::<Sha1>::new_from_slice(token.as_bytes()).expect("HMAC takes any key");
    mac.update(without_credentials(&url).as_bytes());
    fields
        .iter()
        .flat_map(|(name, value)| [name, value])
        .for_each(|text| mac.update(text.as_bytes()));
    headers.push(("X-Twilio-Signature".to_owned(), STANDARD.encode(mac.finalize().into_bytes())));
    HttpRequest { url, headers, body }
}

/// Appends fields to the query of a URL.
pub(crate) fn with_fields(url: &str, fields: &[(String, String)]) -> String {
    let Ok(mut url) = Url::parse(url) else { return url.to_owned() };
    url.query_pairs_mut().extend_pairs(fields);
    url.into()
}

/// Returns a URL as the server sees it.
fn without_credentials(url: &str) -> String {
    let Ok(mut url) = Url::parse(url) else { return url.to_owned() };
    _ = (url.set_username(""), url.set_password(None));
    url.into()
}
