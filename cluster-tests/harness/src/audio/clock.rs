//! The thread that runs all phones and streams.

use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io, thread};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The duration of the audio in one packet.
pub const PACKET_TIME: Duration = Duration::from_millis(20);
/// How long any wait may take.
const LIMIT: Duration = Duration::from_secs(20);

/// The number of packet times since the clock started.
pub type Tick = u32;

#[derive(thiserror::Error)]
pub enum AudioError {
    #[error("phone socket error: {0}")]
    Socket(#[from] io::Error),
    #[error("timed out after {LIMIT:?} waiting for: {0}")]
    Late(String),
    #[error("the request was rejected with {0}")]
    Rejected(u16),
}

debug_as_display!(AudioError);

/// Something that reads its socket and sends its packets once per tick.
pub(super) trait Clocked: fmt::Debug + Send {
    fn tick(&mut self, now: Tick);
}

type Members = Mutex<Vec<Weak<Mutex<dyn Clocked>>>>;

/// A handle of the thread, which ends when the last handle is dropped.
#[derive(Clone, Debug)]
pub struct AudioClock {
    started: Instant,
    members: Arc<Members>,
}

impl AudioClock {
    pub fn start() -> Result<Self, AudioError> {
        let clock = Self { started: Instant::now(), members: Arc::default() };
        let started = clock.started;
        let members = Arc::downgrade(&clock.members);
        thread::Builder::new().name("audio".into()).spawn(move || {
            while let Some(members) = members.upgrade() {
                let clock = Self { started, members };
                let now = clock.now();
                let mut alive = Vec::new();
                clock
                    .members
                    .lock()
                    .retain(|weak| weak.upgrade().map(|member| alive.push(member)).is_some());
                for member in alive {
                    member.lock().tick(now);
                }
                thread::park_timeout((PACKET_TIME * (now + 1)).saturating_sub(started.elapsed()));
            }
        })?;
        Ok(clock)
    }

    #[must_use]
    pub fn now(&self) -> Tick {
        let ticks = self.started.elapsed().as_millis() / PACKET_TIME.as_millis();
        Tick::try_from(ticks).unwrap_or(Tick::MAX)
    }

    /// Returns when a tick begins.
    #[must_use]
    pub fn time_of(&self, tick: Tick) -> Instant {
        self.started + PACKET_TIME * tick
    }

    /// Runs `member` until the result is dropped.
    pub(super) fn add<T: Clocked + 'static>(&self, member: T) -> Arc<Mutex<T>> {
        let member = Arc::new(Mutex::new(member));
        let weak = Arc::downgrade(&member);
        self.members.lock().push(weak);
        member
    }
}

/// Waits until `find` returns something.
pub(super) async fn found<T>(
    what: &str,
    mut find: impl FnMut() -> Option<T>,
) -> Result<T, AudioError> {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(found) = find() {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            return Err(AudioError::Late(what.to_owned()));
        }
        tokio::time::sleep(PACKET_TIME / 2).await;
    }
}
