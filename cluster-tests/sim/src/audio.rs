//! A model of a node's audio workers and of the sources of its sounds.
//!
//! It has no samples. A worker returns each mark when the audio before it would have been played, and
//! every file and text is a second of silence.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdline_audio::protocol::{AudioStatus, CLIP_RATE_HZ, FromAudio, Samples, ToAudio};
use holdline_config::SpeechConfig;
use holdline_http::Client;
use holdline_model::audio::Speech;
use holdline_model::{CallId, LegId};
use holdline_switch::media::{AudioLink, AudioTools, SoundFile};
use holdline_switch::runtime::NodeRuntime;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::relay::SimRelay;

/// The capacity of each channel.
const QUEUE: usize = 4_096;
const LINEAR_BYTES_PER_SECOND: u32 = 2 * CLIP_RATE_HZ;

impl AudioTools for SimRelay {
    fn connect_audio(&self, runtime: &NodeRuntime, _worker: usize) -> io::Result<AudioLink> {
        let (commands, to_worker) = mpsc::channel(QUEUE);
        let (from_worker, events) = mpsc::channel(QUEUE);
        runtime.spawn(run(to_worker, from_worker).map(drop));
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
    loop {
        let wake = queues.marks.keys().next().map_or(heartbeat, |(due, _)| heartbeat.min(*due));
        if let Ok(command) = timeout_at(wake, commands.recv()).await {
            queues.handle(command?);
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
}

impl Queues {
    fn handle(&mut self, command: ToAudio) {
        match command {
            ToAudio::Put { .. } => {}
            ToAudio::Remove(call) => self.clear(|queue| queue.0 == call),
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

    fn end_of(&self, call: CallId, leg: LegId) -> Instant {
        let now = Instant::now();
        self.ends.get(&(call, leg)).map_or(now, |end| now.max(*end))
    }

    fn clear(&mut self, is_cleared: impl Fn(&(CallId, LegId)) -> bool) {
        self.ends.retain(|queue, _| !is_cleared(queue));
        self.marks.retain(|_, queue| !is_cleared(queue));
    }
}
