use std::cell::RefCell;
use std::future::ready;

use holdline_model::SlotId;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::super::call::tests::stream;
use super::*;

const CALL: CallId = CallId { slot: SlotId(0), nonce: 1 };

async fn pair() -> (Socket, WebSocketStream<tokio::io::DuplexStream>) {
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let ours: Box<dyn Transport> = Box::new(ours);
    let socket = WebSocketStream::from_raw_socket(ours, Role::Client, None).await;
    (socket, WebSocketStream::from_raw_socket(theirs, Role::Server, None).await)
}

/// Runs a connection to which `sent` is passed, and which receives `received`. Returns what the server
/// and the worker's task get. If nothing is received, the node ends it.
async fn converse_with(
    sent: Vec<ToSource>,
    received: Vec<Message>,
) -> (Vec<Value>, Vec<FromSource>) {
    let (socket, mut server) = pair().await;
    let socket = RefCell::new(Some(socket));
    let (task, inbox) = mpsc::channel(16);
    sent.into_iter().for_each(|message| task.try_send(message).unwrap());
    let _open = (!received.is_empty()).then_some(task);
    let (worker, mut from_source) = mpsc::channel(16);
    let sender = SourceSender { call: CALL, source: 1, worker };
    let serve = async move {
        for message in received {
            server.send(message).await.unwrap();
        }
        let mut texts = Vec::new();
        while let Some(Ok(message)) = server.next().await {
            texts.extend(serde_json::from_slice::<Value>(&message.into_data()).ok());
        }
        texts
    };
    let stream = stream();
    let connect = |_| ready(Ok((socket.take().unwrap(), String::new())));
    let texts = tokio::join!(keep_open(&stream, &sender, inbox, connect), serve).1;
    (texts, std::iter::from_fn(|| Some(from_source.try_recv().ok()?.message)).collect())
}

fn media(bytes: usize) -> Message {
    let payload = STANDARD.encode(vec![0xff; bytes]);
    Message::text(json!({ "event": "media", "media": { "payload": payload } }).to_string())
}

#[tokio::test]
async fn the_server_gets_twilios_messages() {
    let audio = || ToSource::Audio { is_inbound: true, mulaw: Bytes::from_static(&[0xff; 24]) };
    let marks = ToSource::Marks(vec!["a".to_owned()]);
    let sent = vec![audio(), audio(), ToSource::Digit(11), marks, ToSource::Stop];
    let texts = converse_with(sent, Vec::new()).await.0;

    let account = twilio::account_sid(&"acme".into());
    let call = twilio::call_sid(CALL);
    let sid = twilio::stream_sid(CALL, 1);
    let start = json!({
        "accountSid": account, "callSid": call, "streamSid": sid, "tracks": ["inbound"],
        "customParameters": { "order": "7" },
        "mediaFormat": { "encoding": "audio/x-mulaw", "sampleRate": 8000, "channels": 1 },
    });
    let chunk = |chunk: &str, timestamp: &str| {
        let payload = "/".repeat(32);
        json!({ "track": "inbound", "chunk": chunk, "timestamp": timestamp, "payload": payload })
    };
    let message = |number: &str, event: &str, body: Value| json!({ "event": event, "sequenceNumber": number, "streamSid": sid, event: body });
    let expected = [
        json!({ "event": "connected", "protocol": "Call", "version": "1.0.0" }),
        message("1", "start", start),
        message("2", "media", chunk("1", "0")),
        message("3", "media", chunk("2", "3")),
        message("4", "dtmf", json!({ "track": "inbound_track", "digit": "#" })),
        message("5", "mark", json!({ "name": "a" })),
        message("6", "stop", json!({ "accountSid": account, "callSid": call })),
    ];
    assert_eq!(texts, expected);
    assert_eq!(
        converse_with(Vec::new(), Vec::new()).await.0,
        expected[..2],
        "a lost call has no stop"
    );
}

