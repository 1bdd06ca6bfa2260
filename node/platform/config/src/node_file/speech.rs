//! `[speech]`: how the node converts text to speech, and speech to text. It can name a command, so it is
//! not part of the cluster configuration.

use std::time::Duration;

use holdline_model::media::Secret;

use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};
use crate::secret::{check_bearer_token, read_secret_file};

/// The `[speech]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpeechConfig {
    pub engine: SpeechEngine,
    /// The voice for a text that names none, or one that the engine does not have.
    pub voice: String,
    pub timeout: Duration,
    /// Whether a command runs in the sandbox.
    pub is_sandboxed: bool,
    pub transcription: Option<TranscriptionConfig>,
}

/// A service with the interface of OpenAI's `/v1/audio/transcriptions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TranscriptionConfig {
    pub url: String,
    pub token: Option<Secret<String>>,
    pub model: String,
}

/// What produces the speech.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpeechEngine {
    /// A service with the interface of OpenAI's `/v1/audio/speech`.
    Service { url: String, token: Option<Secret<String>>, model: String },
    /// An executable and its arguments, which may contain `{voice}` and `{language}`.
    Command(Vec<String>),
}

const ESPEAK: [&str; 7] = ["espeak-ng", "--stdin", "--stdout", "-b", "1", "-v", "{language}"];

pub(super) fn read(table: &Table<'_>) -> Option<SpeechConfig> {
    keys! { table:
        /// The URL of a service with the interface of OpenAI's `/v1/audio/speech`, including that path.
        url: ty::text("string", parse_url);
        /// A file with the service's API key. The file must not be world-readable.
        token_file: ty::file(|path| parse_token(&read_secret_file(path)?));
        /// The API key itself, as an alternative to `token_file`.
        token: ty::text("string", parse_token);
        /// The model that is requested from the service.
        model: ty::string(), or("tts-1".to_owned());
        /// An executable and its arguments, as an alternative to `url`. It is run without a shell, reads
        /// the text from standard input, and writes a WAV file to standard output. `{voice}` and
        /// `{language}` in an argument are replaced.
        command: ty::list(ty::string::<String>()).non_empty(), defaults_to("`espeak-ng`");
        /// Run the command without network access, and with only `/usr` and `/opt` readable. That needs
        /// Landlock (Linux 5.13). Without the sandbox, a tenant's text can attack the command, and so the node.
        sandbox: ty::boolean(), or(true);
        /// The voice for a text that names none, one of Twilio's, or one that fails.
        voice: ty::string(), or("alloy".to_owned());
        /// The time in which one text must be converted.
        timeout_ms: ty::millis(100..=30_000), or(Duration::from_secs(10));
        /// The speech-to-text service for `Gather input="speech"` and `Record transcribe`. Without it,
        /// they are rejected.
        transcription: ty::table(read_transcription);
    }
    table.at_most_one("url", "command");
    table.at_most_one("token", "token_file");
    for key in ["token", "token_file", "model"] {
        table.requires(key, "url");
    }
    let program = command.as_ref().and_then(|command| command.first());
    if program.is_some_and(|program| !program.starts_with('/') || program.contains('{')) {
        let problem = "the executable is not an absolute path without placeholders";
        table.error("command", invalid(problem, "write it like [\"/usr/local/bin/speak\"]"));
    }
    let engine = match url {
        Some(url) => SpeechEngine::Service { url, token: token_file.or(token), model },
        None => SpeechEngine::Command(command.unwrap_or_else(|| ESPEAK.map(str::to_owned).into())),
    };
    Some(SpeechConfig { engine, voice, timeout: timeout_ms, is_sandboxed: sandbox, transcription })
}

fn read_transcription(table: &Table<'_>) -> Option<TranscriptionConfig> {
    keys! { table:
        /// The URL of a service with the interface of OpenAI's `/v1/audio/transcriptions`, including
        /// that path.
        url: ty::text("string", parse_url), required();
        /// A file with the service's API key. The file must not be world-readable.
        token_file: ty::file(|path| parse_token(&read_secret_file(path)?));
        /// The API key itself, as an alternative to `token_file`.
        token: ty::text("string", parse_token);
        /// The model that is requested from the service.
        model: ty::string(), or("whisper-1".to_owned());
    }
    table.at_most_one("token", "token_file");
    Some(TranscriptionConfig { url: url?, token: token_file.or(token), model })
}

fn parse_url(text: &str) -> Result<String, InvalidValue> {
    if !text.starts_with("http://") && !text.starts_with("https://") {
        let fix = "write it like \"http://127.0.0.1:8880/v1/audio/speech\"";
        return Err(is_not(text, "an HTTP or HTTPS URL", fix));
    }
    Ok(text.to_owned())
}

fn parse_token(text: &str) -> Result<Secret<String>, InvalidValue> {
    check_bearer_token(text)?;
    Ok(Secret(text.to_owned()))
}
