//! Finds out what the URL of a conference's music or announcement stands for: a file, or a document
//! with sounds.

use std::sync::Arc;
use std::time::Duration;

use holdline_http::{Client, Connections, Cookies, Error, Target};
use holdline_model::audio::{Playback, RepeatedSound, Sound};
use holdline_model::program::{Endpoint, HttpMethod, MAX_DOCUMENT_BYTES};
use holdline_model::{CallId, Name};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::applications::{address_of, http_request};
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_twiml::twilio;
use tokio::sync::watch;

use super::sounds::Sounds;

#[derive(Clone)]
pub(super) struct Documents {
    pub(super) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(super) tokens: AuthTokens,
}

impl Documents {
    /// Returns the sounds of a playback without a [`Sound::Document`], or a cause that the tenant may see.
    pub(super) async fn resolve(
        &self,
        call: CallId,
        playback: &Playback,
        sounds: &Sounds,
    ) -> Result<Vec<RepeatedSound>, String> {
        let [RepeatedSound { sound: Sound::Document { url, is_post }, times }] =
            playback.sounds.as_slice()
        else {
            return Ok(playback.sounds.clone());
        };
        let file = vec![RepeatedSound { sound: Sound::Url(url.clone()), times: *times }];
        if names_audio_file(url) {
            return Ok(file);
        }
        let _turn = sounds.download_turn(&playback.tenant).await?;
        let mut target = Target { url: url.clone(), is_get: !*is_post };
        let request_id = format!("{call}-{:?}", playback.id);
        let body = self.request(call, &playback.tenant, &request_id, &mut target).await?;
        let Some(body) = body.filter(|body| is_document(body)) else { return Ok(file) };
        let mut listed = holdline_twiml::music(&body, Some(&target.url))
            .map_err(|error| format!("the document of the music is invalid: {error}"))?;
        // A closing sentence is not music, and would be repeated without a pause.
        let is_music = |last: &&mut RepeatedSound| !matches!(last.sound, Sound::Speech(_));
        if let Some(last) = listed.last_mut().filter(is_music).filter(|_| *times == 0) {
            last.times = 0;
        }
        Ok(listed)
    }

    /// Returns the body of the response, or `None` if it is too large for a document.
    async fn request(
        &self,
        call: CallId,
        tenant: &Name,
        request_id: &str,
        target: &mut Target,
    ) -> Result<Option<Vec<u8>>, String> {
        let token = self.tokens.signing_token(tenant).await;
        let token = token.map_err(|_| "the tenant's auth token is not available".to_owned())?;
        let client = self.config.borrow().call_api.client(TIMEOUT);
        let client = Client { max_body_bytes: MAX_DOCUMENT_BYTES as u64, ..client };
        let build = |target: &Target| {
            let method = if target.is_get { HttpMethod::Get } else { HttpMethod::Post };
            let fields = vec![
                ("AccountSid".to_owned(), twilio::account_sid(tenant)),
                ("ApiVersion".to_owned(), twilio::API_VERSION.to_owned()),
                ("CallSid".to_owned(), twilio::call_sid(call)),
            ];
            let endpoint = Endpoint { url: target.url.clone(), method };
            http_request(twilio::signed(&endpoint, fields, &token, request_id))
        };
        let connections = Connections::default();
        let mut cookies = Cookies::default();
        match connections.follow(&client, target, &mut cookies, build).await {
            Ok(response) if response.is_success() => Ok(Some(response.body)),
            Ok(response) => Err(format!("cannot load the music: HTTP status {}", response.status)),
            Err(Error::TooLarge(_)) => Ok(None),
            Err(error) => Err(format!("cannot load the music: {error}")),
        }
    }
}

/// Such a URL is downloaded like any file, because a server of static files may reject a POST.
fn names_audio_file(url: &str) -> bool {
    let address = address_of(url);
    let extension = address.rsplit('.').next().unwrap_or_default();
    ["wav", "mp3"].iter().any(|known| extension.eq_ignore_ascii_case(known))
}

fn is_document(body: &[u8]) -> bool {
    let text = body.trim_prefix(b"\xef\xbb\xbf");
    matches!(text.trim_ascii_start().first(), Some(b'<' | b'['))
}

const TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_recognized_by_its_name_or_its_content() {
        assert!(names_audio_file("https://cdn.example/wait.MP3?v=2"));
        assert!(!names_audio_file("https://twimlets.example/holdmusic?Bucket=a.mp3"));
        assert!(is_document(b"\xef\xbb\xbf\n<Response/>"));
        assert!(!is_document(b"RIFF"));
    }
}
