//! Passes the captured audio of one worker's calls to their recordings, and listens to it for speech.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdline_model::audio::{
    AudioEvent, AudioPlan, AudioState, Listening, MAX_WORDS_BYTES, Recognition, Tracks,
};
use holdline_model::recording::{Channels, Recorded};
use holdline_model::{CallId, LegId, Name};
use holdline_recording::{Recordings, Utterance, UtteranceEvent};
use tokio::time::timeout;

use super::pool::Pool;
use super::recorder::{Recorder, Sink};

pub(super) struct Taps {
    recorder: Arc<Recorder>,
    /// The node's requests to the speech-to-text service.
    requests: Pool,
    /// Only the calls that are recorded or listened to.
    calls: BTreeMap<CallId, Tapped>,
    /// What must be reported. The caller takes it.
    pub(super) events: Vec<(CallId, AudioEvent)>,
    /// The utterances whose words are being recognized. The caller polls them.
    pub(super) recognitions: FuturesUnordered<BoxFuture<'static, (CallId, AudioEvent)>>,
}

struct Tapped {
    tenant: Name,
    recordings: Vec<(Recorded, Sink)>,
    listening: Option<(Listening, Utterance)>,
}

/// Returns the tracks that a plan's recordings and its listening need.
pub(super) fn captures(plan: &AudioPlan) -> impl Iterator<Item = (LegId, Tracks)> {
    let recorded = plan.recordings.iter().map(|recorded| match recorded.channels {
        Channels::Mono | Channels::Dual => (recorded.leg, Tracks::Both),
        Channels::Inbound => (recorded.leg, Tracks::Inbound),
        Channels::Outbound => (recorded.leg, Tracks::Outbound),
    });
    recorded.chain(plan.listening.as_ref().map(|listening| (listening.leg, Tracks::Inbound)))
}

/// Returns whether an event concerns one of a plan's recordings, or its listening.
pub(super) fn awaits(plan: &AudioPlan, event: &AudioEvent) -> bool {
    match event {
        AudioEvent::SpeechBegan { number } | AudioEvent::Heard { number, .. } => {
            plan.listening.as_ref().is_some_and(|listening| listening.number == *number)
        }
        AudioEvent::RecordingFailed { number, .. } => {
            plan.recordings.iter().any(|recorded| recorded.id.number == *number)
        }
        AudioEvent::Pressed(_)
        | AudioEvent::PlaybackEnded { .. }
        | AudioEvent::StreamEnded { .. }
        | AudioEvent::ConferenceLeft { .. } => false,
    }
}

/// Returns the pool for [`Taps::new`], which all workers of a node share.
pub(super) fn request_pool() -> Pool {
    Pool::new(MAX_RECOGNITIONS)
}

impl Taps {
    pub(super) fn new(recorder: Arc<Recorder>, requests: Pool) -> Self {
        let recognitions = FuturesUnordered::new();
        Self { recorder, requests, calls: BTreeMap::new(), events: Vec::new(), recognitions }
    }

    /// Follows the plan of a call that this node carries out.
    pub(super) fn assign(&mut self, call: CallId, plan: &AudioPlan, committed: &AudioState) {
        let before = self.calls.remove(&call).map(|tapped| (tapped.recordings, tapped.listening));
        let (mut sinks, listener) = before.unwrap_or_default();
        if plan.recordings.is_empty() && plan.listening.is_none() {
            return;
        }
        let mut recordings = Vec::new();
        for recorded in &plan.recordings {
            let sink = match sinks.iter().position(|(known, _)| known.id == recorded.id) {
                Some(index) => sinks.swap_remove(index).1,
                None => self.recorder.open(recorded.id, &recorded.tenant, recorded.channels),
            };
            recordings.push((recorded.clone(), sink));
        }
        let listening = plan.listening.as_ref().and_then(|listening| {
            let known = listener.filter(|(known, _)| known.number == listening.number);
            let utterance = known.map(|(_, utterance)| utterance);
            Some((listening.clone(), utterance.or_else(|| listen(listening, committed))?))
        });
        self.calls.insert(call, Tapped { tenant: plan.tenant.clone(), recordings, listening });
    }

    pub(super) fn remove(&mut self, call: CallId) {
        self.calls.remove(&call);
    }

    pub(super) fn captured(&mut self, call: CallId, leg: LegId, is_inbound: bool, mulaw: &[u8]) {
        let Some(tapped) = self.calls.get_mut(&call) else { return };
        for (recorded, sink) in tapped.recordings.iter().filter(|(recorded, _)| recorded.leg == leg)
        {
            if recorded.is_announcing {
                sink.skip();
            } else {
                sink.push(is_inbound, mulaw);
            }
        }
        let Some((listening, utterance)) = &mut tapped.listening else { return };
        if !is_inbound || listening.leg != leg {
            return;
        }
        let number = listening.number;
        match (utterance.push(mulaw), &listening.recognition) {
            (None, _) => {}
            (Some(UtteranceEvent::Began), _) => {
                self.events.push((call, AudioEvent::SpeechBegan { number }));
            }
            (Some(UtteranceEvent::Ended(speech)), Some(recognition)) if !speech.is_empty() => {
                let recordings = self.recorder.recordings.clone();
                let requests = self.requests.clone();
                let tenant = tapped.tenant.clone();
                let recognition = recognition.clone();
                self.recognitions.push(Box::pin(async move {
                    let words = recognize(&recordings, &requests, &tenant, &speech, &recognition);
                    (call, AudioEvent::Heard { number, words: words.await })
                }));
            }
            (Some(UtteranceEvent::Ended(_)), _) => {
                self.events.push((call, AudioEvent::Heard { number, words: Ok(String::new()) }));
            }
        }
    }

    /// Collects the failures of recordings.
    pub(super) fn tick(&mut self) {
        for (call, tapped) in &self.calls {
            for (recorded, sink) in &tapped.recordings {
                if let Some(cause) = sink.take_failure() {
                    let number = recorded.id.number;
                    let event = AudioEvent::RecordingFailed { number, cause: cause.to_owned() };
                    self.events.push((*call, event));
                }
            }
        }
    }
}

/// Starts to listen where a predecessor has stopped. Returns `None` if that has heard the end.
fn listen(listening: &Listening, committed: &AudioState) -> Option<Utterance> {
    let mut has_begun = false;
    for (_, event) in &committed.events {
        if matches!(event, AudioEvent::Heard { number, .. } if *number == listening.number) {
            return None;
        }
        has_begun |= *event == AudioEvent::SpeechBegan { number: listening.number };
    }
    Some(Utterance::new(listening.ends_after, listening.recognition.is_some(), has_begun))
}

async fn recognize(
    recordings: &Recordings,
    requests: &Pool,
    tenant: &Name,
    speech: &[u8],
    recognition: &Recognition,
) -> Result<String, String> {
    let mut words = match timeout(MAX_WAIT, requests.take_one(tenant)).await {
        Ok(_turn) => recordings.recognize(speech, recognition).await,
        Err(_) => Err("too much speech is being converted to text".to_owned()),
    };
    match &mut words {
        // Apply would shorten it, and the node would then not recognize its own event.
        Ok(words) => words.truncate(words.floor_char_boundary(MAX_WORDS_BYTES)),
        Err(_) => holdline_metrics::audio_failures_total("transcription").increment(1),
    }
    words
}

/// The number of utterances that a node has converted at once, and how long another waits for its turn.
const MAX_RECOGNITIONS: usize = 32;
const MAX_WAIT: Duration = Duration::from_secs(5);
