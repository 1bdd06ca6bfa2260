//! Parses, validates and edits Holdline's two kinds of configuration, both written in TOML.
//!
//! - [`Config`] holds the settings of one node, from its node file and its [`Environment`].
//! - [`SharedConfig`] is the cluster configuration: a replicated, versioned document.
//!   [`ConfigHistory`] plans changes to it, and [`MergedConfig`] builds it from a file that several
//!   clusters share and the overlay of one.
//! - A [`TenantRow`] is a tenant that is stored outside that document, with the same keys. [`rows`]
//!   edits and imports their texts, and a [`TenantTable`] holds them together with the document.
//!
//! Each key is declared once, with its type, default and description, in the function that reads
//! its section (see the `reader` module). `docs/reference/configuration.md` is generated from these
//! declarations. A number carries its unit at the end of its key, such as `_ms` or `_bytes`.
//!
//! An invalid or conflicting value is always an error. It is never corrected silently.

mod cipher;
mod cluster_key;
mod diff;
mod edit;
mod environment;
mod error;
pub mod files;
mod history;
mod load;
mod node_file;
mod overlay;
mod places;
mod reader;
mod references;
pub mod rows;
mod secret;
mod shared;
mod tenant_row;
mod tenant_table;
#[cfg(test)]
mod tests;
mod validate;

pub use cipher::{SecretCipher, UndecryptableSecret};
pub use cluster_key::ClusterKey;
pub use edit::{ConfigEdit, ConfigSection, EditError, ResourceChange, pause_outbound};
pub use environment::Environment;
pub use error::{ConfigError, InvalidValue, LocatedError};
pub use history::{ConfigHistory, ConfigPlan, NewConfig, PlanError};
pub use load::is_node_file;
pub use node_file::admin::{AdminConfig, AdminEndpoint, AdminToken};
pub use node_file::cluster::{ClusterConfig, ConfiguredMember, DEFAULT_POP, NameHash, name_hash};
pub use node_file::dns::DnsConfig;
pub use node_file::media::MediaConfig;
pub use node_file::oidc::{OidcConfig, OidcGrant, SecureUrl};
pub use node_file::sip::{SipConfig, sip_address};
pub use node_file::speech::{SpeechConfig, SpeechEngine, TranscriptionConfig};
pub use node_file::storage::{StorageConfig, Watermarks};
pub use node_file::virtual_ip::VirtualIpConfig;
pub use node_file::{Config, ConfigSource, NodeConfig};
pub use overlay::{MergedConfig, SourceFile};
pub use reader::ConfigKey;
pub use references::{DefinedNames, NameKind, Reference, required_tenants};
pub use secret::{UNCHANGED, URL_KEYS, hide_secrets, is_secret, read_secret};
pub use shared::SharedConfig;
pub use shared::alarms::{AlarmReceiver, AlarmsConfig, ReceiverFormat, Webhook};
pub use shared::application::CallApiConfig;
pub use shared::deck::DeckConfig;
pub use shared::limits::{Quotas, format_retention};
pub use shared::profile::ProfileConfig;
pub use shared::protection::{EmergencyRates, ProtectionConfig};
pub use shared::push::PushWebhook;
pub use shared::rating::RatingConfig;
pub use shared::recording::{BucketConfig, RecordingConfig};
pub use shared::row::Resources;
pub use shared::sink::{
    Destination, KafkaSink, Login, PostgresSink, S3Sink, SaslMechanism, SinkConfig,
};
pub use shared::tenant::{DomainConfig, TenantConfig};
pub use shared::trunk::{TrunkConfig, TrunkTls};
pub use shared::webhook::WebhookConfig;
pub use tenant_row::{ParsedRow, TenantRow};
pub use tenant_table::TenantTable;
pub use validate::{read_cluster_file, validate_cluster_text};

/// The example node file that `holdline config example` prints.
pub const EXAMPLE: &str = include_str!("../../../../deploy/node.toml");

/// The example cluster configuration that `holdline config example --cluster` prints.
pub const CLUSTER_EXAMPLE: &str = include_str!("../../../../deploy/cluster.toml");
