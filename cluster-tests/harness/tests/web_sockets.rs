//! A WebSocket client (RFC 7118), such as a browser, registers, receives and places calls, and
//! reconnects when its node dies.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use holdline_cluster_tests::cluster::{ClusterOptions, WS_PORT};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{
    CalleeScript, CallerPlan, Draft, Order, UaMessage, UaMethod, UaStartLine,
};
use md5::{Digest as _, Md5};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::{Error, Message as Frame};

/// Counts the clients started by this process.
static STARTS: AtomicU32 = AtomicU32::new(1);

const LIMIT: Duration = Duration::from_secs(20);
const PASSWORD: &str = "correct horse battery";
const SDP: &str = "v=0\r\no=- 1 1 IN IP4 127.0.0.1\r\ns=-\r\n";
/// A browser's answer to the relay's offer. Without a usable stream, the call would be hung up.
const ANSWER: &str = "v=0\r\no=- 1 1 IN IP4 127.0.0.1\r\ns=-\r\nc=IN IP4 0.0.0.0\r\nt=0 0\r\n\
    m=audio 9 UDP/TLS/RTP/SAVPF 0\r\na=rtcp-mux\r\na=setup:active\r\n\
    a=ice-ufrag:desk\r\na=ice-pwd:0123456789012345678901\r\na=fingerprint:sha-256 \
    00:01:02:03:04:05:06:07:08:09:0A:0B:0C:0D:0E:0F:10:11:12:13:14:15:16:17:18:19:1A:1B:1C:1D:1E:1F\r\n";

/// A client with one connection.
struct Client {
    socket: WebSocketStream<TcpStream>,
    user: String,
    domain: String,
    /// The host name in its Via and Contact.
    name: String,
    /// The instance ID.
    device: String,
    reg_id: u64,
    cseq: u32,
    call: u32,
    /// Makes Call-IDs and branches unique per connection. CSeq restarts at 1, and a registrar
    /// rejects a lower CSeq within one Call-ID.
    start: u32,
}

impl Client {
    async fn connect(to: SocketAddr, user: &str, domain: &str) -> Self {
        Self::connect_as(to, user, domain, user, &format!("{user}.invalid")).await
    }

