//! The client of a service with the interface of OpenAI's `/v1/audio/transcriptions`.

use std::time::Duration;

use holdline_config::TranscriptionConfig;
use holdline_http::{Client, Connections, Request};
use holdline_model::audio::Recognition;
use serde::Deserialize;

#[derive(Deserialize)]
struct Transcript {
    text: String,
}

/// Returns the words in a WAV file. The error is for the operator.
pub(crate) async fn request(
    connections: &Connections,
    config: &TranscriptionConfig,
    recognition: &Recognition,
    wav: Vec<u8>,
    timeout: Duration,
) -> Result<String, String> {
    // A tenant chooses the hints and the audio, so it must not be able to guess the boundary.
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| error.to_string())?;
    let boundary = format!("{:032x}", u128::from_be_bytes(random));
    let mut request = Request::post(&config.url, form(&boundary, &config.model, recognition, wav))
        .header("Content-Type", format!("multipart/form-data; boundary={boundary}"));
    if let Some(token) = &config.token {
        request = request.header("Authorization", format!("Bearer {}", token.0));
    }
    let client = Client { max_body_bytes: MAX_RESPONSE_BYTES, ..Client::new(timeout) };
    let response = connections.send(&client, request).await.map_err(|error| error.to_string())?;
    if !response.is_success() {
        return Err(format!("HTTP status {}", response.status));
    }
    let transcript = serde_json::from_slice::<Transcript>(&response.body);
    let transcript = transcript.map_err(|_| "the response is not JSON with a \"text\"")?;
    Ok(transcript.text.trim().to_owned())
}

/// Returns the body of a request (RFC 7578).
fn form(boundary: &str, model: &str, recognition: &Recognition, mut wav: Vec<u8>) -> Vec<u8> {
    // The services take ISO 639-1, and reject a region.
    let language = recognition.language.as_deref().and_then(|tag| tag.split('-').next());
    let language = language.map(str::to_ascii_lowercase);
    let fields = [
        ("model", Some(model)),
        ("response_format", Some("json")),
        ("language", language.as_deref()),
        ("prompt", recognition.hints.as_deref()),
    ];
    let part = format!("--{boundary}\r\nContent-Disposition: form-data; name=");
    let mut head = String::new();
    for (name, value) in fields {
        head.extend(value.map(|value| format!("{part}\"{name}\"\r\n\r\n{value}\r\n")));
    }
    head.push_str(&part);
    head.push_str("\"file\"; filename=\"audio.wav\"\r\nContent-Type: audio/wav\r\n\r\n");
    let mut body = head.into_bytes();
    body.append(&mut wav);
    body.extend(format!("\r\n--{boundary}--\r\n").into_bytes());
    body
}

const MAX_RESPONSE_BYTES: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_has_the_primary_language_and_ends_with_the_file() {
        let recognition = Recognition { language: Some("DE-at".to_owned()), hints: None };
        let body = String::from_utf8(form("B", "tiny", &recognition, b"RIFF".to_vec())).unwrap();
        assert!(
            body.starts_with(
                "--B\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\ntiny\r\n"
            )
        );
        assert!(
            body.contains("name=\"language\"\r\n\r\nde\r\n--B\r\n") && !body.contains("prompt")
        );
        assert!(body.ends_with("audio/wav\r\n\r\nRIFF\r\n--B--\r\n"));
    }
}
