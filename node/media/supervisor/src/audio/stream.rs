//! The task of a stream: a WebSocket in the protocol of Twilio's Media Streams
//! (<https://www.twilio.com/docs/voice/media-streams/websocket-messages>).
//!
//! Invariant: no cause of a failure names an address, because the tenant sees it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use holdline_audio::protocol::Samples;
use holdline_guard::{Meter, MeterRate};
use holdline_model::CallId;
use holdline_model::audio::{Stream, Tracks};
use holdline_model::media::Digit;
use holdline_model::program::{Endpoint, HttpMethod};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_twiml::twilio;
use holdline_types::Backoff;
use rustls::pki_types::ServerName;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use self::metered::Metered;
use super::call::STALLED;
use super::queue::{Cue, FromSource, MULAW_BYTES_PER_MS, PIECE_MS, Piece, SourceSender, ToSource};

mod metered;

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

type Socket = WebSocketStream<Box<dyn Transport>>;

/// Opens the streams of a node.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(super) tokens: AuthTokens,
}

impl Connector {
    /// Runs a stream until either side ends it.
    pub(super) async fn run(
        self,
        stream: Stream,
        sender: SourceSender,
        inbox: mpsc::Receiver<ToSource>,
    ) {
        let connect = |urls| Box::pin(self.connect_with_retries(&stream, urls));
        keep_open(&stream, &sender, inbox, connect).await;
    }

    /// After a takeover, a server may reject a connection until it has noticed the end of the last one.
    async fn connect_with_retries(
        &self,
        stream: &Stream,
        urls: Vec<String>,
    ) -> Result<(Socket, String), String> {
        let began = Instant::now();
        let mut failures = 0;
        let mut cause = String::new();
        loop {
            for url in &urls {
                cause = match timeout(CONNECT_TIMEOUT, self.connect(stream, url)).await {
                    Ok(Ok(socket)) => return Ok((socket, url.clone())),
                    Ok(Err(cause)) => cause,
                    Err(_) => format!("no response within {CONNECT_TIMEOUT:?}"),
                };
            }
            failures += 1;
            let delay = Backoff::new(FIRST_RETRY_AFTER, Duration::MAX).delay(failures);
            if began.elapsed() + delay > RETRY_FOR {
                return Err(cause);
            }
            sleep(delay).await;
        }
    }

    async fn connect(&self, stream: &Stream, url: &str) -> Result<Socket, String> {
        let mut request = url.into_client_request().map_err(text)?;
        let token = self.tokens.signing_token(&stream.tenant).await;
        let token = token.map_err(|_| "the request could not be signed")?;
        // The signature of a POST without fields covers only the URL.
        let endpoint = Endpoint { url: url.to_owned(), method: HttpMethod::Post };
        let signed = twilio::signed(&endpoint, Vec::new(), &token, "");
        if let Some((_, signature)) = signed.headers.iter().find(|(name, _)| name == SIGNATURE) {
            request.headers_mut().insert(SIGNATURE, signature.parse().map_err(text)?);
        }
        let client = self.config.borrow().call_api.client(CONNECT_TIMEOUT);
        let addresses = client.resolve_websocket(url).await.map_err(text)?;
        let (reader, writer) = connect_any(&addresses).await.map_err(text)?.into_split();
        let tcp = tokio::io::join(Metered::new(reader), writer);
        let transport: Box<dyn Transport> = if request.uri().scheme_str() == Some("ws") {
            Box::new(tcp)
        } else {
            let host = request.uri().host().unwrap_or_default().trim_matches(['[', ']']);
            let name = ServerName::try_from(host.to_owned()).map_err(text)?;
            let tls = TlsConnector::from(client.tls_config().map_err(text)?);
            Box::new(tls.connect(name, tcp).await.map_err(text)?)
        };
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .max_message_size(Some(MAX_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_MESSAGE_BYTES));
        let (socket, _response) =
            client_async_with_config(request, transport, Some(config)).await.map_err(text)?;
        Ok(socket)
    }
}

/// Connects to the first address that responds. Each gets an equal part of the time.
async fn connect_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in addresses {
        let connect = async {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_nodelay(true)?;
            socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
            socket.connect(*address).await
        };
        let connected = timeout(CONNECT_TIMEOUT / addresses.len().min(3) as u32, connect).await;
        result = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if result.is_ok() {
            break;
        }
    }
    result
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

