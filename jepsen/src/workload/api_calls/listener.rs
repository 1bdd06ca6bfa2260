//! A client of `GET /v1/events` that resumes at the next node, after the last ID that it has received.

use std::io::BufRead as _;
use std::time::Duration;

use holdline_api::{ClientError, EventsQuery, stream_events};
use holdline_cluster_tests::cluster::Admin;
use tokio::sync::{mpsc, watch};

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

    async fn read(&self, admin: &Admin) -> Result<(), ClientError> {
        let after = Some(self.position.borrow().clone()).filter(|position| !position.is_empty());
        let query = EventsQuery { types: Some("call.*".into()), after, ..EventsQuery::default() };
        let body = admin.stream(stream_events(&query)).await?.body;
        let (sender, mut lines) = mpsc::channel(1024);
        // The thread ends with the stream, or at its first line after this future is dropped.
        std::thread::spawn(move || {
            body.lines().map_while(Result::ok).all(|line| sender.blocking_send(line).is_ok())
        });
        let mut id = None;
        let mut data = None;
        while let Some(line) = lines.recv().await {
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
