//! A phone that registers one contact with MD5 digest authentication (RFC 3261, RFC 7616). Calls to
//! that contact are handled by an [`Agent`](crate::ua::Agent).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use md5::{Digest as _, Md5};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use crate::ua::{Malformed, UaMessage, UaMethod, UaStartLine};

/// Initial retransmission interval, which doubles up to T2.
const T1: Duration = Duration::from_millis(500);
const T2: Duration = Duration::from_secs(4);
/// Transaction timeout (64 × T1).
const LIMIT: Duration = Duration::from_secs(32);
/// Maximum number of challenges per registration.
const CHALLENGES: u32 = 3;
const DATAGRAM: usize = 65_535;

#[derive(Debug)]
pub struct Phone {
    socket: UdpSocket,
    user: String,
    domain: String,
    password: String,
    contact: String,
    /// Additional headers for REGISTER.
    more: String,
    call_id: String,
    cseq: u32,
    challenge: Option<(String, u32)>,
    /// The Authorization value of the last request that was accepted.
    accepted: Option<String>,
}

/// The result of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The status of the final response.
    pub status: u16,
    /// The contacts in the final response.
    pub contacts: Vec<String>,
    /// Number of challenges received.
    pub challenges: u32,
    /// Whether any challenge had `stale=true`.
    pub stale: bool,
    pub took: Duration,
}