/// Opens a stream, and opens it again when its server has died. `connect` tries URLs in order.
async fn keep_open<F: Future<Output = Result<(Socket, String), String>>>(
    stream: &Stream,
    sender: &SourceSender,
    mut inbox: mpsc::Receiver<ToSource>,
    connect: impl Fn(Vec<String>) -> F,
) {
    let settings = &stream.settings;
    let fallbacks = settings.parameters.iter().filter(|(name, _)| name == FALLBACK_URL).take(1);
    let mut urls = vec![settings.url.clone()];
    urls.extend(fallbacks.map(|(_, url)| url.clone()));
    let mut death = None;
    for _ in 0..=MAX_REOPENINGS {
        // Audio from before the connection would arrive late, and delay all that follows it.
        let discard = async { while inbox.recv().await.is_some() {} };
        let connected = tokio::select! {
            biased;
            connected = connect(urls.clone()) => connected,
            () = discard => return,
        };
        let (mut socket, url) = match connected {
            Ok(connected) => connected,
            Err(cause) => {
                death.get_or_insert(format!("cannot open the WebSocket: {cause}"));
                break;
            }
        };
        match exchange(&mut socket, stream, sender, &mut inbox).await {
            End::Ours(code) => return close(socket, code).await,
            End::Theirs(cause) => {
                sender.send(FromSource::Closed(cause)).await;
                return close(socket, CloseCode::Normal).await;
            }
            End::Died(cause) => sender.send(FromSource::Died(death.insert(cause).clone())).await,
        }
        urls.sort_by_key(|other| *other == url);
    }
    sender.send(FromSource::Closed(death)).await;
}

/// How a connection has ended.
enum End {
    /// This side ends the stream, with this code.
    Ours(CloseCode),
    /// The server has ended the stream, or has broken a rule, which is the cause.
    Theirs(Option<String>),
    /// The server has died or frozen.
    Died(String),
}

/// Unread data would turn the close into a reset, which can discard the last messages.
async fn close(mut socket: Socket, code: CloseCode) {
    let close = async {
        let _broken = socket.close(Some(CloseFrame { code, reason: "".into() })).await;
        while let Some(Ok(_)) = socket.next().await {}
    };
    let _stalled = timeout(CLOSE_TIMEOUT, close).await;
}

/// Exchanges messages until the connection ends.
async fn exchange(
    socket: &mut Socket,
    stream: &Stream,
    sender: &SourceSender,
    inbox: &mut mpsc::Receiver<ToSource>,
) -> End {
    let began = Instant::now();
    let mut encoder = Encoder::new(sender.call, stream);
    let mut decoder = Decoder::new(stream.is_bidirectional);
    let connected = json!({ "event": "connected", "protocol": "Call", "version": "1.0.0" });
    let mut unsent = texts([connected, encoder.start(stream)]);
    let mut pings = interval(PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // A server that has never responded to a ping is not frozen for ignoring one. Pings are counted, and
    // not timed, so that a pause of this node is not held against the server.
    let mut ignored_pings: Option<u32> = None;
    loop {
        if let Err(end) = write(socket, std::mem::take(&mut unsent)).await {
            return end;
        }
        tokio::select! {
            message = inbox.recv() => {
                let Some(message) = message else { return End::Ours(CloseCode::Away) };
                let is_last = message == ToSource::Stop;
                unsent = texts(encoder.encode(message, began.elapsed()));
                if is_last {
                    let _broken = write(socket, unsent).await;
                    return End::Ours(CloseCode::Normal);
                }
            }
            _ = pings.tick() => {
                if ignored_pings >= Some(MAX_IGNORED_PINGS) {
                    return End::Died(FROZEN.to_owned());
                }
                ignored_pings = ignored_pings.map(|ignored| ignored + 1);
                unsent.push(Message::Ping(Bytes::new()));
            }
            message = socket.next() => {
                let message = match message {
                    Some(Ok(Message::Close(frame))) => return closed(frame.as_ref()),
                    Some(Ok(message)) => message,
                    Some(Err(error)) => return failed(&error),
                    None => return End::Theirs(None),
                };
                ignored_pings = (message.is_pong() || ignored_pings.is_some()).then_some(0);
                let decoded = match decoder.decode(&message, began.elapsed()) {
                    Ok(decoded) => decoded,
                    Err(cause) => return End::Theirs(Some(cause)),
                };
                for decoded in decoded {
                    sender.send(decoded).await;
                }
                // The task that serves all calls of the worker has just been woken on this thread, and
                // would wait for as long as a flood keeps this one ready.
                tokio::task::yield_now().await;
            }
        }
    }
}

fn texts(messages: impl IntoIterator<Item = Value>) -> Vec<Message> {
    messages.into_iter().map(|message| Message::text(message.to_string())).collect()
}

async fn write(socket: &mut Socket, messages: Vec<Message>) -> Result<(), End> {
    if messages.is_empty() {
        return Ok(());
    }
    let send = async {
        for message in messages {
            socket.feed(message).await?;
        }
        socket.flush().await
    };
    let error = match timeout(WRITE_TIMEOUT, send).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => error,
        Err(_) => return Err(End::Died(STALLED.to_owned())),
    };
    // A server that closes the connection right after its close frame has not died.
    while let Some(Some(Ok(message))) = socket.next().now_or_never() {
        if let Message::Close(frame) = message {
            return Err(closed(frame.as_ref()));
        }
    }
    Err(failed(&error))
}

