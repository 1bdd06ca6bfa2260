//! Activates each version of the cluster configuration, and each change of a tenant's row, on this node.

mod activator;
mod loader;
pub(crate) mod requirements;
mod rows;
#[cfg(test)]
mod tests;

use std::time::Duration;

use holdline_config::{Config, PlanError, SecretCipher, SharedConfig};
use holdline_storage::StateError;
use tracing::error;

pub(crate) use self::activator::run;
pub use self::loader::ConfigLoader;

/// How often certificate files are checked for changes.
pub const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long to wait for a node to activate a version of the document, or a revision of the rows.
pub(crate) const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Decrypts the secrets in a stored configuration and parses it.
fn parse(config: &Config, text: &str) -> Result<SharedConfig, PlanError> {
    let text = SecretCipher::new(&config.cluster.key).decrypt(text)?;
    Ok(SharedConfig::from_stored(&text)?)
}

fn log_unreadable_rows(error: &StateError) {
    error!(
        event = "tenants.read_failed", %error,
        "cannot read the tenants; keeping the known ones and retrying"
    );
}
