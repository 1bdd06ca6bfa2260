//! A raw user agent on UDP. Unlike the kit's, it sends whatever it is given, and checks nothing.
//!
//! Invariant: it sends SIP only to the nodes, so whatever reaches the carrier has come from them.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_cluster_tests::phone::digest;
use holdline_cluster_tests::ua::{Draft, UaMessage, UaMethod};
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::sip::{self, T1, T2, TIMEOUT};

/// The phone's account. Its password is not a secret.
pub(super) const USER: &str = "+493010200000";
pub(super) const DOMAIN: &str = "hostile.test";
pub(super) const PASSWORD: &str = "incorrect horse battery";
/// The maximum number of challenges for one request. A takeover causes a second one.
const CHALLENGES: u32 = 3;
/// The number of messages that can wait for one leg. Further ones are dropped.
const INBOX: usize = 64;

/// The name and value of a header.
pub(super) type Header = (&'static str, String);

/// The customer's PBX or phone.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) media_address: SocketAddr,
    socket: UdpSocket,
    media: UdpSocket,
    /// The inbox of each Call-ID. It is closed once its leg has been dropped.
    inboxes: Mutex<HashMap<String, mpsc::Sender<UaMessage>>>,
}

impl Peer {
    pub(super) async fn bind(address: SocketAddr) -> io::Result<Arc<Self>> {
        let socket = UdpSocket::bind(address).await?;
        let media = UdpSocket::bind(SocketAddr::new(address.ip(), 0)).await?;
        let media_address = media.local_addr()?;
        Ok(Arc::new(Self { address, media_address, socket, media, inboxes: Mutex::default() }))
    }

    /// Passes messages to their legs until a new call arrives. Returns its INVITE and its source.
    pub(super) async fn accept(&self) -> (UaMessage, SocketAddr) {
        let mut buffer = vec![0; 65_535];
        loop {
            let Ok((length, source)) = self.socket.recv_from(&mut buffer).await else { continue };
            let datagram = Bytes::copy_from_slice(&buffer[..length]);
            let Ok(message) = UaMessage::parse(&datagram) else { continue };
            let inbox = self.inboxes.lock().get(message.call_id()).cloned();
            let method = message.cseq().1;
            let needs_response = message.status().is_none() && method != UaMethod::Ack;
            let is_invite = needs_response && method == UaMethod::Invite;
            match inbox {
                Some(inbox) if !inbox.is_closed() => _ = inbox.try_send(message),
                None if is_invite => return (message, source),
                _ if needs_response => {
                    let status = if is_invite { 481 } else { 200 };
                    self.send(&Draft::response(&message, status, Some("x")).end(None), source)
                        .await;
                }
                _ => {}
            }
        }
    }

    async fn send(&self, datagram: &[u8], to: SocketAddr) {
        // An error is like a lost datagram.
        let _sent = self.socket.send_to(datagram, to).await;
    }

    pub(super) async fn send_media(&self, datagram: &[u8], to: SocketAddr) {
        let _sent = self.media.send_to(datagram, to).await;
    }
}

/// A message that is retransmitted while its leg waits for the reaction.
#[derive(Debug)]
pub(super) struct Transaction {
    message: Bytes,
    cseq: (u32, UaMethod),
    next: Instant,
    pause: Duration,
    /// When it times out.
    pub(super) deadline: Instant,
}

impl Transaction {
    fn new(message: Bytes, cseq: (u32, UaMethod)) -> Self {
        let now = Instant::now();
        Self { message, cseq, next: now, pause: T1, deadline: now + TIMEOUT }
    }
}

/// One dialog. While it waits for anything, it accepts every request and acknowledges every response.
#[derive(Debug)]
pub(super) struct Leg {
    pub(super) peer: Arc<Peer>,
    pub(super) node: SocketAddr,
    /// Our own party, as in From.
    pub(super) local: String,
    /// The other party, as in To.
    pub(super) remote: String,
    /// The Request-URI.
    pub(super) target: String,
    pub(super) contact: String,
    pub(super) withholds_ack: bool,
    /// Whether a BYE has arrived.
    pub(super) is_over: bool,
    inbox: mpsc::Receiver<UaMessage>,
    call_id: String,
    /// Makes the branches unique.
    serial: usize,
    cseq: u32,
    sdp_version: u32,
}