/// A framework closes with one of these codes when its handler has crashed, or when it restarts.
fn closed(frame: Option<&CloseFrame>) -> End {
    match frame.map(|frame| frame.code) {
        Some(code @ (CloseCode::Error | CloseCode::Restart)) => {
            End::Died(format!("the WebSocket server closed with the code {code}"))
        }
        _ => End::Theirs(None),
    }
}

fn failed(error: &tungstenite::Error) -> End {
    let cause = format!("the WebSocket failed: {error}");
    match error {
        // That is the error of `Metered`.
        tungstenite::Error::Io(error) if error.kind() == io::ErrorKind::Other => {
            End::Theirs(Some(cause))
        }
        tungstenite::Error::Io(_)
        | tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => {
            End::Died(cause)
        }
        _ => End::Theirs(Some(cause)),
    }
}

/// Writes the messages of one connection.
struct Encoder {
    account_sid: String,
    call_sid: String,
    stream_sid: String,
    sequence: u64,
    inbound: Track,
    outbound: Track,
}

#[derive(Default)]
struct Track {
    chunks: u64,
    /// The timestamp of the next chunk.
    next_ms: u64,
}

impl Encoder {
    fn new(call: CallId, stream: &Stream) -> Self {
        Self {
            account_sid: twilio::account_sid(&stream.tenant),
            call_sid: twilio::call_sid(call),
            stream_sid: twilio::stream_sid(call, stream.number),
            sequence: 0,
            inbound: Track::default(),
            outbound: Track::default(),
        }
    }

    fn start(&mut self, stream: &Stream) -> Value {
        let tracks: &[&str] = match stream.settings.tracks {
            Tracks::Inbound => &["inbound"],
            Tracks::Outbound => &["outbound"],
            Tracks::Both => &["inbound", "outbound"],
        };
        let parameters = stream.settings.parameters.iter();
        let parameters: Map<_, _> =
            parameters.map(|(name, value)| (name.clone(), Value::from(value.as_str()))).collect();
        let start = json!({
            "accountSid": self.account_sid,
            "callSid": self.call_sid,
            "streamSid": self.stream_sid,
            "tracks": tracks,
            "customParameters": parameters,
            "mediaFormat": { "encoding": "audio/x-mulaw", "sampleRate": 8_000, "channels": 1 },
        });
        self.message("start", start)
    }

    fn encode(&mut self, message: ToSource, elapsed: Duration) -> Vec<Value> {
        match message {
            ToSource::Audio { is_inbound, mulaw } => {
                let track = if is_inbound { &mut self.inbound } else { &mut self.outbound };
                // Timestamps follow the audio, and skip only a real gap, such as a restart of the worker.
                let elapsed_ms = elapsed.as_millis() as u64;
                let has_gap = elapsed_ms > track.next_ms + MAX_LAG_MS;
                let timestamp = if has_gap { elapsed_ms } else { track.next_ms };
                track.next_ms = timestamp + (mulaw.len() / MULAW_BYTES_PER_MS) as u64;
                track.chunks += 1;
                let media = json!({
                    "track": if is_inbound { "inbound" } else { "outbound" },
                    "chunk": track.chunks.to_string(),
                    "timestamp": timestamp.to_string(),
                    "payload": STANDARD.encode(mulaw),
                });
                vec![self.message("media", media)]
            }
            ToSource::Digit(event) => {
                let digit = Digit::SYMBOLS.chars().nth(event.into());
                vec![self.message("dtmf", json!({ "track": "inbound_track", "digit": digit }))]
            }
            ToSource::Marks(names) => {
                names.iter().map(|name| self.message("mark", json!({ "name": name }))).collect()
            }
            ToSource::Stop => {
                let stop = json!({ "accountSid": self.account_sid, "callSid": self.call_sid });
                vec![self.message("stop", stop)]
            }
        }
    }

