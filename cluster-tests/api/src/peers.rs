//! The least of a caller and a callee that brings a call into a given state.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

/// The callee at trunk `a`, and the callers so far.
#[derive(Debug)]
pub(crate) struct Peers {
    callee: UdpSocket,
    /// Kept open, so that messages to the callers cause no ICMP errors.
    callers: Vec<UdpSocket>,
}

impl Peers {
    pub(crate) fn new(callee: SocketAddr) -> Self {
        Self { callee: bind(callee), callers: Vec::new() }
    }

    /// Calls `number` from alice at `source`. The callee responds with `status`.
    pub(crate) fn call(&mut self, source: IpAddr, switch: SocketAddr, number: &str, status: u16) {
        let caller = bind((source, 0).into());
        let local = caller.local_addr().unwrap();
        let callee = self.callee.local_addr().unwrap();
        let request = |method: &str, uri: &str, to: &str| {
            format!(
                "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/UDP {local};branch=z9hG4bK{method}{number}\r\n\
                 Max-Forwards: 70\r\nFrom: <sip:alice@office.example>;tag=a\r\nTo: {to}\r\n\
                 Call-ID: {number}@office\r\nCSeq: 1 {method}\r\nContact: <sip:alice@{local}>\r\n"
            )
        };
        let uri = format!("sip:{number}@{}", switch.ip());
        let invite = request("INVITE", &uri, &format!("<{uri}>")) + &body(true);
        caller.send_to(invite.as_bytes(), switch).unwrap();

        let (invite, owner) = receive(&self.callee, &format!("INVITE sip:{number}@"));
        let response = response(&invite, status, &format!("bob@{callee}")) + &body(status == 200);
        self.callee.send_to(response.as_bytes(), owner).unwrap();

        if status == 200 {
            let (answer, _) = receive(&caller, "SIP/2.0 200 ");
            let target = header(&answer, "Contact").split(['<', '>']).nth(1).unwrap();
            let ack = request("ACK", target, header(&answer, "To")) + &body(false);
            caller.send_to(ack.as_bytes(), switch).unwrap();
        }
        self.callers.push(caller);
    }

    /// Sends a request for `number` from `source`, and returns at once.
    pub(crate) fn send(&mut self, source: IpAddr, switch: SocketAddr, method: &str, number: &str) {
        let caller = bind((source, 0).into());
        let local = caller.local_addr().unwrap();
        let uri = format!("sip:{number}@{}", switch.ip());
        let request = format!(
            "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/UDP {local};branch=z9hG4bK{method}{number}\r\n\
             Max-Forwards: 70\r\nFrom: <sip:alice@office.example>;tag=a\r\nTo: <{uri}>\r\n\
             Call-ID: {number}@office\r\nCSeq: 1 {method}\r\nContact: <sip:alice@{local}>\r\n"
        );
        caller.send_to((request + &body(method == "INVITE")).as_bytes(), switch).unwrap();
        self.callers.push(caller);
    }

    /// Has the callee reject the requests that it has received: those for the first number with a 302
    /// to the second, and all others with 486. Returns whether the latest caller has a final response.
    pub(crate) fn reject_all(&self, forward: [&str; 2]) -> bool {
        let [from, to] = forward;
        let callee = self.callee.local_addr().unwrap();
        while let Some((request, owner)) = try_receive(&self.callee) {
            let line = request.lines().next().unwrap();
            if line.starts_with("INVITE ") || line.starts_with("MESSAGE ") {
                let (status, user) = if line.contains(from) { (302, to) } else { (486, "bob") };
                let response =
                    response(&request, status, &format!("{user}@{callee}")) + &body(false);
                self.callee.send_to(response.as_bytes(), owner).unwrap();
            }
        }
        let mut received = std::iter::from_fn(|| try_receive(self.callers.last()?));
        received.any(|(message, _)| {
            message.starts_with("SIP/2.0 ") && !message.starts_with("SIP/2.0 1")
        })
    }
}

/// Returns the header fields of a response, without those of its body.
fn response(request: &str, status: u16, contact: &str) -> String {
    let mut response = format!("SIP/2.0 {status} Test\r\nContact: <sip:{contact}>\r\n");
    for name in ["Via", "From", "To", "Call-ID", "CSeq"] {
        let value = header(request, name);
        let tag = if name == "To" && !value.contains(";tag=") { ";tag=b" } else { "" };
        response += &format!("{name}: {value}{tag}\r\n");
    }
    response
}

fn try_receive(socket: &UdpSocket) -> Option<(String, SocketAddr)> {
    let mut buffer = [0; 4096];
    socket.set_nonblocking(true).unwrap();
    let received = socket.recv_from(&mut buffer);
    socket.set_nonblocking(false).unwrap();
    let (length, source) = received.ok()?;
    Some((String::from_utf8_lossy(&buffer[..length]).into_owned(), source))
}

fn bind(address: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    socket
}

/// Returns the next message that starts with `start`, and its source.
fn receive(socket: &UdpSocket, start: &str) -> (String, SocketAddr) {
    let mut buffer = [0; 4096];
    loop {
        let (length, source) = socket.recv_from(&mut buffer).expect(start);
        if buffer[..length].starts_with(start.as_bytes()) {
            return (String::from_utf8_lossy(&buffer[..length]).into_owned(), source);
        }
    }
}

fn header<'a>(message: &'a str, name: &str) -> &'a str {
    message.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).expect(message)
}

/// Returns the end of a message.
fn body(has_sdp: bool) -> String {
    const SDP: &str = "v=0\r\no=- 1 1 IN IP4 127.0.0.1\r\ns=-\r\nc=IN IP4 127.0.0.1\r\nt=0 0\r\n\
        m=audio 9 RTP/AVP 0\r\n";
    let (kind, sdp) = if has_sdp { ("Content-Type: application/sdp\r\n", SDP) } else { ("", "") };
    format!("{kind}Content-Length: {}\r\n\r\n{sdp}", sdp.len())
}
