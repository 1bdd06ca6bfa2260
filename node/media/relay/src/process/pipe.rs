//! The frames that a worker exchanges with its node. Neither direction ever blocks, so packets are still
//! forwarded while the node is stopped.

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsFd;

use rustix::io::Errno;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::protocol::{self, MAX_FRAME_BYTES};
use crate::rtp::u32_at;

/// The most that is read between two turns of forwarding. It holds about ten sessions, so a takeover
/// does not delay the audio of those that have been resumed already.
const READ_BYTES: usize = 4 << 10;

/// The maximum number of unwritten frames. A further one replaces the oldest.
const MAX_QUEUED_FRAMES: usize = 16_384;

/// Frames are joined into writes of about this size.
const WRITE_BYTES: usize = 16 << 10;

/// The result of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// There may be more to read.
    Ready,
    Empty,
    Ended,
}

/// Reads frames from a non-blocking descriptor.
#[derive(Debug, Default)]
pub struct Reader {
    buffer: Vec<u8>,
}

impl Reader {
    /// Reads once, and appends the messages that are then complete.
    ///
    /// # Errors
    /// If reading fails, or a frame is not a `T`.
    pub fn read<T: DeserializeOwned>(
        &mut self,
        pipe: impl AsFd,
        messages: &mut Vec<T>,
    ) -> io::Result<Input> {
        let mut chunk = [0; READ_BYTES];
        match rustix::io::read(pipe, &mut chunk) {
            Ok(0) | Err(Errno::CONNRESET) => return Ok(Input::Ended),
            Ok(length) => self.buffer.extend_from_slice(&chunk[..length]),
            Err(Errno::AGAIN) => return Ok(Input::Empty),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let mut start = 0;
        while let Some(length) = u32_at(&self.buffer, start).map(|length| length as usize) {
            if length > MAX_FRAME_BYTES {
                return Err(io::Error::other(format!("a frame of {length} bytes is too large")));
            }
            let Some(body) = self.buffer.get(start + 4..start + 4 + length) else { break };
            messages.push(protocol::decode(body).map_err(io::Error::other)?);
            start += 4 + length;
        }
        self.buffer.drain(..start);
        Ok(Input::Ready)
    }
}

/// Writes frames to a non-blocking descriptor.
#[derive(Debug, Default)]
pub struct Writer {
    /// The bytes that are being written. They are never dropped, as they may begin within a frame.
    writing: Vec<u8>,
    queue: VecDeque<Vec<u8>>,
    /// Whether the pipe is full. The caller clears it when the pipe becomes writable.
    pub is_full: bool,
}

impl Writer {
    /// Queues a message until the next [`Self::flush`].
    pub fn push<T: Serialize>(&mut self, message: &T) {
        if self.queue.len() == MAX_QUEUED_FRAMES {
            self.queue.pop_front();
        }
        self.queue.push_back(protocol::encode(message));
    }

    /// Writes as much as the pipe takes.
    ///
    /// # Errors
    /// If writing fails.
    pub fn flush(&mut self, pipe: impl AsFd) -> io::Result<()> {
        while !self.is_full {
            while self.writing.len() < WRITE_BYTES
                && let Some(frame) = self.queue.pop_front()
            {
                self.writing.extend(frame);
            }
            if self.writing.is_empty() {
                break;
            }
            match rustix::io::write(&pipe, &self.writing) {
                Ok(length) => drop(self.writing.drain(..length)),
                // A node that has exited also ends our input, which ends the process.
                Err(Errno::AGAIN | Errno::PIPE | Errno::CONNRESET) => self.is_full = true,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
