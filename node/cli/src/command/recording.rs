//! `holdline recording get`, `start`, `pause`, `resume`, `stop` and `delete`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    DeleteRecordingQuery, PauseRecordingQuery, RecordingChannels, StartRecordingBody,
};

use super::conference::{SID_LEN, resolve};
use super::download;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RecordingCommand {
    /// Save a recording as a WAV file
    Get {
        /// Recording ID, as shown by `recording list`
        id: String,
        /// File to write, which must not exist
        file: PathBuf,
    },
    /// Start to record an answered call or a conference
    Start {
        /// Call ID, conference ID, or the name of an active conference
        id: String,
        /// Both parties in one channel or in one each, or only one direction
        #[arg(long, value_name = "LAYOUT", default_value = "mono")]
        #[arg(value_parser = human::one_of::<RecordingChannels>(LAYOUTS))]
        channels: RecordingChannels,
        /// What the parties hear first: say:TEXT, prompt:NAME, tone:NAME, beep, or the URL of an audio file
        #[arg(long, value_name = "SOUND")]
        announcement: Option<String>,
        /// Tenant of the conference, if several have one with this name
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Pause a recording
    Pause {
        /// Recording ID, as shown by `recording list`
        id: String,
        /// Leave the pause out of the file, which otherwise has silence there
        #[arg(long)]
        skip: bool,
    },
    /// Resume a paused recording
    Resume {
        /// Recording ID, as shown by `recording list`
        id: String,
    },
    /// Stop a recording
    Stop {
        /// Recording ID, as shown by `recording list`
        id: String,
    },
    /// Permanently delete a recording and its transcript
    Delete {
        /// Recording ID, as shown by `recording list`
        id: String,
    },
}

pub(super) fn run(
    target: &ClusterTarget,
    command: RecordingCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let request = match command {
        RecordingCommand::Get { id, file } => return save(target, &id, &file, output),
        RecordingCommand::Delete { id } => {
            let request = |yes| api::delete_recording(&id, &DeleteRecordingQuery { yes });
            return target.perform_confirmed(request, &format!("recording {id} deleted"), output);
        }
        RecordingCommand::Start { id, channels, announcement, tenant } => {
            let is_call_sid = id.len() == SID_LEN && id.starts_with("CA");
            let is_conference = !is_call_sid && id.parse::<api::CallId>().is_err();
            let id = if is_conference { resolve(target, id, tenant.as_deref())? } else { id };
            api::start_recording(&StartRecordingBody {
                call: (!is_conference).then(|| id.clone()),
                conference: is_conference.then_some(id),
                channels,
                announcement,
                ..StartRecordingBody::default()
            })
        }
        RecordingCommand::Pause { id, skip } => {
            api::pause_recording(&id, &PauseRecordingQuery { skip })
        }
        RecordingCommand::Resume { id } => api::resume_recording(&id),
        RecordingCommand::Stop { id } => api::stop_recording(&id),
    };
    // The client repeats the request at the next node if one does not respond.
    let client = target.client()?.with_header("idempotency-key", human::random_key());
    if let Some(recording) = target.view(&client.send(request)?, output)? {
        output.line(&format!("recording {} is {}", recording.id, recording.status))?;
    }
    Ok(())
}

fn save(
    target: &ClusterTarget,
    id: &str,
    path: &Path,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?.with_timeout(DOWNLOAD_TIMEOUT);
    let audio = client.stream(api::get_recording_audio(id))?.body;
    let bytes = download::save(path, audio)?;
    if !target.is_json() {
        output.line(&format!("saved {bytes} bytes to {}", path.display()))?;
    }
    Ok(())
}

const LAYOUTS: [&str; 4] = ["mono", "dual", "inbound", "outbound"];
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(3_600);
