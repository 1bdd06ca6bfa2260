//! Posts notifications over HTTP.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use holdline_config::{AlarmReceiver, Webhook};
use holdline_http::Client;
use holdline_model::Millis;

use super::notification::Notification;
use crate::files::trusted_roots;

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
        let client = Client { roots: trusted_roots(to.tls_ca.as_deref())?, ..Client::new(TIMEOUT) };
        let Webhook { url, secret, authorization } = &to.webhook;
        let key = secret.as_deref();
        let authorization = authorization.as_deref();
        client
            .post_webhook(url, &notification.id, &notification.body, now, key, authorization)
            .await
    }
}

const TIMEOUT: Duration = Duration::from_secs(10);
