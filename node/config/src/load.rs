//! From a file to a checked [`Config`]: size, TOML, sections, and what only several sections
//! together can get wrong.

use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde::Deserialize;
use toml::Spanned;

use super::admin::RawAdmin;
use super::barring::RawBarring;
use super::cluster::RawCluster;
use super::dns::RawDns;
use super::error::{ConfigError, ConfigFault};
use super::locate::ConfigChecker;
use super::log::RawLog;
use super::node::RawNode;
use super::protection::RawProtection;
use super::registrar::RawRegistrar;
use super::route::RawRoute;
use super::shared::RawShared;
use super::sip::RawSip;
use super::storage::RawStorage;
use super::trace::RawTrace;
use super::trunk::RawTrunk;
use super::trunk_group::RawTrunkGroup;
use super::trunk_health::{RawBreaker, RawProbe};
use super::{Config, ConfigSeal, import, secret};

/// The file as it is written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfig {
    node: Spanned<RawNode>,
    cluster: Spanned<RawCluster>,
    sip: Spanned<RawSip>,
    #[serde(default)]
    trace: RawTrace,
    #[serde(default)]
    trunk: Vec<Spanned<RawTrunk>>,
    #[serde(default)]
    trunk_group: Vec<Spanned<RawTrunkGroup>>,
    #[serde(default)]
    dns: RawDns,
    #[serde(default)]
    probe: RawProbe,
    #[serde(default)]
    #[serde(rename = "circuit_breaker")]
    breaker: RawBreaker,
    #[serde(default)]
    route: Vec<Spanned<RawRoute>>,
    #[serde(default)]
    barring: Vec<Spanned<RawBarring>>,
    #[serde(default)]
    registrar: RawRegistrar,
    #[serde(default)]
    protection: RawProtection,
    #[serde(default)]
    admin: RawAdmin,
    #[serde(default)]
    log: RawLog,
    #[serde(default)]
    storage: RawStorage,
}

pub(super) fn file(path: &Path, join: Option<&str>) -> Result<Config, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
    let file = std::fs::File::open(path).map_err(unreadable)?;
    let mode = file.metadata().map_err(unreadable)?.permissions().mode();
    let mut text = String::new();
    let size = file.take(MAX_BYTES + 1).read_to_string(&mut text).map_err(unreadable)?;
    let size = u64::try_from(size).unwrap_or(u64::MAX);
    if size > MAX_BYTES {
        return Err(ConfigError::TooLarge { path: path.to_owned(), size, limit: MAX_BYTES });
    }
    let mut config = self::text(&text, path, join)?;
    if mode & secret::READABLE_BY_ALL != 0 && secret::are_in(&text) {
        let path = path.display();
        config.warnings.push(format!(
            "{path} has secrets in it, and everybody on this host can read it: chmod 600 it, or name files for them (key_file, token_file, password_file)"
        ));
    }
    Ok(config)
}

/// `join` has the node join that seed, whatever the text says of members.
pub(super) fn text(text: &str, path: &Path, join: Option<&str>) -> Result<Config, ConfigError> {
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
    let calls = Some(Spanned::new(sip_span.clone(), raw.sip.get_mut().take_calls()));
    let sip = raw.sip.into_inner().build(&mut check, sip_span, node.threads, node.role);
    let RawConfig {
        trunk, trunk_group, route, barring, probe, breaker, registrar, protection, ..
    } = raw;
    let shared = RawShared {
        trunk,
        trunk_group,
        route,
        barring,
        probe,
        breaker,
        sip: calls,
        trace: raw.trace,
        registrar,
        protection,
        ..RawShared::default()
    };
    let shared = shared.build(&mut check, &sip.listeners, sip.tls.as_ref());
    let dns = raw.dns.build(&mut check);
    let (admin, admin_span) = raw.admin.build(&mut check);
    let log = raw.log.build(&mut check);
    let storage = raw.storage.build(&mut check);
    shared_addresses(&mut check, cluster.rpc, admin.listen, admin_span.unwrap_or(cluster_span));
    if !shared.trunks.is_empty() && shared.routes.is_empty() && shared.registrar.domains.is_empty()
    {
        check.warn("there is no [[route]]: every call will be answered 404".to_owned());
    }
    let document = ConfigSeal::new(&cluster.key).seal(&import::document(text, &check));
    let mut warnings = check.finish()?;
    warnings.extend(shared.check(text, path)?);
    Ok(Config {
        node,
        cluster,
        sip,
        shared,
        document,
        bootstraps: false,
        dns,
        admin,
        log,
        storage,
        warnings,
    })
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
