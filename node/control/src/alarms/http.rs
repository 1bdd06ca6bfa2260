//! The HTTP client for notifications. It has a timeout, follows no redirects and uses no proxy.

use std::io;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use holdline_config::AlarmReceiver;
use holdline_model::Millis;
use tokio::sync::oneshot;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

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
        let (to, (result, outcome)) = (to.clone(), oneshot::channel());
        // Not on the runtime's blocking pool, where a hung receiver would delay the node's
        // shutdown.
        let thread = std::thread::Builder::new().name("alarm-post".to_owned());
        thread.spawn(move || result.send(post(&to, &notification, now)))?;
        outcome.await.map_err(io::Error::other)?
    }
}

fn post(to: &AlarmReceiver, notification: &Notification, now: Millis) -> io::Result<()> {
    let roots = to.tls_ca.as_deref().map_or(Ok(RootCerts::WebPki), authorities)?;
    let config = Agent::config_builder()
        .tls_config(TlsConfig::builder().root_certs(roots).build())
        .timeout_global(Some(TIMEOUT))
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .user_agent(concat!("holdline/", env!("CARGO_PKG_VERSION")));
    let mut request = config.build().new_agent().post(&to.url);
    for (name, value) in notification.headers(to, now) {
        request = request.header(name, value);
    }
    match request.send(&notification.body).map_err(ureq::Error::into_io)?.status() {
        status if status.is_success() => Ok(()),
        status if matches!(status.as_u16(), 400 | 413 | 422) => {
            Err(io::Error::new(io::ErrorKind::InvalidInput, format!("HTTP status {status}")))
        }
        status => Err(io::Error::other(format!("HTTP status {status}"))),
    }
}

fn authorities(path: &Path) -> io::Result<RootCerts> {
    let all = holdline_transport::read_authorities(path).map_err(io::Error::other)?;
    Ok(all.iter().map(|der| Certificate::from_der(der).to_owned()).into())
}

const TIMEOUT: Duration = Duration::from_secs(10);
