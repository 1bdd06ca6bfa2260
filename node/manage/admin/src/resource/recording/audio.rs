//! Sends the WAV file of a recording, whole or in part (RFC 9110, section 14).

use std::ops::Range;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use holdline_api::Problem;
use holdline_api::kind::{NotFound, StateUnreadable, Unavailable};
use holdline_control::Control;
use holdline_model::recording::Manifest;
use holdline_recording::{ReadError, wav_length};

use crate::dispatch::Context;
use crate::pool::Pool;

pub(super) struct Downloads {
    store: holdline_recording::Recordings,
    pool: Pool,
}

impl Downloads {
    pub(super) fn new(control: &Control, pool: Pool) -> Self {
        Self { store: control.services.recordings.clone(), pool }
    }

    pub(super) async fn respond(
        &self,
        Context { caller, head, .. }: &Context,
        manifest: Manifest,
    ) -> Result<Response, Problem> {
        if manifest.recording.recorder.is_some() {
            let detail = "the recording's audio was sent to a SIPREC recorder";
            return Err(NotFound::problem(detail, "get it from that recorder"));
        }
        let length = wav_length(&manifest);
        let mut headers = vec![
            (header::CONTENT_TYPE, "audio/wav".to_owned()),
            (header::ACCEPT_RANGES, "bytes".to_owned()),
            // A playback from a cache would not be audited.
            (header::CACHE_CONTROL, "no-store".to_owned()),
        ];
        let (status, range) = match requested_range(&head.headers, length) {
            None => (StatusCode::OK, 0..length),
            Some(range) if range.is_empty() => {
                let size = [(header::CONTENT_RANGE, format!("bytes */{length}"))];
                return Ok((StatusCode::RANGE_NOT_SATISFIABLE, size).into_response());
            }
            Some(range) => {
                let part = format!("bytes {}-{}/{length}", range.start, range.end - 1);
                headers.push((header::CONTENT_RANGE, part));
                (StatusCode::PARTIAL_CONTENT, range)
            }
        };
        headers.push((header::CONTENT_LENGTH, (range.end - range.start).to_string()));
        let permit = self.pool.take(&caller.holder())?;
        let mut chunks = self.store.wav(&manifest, range);
        // Once the status has been sent, an error can only cut the body short.
        let first = chunks.next().await.transpose().map_err(|error| unreadable(&error))?;
        let chunks = stream::iter(first.map(Ok)).chain(chunks).map(move |chunk| {
            let _held = &permit;
            chunk.map_err(|error| std::io::Error::other(error.to_string()))
        });
        Ok((status, AppendHeaders(headers), Body::from_stream(chunks)).into_response())
    }
}

/// Returns the bytes that a request selects, which are none if they lie beyond the end. `None` means
/// the whole file: a server may ignore several ranges or an invalid one.
fn requested_range(headers: &HeaderMap, length: u64) -> Option<Range<u64>> {
    // No validator is sent, so none can match.
    let value = headers.get(header::RANGE).filter(|_| !headers.contains_key(header::IF_RANGE))?;
    let (first, last) = value.to_str().ok()?.strip_prefix("bytes=")?.trim().split_once('-')?;
    if first.is_empty() {
        return Some(length.saturating_sub(last.parse().ok()?)..length);
    }
    let first: u64 = first.parse().ok()?;
    let last: u64 = if last.is_empty() { u64::MAX } else { last.parse().ok()? };
    (first <= last).then(|| first..length.min(last.saturating_add(1)))
}

fn unreadable(error: &ReadError) -> Problem {
    let detail = format!("cannot read the recording: {error}");
    match error.is_temporary() {
        true => Unavailable::problem(detail, "retry when the node or the store is back"),
        false => StateUnreadable::problem(detail, "have the operator check the recording store"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_valid_range_is_clipped_to_the_file_and_others_are_ignored() {
        let selected = |value: &str| {
            let headers = HeaderMap::from_iter([(header::RANGE, value.parse().unwrap())]);
            requested_range(&headers, 100)
        };
        for (value, expected) in [
            ("bytes=0-9", Some(0..10)),
            ("bytes=90-", Some(90..100)),
            ("bytes=90-18446744073709551615", Some(90..100)),
            ("bytes=-10", Some(90..100)),
            ("bytes=-999", Some(0..100)),
            ("bytes=9-0", None),
            ("bytes=0-1,5-6", None),
            ("seconds=0-1", None),
        ] {
            assert_eq!(selected(value), expected, "{value}");
        }
        for beyond in ["bytes=100-", "bytes=500-600", "bytes=-0"] {
            assert!(selected(beyond).unwrap().is_empty(), "{beyond}");
        }
    }
}
