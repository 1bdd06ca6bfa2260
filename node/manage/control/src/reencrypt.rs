//! Re-encrypts the store in the background after a storage key was rotated.

use std::sync::Arc;
use std::time::Duration;

use holdline_storage::EncryptedEngine;
use holdline_storage::engine::ReencryptionProgress;
use tracing::{error, info};

use crate::scrub::pause;

/// Starts a background thread that re-encrypts values written with older keys. The thread ends when
/// it is done or the engine is dropped.
pub fn start(engine: &Arc<EncryptedEngine>) {
    let engine = Arc::downgrade(engine);
    let work = move || {
        let mut at = ReencryptionProgress::default();
        while !at.done {
            let Some(engine) = engine.upgrade() else { return };
            if let Err(error) = engine.reencrypt(&mut at, BATCH) {
                error!(
                    event = "storage.reencryption_failed", %error,
                    "re-encryption of data that uses older keys failed"
                );
                return;
            }
            drop(engine);
            pause(PAUSE);
        }
        info!(
            event = "storage.reencrypted",
            values = at.reencrypted,
            "the store no longer needs the older keys; removing them makes only earlier call traces unreadable"
        );
    };
    if let Err(error) = std::thread::Builder::new().name("reencrypt".to_owned()).spawn(work) {
        error!(
            event = "storage.reencryption_failed", %error,
            "cannot start re-encrypting data that uses older keys"
        );
    }
}

/// The number of values scanned between pauses. A batch blocks writes for about a millisecond.
const BATCH: usize = 256;
const PAUSE: Duration = Duration::from_millis(5);
