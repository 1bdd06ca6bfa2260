//! A voice application: a web server with fixed TwiML, and an agent for Twilio's Media Streams.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Form;
use axum::extract::{FromRequest as _, Path, Request, State};
use axum::http::{Method, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{self, Message};

use super::clock::{AudioError, found};
use super::sweep::sweep_file;

/// The tenant of the application. The trunk that calls it must have the same.
pub const APPLICATION_TENANT: &str = "caller";

type Fields = BTreeMap<String, String>;

/// The servers, which stop when this is dropped.
///
/// The agent returns the audio that it receives, unless the stream's parameter `behavior` is `listen`,
/// `stall` (it stops reading a stream's first connection) or `flood`.
#[derive(Debug)]
pub struct VoiceApplication {
    web: SocketAddr,
    names: Vec<String>,
    shared: Arc<Shared>,
    _servers: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    files: Mutex<BTreeMap<String, Bytes>>,
    /// The path and the fields of each POST request.
    requests: Mutex<Vec<(String, Fields)>>,
    /// The messages that the agent has received, except `media`.
    messages: Mutex<Vec<Value>>,
    /// The SIDs of the streams that have stalled.
    stalled: Mutex<BTreeSet<String>>,
    orders: broadcast::Sender<Value>,
}

impl VoiceApplication {
    /// Serves `/sweep.wav`, `/slow`, which never responds, and the verbs of each document at its
    /// name. In the verbs, `AGENT` stands for the agent's URL.
    pub async fn start(documents: &[(&str, &str)]) -> Result<Self, AudioError> {
        Self::start_at([127, 0, 0, 1].into(), documents).await
    }

    /// Like [`Self::start`], on another address than the one that [`Self::config`] allows.
    pub async fn start_at(ip: IpAddr, documents: &[(&str, &str)]) -> Result<Self, AudioError> {
        let web = TcpListener::bind((ip, 0)).await?;
        let agent = TcpListener::bind((ip, 0)).await?;
        // A large buffer would hide for a long time that the agent has stalled.
        socket2::SockRef::from(&agent).set_recv_buffer_size(8 << 10)?;
        let shared = Arc::new(Shared {
            files: Mutex::default(),
            requests: Mutex::default(),
            messages: Mutex::default(),
            stalled: Mutex::default(),
            orders: broadcast::Sender::new(16),
        });
        let address = web.local_addr()?;
        let agent_url = format!("ws://{}/", agent.local_addr()?);
        let mut servers = JoinSet::new();
        let router = axum::Router::new().route("/{path}", axum::routing::any(respond));
        let router = router.with_state(Arc::clone(&shared));
        servers.spawn(async move { drop(axum::serve(web, router).await) });
        servers.spawn(accept(agent, Arc::clone(&shared)));
        let names = documents.iter().map(|(name, _)| (*name).to_owned()).collect();
        let application = Self { web: address, names, shared, _servers: servers };
        application.serve("sweep.wav", sweep_file());
        for (name, verbs) in documents {
            let verbs = verbs.replace("AGENT", &agent_url);
            application.serve(name, format!("<Response>{verbs}</Response>").into_bytes());
        }
        Ok(application)
    }

    pub fn serve(&self, path: &str, file: Vec<u8>) {
        self.shared.files.lock().insert(path.to_owned(), file.into());
    }

    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.web)
    }

    /// Returns the number that leads to a document.
    #[must_use]
    pub fn number(&self, name: &str) -> String {
        format!("77{:02}", self.names.iter().take_while(|other| *other != name).count())
    }

    /// Returns the cluster configuration with an application and a route for each document.
    #[must_use]
    pub fn config(&self) -> String {
        let mut config = "[call_api]\nallow_networks = [\"127.0.0.1/32\"]\n".to_owned();
        for name in &self.names {
            config += &format!(
                "[[application]]\nname = \"{name}\"\ntenant = \"{APPLICATION_TENANT}\"\nurl = \"{}\"\n\
                 dialect = \"twilio\"\n[[route]]\nprefix = \"{}\"\napplication = \"{name}\"\n",
                self.url(name),
                self.number(name)
            );
        }
        config
    }

    /// Waits for a request for a document, and removes it. Returns its fields.
    pub async fn request(&self, name: &str) -> Result<Fields, AudioError> {
        let take = || {
            let mut requests = self.shared.requests.lock();
            let index = requests.iter().position(|(path, _)| path == name)?;
            Some(requests.remove(index).1)
        };
        found(&format!("a request for {name}"), take).await
    }

    /// Waits for a message to the agent, and removes it.
    pub async fn message(&self, event: &str) -> Result<Value, AudioError> {
        let take = || {
            let mut messages = self.shared.messages.lock();
            let index = messages.iter().position(|message| message["event"] == event)?;
            Some(messages.remove(index))
        };
        found(&format!("the message {event}"), take).await
    }

    /// Sends a message from the agent on all streams, each with its `streamSid`.
    pub fn send(&self, message: Value) {
        let _without_streams = self.shared.orders.send(message);
    }

    /// Returns a message with this many milliseconds of a tone of 2 kHz.
    #[must_use]
    pub fn media(ms: usize) -> Value {
        let payload = STANDARD.encode([0xa0_u8, 0xa0, 0x20, 0x20].repeat(2 * ms));
        json!({"event": "media", "media": {"payload": payload}})
    }
}

