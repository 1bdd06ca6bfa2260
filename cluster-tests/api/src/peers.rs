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
        let mut response = format!("SIP/2.0 {status} Test\r\nContact: <sip:bob@{callee}>\r\n");
        for name in ["Via", "From", "To", "Call-ID", "CSeq"] {
            let tag = if name == "To" { ";tag=b" } else { "" };
            response += &format!("{name}: {}{tag}\r\n", header(&invite, name));
        }
        self.callee.send_to((response + &body(status == 200)).as_bytes(), owner).unwrap();

        if status == 200 {
            let (answer, _) = receive(&caller, "SIP/2.0 200 ");
            let target = header(&answer, "Contact").split(['<', '>']).nth(1).unwrap();
            let ack = request("ACK", target, header(&answer, "To")) + &body(false);
            caller.send_to(ack.as_bytes(), switch).unwrap();
        }
        self.callers.push(caller);
    }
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
