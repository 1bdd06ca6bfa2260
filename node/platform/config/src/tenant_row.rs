//! A tenant that is stored as a row, parsed and merged with its profile (ADR 23).

use std::fmt;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use holdline_model::tenant::{MAX_ROW_BYTES, TenantRecord, TenantTerms};
use holdline_model::{Name, USERS};
use holdline_routing::{TenantDomain, TenantRoutes};

use crate::cipher::SecretCipher;
use crate::error::{ConfigError, ROW, invalid};
use crate::load::CLUSTER_KEYS;
use crate::reader::{ConfigKey, Reader, Schema, describe};
use crate::shared::SharedConfig;
use crate::shared::recording::may_record;
use crate::shared::row::{self, Resources};
use crate::shared::tenant::TenantConfig;
use crate::shared::trunk::TrunkConfig;

static ROW_KEYS: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| describe(|root| row::read(root, None)));

/// One tenant and what belongs to it.
#[derive(Clone, PartialEq, Eq)]
pub struct TenantRow {
    pub name: Name,
    /// The revision that wrote the row.
    pub version: u64,
    /// The text as it is stored, with its secrets encrypted.
    pub text: Arc<str>,
    pub profile: Option<Name>,
    pub resources: Resources,
    /// Why the row is unusable. Its resources are then empty.
    pub error: Option<String>,
}

/// Omits the text and the resources, which may contain passwords.
impl fmt::Debug for TenantRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, version, profile, error, .. } = self;
        f.debug_tuple("TenantRow").field(&(name, version, profile, error)).finish_non_exhaustive()
    }
}

/// A valid row, and what is proposed with it.
#[derive(Clone, Debug)]
pub struct ParsedRow {
    pub row: TenantRow,
    pub terms: TenantTerms,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
}

impl TenantRow {
    /// Validates the plaintext of a row against the document. The row has version 0 and that text
    /// until the caller sets them. Conflicts with other rows are not detected here.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`], with all errors of the text.
    pub fn parse(text: &str, document: &SharedConfig) -> Result<ParsedRow, ConfigError> {
        let other_name = "the configuration document";
        let schema = Schema { keys: &ROW_KEYS, other_keys: &CLUSTER_KEYS, other_name };
        let in_document = |kind: &str, name: &str| kind == "trunk" && document.has_trunk(name);
        let reader = Reader::new(text, Path::new(ROW), schema).with_elsewhere(&in_document);
        if text.len() > MAX_ROW_BYTES {
            let length = text.len();
            let problem =
                format!("the row has {length} bytes, but the limit for a row is {MAX_ROW_BYTES}");
            reader.error("", 0, invalid(problem, "move settings and barrings to a profile"));
            return Err(ConfigError::Invalid(reader.into_errors()));
        }
        let ((resources, terms), warnings) = reader.read_merged(
            |reader, root| row::complete(reader, root, document),
            |root| {
                let (resources, terms) = row::read(root, Some(document))?;
                document.check_row_rating(root, &resources);
                Some((resources, terms))
            },
        )?;
        let name = resources.tenants.first().map(|tenant| tenant.name.clone()).unwrap_or_default();
        let profile = terms.profile.clone();
        let row = Self { name, version: 0, text: text.into(), profile, resources, error: None };
        Ok(ParsedRow { row, terms, warnings })
    }

    /// Parses a stored row. One that cannot be decrypted or is invalid gets an `error`.
    #[must_use]
    pub fn load(record: &TenantRecord, cipher: &SecretCipher, document: &SharedConfig) -> Self {
        let stored = Self {
            name: record.name.clone(),
            version: record.version,
            text: record.text.as_str().into(),
            profile: record.terms.profile.clone(),
            resources: Resources::default(),
            error: None,
        };
        stored.reload(cipher, document)
    }

    /// Parses the row again, for another version of the document.
    #[must_use]
    pub fn reload(&self, cipher: &SecretCipher, document: &SharedConfig) -> Self {
        let text = cipher.decrypt(&self.text).map_err(|error| error.to_string());
        let parsed =
            text.and_then(|text| Self::parse(&text, document).map_err(|error| error.to_string()));
        let (resources, error) = match parsed {
            Ok(ParsedRow { row, .. }) if row.name == self.name => (row.resources, None),
            Ok(ParsedRow { row, .. }) => {
                (Resources::default(), Some(format!("it defines tenant \"{}\"", row.name)))
            }
            Err(error) => (Resources::default(), Some(error)),
        };
        Self {
            name: self.name.clone(),
            version: self.version,
            text: Arc::clone(&self.text),
            profile: self.profile.clone(),
            resources,
            error,
        }
    }

    /// Returns the tenant's settings, unless the row is unusable.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantConfig> {
        self.resources.tenants.first()
    }

    /// Returns whether a row that was parsed under `old` may have another meaning under `new`, or be
    /// invalid. A change to a profile's barrings or to a deck's rates affects no row.
    #[must_use]
    pub fn is_affected(&self, old: &SharedConfig, new: &SharedConfig) -> bool {
        let Some(tenant) = self.tenant() else { return true };
        let Resources { trunks, barrings, applications, .. } = &self.resources;
        let profile_differs = self.profile.as_ref().is_some_and(|name| {
            let was = old.profiles.get(name).map(|profile| &profile.inherited);
            was != new.profiles.get(name).map(|profile| &profile.inherited)
        });
        let loses_stir = (old.stir.signing.is_some() && new.stir.signing.is_none())
            || (old.stir.verifying.is_some() && new.stir.verifying.is_none());
        let mut handed_to = trunks.iter().filter_map(|trunk| trunk.policy.application.as_ref());
        let loses_application = handed_to.any(|name| {
            !applications.contains_key(name)
                && new.applications.get(name).is_none_or(|route| route.tenant != self.name)
        });
        let mut origins = barrings.iter().flat_map(|barring| &barring.when.trunks);
        let loses_origin = origins.any(|name| {
            name.as_str() != USERS
                && !trunks.iter().any(|trunk| trunk.name == *name)
                && !new.has_trunk(name)
        });
        let loses_recorder = tenant.recording.recorder.as_ref().is_some_and(|name| {
            let mut known = trunks.iter().chain(&new.trunks);
            !known.any(|trunk| trunk.name == *name && may_record(trunk, self.name.as_str()))
        });
        profile_differs
            || old.country != new.country
            || loses_recorder
            || loses_stir
            || loses_application
            || loses_origin
            || old.rates_differently(new, tenant)
    }

    /// Returns what the routing table needs of the row.
    #[must_use]
    pub fn routes(&self) -> TenantRoutes {
        let Resources { trunks, domains, barrings, applications, .. } = &self.resources;
        let name = self.name.clone();
        let Some(tenant) = self.tenant() else { return TenantRoutes::unusable(name) };
        let domains = domains.iter().map(|domain| TenantDomain {
            name: domain.name.clone(),
            algorithms: domain.algorithms.clone(),
            media: Arc::clone(&domain.media),
        });
        TenantRoutes {
            tenant: name,
            trunks: trunks.iter().map(TrunkConfig::routed).collect(),
            barrings: barrings.clone(),
            applications: applications.clone(),
            user_rules: tenant.inbound.clone(),
            domains: domains.collect(),
            profile: self.profile.clone(),
            sell: tenant.sell_policy(),
            announcements: tenant.announcements.clone(),
            recording: tenant.recording.clone(),
        }
    }
}
