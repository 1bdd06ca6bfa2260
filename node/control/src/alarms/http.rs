//! Posts notifications over HTTP.

use std::io;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use holdline_config::AlarmReceiver;
use holdline_http::{Client, Request};
use holdline_model::Millis;

use super::delivery::Notification;

/// Delivers notifications to receivers.
#[async_trait]
pub trait AlarmSender: Send + Sync + 'static {
    /// Posts a notification, signed with the time `now`. It may arrive even if this call fails or
    /// is canceled.
    ///
    /// # Errors
    /// Fails unless a 2xx response arrives in time. [`io::ErrorKind::InvalidInput`] means that the
    /// receiver rejected the content.
    async fn post(
        &self,
        to: &AlarmReceiver,
        notification: Notification,
        now: Millis,
    ) -> io::Result<()>;
}

/// Sends notifications over HTTP.
#[derive(Debug)]
pub struct HttpSender;

#[async_trait]
impl AlarmSender for HttpSender {
    async fn post(
        &self,
        to: &AlarmReceiver,
        notification: Notification,
        now: Millis,
    ) -> io::Result<()> {
        let roots = to.tls_ca.as_deref().map(authorities).transpose()?.unwrap_or_default();
        let mut request = Request::post(&to.url, notification.body.clone());
        for (name, value) in notification.headers(to, now) {
            request = request.header(name, value);
        }
        let client = Client { roots, ..Client::new(TIMEOUT) };
        let kind = |status| match status {
            400 | 413 | 422 => io::ErrorKind::InvalidInput,
            _ => io::ErrorKind::Other,
        };
        match client.send(request).await.map_err(io::Error::other)?.status {
            200..300 => Ok(()),
            status => Err(io::Error::new(kind(status), format!("HTTP status {status}"))),
        }
    }
}

fn authorities(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let all = holdline_transport::read_authorities(path).map_err(io::Error::other)?;
    Ok(all.iter().map(|der| der.to_vec()).collect())
}

const TIMEOUT: Duration = Duration::from_secs(10);
