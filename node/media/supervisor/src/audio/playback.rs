//! The task of a playback: loads its sounds in turn, and cuts them into pieces.

use std::sync::Arc;
use std::time::Duration;

use holdline_audio::protocol::Samples;
use holdline_model::audio::{Playback, Position, RepeatedSound, Sound};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep};

use super::documents::Documents;
use super::queue::{
    AHEAD_MS, Cue, FromSource, LINEAR_BYTES_PER_MS, PIECE_MS, Piece, SourceSender, ToSource,
};
use super::sounds::{BUSY, Clip, Sounds};

/// How long a sound waits for its turn to be loaded. After a takeover, all playbacks of the lost node need
/// their sounds at once, and so do those that start meanwhile. A failure would hang up on the caller.
const MAX_WAIT: Duration = Duration::from_mins(1);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Runs until the last piece is queued, or until `inbox` closes.
pub(super) async fn run(
    playback: Playback,
    from: Position,
    sounds: Arc<Sounds>,
    documents: Documents,
    sender: SourceSender,
    mut inbox: mpsc::Receiver<ToSource>,
) {
    let load = |sound| load_in_turn(sound, |sound| sounds.load(&playback.tenant, sound));
    let play = async {
        let cause = match documents.resolve(sender.call, &playback, &sounds).await {
            Ok(resolved) => play(&resolved, from, load, &sender).await.err(),
            Err(cause) => Some(cause),
        };
        let end = Piece { samples: None, cue: Some(Cue::End(cause)), _permit: None };
        sender.send(FromSource::Piece(end)).await;
    };
    tokio::select! {
        () = play => {}
        None = inbox.recv() => {}
    }
}

/// Asks again while the node is busy. The load of a playback that has ended is thus soon given up.
async fn load_in_turn<F: Future<Output = Result<Clip, String>>>(
    sound: Sound,
    load: impl Fn(Sound) -> F,
) -> Result<Clip, String> {
    let began = Instant::now();
    loop {
        match load(sound.clone()).await {
            Err(cause) if cause == BUSY && began.elapsed() < MAX_WAIT => sleep(RETRY_AFTER).await,
            loaded => return loaded,
        }
    }
}

async fn play<F: Future<Output = Result<Clip, String>>>(
    sounds: &[RepeatedSound],
    mut at: Position,
    load: impl Fn(Sound) -> F,
    sender: &SourceSender,
) -> Result<(), String> {
    let load_at = |index: usize| {
        let loading = sounds.get(index).map(|repeated| load(repeated.sound.clone()));
        futures::future::OptionFuture::from(loading)
    };
    let window = Arc::new(Semaphore::new(AHEAD_MS));
    let mut index = usize::from(at.sound);
    let mut next = load_at(index).await;
    while let Some((clip, repeated)) = next.zip(sounds.get(index)) {
        let clip = clip?;
        index += 1;
        next = tokio::join!(send(&clip, repeated, at, &window, sender), load_at(index)).1;
        at = Position { sound: at.sound.saturating_add(1), ..Position::default() };
    }
    Ok(())
}

/// Queues the rest of a sound. `window` has a permit for each millisecond that may be queued.
async fn send(
    clip: &Clip,
    repeated: &RepeatedSound,
    mut at: Position,
    window: &Arc<Semaphore>,
    sender: &SourceSender,
) {
    // A successor may begin a tone anew, so its position is not worth a commit.
    let has_progress = !matches!(repeated.sound, Sound::Tone(_));
    while repeated.times == 0 || at.round < repeated.times {
        while let Some(samples) = clip.slice(at.offset_ms as usize, PIECE_MS) {
            let length_ms = (samples.len() / LINEAR_BYTES_PER_MS) as u32;
            let permit = Arc::clone(window).acquire_many_owned(length_ms).await.ok();
            at.offset_ms = at.offset_ms.saturating_add(length_ms);
            let cue = has_progress.then_some(Cue::Reached(at));
            let piece = Piece { samples: Some(Samples::Linear(samples)), cue, _permit: permit };
            sender.send(FromSource::Piece(piece)).await;
        }
        at = Position { round: at.round.wrapping_add(1), offset_ms: 0, ..at };
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use holdline_model::{CallId, SlotId};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sound_waits_for_its_turn_for_a_minute() {
        let load_when_free = async |after_s| {
            let free_at = Instant::now() + Duration::from_secs(after_s);
            let load = |_| match Instant::now() < free_at {
                true => ready(Err(BUSY.to_owned())),
                false => ready(Ok(Clip::silence(Duration::ZERO))),
            };
            load_in_turn(Sound::Url(String::new()), load).await.err()
        };
        assert_eq!(load_when_free(59).await, None);
        assert_eq!(load_when_free(61).await.unwrap(), BUSY);
    }

    #[tokio::test]
    async fn a_playback_resumes_at_its_position_and_ends_at_a_sound_that_fails() {
        let silence = Sound::Silence(Duration::from_millis(700));
        let sounds = [silence.clone(), silence.clone(), Sound::Url(String::new()), silence]
            .map(|sound| RepeatedSound { sound, times: 2 });
        let load = |sound| match sound {
            Sound::Silence(length) => ready(Ok(Clip::silence(length))),
            _ => ready(Err("missing".to_owned())),
        };
        let (worker, mut pieces) = mpsc::channel(16);
        let sender = SourceSender { call: CallId { slot: SlotId(0), nonce: 1 }, source: 1, worker };
        let at = |round, offset_ms| Position { sound: 1, round, offset_ms };
        assert_eq!(play(&sounds, at(0, 500), load, &sender).await, Err("missing".to_owned()));

        let cue = |message| match message {
            FromSource::Piece(piece) => piece.cue,
            _ => None,
        };
        let cues: Vec<_> = std::iter::from_fn(|| cue(pieces.try_recv().ok()?.message)).collect();
        assert_eq!(cues, [at(0, 700), at(1, 500), at(1, 700)].map(Cue::Reached));
    }
}
