//! Sends one OPTIONS request with sipsak.

use std::net::SocketAddr;

use tokio::process::Command;

use super::PeerError;

const NAME: &str = "sipsak";

/// Sends OPTIONS and returns the status line. Fails unless the response is 200.
///
/// The local address is passed explicitly, because sipsak exits if the host name does not resolve.
pub async fn ping(address: SocketAddr) -> Result<String, PeerError> {
    let uri = format!("sip:ping@{address}");
    let output = Command::new(NAME).args(["-vv", "-H", "127.0.0.1", "-s", &uri]).output().await;
    let output = output.map_err(|cause| match cause.kind() {
        std::io::ErrorKind::NotFound => PeerError::Missing { name: NAME, package: NAME },
        _ => PeerError::Process { name: NAME, cause },
    })?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let status = printed.lines().find(|line| line.starts_with("SIP/2.0 ")).map(str::to_owned);
    match status {
        Some(status) if output.status.success() => Ok(status),
        _ => Err(PeerError::Failed {
            name: NAME,
            what: format!("{uri} did not respond with 200"),
            printed,
        }),
    }
}
