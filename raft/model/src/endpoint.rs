//! The endpoints of applications, to which calls, conferences and recordings send requests, and the
//! [`Origin`] of a call that those requests report.

use serde::{Deserialize, Serialize};

/// The maximum length of a URL, in bytes.
pub const MAX_URL_BYTES: usize = 2_048;

/// The form of the requests that Holdline sends for a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dialect {
    /// JSON, signed as Standard Webhooks.
    #[default]
    Json,
    /// Twilio's form fields, signed with `X-Twilio-Signature`.
    Twilio,
}

/// The method of a request to an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HttpMethod {
    #[default]
    Post,
    /// The fields are sent in the query.
    Get,
}

/// An absolute HTTP or HTTPS URL of at most [`MAX_URL_BYTES`], and how it is requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub url: String,
    pub method: HttpMethod,
}

/// How a call came to be programmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// An INVITE was handed to an application, or an ordinary call was redirected to one.
    Inbound,
    /// An API request placed the call. Its `to` is the callee, and it has no inbound leg.
    Api,
}