    /// Connects with the given instance ID and host name.
    async fn connect_as(
        to: SocketAddr,
        user: &str,
        domain: &str,
        device: &str,
        name: &str,
    ) -> Self {
        let end = Instant::now() + LIMIT;
        let stream = loop {
            match TcpStream::connect(to).await {
                Ok(stream) => break stream,
                Err(error) => assert!(Instant::now() < end, "{to}: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        let mut request = format!("ws://{to}/").into_client_request().unwrap();
        let sip = HeaderValue::from_static("sip");
        request.headers_mut().insert("Sec-WebSocket-Protocol", sip);
        let (socket, response) = tokio_tungstenite::client_async(request, stream).await.unwrap();
        assert_eq!(response.headers()["Sec-WebSocket-Protocol"], "sip");
        let user = user.to_owned();
        let domain = domain.to_owned();
        let device = device.to_owned();
        let name = name.to_owned();
        let start = STARTS.fetch_add(1, Ordering::Relaxed);
        Self { socket, user, domain, name, device, reg_id: 1, cseq: 0, call: 0, start }
    }

    async fn send(&mut self, bytes: Bytes) {
        let text = String::from_utf8(bytes.to_vec()).unwrap();
        self.socket.send(Frame::text(text)).await.unwrap();
    }

    /// Returns the next message, or `None` if the connection closes.
    async fn next(&mut self) -> Option<UaMessage> {
        loop {
            match timeout(LIMIT, self.socket.next()).await.expect("timed out waiting for a message")
            {
                Some(Ok(Frame::Text(text))) => {
                    return Some(UaMessage::parse(&Bytes::from(text.to_string())).unwrap());
                }
                Some(Ok(Frame::Ping(_) | Frame::Pong(_))) => {}
                Some(Ok(_) | Err(_)) | None => return None,
            }
        }
    }

    async fn request(&mut self, method: UaMethod) -> UaMessage {
        loop {
            let message = self.next().await.expect("the connection ended");
            if matches!(&message.start, UaStartLine::Request { method: is, .. } if *is == method) {
                return message;
            }
        }
    }

    async fn reply(&mut self) -> (u16, UaMessage) {
        loop {
            let message = self.next().await.expect("the connection ended");
            match message.start {
                UaStartLine::Response { status } if status >= 200 => return (status, message),
                _ => {}
            }
        }
    }

    fn head(&mut self, method: UaMethod, uri: &str, call: &str, to: &str) -> Draft {
        self.cseq += 1;
        let Self { user, domain, name, cseq, start, .. } = &*self;
        let call = format!("{call}s{start}");
        Draft::request(method, uri)
            .line("Via", &format!("SIP/2.0/WS {name};branch=z9hG4bK{call}{cseq}"))
            .line("Max-Forwards", "70")
            .line("From", &format!("<sip:{user}@{domain}>;tag={user}{call}"))
            .line("To", to)
            .line("Call-ID", &format!("{call}@{name}"))
            .line("CSeq", &format!("{cseq} {method}"))
    }

    fn contact(&self) -> String {
        format!("<sip:{}@{};transport=ws>", self.user, self.name)
    }

    fn credentials(&self, challenge: &UaMessage, method: UaMethod, uri: &str) -> String {
        let name = ["www-authenticate", "proxy-authenticate"];
        let mut values = name.into_iter().flat_map(|name| challenge.all(name));
        let value = values.find(|value| value.contains("algorithm=MD5")).unwrap();
        let nonce = value.split("nonce=\"").nth(1).unwrap().split('"').next().unwrap();
        let Self { user, domain, .. } = self;
        let ha1 = md5(&format!("{user}:{domain}:{PASSWORD}"));
        let ha2 = md5(&format!("{method}:{uri}"));
        let response = md5(&format!("{ha1}:{nonce}:00000001:c0ffee:auth:{ha2}"));
        format!(
            "Digest username=\"{user}\", realm=\"{domain}\", nonce=\"{nonce}\", uri=\"{uri}\", \
             response=\"{response}\", algorithm=MD5, cnonce=\"c0ffee\", qop=auth, nc=00000001"
        )
    }

    async fn register(&mut self) {
        let uri = format!("sip:{}", self.domain);
        let to = format!("<sip:{}@{}>", self.user, self.domain);
        let device = &self.device;
        let reg_id = self.reg_id;
        let contact =
            format!("{};+sip.instance=\"<urn:uuid:{device}>\";reg-id={reg_id}", self.contact());
        let mut credentials: Option<String> = None;
        for _ in 0..3 {
            let mut draft = self
                .head(UaMethod::Register, &uri, "reg", &to)
                .line("Contact", &contact)
                .line("Supported", "outbound, path")
                .line("Expires", "600");
            if let Some(value) = &credentials {
                draft = draft.line("Authorization", value);
            }
            self.send(draft.end(None)).await;
            match self.reply().await {
                (200, ok) => return assert_eq!(ok.header("require"), Some("outbound")),
                (401, challenge) => {
                    credentials = Some(self.credentials(&challenge, UaMethod::Register, &uri));
                }
                (status, _) => panic!("unexpected response to REGISTER: {status}"),
            }
        }
        panic!("REGISTER was challenged three times");
    }

    /// Answers a call and waits for its BYE.
    async fn take_call(&mut self) {
        self.pick_up().await;
        self.receive_bye().await;
    }

    /// Answers a call.
    async fn pick_up(&mut self) {
        let invite = self.request(UaMethod::Invite).await;
        self.send(
            Draft::response(&invite, 180, Some("ws")).line("Contact", &self.contact()).end(None),
        )
        .await;
        let ok = Draft::response(&invite, 200, Some("ws")).line("Contact", &self.contact());
        self.send(ok.end(Some(ANSWER))).await;
        self.request(UaMethod::Ack).await;
    }

    async fn receive_bye(&mut self) {
        let bye = self.request(UaMethod::Bye).await;
        self.send(Draft::response(&bye, 200, None).end(None)).await;
    }

    /// Calls a number and hangs up.
    async fn call(&mut self, number: &str) {
        self.call += 1;
        let call = format!("call{}", self.call);
        let uri = format!("sip:{number}@{}", self.domain);
        let to = format!("<{uri}>");
        let mut credentials: Option<String> = None;
        let reply = loop {
            let contact = self.contact();
            let mut draft = self.head(UaMethod::Invite, &uri, &call, &to).line("Contact", &contact);
            if let Some(value) = &credentials {
                draft = draft.line("Proxy-Authorization", value);
            }
            let cseq = self.cseq;
            self.send(draft.end(Some(SDP))).await;
            let (status, reply) = self.reply().await;
            if status == 200 {
                break reply;
            }
            assert_eq!((status, credentials.is_none()), (407, true));
            // The ACK for a failure has the INVITE's branch and CSeq number.
            self.cseq = cseq - 1;
            let to = reply.header("to").unwrap().to_owned();
            let ack = self.head(UaMethod::Ack, &uri, &call, &to);
            self.send(ack.end(None)).await;
            credentials = Some(self.credentials(&reply, UaMethod::Invite, &uri));
        };
        let target = reply.header("contact").unwrap();
        let target = target.trim_start_matches('<').split('>').next().unwrap().to_owned();
        let to = reply.header("to").unwrap().to_owned();
        self.cseq -= 1;
        let ack = self.head(UaMethod::Ack, &target, &call, &to);
        self.send(ack.end(None)).await;
        let bye = self.head(UaMethod::Bye, &target, &call, &to);
        self.send(bye.end(None)).await;
        assert_eq!(self.reply().await.0, 200);
    }
}

fn md5(text: &str) -> String {
    hex::encode(Md5::digest(text))
}

/// Calls a registered user from the trunk `caller`. The client answers.
async fn called(stage: &Stage, client: &mut Client, user: &str) {
    let plan = CallerPlan::hold(user, stage.cluster.sip(1)).hang_up_after_ms(200);
    stage.caller.order(vec![Order::Place(plan)]).await.unwrap();
    client.take_call().await;
}

fn add_user(stage: &Stage, address: &str) {
    let output = stage
        .cluster
        .command()
        .args(["user", "add", address, "--url"])
        .arg(stage.cluster.admin(1).url())
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .and_then(|mut child| {
            use std::io::Write as _;
            child.stdin.take().unwrap().write_all(format!("{PASSWORD}\n").as_bytes())?;
            child.wait_with_output()
        });
    assert!(output.unwrap().status.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_registers_calls_and_reconnects_when_its_node_dies() {
    let options =
        ClusterOptions { registrar: true, web_sockets: true, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let domain = stage.cluster.sip(1).ip().to_string();
    let user = "8001";
    add_user(&stage, &format!("{user}@{domain}"));
    let script = CalleeScript::answer_after_ms(20);
    stage.callee.order(vec![Order::Script("1".into(), script)]).await.unwrap();
    let at = SocketAddr::new(stage.cluster.sip(1).ip(), WS_PORT);
    let mut client = Client::connect(at, user, &domain).await;
    client.register().await;
    called(&stage, &mut client, user).await;
    client.call("1777001").await;

    stage.cluster.kill(1).unwrap();
    assert!(client.next().await.is_none(), "the connection outlived its node");
    let mut client = Client::connect(at, user, &domain).await;
    client.register().await;
    // The INVITE is sent to the binding that its node has applied, so wait for the replacement to
    // reach all nodes.
    stage.cluster.settle().await.unwrap();
    called(&stage, &mut client, user).await;
    client.call("1777002").await;
    for number in ["1777001", "1777002"] {
        let cdrs = stage.cdrs_of(&[number.to_owned()]).await.unwrap();
        assert!(
            cdrs.iter().any(|cdr| cdr.number() == number && cdr.disposition.as_str() == "ANSWERED")
        );
    }
    stage.cluster.restart(1).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// The calls belong to node 1, and the devices' connections to nodes 2 and 3.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_uses_the_flow_that_is_left_and_fails_at_once_if_there_is_none() {
    let options =
        ClusterOptions { registrar: true, web_sockets: true, ..ClusterOptions::default() };
    let stage = Stage::open(&options, 1).await.unwrap();
    let domain = stage.cluster.sip(1).ip().to_string();
    let mut flows = Vec::new();
    for user in ["8001", "8002"] {
        add_user(&stage, &format!("{user}@{domain}"));
        for node in [2, 3] {
            let at = SocketAddr::new(stage.cluster.sip(node).ip(), WS_PORT);
            let mut client = Client { reg_id: node, ..Client::connect(at, user, &domain).await };
            client.register().await;
            flows.push(client);
        }
    }
    for mut flow in flows.drain(1..) {
        // Wait until the node has closed its end too.
        flow.socket.get_mut().shutdown().await.unwrap();
        assert!(flow.next().await.is_none());
    }
    stage.cluster.settle().await.unwrap();
    called(&stage, &mut flows[0], "8001").await;

    let plan = CallerPlan::hold("8002", stage.cluster.sip(1));
    stage.caller.order(vec![Order::Place(plan)]).await.unwrap();
    // This waits for 5 s, and the INVITE would time out after 32 s.
    let cdrs = stage.cdrs_of(&["8002".to_owned()]).await.unwrap();
    let failed = cdrs.iter().find(|cdr| cdr.number() == "8002").expect("the call still rings");
    assert_ne!(failed.disposition.as_str(), "ANSWERED");
    stage.cluster.pass().unwrap();
}

/// Opens a WebSocket from `from`, with an Origin header as from a browser, or without one.
async fn open(
    from: SocketAddr,
    to: SocketAddr,
    origin: Option<String>,
) -> Result<WebSocketStream<TcpStream>, Option<u16>> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(from).unwrap();
    let stream = socket.connect(to).await.unwrap();
    let mut request = format!("ws://{to}/").into_client_request().unwrap();
    request.headers_mut().insert("Sec-WebSocket-Protocol", HeaderValue::from_static("sip"));
    if let Some(origin) = origin {
        request.headers_mut().insert("Origin", origin.parse().unwrap());
    }
    match tokio_tungstenite::client_async(request, stream).await {
        Ok((socket, _)) => Ok(socket),
        Err(Error::Http(response)) => Err(Some(response.status().as_u16())),
        Err(_) => Err(None),
    }
}

/// A web page in a browser on a trunk's IP address gets no trunk privileges. A foreign origin
/// cannot connect, and an allowed origin must authenticate like any user.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn web_page_is_not_treated_as_a_trunk() {
    let options =
        ClusterOptions { registrar: true, web_sockets: true, ..ClusterOptions::default() };
    let stage = Stage::open(&options, 1).await.unwrap();
    let node = stage.cluster.sip(1);
    let trunk = SocketAddr::new(stage.cluster.site().caller().ip(), 0);
    let to = SocketAddr::new(node.ip(), WS_PORT);
    for outsider in ["https://evil.test", "null", "http://users.test.evil.test"] {
        let rejected = open(trunk, to, Some(outsider.to_owned())).await.err();
        assert_eq!(rejected, Some(Some(403)), "{outsider}");
    }
    for origin in [None, Some("https://phone.users.test:8443".to_owned())] {
        let mut socket = open(trunk, to, origin).await.unwrap();
        let invite = format!(
            "INVITE sip:1777001@{node} SIP/2.0\r\nVia: SIP/2.0/WS page.invalid;branch=z9hG4bKpage\r\n\
             Max-Forwards: 70\r\nFrom: <sip:anybody@{}>;tag=p\r\nTo: <sip:1777001@{node}>\r\n\
             Call-ID: page\r\nCSeq: 1 INVITE\r\nContact: <sip:x@page.invalid;transport=ws>\r\n\
             Content-Length: 0\r\n\r\n",
            trunk.ip()
        );
        socket.send(Frame::text(invite)).await.unwrap();
        let reply = timeout(LIMIT, socket.next()).await.unwrap().unwrap().unwrap();
        assert!(reply.to_text().unwrap().starts_with("SIP/2.0 403 "), "{reply}");
    }
    stage.cluster.pass().unwrap();
}

/// Two devices of one user share an address and reconnect with new contacts. In-dialog requests
/// must reach the device with the matching instance ID.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnected_device_is_found_by_its_instance_id() {
    // The non-quorum follower applies entries 90 ms late.
    let raft = vec![("non_quorum_delay_ms".to_owned(), 90)];
    let options =
        ClusterOptions { registrar: true, web_sockets: true, raft, ..ClusterOptions::default() };
    let stage = Stage::open(&options, 1).await.unwrap();
    let domain = stage.cluster.sip(1).ip().to_string();
    let user = "8001";
    add_user(&stage, &format!("{user}@{domain}"));
    let at = SocketAddr::new(stage.cluster.sip(1).ip(), WS_PORT);
    let back = SocketAddr::new(stage.cluster.sip(2).ip(), WS_PORT);
    let mut desk = Client::connect_as(at, user, &domain, "desk", "desk.invalid").await;
    desk.register().await;
    let plan = CallerPlan::hold(user, stage.cluster.sip(1));
    stage.caller.order(vec![Order::Place(plan)]).await.unwrap();
    desk.pick_up().await;
    drop(desk);
    let mut hall = Client::connect_as(back, user, &domain, "hall", "hall.invalid").await;
    hall.register().await;
    let mut desk = Client::connect_as(back, user, &domain, "desk", "desk-again.invalid").await;
    desk.register().await;
    let number = [user.to_owned()];
    let hang_up = async { stage.hang_up_callers(&number).await.unwrap() };
    let (received, ()) = tokio::join!(timeout(LIMIT, desk.receive_bye()), hang_up);
    received.expect("the device must receive the BYE");
    let cdrs = stage.cdrs_of(&number).await.unwrap();
    assert_eq!(cdrs[0].hangup_by.as_str(), "caller");
    stage.cluster.pass().unwrap();
}