impl Leg {
    /// Opens a leg. Its parties and its target are empty.
    pub(super) fn open(peer: &Arc<Peer>, node: SocketAddr, call_id: &str) -> Self {
        let (sender, inbox) = mpsc::channel(INBOX);
        let mut inboxes = peer.inboxes.lock();
        inboxes.insert(call_id.to_owned(), sender);
        Self {
            peer: Arc::clone(peer),
            node,
            local: String::new(),
            remote: String::new(),
            target: String::new(),
            contact: format!("<sip:{}>", peer.address),
            withholds_ack: false,
            is_over: false,
            inbox,
            call_id: call_id.to_owned(),
            serial: inboxes.len(),
            cseq: 0,
            sdp_version: 1,
        }
    }

    /// Starts a request. An ACK for a 2xx needs a `suffix` for its branch.
    fn draft(&self, method: UaMethod, cseq: u32, suffix: &str, to: &str) -> Draft {
        let Self { peer, serial, .. } = self;
        let via =
            format!("SIP/2.0/UDP {};branch=z9hG4bK{serial}-{cseq}{suffix};rport", peer.address);
        let draft = Draft::request(method, &self.target).line("Via", &via);
        draft.identify(&self.local, to, &self.call_id, cseq, method)
    }

    fn begin(&mut self, method: UaMethod, headers: &[Header], sdp: Option<&str>) -> Transaction {
        self.cseq += 1;
        let draft = self.draft(method, self.cseq, "", &self.remote).line("Contact", &self.contact);
        let draft = headers.iter().fold(draft, |draft, (name, value)| draft.line(name, value));
        Transaction::new(draft.end(sdp), (self.cseq, method))
    }

    /// Sends a request, and repeats it with credentials if it is challenged. Returns its first response
    /// whose status is at least `least`.
    pub(super) async fn start(
        &mut self,
        method: UaMethod,
        headers: &[Header],
        sdp: Option<&str>,
        least: u16,
    ) -> (Transaction, Option<UaMessage>) {
        let mut all = headers.to_vec();
        let mut challenges = 0;
        loop {
            let mut transaction = self.begin(method, &all, sdp);
            let until = transaction.deadline;
            let response = self.response(&mut transaction, least, until).await;
            let credentials = response.as_ref().and_then(|response| self.credentials(response));
            let Some(credentials) = credentials.filter(|_| challenges < CHALLENGES) else {
                return (transaction, response);
            };
            challenges += 1;
            all.truncate(headers.len());
            all.push(credentials);
        }
    }

    /// Sends a request, and returns the status of its final response.
    pub(super) async fn request(
        &mut self,
        method: UaMethod,
        headers: &[Header],
        sdp: Option<&str>,
    ) -> Option<u16> {
        self.start(method, headers, sdp, 200).await.1?.status()
    }

    pub(super) async fn reinvite(&mut self) -> Option<u16> {
        self.sdp_version += 1;
        let sdp = sip::offer(self.peer.media_address, self.sdp_version, "audio", sip::AUDIO);
        self.request(UaMethod::Invite, &[], Some(&sdp)).await
    }

    /// Sends one CANCEL for an INVITE.
    pub(super) async fn cancel(&self, invite: &Transaction) {
        let cancel = self.draft(UaMethod::Cancel, invite.cseq.0, "", &self.remote).end(None);
        self.peer.send(&cancel, self.node).await;
    }

    /// Sends one BYE in the early dialog of a provisional response.
    pub(super) async fn end_early(&mut self, provisional: &UaMessage) {
        self.cseq += 1;
        let bye = self.draft(UaMethod::Bye, self.cseq, "", provisional.get("to")).end(None);
        self.peer.send(&bye, self.node).await;
    }

