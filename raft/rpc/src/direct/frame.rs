//! One direction of a direct call: a head, the body's bytes in pieces, an end with the trailers.
//!
//! A frame is its length (u32, big endian), its kind (u8) and the rest. The length is below 2^24, so a connection begins
//! with a zero, as none with HTTP/2 does.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::StreamExt;
use holdline_codec as codec;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body as _, Frame};
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};
use tonic::Status;
use tonic::body::Body;

use crate::connect::ByteStream;

/// The first byte of a connection.
pub(super) const FIRST_BYTE: u8 = 0;

/// The path, empty in a response, and the header fields.
const HEAD: u8 = 1;
const DATA: u8 = 2;
/// As a head, with the trailers.
const END: u8 = 3;

/// After the kind, at most.
const FRAME_BYTES: usize = 64 << 10;

/// Reads frames: the head first, then it is the body.
pub(super) struct FrameReader {
    frames: FramedRead<ReadHalf<Box<dyn ByteStream>>, LengthDelimitedCodec>,
    has_ended: bool,
}

/// Writes frames.
pub(super) struct FrameWriter {
    to: WriteHalf<Box<dyn ByteStream>>,
    buffer: BytesMut,
}

pub(super) fn split(stream: Box<dyn ByteStream>) -> (FrameReader, FrameWriter) {
    let (from, to) = tokio::io::split(stream);
    let frames = LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES + 1).new_read(from);
    (FrameReader { frames, has_ended: false }, FrameWriter { to, buffer: BytesMut::new() })
}

impl FrameReader {
    pub(super) async fn head(&mut self) -> io::Result<(String, HeaderMap)> {
        match poll_fn(|context| self.poll_next(context)).await? {
            (HEAD, bytes) => decode_head(&bytes),
            _ => Err(malformed("a call begins without a head")),
        }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<io::Result<(u8, Bytes)>> {
        let frame = ready!(self.frames.poll_next_unpin(context));
        let mut frame = frame.ok_or(io::ErrorKind::UnexpectedEof)??;
        let kind = frame.try_get_u8().map_err(malformed)?;
        Poll::Ready(Ok((kind, frame.freeze())))
    }
}

impl http_body::Body for FrameReader {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let frame = ready!(self.poll_next(context)).and_then(|frame| match frame {
            (DATA, bytes) => Ok(Frame::data(bytes)),
            (END, bytes) => Ok(Frame::trailers(decode_head(&bytes)?.1)),
            _ => Err(malformed("a frame is of no known kind")),
        });
        self.has_ended = !frame.as_ref().is_ok_and(Frame::is_data);
        Poll::Ready(Some(frame.map_err(broken)))
    }
}

impl FrameWriter {
    /// Sends the head at once, and each piece of the body as it comes.
    pub(super) async fn send(
        mut self,
        path: String,
        fields: HeaderMap,
        mut body: Body,
    ) -> io::Result<()> {
        self.write(HEAD, &encode_head(&path, &fields)?).await?;
        let mut trailers = HeaderMap::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            match frame.map_err(io::Error::other)?.into_data() {
                Ok(bytes) => {
                    for piece in bytes.chunks(FRAME_BYTES) {
                        self.write(DATA, piece).await?;
                    }
                }
                Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
            }
        }
        self.write(END, &encode_head("", &trailers)?).await
    }

    async fn write(&mut self, kind: u8, bytes: &[u8]) -> io::Result<()> {
        self.buffer.clear();
        self.buffer.put_u32(u32::try_from(bytes.len() + 1).map_err(malformed)?);
        self.buffer.put_u8(kind);
        self.buffer.put_slice(bytes);
        self.to.write_all(&self.buffer).await?;
        self.to.flush().await
    }
}

fn encode_head(path: &str, fields: &HeaderMap) -> io::Result<Vec<u8>> {
    let fields: Vec<_> = fields.iter().map(|(name, it)| (name.as_str(), it.as_bytes())).collect();
    codec::encode(&(path, fields)).map_err(malformed)
}

fn decode_head(bytes: &[u8]) -> io::Result<(String, HeaderMap)> {
    let (path, all): (String, Vec<(String, Vec<u8>)>) = codec::decode(bytes).map_err(malformed)?;
    let mut fields = HeaderMap::new();
    for (name, value) in all {
        let name = HeaderName::try_from(name).map_err(malformed)?;
        let value = HeaderValue::try_from(value).map_err(malformed)?;
        fields.try_append(name, value).map_err(malformed)?;
    }
    Ok((path, fields))
}

fn malformed(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// What a caller or a service is told of a connection that failed.
pub(super) fn broken(error: io::Error) -> Status {
    Status::unavailable(format!("the connection of a direct call failed: {error}"))
}
