//! A model of a node's audio workers and of the sources of its sounds.
//!
//! A worker returns each mark when the audio before it would have been played. Every file and text is
//! a second of silence, and every captured track is a faint constant.

mod conferences;

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdline_audio::protocol::{AudioStatus, CLIP_RATE_HZ, FromAudio, Samples, ToAudio};
use holdline_config::SpeechConfig;
use holdline_http::Client;
use holdline_model::audio::{Speech, Tracks};
use holdline_model::{CallId, LegId};
use holdline_runtime::NodeRuntime;
use holdline_supervisor::{AudioLink, AudioTools, SoundFile};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::relay::SimRelay;

/// The capacity of each channel.
const QUEUE: usize = 4_096;
const LINEAR_BYTES_PER_SECOND: u32 = 2 * CLIP_RATE_HZ;

/// Tracks are captured at a fifth of the real frame rate.
const CAPTURE_INTERVAL: Duration = Duration::from_millis(100);
static CAPTURED: [u8; 800] = [0xfe; 800];

impl AudioTools for SimRelay {
    fn connect_audio(&self, runtime: &NodeRuntime, _worker: usize) -> io::Result<AudioLink> {
        let (commands, to_worker) = mpsc::channel(QUEUE);
        let (from_worker, events) = mpsc::channel(QUEUE);
        let (rest, to_queues) = mpsc::channel(QUEUE);
        runtime.spawn(conferences::run(to_worker, rest, from_worker.clone()).map(drop));
        runtime.spawn(run(to_queues, from_worker).map(drop));
        Ok(AudioLink { commands, events })
    }

    fn download(&self, _: Client, _: String) -> BoxFuture<'_, Result<SoundFile, String>> {
        ready(Ok(SoundFile { bytes: Vec::new(), max_age: None })).boxed()
    }

    fn speak(&self, _: SpeechConfig, _: Speech) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        ready(Ok(Vec::new())).boxed()
    }

    fn decode(&self, _: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        ready(Ok(vec![0; LINEAR_BYTES_PER_SECOND as usize])).boxed()
    }
}

/// Runs a worker until the node drops the link.
async fn run(mut commands: mpsc::Receiver<ToAudio>, events: mpsc::Sender<FromAudio>) -> Option<()> {
    let mut queues = Queues::default();
    let mut heartbeat = Instant::now();
    let mut capture_at = heartbeat;
    loop {
        let wake = queues.marks.keys().next().map_or(heartbeat, |(due, _)| heartbeat.min(*due));
        let is_capturing = !queues.captures.is_empty();
        let wake = if is_capturing { wake.min(capture_at) } else { wake };
        if let Ok(command) = timeout_at(wake, commands.recv()).await {
            queues.handle(command?);
        } else if is_capturing && wake == capture_at {
            capture_at = Instant::now() + CAPTURE_INTERVAL;
            for frame in queues.captured() {
                events.send(frame).await.ok()?;
            }
        } else if wake == heartbeat {
            heartbeat += Duration::from_secs(1);
            events.send(FromAudio::Status(AudioStatus::default())).await.ok()?;
        } else if let Some(((_, mark), (call, leg))) = queues.marks.pop_first() {
            events.send(FromAudio::Played { call, leg, mark }).await.ok()?;
        }
    }
}

#[derive(Debug, Default)]
struct Queues {
    /// When each leg's queue is empty.
    ends: BTreeMap<(CallId, LegId), Instant>,
    /// The marks in the order in which they are due.
    marks: BTreeMap<(Instant, u64), (CallId, LegId)>,
    captures: BTreeMap<CallId, Vec<(LegId, Tracks)>>,
}

impl Queues {
    fn handle(&mut self, command: ToAudio) {
        match command {
            ToAudio::Put { call, captures, .. } => {
                self.captures.remove(&call);
                self.captures.extend((!captures.is_empty()).then_some((call, captures)));
            }
            ToAudio::Fork { .. } => {}
            ToAudio::Remove(call) => {
                self.captures.remove(&call);
                self.clear(|queue| queue.0 == call);
            }
            ToAudio::Join { .. }
            | ToAudio::Mix { .. }
            | ToAudio::PutMixer(..)
            | ToAudio::RemoveMixer(_)
            | ToAudio::Voice(_) => {}
            ToAudio::Clear { call, leg } => self.clear(|queue| *queue == (call, leg)),
            ToAudio::Enqueue { call, leg, samples } => {
                let length = match samples {
                    Samples::Linear(bytes) => {
                        Duration::from_secs(bytes.len() as u64) / LINEAR_BYTES_PER_SECOND
                    }
                    Samples::Mulaw(bytes) => Duration::from_secs(bytes.len() as u64) / 8_000,
                };
                self.ends.insert((call, leg), self.end_of(call, leg) + length);
            }
            ToAudio::Mark { call, leg, mark } => {
                self.marks.insert((self.end_of(call, leg), mark), (call, leg));
            }
        }
    }

    fn captured(&self) -> Vec<FromAudio> {
        let mut frames = Vec::new();
        for (&call, captures) in &self.captures {
            for &(leg, tracks) in captures {
                for (is_inbound, other) in [(true, Tracks::Outbound), (false, Tracks::Inbound)] {
                    let mulaw = bytes::Bytes::from_static(&CAPTURED);
                    let frame = FromAudio::Captured { call, leg, is_inbound, mulaw };
                    frames.extend((tracks != other).then_some(frame));
                }
            }
        }
        frames
    }

    fn end_of(&self, call: CallId, leg: LegId) -> Instant {
        let now = Instant::now();
        self.ends.get(&(call, leg)).map_or(now, |end| now.max(*end))
    }

    fn clear(&mut self, is_cleared: impl Fn(&(CallId, LegId)) -> bool) {
        self.ends.retain(|queue, _| !is_cleared(queue));
        self.marks.retain(|_, queue| !is_cleared(queue));
    }
}