#[derive(thiserror::Error)]
pub enum PhoneError {
    #[error("phone socket error: {0}")]
    Socket(#[from] io::Error),
    #[error("no response to the REGISTER of {user} within {LIMIT:?}")]
    Timeout {
        /// Whose.
        user: String,
    },
    #[error("malformed response: {0}")]
    Malformed(#[from] Malformed),
}

debug_as_display!(PhoneError);

impl Phone {
    /// Creates a phone for `user@domain` on an ephemeral port of `local`'s IP address. It registers
    /// `contact`.
    pub async fn new(
        local: SocketAddr,
        user: &str,
        domain: &str,
        password: &str,
        contact: SocketAddr,
    ) -> Result<Self, PhoneError> {
        let socket = UdpSocket::bind(SocketAddr::new(local.ip(), 0)).await?;
        Ok(Self {
            call_id: format!("{user}-{}", socket.local_addr()?),
            socket,
            user: user.to_owned(),
            domain: domain.to_owned(),
            password: password.to_owned(),
            contact: format!("<sip:{user}@{contact}>"),
            more: String::new(),
            cseq: 0,
            challenge: None,
            accepted: None,
        })
    }

    /// Registers for `expires` seconds, responding to challenges.
    pub async fn register(
        &mut self,
        to: SocketAddr,
        expires: u32,
    ) -> Result<Registered, PhoneError> {
        let Self { contact, more, .. } = &self;
        let lines = format!("Contact: {contact}\r\n{more}Expires: {expires}\r\n");
        self.send(to, &lines).await
    }

    /// Sets an arbitrary contact and additional headers, for example to imitate a phone behind NAT.
    pub fn set_contact(&mut self, contact: &str, more: &str) {
        self.contact = format!("<{contact}>");
        more.clone_into(&mut self.more);
    }

    pub fn address(&self) -> Result<SocketAddr, PhoneError> {
        Ok(self.socket.local_addr()?)
    }

    /// Optionally sends a message, then waits up to `limit` for the next one to arrive.
    pub async fn receive(
        &self,
        first_send: Option<(SocketAddr, &str)>,
        limit: Duration,
    ) -> Result<String, PhoneError> {
        if let Some((to, text)) = first_send {
            self.socket.send_to(text.as_bytes(), to).await?;
        }
        let mut buffer = vec![0; DATAGRAM];
        let received = timeout_at(Instant::now() + limit, self.socket.recv_from(&mut buffer)).await;
        let silence = |_| PhoneError::Timeout { user: self.user.clone() };
        let (length, _) = received.map_err(silence)??;
        Ok(String::from_utf8_lossy(buffer.get(..length).unwrap_or_default()).into_owned())
    }

    /// Queries the current bindings.
    pub async fn query(&mut self, to: SocketAddr) -> Result<Registered, PhoneError> {
        self.send(to, "").await
    }

    /// Replays the last accepted credentials in a new request with another contact.
    pub async fn replay(&mut self, to: SocketAddr) -> Result<u16, PhoneError> {
        let accepted = self.accepted.clone().unwrap_or_default();
        self.cseq += 100;
        let lines = format!(
            "Contact: <sip:thief@192.0.2.66>\r\nExpires: 600\r\nAuthorization: {accepted}\r\n"
        );
        let request = self.request(&lines);
        Ok(self.exchange(to, &request).await?.1)
    }

    async fn send(&mut self, to: SocketAddr, lines: &str) -> Result<Registered, PhoneError> {
        let began = Instant::now();
        let mut challenges = 0;
        let mut stale = false;
        loop {
            self.cseq += 1;
            let credentials = self.credentials();
            let field = credentials.as_ref().map(|value| format!("Authorization: {value}\r\n"));
            let request = self.request(&format!("{lines}{}", field.unwrap_or_default()));
            let (reply, status) = self.exchange(to, &request).await?;
            if status == 401 && challenges < CHALLENGES {
                challenges += 1;
                stale |= self.challenged(&reply);
                continue;
            }
            if status == 200 {
                self.accepted = credentials;
            }
            let contacts = reply.list("contact").into_iter().map(str::to_owned).collect();
            return Ok(Registered { status, contacts, challenges, stale, took: began.elapsed() });
        }
    }

    fn request(&self, lines: &str) -> Bytes {
        let Self { user, domain, call_id, cseq, .. } = self;
        let via = self.socket.local_addr().map_or(String::new(), |local| local.to_string());
        format!(
            "REGISTER sip:{domain} SIP/2.0\r\nVia: SIP/2.0/UDP {via};branch=z9hG4bK{call_id}-{cseq};rport\r\n\
             Max-Forwards: 70\r\nFrom: <sip:{user}@{domain}>;tag={cseq}\r\nTo: <sip:{user}@{domain}>\r\n\
             Call-ID: {call_id}\r\nCSeq: {cseq} REGISTER\r\n{lines}Content-Length: 0\r\n\r\n"
        )
        .into()
    }

    /// Stores the MD5 challenge of a 401. Returns whether it has `stale=true`.
    fn challenged(&mut self, reply: &UaMessage) -> bool {
        let of_md5 = reply.all("www-authenticate").find(|value| value.contains("algorithm=MD5"));
        let Some(value) = of_md5 else { return false };
        let nonce = value.split("nonce=\"").nth(1).and_then(|rest| rest.split('"').next());
        self.challenge = nonce.map(|nonce| (nonce.to_owned(), 0));
        value.contains("stale=true")
    }

    fn credentials(&mut self) -> Option<String> {
        self.challenge.as_mut()?.1 += 1;
        let Self { user, domain, password, .. } = &self;
        let (nonce, nc) = self.challenge.as_ref()?;
        let uri = format!("sip:{domain}");
        Some(digest(user, domain, password, UaMethod::Register, &uri, nonce, *nc))
    }

    /// Retransmits a request until its final response arrives (RFC 3261 section 17.1.2).
    async fn exchange(
        &self,
        to: SocketAddr,
        request: &Bytes,
    ) -> Result<(UaMessage, u16), PhoneError> {
        let cseq = format!("CSeq: {} REGISTER", self.cseq);
        let end = Instant::now() + LIMIT;
        let mut pause = T1;
        let mut buffer = vec![0; DATAGRAM];
        while Instant::now() < end {
            self.socket.send_to(request, to).await?;
            let again = Instant::now() + pause;
            while let Ok(received) = timeout_at(again, self.socket.recv_from(&mut buffer)).await {
                let (length, _) = received?;
                let bytes = Bytes::copy_from_slice(buffer.get(..length).unwrap_or_default());
                let is_ours = String::from_utf8_lossy(&bytes).contains(&cseq);
                let message = UaMessage::parse(&bytes)?;
                match message.start {
                    UaStartLine::Response { status } if is_ours && status >= 200 => {
                        return Ok((message, status));
                    }
                    UaStartLine::Response { .. } | UaStartLine::Request { .. } => {}
                }
            }
            pause = (pause * 2).min(T2);
        }
        Err(PhoneError::Timeout { user: self.user.clone() })
    }
}

/// Returns the MD5 credentials for a request. `nc` counts the uses of the nonce from 1.
#[must_use]
pub fn digest(
    user: &str,
    realm: &str,
    password: &str,
    method: UaMethod,
    uri: &str,
    nonce: &str,
    nc: u32,
) -> String {
    let ha1 = md5(&format!("{user}:{realm}:{password}"));
    let ha2 = md5(&format!("{method}:{uri}"));
    let response = md5(&format!("{ha1}:{nonce}:{nc:08x}:c0ffee:auth:{ha2}"));
    format!(
        "Digest username=\"{user}\", realm=\"{realm}\", nonce=\"{nonce}\", uri=\"{uri}\", \
         response=\"{response}\", algorithm=MD5, cnonce=\"c0ffee\", qop=auth, nc={nc:08x}"
    )
}

fn md5(text: &str) -> String {
    hex::encode(Md5::digest(text))
}