    fn message(&mut self, event: &str, body: Value) -> Value {
        self.sequence += 1;
        let sequence = self.sequence.to_string();
        let mut message =
            json!({ "event": event, "sequenceNumber": sequence, "streamSid": self.stream_sid });
        message[event] = body;
        message
    }
}

/// Reads the messages of one connection, within the limits on their rate and on buffered audio.
struct Decoder {
    is_bidirectional: bool,
    meter: Meter,
    /// A permit for each byte that may be buffered.
    buffer: Arc<Semaphore>,
}

#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum FromServer {
    Media { media: MediaBody },
    Mark { mark: MarkBody },
    Clear,
}

#[derive(Deserialize)]
struct MediaBody {
    payload: String,
}

#[derive(Deserialize)]
struct MarkBody {
    name: String,
}

impl Decoder {
    fn new(is_bidirectional: bool) -> Self {
        let buffer = Arc::new(Semaphore::new(MAX_BUFFERED_BYTES));
        Self { is_bidirectional, meter: Meter::default(), buffer }
    }

    /// Like Twilio, it ignores a message that it does not understand.
    fn decode(&mut self, message: &Message, elapsed: Duration) -> Result<Vec<FromSource>, String> {
        let now_ns = elapsed.as_nanos() as u64;
        if !(0..=message.len() / BYTES_PER_MESSAGE).all(|_| self.meter.take(now_ns, MESSAGE_RATE)) {
            return Err("the WebSocket server sends too many messages".to_owned());
        }
        let text = message.to_text().ok().filter(|_| self.is_bidirectional && message.is_text());
        match text.and_then(|text| serde_json::from_str(text).ok()) {
            Some(FromServer::Media { media }) => {
                let mulaw = STANDARD.decode(media.payload).unwrap_or_default();
                let piece = |chunk: &[u8]| {
                    let samples = Samples::Mulaw(Bytes::copy_from_slice(chunk));
                    self.piece(chunk.len(), Some(samples), None)
                };
                mulaw.chunks(PIECE_MS * MULAW_BYTES_PER_MS).map(piece).collect()
            }
            Some(FromServer::Mark { mark }) => {
                Ok(vec![self.piece(mark.name.len(), None, Some(Cue::Mark(mark.name)))?])
            }
            Some(FromServer::Clear) => Ok(vec![FromSource::Clear]),
            None => Ok(Vec::new()),
        }
    }

    fn piece(
        &self,
        bytes: usize,
        samples: Option<Samples>,
        cue: Option<Cue>,
    ) -> Result<FromSource, String> {
        let cost = bytes.max(MIN_PIECE_BYTES) as u32;
        let permit = Arc::clone(&self.buffer).try_acquire_many_owned(cost);
        let permit = permit.map_err(|_| "the WebSocket server is over 5 minutes of audio ahead")?;
        Ok(FromSource::Piece(Piece { samples, cue, _permit: Some(permit) }))
    }
}

const SIGNATURE: &str = "X-Twilio-Signature";

/// The custom parameter that names the server to try when the first has failed.
const FALLBACK_URL: &str = "fallbackUrl";

/// A call may be what crashes the servers.
const MAX_REOPENINGS: usize = 2;

const FROZEN: &str = "the WebSocket server has stopped responding";
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// An agent may stop reading for some seconds while it waits for its model.
const MAX_IGNORED_PINGS: u32 = 7;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_RETRY_AFTER: Duration = Duration::from_millis(250);
const RETRY_FOR: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// With the kernel's own choice, minutes of audio would hide a server that has stalled.
const SEND_BUFFER_BYTES: u32 = 64 << 10;
/// The library clears the whole buffer for each read.
const READ_BUFFER_BYTES: usize = 4 << 10;

const MAX_MESSAGE_BYTES: usize = 1 << 20;
const MAX_BUFFERED_BYTES: usize = 5 * 60 * 8_000;
/// A smaller piece counts as this much, which is about the memory that it takes.
const MIN_PIECE_BYTES: usize = 80;

/// The burst fills the buffer with messages of 20 ms. A large message counts as several.
const MESSAGE_RATE: MeterRate = MeterRate::new(500, 20_000);
const BYTES_PER_MESSAGE: usize = 1_024;

const MAX_LAG_MS: u64 = 500;

#[cfg(test)]
mod tests;
