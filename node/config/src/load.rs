//! From a file to a checked [`Config`]: size, TOML, sections, and what only several sections
//! together can get wrong.

use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::DeTable;

use super::admin::RawAdmin;
use super::calls::RawCalls;
use super::cluster::RawCluster;
use super::dns::RawDns;
use super::error::{ConfigError, ConfigFault};
use super::locate::ConfigChecker;
use super::log::RawLog;
use super::node::RawNode;
use super::shared::RawShared;
use super::sip::RawSip;
use super::storage::RawStorage;
use super::{Config, SharedConfig, secret};

/// The file as it is written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfig {
    node: Spanned<RawNode>,
    cluster: Spanned<RawCluster>,
    sip: Spanned<RawSip>,
    #[serde(default)]
    dns: RawDns,
    #[serde(default)]
    admin: RawAdmin,
    #[serde(default)]
    log: RawLog,
    #[serde(default)]
    storage: RawStorage,
}

pub(super) fn file(path: &Path, join: Option<&str>) -> Result<Config, ConfigError> {
    let (text, warning) = read(path)?;
    let mut config = self::text(&text, path, join)?;
    config.warnings.extend(warning);
    Ok(config)
}

/// Reads and validates a cluster configuration file. Returns its text and its warnings.
///
/// # Errors
/// The file cannot be read or is invalid.
pub fn read_cluster_file(path: &Path) -> Result<(String, Vec<String>), ConfigError> {
    let (text, warning) = read(path)?;
    let (_, mut warnings) = SharedConfig::from_toml(&text, path)?;
    warnings.extend(warning);
    Ok((text, warnings))
}

/// Returns whether `text` is a node file rather than a cluster configuration.
#[must_use]
pub fn is_node_file(text: &str) -> bool {
    let (table, _) = DeTable::parse_recoverable(text);
    ["node", "cluster"].iter().any(|it| table.get_ref().contains_key(*it))
}

/// Returns the text of a file, and a warning if it contains secrets and is world-readable.
fn read(path: &Path) -> Result<(String, Option<String>), ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
    let file = std::fs::File::open(path).map_err(unreadable)?;
    let mode = file.metadata().map_err(unreadable)?.permissions().mode();
    let mut text = String::new();
    let size = file.take(MAX_BYTES + 1).read_to_string(&mut text).map_err(unreadable)?;
    let size = u64::try_from(size).unwrap_or(u64::MAX);
    if size > MAX_BYTES {
        return Err(ConfigError::TooLarge { path: path.to_owned(), size, limit: MAX_BYTES });
    }
    let is_exposed = mode & secret::READABLE_BY_ALL != 0 && secret::are_in(&text);
    let warning = is_exposed.then(|| {
        format!("{0} contains secrets and is world-readable: run chmod 600 {0}", path.display())
    });
    Ok((text, warning))
}

/// Rejects sections and `[sip]` keys that belong in the cluster configuration.
fn reject_cluster_keys(text: &str, path: &Path) -> Result<(), ConfigError> {
    let mut check = ConfigChecker::new(text, path);
    let (root, _) = DeTable::parse_recoverable(text);
    for (section, value) in root.get_ref() {
        let name: &str = section.get_ref();
        if name == "sip" {
            let keys = value.get_ref().as_table().into_iter().flat_map(|table| table.keys());
            for key in keys.filter(|key| has_key::<RawCalls>(key.get_ref())) {
                check.fault(format!("sip.{}", key.get_ref()), key.span(), ConfigFault::ClusterWide);
            }
        } else if has_key::<RawShared>(name) {
            check.fault(name, section.span(), ConfigFault::ClusterWide);
        }
    }
    check.finish().map(drop)
}

/// Returns whether `T` has a field named `key`.
fn has_key<T: DeserializeOwned>(key: &str) -> bool {
    let read = toml::Table::from_iter([(key.to_owned(), 0.into())]).try_into::<T>();
    !read.is_err_and(|error| error.message().starts_with("unknown field"))
}

/// `join` has the node join that seed, whatever the text says of members.
pub(super) fn text(text: &str, path: &Path, join: Option<&str>) -> Result<Config, ConfigError> {
    reject_cluster_keys(text, path)?;
    let mut check = ConfigChecker::new(text, path);
    let Some(mut raw) = check.read::<RawConfig>() else { return Err(check.into_error()) };
    if let Some(seed) = join {
        raw.cluster.get_mut().set_join(seed);
    }
    let node_span = raw.node.span();
    let node = raw.node.into_inner().build(&mut check);
    let cluster_span = raw.cluster.span();
    let this = node.id.as_ref().map(|id| *id.get_ref());
    let cluster = raw.cluster.into_inner().build(&mut check, cluster_span.clone(), this);
    let node = node.in_cluster(&mut check, node_span, &cluster);
    let sip_span = raw.sip.span();
    let sip = raw.sip.into_inner().build(&mut check, sip_span, node.threads, node.role);
    let dns = raw.dns.build(&mut check);
    let (admin, admin_span) = raw.admin.build(&mut check);
    let log = raw.log.build(&mut check);
    let storage = raw.storage.build(&mut check);
    shared_addresses(&mut check, cluster.rpc, admin.listen, admin_span.unwrap_or(cluster_span));
    let warnings = check.finish()?;
    Ok(Config { node, cluster, sip, dns, admin, log, storage, warnings })
}

/// Both are TCP listeners of this process.
fn shared_addresses(
    check: &mut ConfigChecker<'_>,
    rpc: SocketAddr,
    admin: SocketAddr,
    span: std::ops::Range<usize>,
) {
    if rpc == admin {
        let fault = ConfigFault::SharedAddress { address: admin, other: "cluster.rpc" };
        check.fault("admin.listen", span, fault);
    }
}

/// No configuration is larger; a larger file is another file.
const MAX_BYTES: u64 = 4 << 20;

#[cfg(test)]
mod tests;
