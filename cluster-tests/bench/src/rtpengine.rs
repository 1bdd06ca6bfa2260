//! Runs rtpengine in userspace, as the media relay to compare with.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use holdline_cluster_tests::cluster::Site;
use holdline_cluster_tests::ua::audio_address;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);
const ATTEMPTS: u32 = 100;
const FLAGS: &str = "--config-file=none --foreground --log-stderr --log-level=3 --table=-1";

/// An rtpengine process, which is killed on drop.
#[derive(Debug)]
pub(crate) struct Rtpengine {
    process: Child,
    control: SocketAddr,
    socket: UdpSocket,
}

/// Returns whether rtpengine is installed.
pub(crate) fn is_installed() -> bool {
    Command::new("rtpengine").arg("--version").output().is_ok()
}

impl Rtpengine {
    /// Starts rtpengine at the address of node 1.
    pub(crate) async fn start(site: &Site) -> Result<Self> {
        let control = site.node(1, 2223);
        let socket = UdpSocket::bind(site.address(130, 0)).await?;
        let mut command = Command::new("rtpengine");
        command.args(FLAGS.split(' ')).stdin(Stdio::null());
        command.args([format!("--interface={}", control.ip()), format!("--listen-ng={control}")]);
        Ok(Self { process: command.spawn().context("cannot start rtpengine")?, control, socket })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Connects a caller and a callee, and returns the address to which each must send.
    pub(crate) async fn connect(
        &self,
        call: u32,
        ends: [SocketAddr; 2],
    ) -> Result<[SocketAddr; 2]> {
        let for_callee = self.describe("offer", call, ends[0]).await?;
        Ok([self.describe("answer", call, ends[1]).await?, for_callee])
    }

    /// Sends an offer or answer by the ng protocol, and returns the address in the rewritten SDP.
    async fn describe(&self, command: &str, call: u32, end: SocketAddr) -> Result<SocketAddr> {
        let ip = end.ip();
        let port = end.port();
        let id = call.to_string();
        let sdp = format!(
            "v=0\r\no=- 1 1 IN IP4 {ip}\r\ns=-\r\nc=IN IP4 {ip}\r\nt=0 0\r\n\
             m=audio {port} RTP/AVP 0\r\na=rtpmap:0 PCMU/8000\r\n"
        );
        let mut words = vec!["command", command, "call-id", &id, "from-tag", "a", "sdp", &sdp];
        words.extend(["ICE", "remove"]);
        words.extend(["to-tag", "b"].into_iter().filter(|_| command == "answer"));
        let cookie = format!("{command}{call} ");
        let mut request = format!("{cookie}d");
        for word in words {
            write!(request, "{}:{word}", word.len())?;
        }
        request.push('e');
        let mut buffer = [0; 4096];
        for _ in 0..ATTEMPTS {
            self.socket.send_to(request.as_bytes(), self.control).await?;
            while let Ok(length) = timeout(RETRANSMIT_INTERVAL, self.socket.recv(&mut buffer)).await
            {
                let response = String::from_utf8_lossy(&buffer[..length?]);
                if response.starts_with(&cookie) {
                    ensure!(response.contains("6:result2:ok"), "rtpengine responded: {response}");
                    return audio_address(response.as_bytes()).context("rtpengine sent no SDP");
                }
            }
        }
        bail!("rtpengine does not respond at {}", self.control)
    }
}

impl Drop for Rtpengine {
    fn drop(&mut self) {
        // Both calls fail only if it has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
