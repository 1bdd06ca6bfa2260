//! A SIP socket that places and receives calls with audio.

use std::collections::{BTreeMap, VecDeque};
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::call::{AudioCall, AudioOptions, Dialog};
use super::clock::{AudioClock, AudioError, Clocked, Tick, found};
use crate::ua::{UaMessage, UaMethod};

/// A phone on UDP, with any number of calls. Its calls receive no SIP once it is dropped.
#[derive(Debug)]
pub struct AudioPhone {
    clock: AudioClock,
    socket: Arc<UdpSocket>,
    inbox: Arc<Mutex<Inbox>>,
}

#[derive(Debug)]
struct Inbox {
    socket: Arc<UdpSocket>,
    /// By Call-ID. An entry stays, so that a retransmitted INVITE is not taken for a new call.
    dialogs: BTreeMap<String, Weak<Mutex<Dialog>>>,
    invites: VecDeque<(UaMessage, SocketAddr)>,
}

impl AudioPhone {
    pub fn bind(clock: &AudioClock, at: SocketAddr) -> Result<Self, AudioError> {
        let socket = Arc::new(UdpSocket::bind(at)?);
        socket.set_nonblocking(true)?;
        let (dialogs, invites) = Default::default();
        let inbox = clock.add(Inbox { socket: Arc::clone(&socket), dialogs, invites });
        Ok(Self { clock: clock.clone(), socket, inbox })
    }

    /// Sends an INVITE to `node`.
    pub fn dial(
        &self,
        number: &str,
        node: SocketAddr,
        options: AudioOptions,
    ) -> Result<AudioCall, AudioError> {
        let call = AudioCall::new(&self.clock, &self.socket, node, options)?;
        // The lock keeps the response from being read before the dialog is known.
        let mut inbox = self.inbox.lock();
        let call_id = call.dialog.lock().dial(number);
        inbox.dialogs.insert(call_id, Arc::downgrade(&call.dialog));
        Ok(call)
    }

    /// Waits for the next INVITE, and responds with 100.
    pub async fn incoming(&self, options: AudioOptions) -> Result<AudioCall, AudioError> {
        let what = format!("an INVITE at {}", self.socket.local_addr()?);
        let (invite, from) = found(&what, || self.inbox.lock().invites.pop_front()).await?;
        let call = AudioCall::new(&self.clock, &self.socket, from, options)?;
        self.inbox.lock().dialogs.insert(invite.call_id().into(), Arc::downgrade(&call.dialog));
        call.dialog.lock().accept(invite);
        call.respond(100);
        Ok(call)
    }
}

impl Clocked for Inbox {
    fn tick(&mut self, _: Tick) {
        let mut buffer = [0; 8192];
        while let Ok((length, from)) = self.socket.recv_from(&mut buffer) {
            let datagram = Bytes::copy_from_slice(&buffer[..length]);
            let Ok(message) = UaMessage::parse(&datagram) else { continue };
            match self.dialogs.get(message.call_id()).map(Weak::upgrade) {
                Some(Some(dialog)) => dialog.lock().receive(message, from),
                None if message.status().is_none() && message.cseq().1 == UaMethod::Invite => {
                    self.dialogs.insert(message.call_id().into(), Weak::new());
                    self.invites.push_back((message, from));
                }
                Some(None) | None => {}
            }
        }
    }
}