    /// Waits for a response whose status is at least `least`.
    pub(super) async fn response(
        &mut self,
        transaction: &mut Transaction,
        least: u16,
        until: Instant,
    ) -> Option<UaMessage> {
        let cseq = transaction.cseq;
        let is_it =
            move |message: &UaMessage| message.cseq() == cseq && message.status() >= Some(least);
        self.retransmit(transaction, until, is_it).await
    }

    /// Sends the final response to the initial INVITE until an ACK or a BYE arrives.
    pub(super) async fn respond(&mut self, invite: &UaMessage, response: Bytes) {
        let mut transaction = Transaction::new(response, invite.cseq());
        let until = transaction.deadline;
        let is_it = |message: &UaMessage| matches!(message.cseq().1, UaMethod::Ack | UaMethod::Bye);
        self.retransmit(&mut transaction, until, is_it).await;
    }

    /// Waits for this long, or until a BYE arrives.
    pub(super) async fn hold(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while !self.is_over && self.receive(until).await.is_some() {}
    }

    /// Sends a BYE, unless one has arrived.
    pub(super) async fn hang_up(&mut self) {
        if !self.is_over {
            self.request(UaMethod::Bye, &[], None).await;
        }
    }

    async fn retransmit(
        &mut self,
        transaction: &mut Transaction,
        until: Instant,
        is_it: impl Fn(&UaMessage) -> bool,
    ) -> Option<UaMessage> {
        while Instant::now() < until {
            if Instant::now() >= transaction.next {
                self.peer.send(&transaction.message, self.node).await;
                transaction.next = Instant::now() + transaction.pause;
                transaction.pause = (transaction.pause * 2).min(T2);
            }
            let message = self.receive(transaction.next.min(until)).await;
            if message.as_ref().is_some_and(&is_it) {
                return message;
            }
        }
        None
    }

    /// Returns the next message, after reacting to it.
    async fn receive(&mut self, until: Instant) -> Option<UaMessage> {
        let message = timeout_at(until, self.inbox.recv()).await.ok()??;
        if let Some(reaction) = self.react(&message) {
            self.peer.send(&reaction, self.node).await;
        }
        Some(message)
    }

    fn react(&mut self, message: &UaMessage) -> Option<Bytes> {
        let (cseq, method) = message.cseq();
        match (message.status(), method) {
            (Some(200..300), UaMethod::Invite) => {
                self.remote = message.get("to").to_owned();
                self.target = sip::uri_of(message.get("contact")).to_owned();
                let ack = self.draft(UaMethod::Ack, cseq, "-ack", &self.remote).end(None);
                (!self.withholds_ack).then_some(ack)
            }
            (Some(300..), UaMethod::Invite) => {
                Some(self.draft(UaMethod::Ack, cseq, "", message.get("to")).end(None))
            }
            (Some(_), _) | (None, UaMethod::Ack) => None,
            // This is a retransmission of the initial INVITE.
            (None, UaMethod::Invite) if message.tag("to").is_none() => None,
            (None, _) => {
                self.is_over |= method == UaMethod::Bye;
                let sdp = (method == UaMethod::Invite || message.has_sdp())
                    .then(|| sip::answer(self.peer.media_address, self.sdp_version, &message.body));
                let response = Draft::response(message, 200, None).line("Contact", &self.contact);
                Some(response.end(sdp.as_deref()))
            }
        }
    }

    /// Returns the phone's credentials if a response is a challenge.
    fn credentials(&self, response: &UaMessage) -> Option<Header> {
        let (challenge, header) = match response.status()? {
            401 => ("www-authenticate", "Authorization"),
            407 => ("proxy-authenticate", "Proxy-Authorization"),
            _ => return None,
        };
        let challenge = response.all(challenge).find(|value| value.contains("algorithm=MD5"))?;
        let nonce = challenge.split("nonce=\"").nth(1)?.split('"').next()?;
        let method = response.cseq().1;
        Some((header, digest(USER, DOMAIN, PASSWORD, method, &self.target, nonce, 1)))
    }
}
