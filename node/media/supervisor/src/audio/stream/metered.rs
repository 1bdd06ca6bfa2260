//! Limits the bytes that a stream's server may send.
//!
//! The limit on messages is not enough: the library reads the frames of a message, which may be empty,
//! without returning.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use holdline_guard::{Meter, MeterRate};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant;

pub(super) struct Metered<R> {
    reader: R,
    began: Instant,
    meter: Meter,
    /// The bytes that have been read, and not yet taken from the meter.
    unmetered: usize,
}

impl<R> Metered<R> {
    pub(super) fn new(reader: R) -> Self {
        Self { reader, began: Instant::now(), meter: Meter::default(), unmetered: 0 }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Metered<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unmetered >= UNIT_BYTES {
            let now_ns = this.began.elapsed().as_nanos() as u64;
            if !(0..this.unmetered / UNIT_BYTES).all(|_| this.meter.take(now_ns, RATE)) {
                return Poll::Ready(Err(io::Error::other("the server sends too many messages")));
            }
            this.unmetered %= UNIT_BYTES;
            // The other tasks of this thread run first.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.reader).poll_read(context, buffer))?;
        this.unmetered += buffer.filled().len() - before;
        Poll::Ready(Ok(()))
    }
}

const UNIT_BYTES: usize = 1_024;

/// The burst fills a stream's buffer with messages of 20 ms.
const RATE: MeterRate = MeterRate::new(500, 8_000);

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, copy, repeat, sink};

    use super::*;

    #[tokio::test]
    async fn a_burst_is_read_and_a_flood_fails() {
        let mut burst = Metered::new(repeat(0).take(5_000_000));
        assert_eq!(copy(&mut burst, &mut sink()).await.unwrap(), 5_000_000);
        let mut flood = Metered::new(repeat(0).take(100_000_000));
        let error = copy(&mut flood, &mut sink()).await.unwrap_err();
        assert_eq!(error.to_string(), "the server sends too many messages");
    }
}
