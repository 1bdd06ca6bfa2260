//! A client for one bucket of S3-compatible storage. Its requests use presigned URLs.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest as _, Md5};
use rusty_s3::{Method, UrlStyle};

use crate::{Client, Connections, Error, Request, Response};

/// Where a bucket is, and its credentials. `Debug` prints none of it.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketAddress {
    pub endpoint: String,
    pub region: String,
    pub bucket: String,
    /// Whether the bucket is named in the path, and not in the host name.
    pub path_style: bool,
    /// It precedes the name of each object. It is empty, or ends with a slash.
    pub prefix: String,
    pub access_key: String,
    pub secret: String,
}

/// The objects below the prefix of a bucket. Connections are reused.
#[derive(Debug)]
pub struct Bucket {
    address: BucketAddress,
    urls: rusty_s3::Bucket,
    client: Client,
    connections: Connections,
}

impl fmt::Debug for BucketAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketAddress").finish_non_exhaustive()
    }
}

impl Bucket {
    /// `timeout` is the deadline of each request. See [`Client::roots`] for `roots`.
    ///
    /// # Errors
    /// Fails if the endpoint and the name do not form a URL.
    pub fn new(
        address: &BucketAddress,
        roots: Vec<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let style = if address.path_style { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = format!("{}/", address.endpoint.trim_end_matches('/'));
        let endpoint = endpoint.parse().map_err(|_| failure("the URL is invalid"))?;
        let urls =
            rusty_s3::Bucket::new(endpoint, style, address.bucket.clone(), address.region.clone());
        Ok(Self {
            address: address.clone(),
            urls: urls.map_err(failure)?,
            client: Client { roots, max_body_bytes: MAX_BODY_BYTES, ..Client::new(timeout) },
            connections: Connections::default(),
        })
    }

    /// Creates or replaces an object.
    ///
    /// # Errors
    /// Fails without a 2xx response.
    pub async fn put(&self, name: &str, media_type: &str, body: Vec<u8>) -> Result<(), Error> {
        let url = self.sign(Method::Put, Some(name), &[]);
        let request = Request::put(url, body).header("content-type", media_type);
        body_of(self.connections.send(&self.client, request).await?).map(drop)
    }

    /// Returns an object of up to 2 MiB, or `None` if it does not exist.
    ///
    /// # Errors
    /// Fails without a 2xx response, also if the bucket does not exist.
    pub async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let request = Request::get(self.sign(Method::Get, Some(name), &[]));
        let response = self.connections.send(&self.client, request).await?;
        if response.status == 404 && error_code(&response.body).as_deref() == Some("NoSuchKey") {
            return Ok(None);
        }
        body_of(response).map(Some)
    }

    /// Removes all objects whose names start with `prefix`.
    ///
    /// # Errors
    /// Fails if some may remain.
    pub async fn delete_all(&self, prefix: &str) -> Result<(), Error> {
        let prefix = format!("{}{prefix}", self.address.prefix);
        for _ in 0..MAX_PAGES {
            let url =
                self.sign(Method::Get, None, &[("list-type", "2"), ("prefix", prefix.as_str())]);
            let listing = body_of(self.connections.send(&self.client, Request::get(url)).await?)?;
            let Some(body) = deletion(&listing, &prefix)? else { return Ok(()) };
            let digest = BASE64.encode(Md5::digest(body.as_bytes()));
            let request = Request::post(self.sign(Method::Post, None, &[("delete", "")]), body)
                .header("content-md5", digest)
                .header("content-type", "application/xml");
            let result = body_of(self.connections.send(&self.client, request).await?)?;
            // The status is 200 even if no object could be removed.
            if let Some(code) = error_code(&result) {
                return Err(failure(format!("an object cannot be deleted ({code})")));
            }
        }
        Err(failure("objects remain after they were deleted"))
    }

    /// Returns the URL of an object, or of the bucket. `query` must be sorted.
    fn sign(&self, method: Method, name: Option<&str>, query: &[(&str, &str)]) -> String {
        let address = &self.address;
        let url = match name {
            Some(name) => self.urls.object_url(&format!("{}{name}", address.prefix)),
            None => self.urls.base_url().clone(),
        };
        let signed = rusty_s3::signing::sign(
            &jiff::Timestamp::now(),
            method,
            url,
            &address.access_key,
            &address.secret,
            None,
            &address.region,
            SIGNATURE_SECONDS,
            query.iter().copied(),
            std::iter::empty(),
        );
        signed.into()
    }
}

/// Returns the request that deletes the objects of a listing, or `None` if it has none.
fn deletion(listing: &[u8], prefix: &str) -> Result<Option<String>, Error> {
    let text = String::from_utf8_lossy(listing);
    let document = roxmltree::Document::parse(&text).ok();
    let document =
        document.filter(|document| document.root_element().tag_name().name() == "ListBucketResult");
    let document = document.ok_or_else(|| failure("the list of objects is malformed"))?;
    let keys = document.descendants().filter(|node| node.tag_name().name() == "Key");
    // A server that ignores the prefix must not make us empty the bucket.
    let keys = keys.filter_map(|node| node.text()).filter(|key| key.starts_with(prefix));
    let mut objects = String::new();
    for key in keys {
        let key = key.replace('&', "&amp;").replace('<', "&lt;");
        objects.extend(["<Object><Key>", key.as_str(), "</Key></Object>"]);
    }
    Ok((!objects.is_empty()).then(|| format!("<Delete><Quiet>true</Quiet>{objects}</Delete>")))
}

fn body_of(response: Response) -> Result<Vec<u8>, Error> {
    if response.is_success() {
        return Ok(response.body);
    }
    let code = error_code(&response.body).map(|code| format!(" ({code})")).unwrap_or_default();
    Err(failure(format!("HTTP status {}{code}", response.status)))
}

/// The rest of an error document may repeat the request and its signature.
fn error_code(body: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let (code, _) = text.split_once("<Code>")?.1.split_once('<')?;
    Some(format!("{code:.64}"))
}

fn failure(cause: impl ToString) -> Error {
    Error::Failed(cause.to_string())
}

const SIGNATURE_SECONDS: u64 = 900;

/// The largest response. A list of 1,000 objects fits.
const MAX_BODY_BYTES: u64 = 2 << 20;

/// The number of such lists that one deletion handles.
const MAX_PAGES: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_objects_with_the_prefix_are_deleted() {
        let listing = br#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">
            <Contents><Key>a/1&amp;</Key></Contents><Contents><Key>b/1</Key></Contents>
        </ListBucketResult>"#;
        let body = "<Delete><Quiet>true</Quiet><Object><Key>a/1&amp;</Key></Object></Delete>";
        assert_eq!(deletion(listing, "a/"), Ok(Some(body.to_owned())));
        assert_eq!(deletion(listing, "c/"), Ok(None));
        assert!(deletion(b"<html/>", "a/").is_err());
    }

    #[test]
    fn fuzzed_responses_cause_no_panic() {
        let listing =
            "<ListBucketResult><Contents><Key>a/1&amp;</Key></Contents></ListBucketResult>";
        holdline_fuzz::bytes(&[listing, "<Error><Code>NoSuchKey</Code></Error>"], 1_000, |body| {
            deletion(body, "a/").is_ok() | error_code(body).is_some()
        });
    }
}
