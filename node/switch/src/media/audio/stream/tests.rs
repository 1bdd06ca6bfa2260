use holdline_model::SlotId;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::super::call::tests::stream;
use super::*;

const CALL: CallId = CallId { slot: SlotId(0), nonce: 1 };

/// Runs a connection to which `sent` is passed, and which receives `received`. Returns what the server
/// and the worker's task get. If nothing is received, the node ends it.
async fn converse_with(
    sent: Vec<ToSource>,
    received: Vec<Message>,
) -> (Vec<Value>, Vec<FromSource>) {
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let ours: Box<dyn Transport> = Box::new(ours);
    let socket = WebSocketStream::from_raw_socket(ours, Role::Client, None).await;
    let mut server = WebSocketStream::from_raw_socket(theirs, Role::Server, None).await;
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
        while let Some(Ok(Message::Text(text))) = server.next().await {
            texts.push(serde_json::from_str(&text).unwrap());
        }
        texts
    };
    let stream = stream();
    let texts = tokio::join!(converse(socket, &stream, &sender, inbox), serve).1;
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
