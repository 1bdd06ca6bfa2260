//! A minimal user agent for test calls and probes (RFC 3261 section 8). It makes one call over UDP,
//! and only to a node of this cluster.
//!
//! It also acts as the callee when the call loops back. It sends no audio.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdline_model::Flow;
use holdline_sip::message::{Builder, HeaderName, Message, Method};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout, timeout_at};

#[derive(Debug)]
pub(super) struct UserAgent {
    socket: UdpSocket,
    ours: SocketAddr,
    switch: SocketAddr,
    pub(super) call_id: String,
    /// The calling number.
    pub(super) from: String,
    /// The called number.
    pub(super) to: String,
    pub(super) progress: CallProgress,
}

/// The progress of the call, as the user agent has observed it.
#[derive(Debug, Default)]
pub(super) struct CallProgress {
    /// When the first response other than 100 arrived.
    pub(super) first_at: Option<Instant>,
    pub(super) has_rung: bool,
    /// Whether the INVITE has received any response, including 100.
    has_response: bool,
    /// The final response to the INVITE.
    pub(super) final_response: Option<Message>,
    /// Whether the agent has answered as the callee and not yet received a BYE.
    is_called: bool,
    /// Whether its BYE or OPTIONS has received a response.
    is_done: bool,
}

impl UserAgent {
    /// Creates a user agent on a socket that is connected to the switch.
    pub(super) fn new(socket: std::net::UdpSocket, user: &str) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Self {
            ours: socket.local_addr()?,
            switch: socket.peer_addr()?,
            socket: UdpSocket::from_std(socket)?,
            call_id: format!("{user}-{random:016x}"),
            from: user.to_owned(),
            to: "loopback".to_owned(),
            progress: CallProgress::default(),
        })
    }

    /// Returns the flow from the switch's point of view.
    pub(super) fn flow(&self) -> Flow {
        Flow::udp(self.switch, self.ours)
    }

    pub(super) fn invite(&self) -> Bytes {
        self.with_session(self.request(&Method::Invite, 1, "invite"))
    }

    /// Sends OPTIONS until any response arrives.
    pub(super) async fn ping(mut self) -> io::Result<()> {
        let options = self.request(&Method::Options, 1, "options").finish();
        self.until(Some(options), |progress| progress.is_done).await
    }

    /// Completes a call whose INVITE was just sent: hangs up when it is answered, or cancels it after
    /// `answer_timeout`. Calls `retransmit` on timer A until a response arrives (section 17.1.1.2).
    pub(super) async fn follow(
        &mut self,
        answer_timeout: Duration,
        retransmit: impl Fn(),
    ) -> io::Result<()> {
        let is_final = |progress: &CallProgress| progress.final_response.is_some();
        let set_up = async {
            let mut timer_a = T1;
            while timeout(timer_a, self.until(None, |it| it.has_response))
                .await
                .ok()
                .transpose()?
                .is_none()
            {
                retransmit();
                timer_a *= 2;
            }
            self.until(None, is_final).await
        };
        match timeout(answer_timeout, set_up).await {
            Ok(outcome) => outcome?,
            Err(_) => {
                let cancel = self.request(&Method::Cancel, 1, "invite").finish();
                self.until(Some(cancel), is_final).await?;
            }
        }
        if self.progress.status().is_some_and(|status| status < 300) {
            let bye = self.request(&Method::Bye, 2, "bye").finish();
            self.until(Some(bye), |progress| progress.is_done && !progress.is_called).await?;
        }
        Ok(())
    }

    /// Processes messages until `is_reached` returns true, and sends `request` every T1.
    async fn until(
        &mut self,
        request: Option<Bytes>,
        is_reached: fn(&CallProgress) -> bool,
    ) -> io::Result<()> {
        let (mut buffer, mut due) = (vec![0; 1 << 16], Instant::now());
        while !is_reached(&self.progress) {
            let reply = match timeout_at(due, self.socket.recv(&mut buffer)).await {
                Ok(length) => {
                    let message = Message::parse(Bytes::copy_from_slice(&buffer[..length?]));
                    message.ok().and_then(|message| self.reply(message))
                }
                Err(_) => {
                    due += T1;
                    request.clone()
                }
            };
            if let Some(reply) = reply {
                self.socket.send(&reply).await?;
            }
        }
        Ok(())
    }

    fn reply(&mut self, message: Message) -> Option<Bytes> {
        self.progress.has_response |=
            !message.is_request() && *message.cseq().method == Method::Invite;
        let ok = || Builder::response_to(&message, 200, "").to_tag("callee");
        match (message.cseq().method, message.status()) {
            (Method::Invite, None) => {
                self.progress.is_called |= message.to().tag.is_none();
                Some(self.with_session(ok()))
            }
            (Method::Ack, None) | (Method::Cancel, Some(_)) | (_, Some(100)) => None,
            (method, None) => {
                self.progress.is_called &= *method != Method::Bye;
                Some(ok().finish())
            }
            (Method::Invite, Some(status)) => {
                self.progress.first_at.get_or_insert_with(Instant::now);
                self.progress.has_rung |= matches!(status, 180 | 183);
                if status < 200 {
                    return None;
                }
                self.progress.final_response = Some(message);
                let branch = if status < 300 { "ack" } else { "invite" };
                Some(self.request(&Method::Ack, 1, branch).finish())
            }
            (_, Some(_)) => {
                self.progress.is_done = true;
                None
            }
        }
    }

    fn request(&self, method: &Method, cseq: u32, branch: &str) -> Builder {
        let Self { ours, switch, call_id, from, to, .. } = self;
        let tag = self.progress.tag().map(|tag| format!(";tag={tag}")).unwrap_or_default();
        Builder::request(method, &format!("sip:{to}@{switch}"))
            .header(
                HeaderName::Via,
                format!("SIP/2.0/UDP {ours};rport;branch=z9hG4bK{call_id}-{branch}"),
            )
            .header(HeaderName::MaxForwards, "70")
            .header(HeaderName::From, format!("<sip:{from}@{switch}>;tag=caller"))
            .header(HeaderName::To, format!("<sip:{to}@{switch}>{tag}"))
            .header(HeaderName::CallId, call_id)
            .header(HeaderName::CSeq, format!("{cseq} {}", method.as_str()))
    }

    /// Adds a Contact header and an SDP body for G.711 on the discard port.
    fn with_session(&self, message: Builder) -> Bytes {
        let host = format!("IN IP{} {}", if self.ours.is_ipv4() { 4 } else { 6 }, self.switch.ip());
        let sdp = format!(
            "v=0\r\no=- 1 1 {host}\r\ns=-\r\nc={host}\r\nt=0 0\r\nm=audio 9 RTP/AVP 8 0\r\n"
        );
        message
            .header(HeaderName::Contact, format!("<sip:{}>", self.ours))
            .header(HeaderName::ContentType, "application/sdp")
            .body(sdp.as_bytes())
    }
}

impl CallProgress {
    pub(super) fn status(&self) -> Option<u16> {
        self.final_response.as_ref()?.status()
    }

    /// Returns the switch's To tag, which identifies the call.
    pub(super) fn tag(&self) -> Option<&str> {
        self.final_response.as_ref()?.to().tag
    }
}

const T1: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn the_invite_is_retransmitted_until_a_response_arrives() {
        let [switch, ours] = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
        ours.connect(switch.local_addr().unwrap()).unwrap();
        switch.connect(ours.local_addr().unwrap()).unwrap();
        let mut agent = UserAgent::new(ours, "test").unwrap();
        let (invite, count) = (Message::parse(agent.invite()).unwrap(), Cell::new(0));
        let retransmit = || {
            if count.replace(count.get() + 1) == 1 {
                switch.send(&Builder::response_to(&invite, 486, "").to_tag("t").finish()).unwrap();
            }
        };
        agent.follow(Duration::from_secs(30), retransmit).await.unwrap();
        assert_eq!((count.get(), agent.progress.status()), (2, Some(486)));
    }
}
