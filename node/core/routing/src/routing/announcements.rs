//! The sounds that the operator has chosen for all calls, and for those of single tenants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::Name;
use holdline_model::audio::Sound;

use super::Routing;

/// When a configured sound is played.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occasion {
    NoBalance,
    Barred,
    UnknownNumber,
    LowBalance,
    Ringback,
    HoldMusic,
}

/// An `announcements` table. What a tenant's lacks is taken from the document's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcements {
    /// `None` switches an occasion off.
    pub sounds: BTreeMap<Occasion, Option<Sound>>,
    /// How long before the end of the money the warning is played.
    pub warning_time: Option<Duration>,
}

/// The announcements of the document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentAnnouncements {
    pub common: Announcements,
    /// The table of each tenant of the document, and whether the tenant has a spend limit.
    pub tenants: BTreeMap<Name, (Announcements, bool)>,
}

/// The announcements that apply to one tenant.
#[derive(Clone, Copy, Debug)]
pub struct TenantAnnouncements<'a> {
    own: Option<&'a Announcements>,
    common: &'a Announcements,
    is_limited: bool,
}

impl Announcements {
    /// The default of [`Self::warning_time`].
    pub const WARNING_TIME: Duration = Duration::from_secs(30);
}

impl<'a> TenantAnnouncements<'a> {
    /// Returns the sound for an occasion, unless there is none or it is switched off.
    #[must_use]
    pub fn sound(self, occasion: Occasion) -> Option<&'a Sound> {
        self.tables().find_map(|table| table.sounds.get(&occasion))?.as_ref()
    }

    /// Returns whether an occasion is set to `off`, and not just left unset.
    #[must_use]
    pub fn is_off(self, occasion: Occasion) -> bool {
        self.tables().find_map(|table| table.sounds.get(&occasion)).is_some_and(Option::is_none)
    }

    /// Returns the warning and how long before the end it is played, if the tenant's money can run out.
    #[must_use]
    pub fn low_balance(self) -> Option<(Sound, Duration)> {
        let sound = self.sound(Occasion::LowBalance).filter(|_| self.is_limited)?;
        let ahead = self.tables().find_map(|table| table.warning_time);
        Some((sound.clone(), ahead.unwrap_or(Announcements::WARNING_TIME)))
    }

    fn tables(self) -> impl Iterator<Item = &'a Announcements> {
        self.own.into_iter().chain([self.common])
    }
}

impl Routing {
    /// Sets the announcements of the document and of its tenants.
    #[must_use]
    pub fn with_announcements(self, announcements: DocumentAnnouncements) -> Self {
        let tenants = announcements.tenants.values().map(|(own, _)| own);
        let is_used = tenants.chain([&announcements.common]).any(|table| !table.sounds.is_empty());
        Self { announcements: Arc::new(announcements), has_document_sounds: is_used, ..self }
    }

    /// Returns `false` if no call has a configured sound.
    #[must_use]
    pub const fn has_announcements(&self) -> bool {
        self.has_document_sounds || self.rows.with_announcements > 0
    }

    /// Returns the announcements for a tenant's calls.
    #[must_use]
    pub fn announcements_of(&self, tenant: &str) -> TenantAnnouncements<'_> {
        let DocumentAnnouncements { common, tenants } = &*self.announcements;
        if let Some((own, is_limited)) = tenants.get(tenant) {
            return TenantAnnouncements { own: Some(own), common, is_limited: *is_limited };
        }
        let row = self.rows.get(tenant);
        TenantAnnouncements {
            own: row.and_then(|row| row.announcements.as_deref()),
            common,
            is_limited: row.is_some_and(|row| row.sell.is_limited),
        }
    }
}
