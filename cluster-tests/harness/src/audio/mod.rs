//! Phones with audio, which measure what they miss.
//!
//! Every 20 ms, each [`AudioStream`] sends a G.711 packet with a tone that is marked with the
//! stream's identity and the current [`Tick`]. A gap is a run of ticks that never arrived. A phone
//! that runs late sends the overdue packets afterwards, so its own scheduling causes no gap.
//!
//! One thread runs all phones. A socket belongs to the network namespace of the thread that creates
//! its phone, call or stream.

mod application;
mod call;
mod clock;
mod phone;
mod stream;
mod sweep;
mod tone;

use std::net::SocketAddr;
use std::time::Duration;

pub use application::{APPLICATION_TENANT, VoiceApplication};
pub use call::{AudioCall, AudioOptions};
pub use clock::{AudioClock, AudioError, PACKET_TIME, Tick};
pub use phone::AudioPhone;
pub use stream::AudioStream;
pub use sweep::{Interruption, Sound, sweep_file};
pub use tone::{G711, Wideband};

/// Returns the configuration of the trunk `phone-PREFIX` with further `keys`, and of a route to it.
#[must_use]
pub fn trunk_config(prefix: &str, address: SocketAddr, keys: &str) -> String {
    let ip = address.ip();
    format!(
        "[[trunk]]\nname = \"phone-{prefix}\"\naddress = \"{address}\"\nsources = [\"{ip}\"]\n\
         role = \"customer\"\ninbound.caller_ids = [\"*\"]\n\
         {keys}\n[[route]]\nprefix = \"{prefix}\"\ntrunks = [\"phone-{prefix}\"]\n"
    )
}

/// Both ends of a call.
#[derive(Debug)]
pub struct Conversation {
    pub caller: AudioCall,
    pub callee: AudioCall,
}

impl Conversation {
    /// Answers the next call at `phone`, which must be that of `caller`, and waits for the ACK.
    pub async fn answer(
        caller: AudioCall,
        phone: &AudioPhone,
        options: AudioOptions,
    ) -> Result<Self, AudioError> {
        let callee = phone.incoming(options).await?;
        callee.respond(200);
        caller.established().await?;
        callee.established().await?;
        Ok(Self { caller, callee })
    }

    /// Places and answers a call with default options, and waits for two-way audio.
    pub async fn start(
        from: &AudioPhone,
        to: &AudioPhone,
        number: &str,
        node: SocketAddr,
    ) -> Result<Self, AudioError> {
        let caller = from.dial(number, node, AudioOptions::default())?;
        let conversation = Self::answer(caller, to, AudioOptions::default()).await?;
        conversation.two_way_audio().await?;
        Ok(conversation)
    }

    /// Waits until each end receives a packet that the other sends from now on.
    pub async fn two_way_audio(&self) -> Result<(), AudioError> {
        self.audio_from(self.caller.stream.now() + 1).await
    }

    /// Waits until each end receives a packet that the other sends at `tick` or later.
    pub async fn audio_from(&self, tick: Tick) -> Result<(), AudioError> {
        self.caller.stream.receives(&self.callee.stream, tick).await?;
        self.callee.stream.receives(&self.caller.stream, tick).await
    }

    /// Returns the longest gap at the caller and at the callee. See [`AudioStream::longest_gap`].
    #[must_use]
    pub fn gaps(&self, since: Tick) -> [Duration; 2] {
        let caller = &self.caller.stream;
        let callee = &self.callee.stream;
        [caller.longest_gap(callee, since), callee.longest_gap(caller, since)]
    }

    /// Returns the number of packets that either end has received from anyone but the other.
    #[must_use]
    pub fn foreign_packets(&self) -> usize {
        let caller = &self.caller.stream;
        let callee = &self.callee.stream;
        caller.foreign_packets(callee) + callee.foreign_packets(caller)
    }

    /// Hangs up at the caller, and waits until the callee has received the BYE.
    pub async fn hang_up(&self) -> Result<(), AudioError> {
        self.caller.hang_up().await?;
        self.callee.request_received(crate::ua::UaMethod::Bye).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::cluster::Site;

    #[tokio::test]
    async fn two_phones_measure_a_gap_and_count_foreign_packets() {
        let site = Site::claim(0).unwrap();
        let clock = AudioClock::start().unwrap();
        let [alice, bob] =
            [site.caller(), site.callee()].map(|at| AudioPhone::bind(&clock, at).unwrap());
        let call = Conversation::start(&alice, &bob, "1", site.callee()).await.unwrap();
        let since = clock.now();
        call.audio_from(since + 5).await.unwrap();
        assert_eq!((call.gaps(since), call.foreign_packets()), ([Duration::ZERO; 2], 0));

        call.caller.hold(true).await.unwrap();
        call.callee.stream.receives(&call.caller.stream, clock.now() + 10).await.unwrap();
        call.caller.hold(false).await.unwrap();
        call.two_way_audio().await.unwrap();
        let [at_caller, at_callee] = call.gaps(since);
        assert!(at_caller >= 10 * PACKET_TIME && at_callee.is_zero(), "{:?}", call.gaps(since));
        let unsent = clock.now() + 100..clock.now() + 200;
        let gaps = call.callee.stream.gaps(&call.caller.stream, since..unsent.end);
        assert_matches!(&gaps[..], [gap] if gap.start < unsent.start && gap.end == unsent.end);

        call.caller.stream.send_digit(5);
        assert_eq!(call.callee.stream.digits(1).await.unwrap(), [5]);
        let intruder = AudioStream::bind(&clock, site.unknown_source(), G711::Pcmu).unwrap();
        intruder.send_to(Some(call.callee.stream.local()));
        call.callee.stream.receives(&intruder, 0).await.unwrap();
        assert!(call.foreign_packets() > 0);
        call.hang_up().await.unwrap();
    }
}
