//! The cluster key and its rotation.

use holdline_api::{KeyApi, KeyView, Problem};
use holdline_control::{Control, KeyRotation};

use crate::dispatch::Context;

pub(super) struct Keys {
    rotation: KeyRotation,
}

impl KeyApi<Context> for Keys {
    async fn show_key(&self, _: &Context) -> Result<KeyView, Problem> {
        Ok(self.rotation.status())
    }

    async fn rotate_key(&self, Context { caller, .. }: &Context) -> Result<KeyView, Problem> {
        tracing::info!(
            event = "key.rotation_requested",
            "key rotation requested by an administrator"
        );
        let before = self.rotation.status();
        self.rotation.begin().await?;
        let after = self.rotation.status();
        caller.changed("keys", &before.accepted, &after.accepted);
        Ok(after)
    }
}

impl Keys {
    pub(super) fn new(control: &Control) -> Self {
        Self { rotation: control.keys.clone() }
    }
}
