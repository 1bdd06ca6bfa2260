//! Converts text to speech with a service or a command.
//!
//! Invariant: a command gets the text only on its standard input. Of what a tenant has chosen, its
//! arguments contain only plain words.

use std::process::Command;
use std::time::Duration;

use holdline_audio::MAX_FILE_BYTES;
use holdline_config::{SpeechConfig, SpeechEngine};
use holdline_http::{Client, Request};
use holdline_model::audio::Speech;
use serde_json::json;
use tokio::time::Instant;

use crate::filter::{FilterError, filter};

/// Why an attempt has failed.
enum Failure {
    /// Another voice or language may work.
    Rejected(String),
    Unavailable(String),
}

/// Returns a WAV file. A voice or language that the engine rejects is replaced by a more common one.
pub(crate) async fn speak(config: SpeechConfig, speech: Speech) -> Result<Vec<u8>, String> {
    let deadline = Instant::now() + config.timeout;
    let mut cause = String::new();
    for choice in choices(&config, &speech) {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let result = match &config.engine {
            SpeechEngine::Service { url, token, model } => {
                let body = json!({
                    "model": model, "input": speech.text, "voice": choice[0], "response_format": "wav"
                });
                let mut request =
                    Request::post(url, body.to_string()).header("Content-Type", "application/json");
                if let Some(token) = token {
                    request = request.header("Authorization", format!("Bearer {}", token.0));
                }
                post(request, timeout).await
            }
            SpeechEngine::Command(_) => {
                run(&choice, config.is_sandboxed, &speech.text, timeout).await
            }
        };
        match result {
            Ok(file) => return Ok(file),
            Err(Failure::Rejected(why)) => cause = why,
            Err(Failure::Unavailable(why)) => return Err(why),
        }
    }
    Err(cause)
}

/// Returns what to try in turn: the voice for a service, or the words of a command. None is empty.
fn choices(config: &SpeechConfig, speech: &Speech) -> Vec<Vec<String>> {
    let default = config.voice.as_str();
    let voice = speech.voice.as_deref().filter(|voice| is_word(voice) && !is_twilios(voice));
    let language = speech.language.as_deref().filter(|language| is_word(language));
    let language = language.unwrap_or(DEFAULT_LANGUAGE).to_ascii_lowercase();
    let primary = language.split('-').next().unwrap_or_default();
    let pairs = [
        (voice.unwrap_or(default), language.as_str()),
        (default, language.as_str()),
        (default, primary),
        (default, DEFAULT_LANGUAGE),
    ];
    let mut choices = Vec::new();
    for (voice, language) in pairs {
        let fill = |word: &String| word.replace("{voice}", voice).replace("{language}", language);
        let choice: Vec<_> = match &config.engine {
            SpeechEngine::Service { .. } => vec![voice.to_owned()],
            SpeechEngine::Command(words) => words.iter().map(fill).collect(),
        };
        if !choice.is_empty() && !choices.contains(&choice) {
            choices.push(choice);
        }
    }
    choices
}

/// Returns whether a text can be taken neither for an option nor for a path.
fn is_word(text: &str) -> bool {
    text.len() <= MAX_WORD_BYTES
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_twilios(voice: &str) -> bool {
    let family = voice.split('.').next().unwrap_or_default();
    ["alice", "man", "woman", "polly", "google"]
        .iter()
        .any(|name| family.eq_ignore_ascii_case(name))
}

async fn post(request: Request, timeout: Duration) -> Result<Vec<u8>, Failure> {
    let client = Client { max_body_bytes: MAX_FILE_BYTES as u64, ..Client::new(timeout) };
    let response = client.send(request).await;
    let response = response.map_err(|error| Failure::Unavailable(error.to_string()))?;
    let cause = format!("HTTP status {}", response.status);
    match response.status {
        200..300 => Ok(response.body),
        400 | 404 | 422 | 500 => Err(Failure::Rejected(cause)),
        _ => Err(Failure::Unavailable(cause)),
    }
}

async fn run(
    words: &[String],
    is_sandboxed: bool,
    text: &str,
    timeout: Duration,
) -> Result<Vec<u8>, Failure> {
    let mut command = Command::new(&words[0]);
    // The node's environment may hold secrets.
    command.args(&words[1..]).env_clear().env("PATH", PATH).env("LANG", "C.UTF-8").current_dir("/");
    // Some commands write a file for each line, and take control characters for instructions.
    // `espeak-ng` takes what follows `[[` for phonemes, and copies them without checking their length.
    let line = text.replace(|c: char| c.is_control() || matches!(c, '[' | ']'), " ") + "\n";
    filter(command, is_sandboxed, line.into_bytes(), MAX_FILE_BYTES, timeout).await.map_err(
        |error| {
            let cause = format!("{}: {error}", words[0]);
            match error {
                FilterError::Failed(_) => Failure::Rejected(cause),
                _ => Failure::Unavailable(cause),
            }
        },
    )
}

const PATH: &str = "/usr/local/bin:/usr/bin:/bin";
const DEFAULT_LANGUAGE: &str = "en-us";
const MAX_WORD_BYTES: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn config(words: &[&str]) -> SpeechConfig {
        let engine = SpeechEngine::Command(words.iter().map(|word| (*word).to_owned()).collect());
        SpeechConfig {
            engine,
            voice: "own".to_owned(),
            timeout: Duration::from_secs(30),
            is_sandboxed: true,
            transcription: None,
        }
    }

    fn speech(voice: &str, language: &str) -> Speech {
        let text = "-x $(id)\n[[next]]".to_owned();
        Speech { text, voice: Some(voice.to_owned()), language: Some(language.to_owned()) }
    }

    #[test]
    fn only_plain_words_reach_a_command_and_twilios_voices_select_the_default() {
        let config = config(&["{voice} {language}"]);
        let tried = |voice, language| choices(&config, &speech(voice, language)).concat();
        assert_eq!(tried("nova", "de-DE"), ["nova de-de", "own de-de", "own de", "own en-us"]);
        for voice in ["alice", "Polly.Joanna", "Google.en-US-Standard-C", "-w", "..", "a/b", ""] {
            assert_eq!(tried(voice, "--help"), ["own en-us", "own en"], "{voice}");
        }
    }

    #[tokio::test]
    async fn a_command_reads_the_text_and_a_voice_that_fails_is_replaced() {
        let config =
            config(&["/bin/sh", "-c", "test $0 = own && test -z \"$HOME\" && cat", "{voice}"]);
        assert_eq!(speak(config, speech("nova", "en")).await.unwrap(), b"-x $(id)   next  \n");
    }
}