#[tokio::test]
async fn the_servers_messages_become_pieces_until_it_closes() {
    let received = vec![
        media(4_001),
        Message::text("nonsense"),
        Message::text(r#"{"event": "mark", "streamSid": "MZ1", "mark": {"name": "a"}}"#),
        Message::text(r#"{"event": "clear", "streamSid": "MZ1"}"#),
        Message::Close(None),
    ];
    let name = |message| match message {
        FromSource::Piece(Piece { samples: Some(Samples::Mulaw(bytes)), .. }) => {
            bytes.len().to_string()
        }
        FromSource::Piece(Piece { cue: Some(Cue::Mark(name)), .. }) => name,
        other => format!("{other:?}"),
    };
    let messages = converse_with(Vec::new(), received).await.1;
    let names: Vec<_> = messages.into_iter().map(name).collect();
    assert_eq!(names, ["4000", "1", "a", "Clear", "Closed(None)"]);
}

/// What a server does from the third second of a connection on.
#[derive(Clone, Copy)]
enum Server {
    Crashes,
    Closes(CloseCode),
    Pauses {
        seconds: u64,
    },
    /// It has read nothing before either.
    IgnoresPings,
}

async fn serve(server: Server, mut socket: WebSocketStream<tokio::io::DuplexStream>) {
    if matches!(server, Server::IgnoresPings) {
        return std::future::pending().await;
    }
    let _read = timeout(Duration::from_millis(2_500), socket.by_ref().count()).await;
    match server {
        Server::Crashes | Server::IgnoresPings => return,
        Server::Closes(code) => {
            socket.close(Some(CloseFrame { code, reason: "".into() })).await.unwrap();
        }
        Server::Pauses { seconds } => sleep(Duration::from_secs(seconds)).await,
    }
    while let Some(Ok(_)) = socket.next().await {}
}

/// Runs a stream with a fallback URL for a minute. Returns the URL and the second of each connection,
/// and the messages to the worker's task.
async fn served_by(server: Server) -> (Vec<(String, u64)>, Vec<String>) {
    let began = Instant::now();
    let connections = RefCell::new(Vec::new());
    let servers = RefCell::new(tokio::task::JoinSet::new());
    let connect = async |mut urls: Vec<String>| {
        let (socket, theirs) = pair().await;
        servers.borrow_mut().spawn(serve(server, theirs));
        connections.borrow_mut().push((urls[0].clone(), began.elapsed().as_secs()));
        Ok((socket, urls.remove(0)))
    };
    let mut stream = stream();
    stream.settings.url = "first".to_owned();
    stream.settings.parameters.push((FALLBACK_URL.to_owned(), "second".to_owned()));
    let (_task, inbox) = mpsc::channel(16);
    let (worker, mut from_source) = mpsc::channel(16);
    let sender = SourceSender { call: CALL, source: 1, worker };
    let _open = timeout(Duration::from_mins(1), keep_open(&stream, &sender, inbox, connect)).await;
    let messages =
        std::iter::from_fn(|| Some(format!("{:?}", from_source.try_recv().ok()?.message)));
    (connections.take(), messages.collect())
}

#[tokio::test(start_paused = true)]
async fn a_stream_whose_server_dies_is_reopened_twice_at_the_other_url() {
    for (server, second_at, cause) in [
        (Server::Crashes, 2, "failed"),
        (Server::Closes(CloseCode::Error), 2, "1011"),
        (Server::Pauses { seconds: 60 }, 10, FROZEN),
    ] {
        let (connections, messages) = served_by(server).await;
        let urls: Vec<_> = connections.iter().map(|(url, _)| url.as_str()).collect();
        assert_eq!((urls, connections[1].1), (vec!["first", "second", "first"], second_at));
        let last = messages.last().unwrap();
        assert!(last.starts_with("Closed(Some(") && last.contains(cause), "{messages:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_closes_thinks_or_ignores_pings_is_not_dead() {
    for (server, expected) in [
        (Server::Closes(CloseCode::Normal), &["Closed(None)"][..]),
        (Server::Pauses { seconds: 6 }, &[]),
        (Server::IgnoresPings, &[]),
    ] {
        let (connections, messages) = served_by(server).await;
        assert_eq!(connections.len(), 1);
        assert_eq!(messages, expected);
    }
}

#[test]
fn a_flood_of_audio_or_of_messages_fails_the_stream() {
    let accepted = |is_bidirectional, message: Message| {
        let mut decoder = Decoder::new(is_bidirectional);
        let all = std::iter::from_fn(|| decoder.decode(&message, Duration::ZERO).ok());
        all.collect::<Vec<_>>()
            .iter()
            .map(Vec::len)
            .fold([0; 2], |[messages, pieces], more| [messages + 1, pieces + more])
    };
    assert_eq!(accepted(true, media(8_000)), [300, 600]);
    assert_eq!(accepted(false, media(160)), [20_000, 0]);
}

#[test]
fn fuzzed_messages_cause_no_panic() {
    let samples = [
        r#"{"event":"media","streamSid":"MZ1","media":{"payload":"////////////"}}"#,
        r#"{"event":"mark","mark":{"name":"a"}}"#,
        r#"{"event":"clear"}"#,
    ];
    holdline_fuzz::text(&samples, 1_000, |text| {
        let decoded = Decoder::new(true).decode(&Message::text(text.to_owned()), Duration::ZERO);
        decoded.is_ok_and(|messages| !messages.is_empty())
    });
}