async fn respond(
    State(shared): State<Arc<Shared>>,
    Path(path): Path<String>,
    request: Request,
) -> Result<Bytes, StatusCode> {
    if path == "slow" {
        std::future::pending::<()>().await;
    }
    if request.method() == Method::POST {
        let form = Form::<Fields>::from_request(request, &()).await;
        let Form(fields) = form.map_err(|_| StatusCode::BAD_REQUEST)?;
        shared.requests.lock().push((path.clone(), fields));
    }
    shared.files.lock().get(&path).cloned().ok_or(StatusCode::NOT_FOUND)
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut streams = JoinSet::new();
    while let Ok((connection, _)) = listener.accept().await {
        streams.spawn(converse(connection, Arc::clone(&shared)));
    }
}

async fn converse(connection: TcpStream, shared: Arc<Shared>) -> Result<(), tungstenite::Error> {
    connection.set_nodelay(true)?;
    let mut socket = tokio_tungstenite::accept_async(connection).await?;
    let mut orders = shared.orders.subscribe();
    let mut start = Value::Null;
    loop {
        let behavior = start["customParameters"]["behavior"].as_str();
        let echoes = behavior != Some("listen");
        let mut reply = match behavior {
            Some("stall") if shared.stalled.lock().insert(start["streamSid"].to_string()) => {
                std::future::pending().await
            }
            Some("flood") => return flood(socket).await,
            _ => tokio::select! {
                Ok(order) = orders.recv() => order,
                received = socket.next() => {
                    let Some(received) = received else { return Ok(()) };
                    let Ok(message) = serde_json::from_slice::<Value>(&received?.into_data()) else {
                        continue;
                    };
                    if message["event"] != "media" {
                        start = message.get("start").cloned().unwrap_or(start);
                        shared.messages.lock().push(message);
                        continue;
                    }
                    if !echoes {
                        continue;
                    }
                    json!({"event": "media", "media": {"payload": message["media"]["payload"]}})
                }
            },
        };
        reply["streamSid"] = start["streamSid"].clone();
        socket.send(Message::text(reply.to_string())).await?;
    }
}

/// Sends audio as fast as the socket takes it. It keeps reading, so that this is not also a stall.
async fn flood(mut socket: WebSocketStream<TcpStream>) -> Result<(), tungstenite::Error> {
    let message = Message::text(VoiceApplication::media(1_000).to_string());
    loop {
        socket.send(message.clone()).await?;
        while let Some(Some(Ok(_))) = socket.next().now_or_never() {}
        tokio::task::yield_now().await;
    }
}
