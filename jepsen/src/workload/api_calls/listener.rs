//! A client of `GET /v1/events` that resumes at the next node with `Last-Event-ID`.

use std::io;
use std::time::Duration;

use holdline_api::stream_events;
use holdline_cluster_tests::cluster::Admin;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::fact::{Channel, EventFact};
use crate::history::Recorder;

/// How long the listener stays at one node. Thus it leaves a silent node, and resumes in every run.
const STAY: Duration = Duration::from_secs(7);
const RECONNECT: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Listener {
    pub(super) recorder: Recorder,
    /// The last id received, or empty.
    pub(super) position: watch::Sender<String>,
}

impl Listener {
    /// Records the events of calls until dropped.
    pub(super) async fn follow(self, admins: Vec<(u64, Admin)>) {
        for (_, admin) in admins.iter().cycle() {
            let _ended = tokio::time::timeout(STAY, self.read(admin)).await;
            tokio::time::sleep(RECONNECT).await;
        }
    }

    /// HTTP/1.0 has no chunked encoding, so the body is plain lines. No line of the head or of an
    /// error looks like a field.
    async fn read(&self, admin: &Admin) -> io::Result<()> {
        let host = admin.url().trim_start_matches("http://");
        let request = format!(
            "GET {}?type=call.* HTTP/1.0\r\nhost: {host}\r\nauthorization: Bearer {}\r\n\
             last-event-id: {}\r\n\r\n",
            stream_events::PATH,
            admin.token().unwrap_or_default(),
            self.position.borrow().as_str(),
        );
        let mut stream = TcpStream::connect(host).await?;
        stream.write_all(request.as_bytes()).await?;
        let (mut lines, mut id, mut data) = (BufReader::new(stream).lines(), None, None);
        while let Some(line) = lines.next_line().await? {
            if let Some(value) = line.strip_prefix("id: ") {
                id = Some(value.to_owned());
            } else if let Some(value) = line.strip_prefix("data: ") {
                data = Some(value.to_owned());
            } else if let Some(id) = id.take_if(|_| line.is_empty()) {
                // Only a blank line completes a message, so a truncated one does not count.
                self.position.send_replace(id.clone());
                if let Some(body) = data.take() {
                    let event = EventFact { channel: Channel::Stream, id, body, accepted: true };
                    self.recorder.fact("listener", "event", &event);
                }
            }
        }
        Ok(())
    }
}
