//! Audit entries as syslog messages (RFC 5424), over UDP (RFC 5426) or TCP with octet counting (RFC 6587).

use std::io::{self, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _, UdpSocket};
use std::time::Duration;

use holdline_api::{AuditEntryView, AuditKind};
use serde_json::json;

/// Formats an entry with the facility "log audit" (13). MSGID is the entry's kind, and MSG is the
/// entry as JSON.
pub(super) fn message(entry: &AuditEntryView) -> String {
    let severity = match entry.kind {
        AuditKind::Rejection => 4,
        AuditKind::Change => 5,
        AuditKind::Read => 6,
    };
    let host = entry.node.map_or_else(|| "-".to_owned(), |node| format!("node-{node}"));
    // RFC 5424, section 7.3.1: sequenceId runs from 1 to 2147483647, then wraps to 1.
    let sequence = entry.seq.saturating_sub(1) % 2_147_483_647 + 1;
    let priority = 13 * 8 + severity;
    let at = &entry.at;
    let kind = entry.kind.as_str();
    format!(
        "<{priority}>1 {at} {host} holdline - {kind} [meta sequenceId=\"{sequence}\"] {}",
        json!(entry)
    )
}

/// A connection to a syslog server.
pub(super) enum SyslogSender {
    Udp(UdpSocket),
    Tcp(TcpStream),
}

impl SyslogSender {
    pub(super) fn connect(url: &str) -> io::Result<Self> {
        match url.split_once("://") {
            Some(("tcp", address)) => {
                let stream = TcpStream::connect(address)?;
                stream.set_write_timeout(Some(Duration::from_secs(30)))?;
                Ok(Self::Tcp(stream))
            }
            Some(("udp", address)) => {
                let to = address.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
                let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
                socket.connect(to)?;
                Ok(Self::Udp(socket))
            }
            Some(_) | None => Err(io::Error::other("expected udp://HOST:514 or tcp://HOST:601")),
        }
    }

    pub(super) fn send(&mut self, message: &str) -> io::Result<()> {
        match self {
            Self::Udp(socket) => socket.send(message.as_bytes()).map(drop),
            Self::Tcp(stream) => {
                stream.write_all(format!("{} {message}", message.len()).as_bytes())
            }
        }
    }
}
