//! Validates a cluster configuration as far as that is possible without the cluster.

use std::path::Path;

use crate::error::{ConfigError, ROWS_ARE_UNKNOWN};
use crate::load::{read_file, reject_empty};
use crate::references::NameKind;
use crate::secret;
use crate::shared::SharedConfig;

/// Reads and validates the initial configuration of a cluster. Returns its text and its warnings.
///
/// # Errors
/// The file is unreadable or invalid.
pub fn read_cluster_file(path: &Path) -> Result<(String, Vec<String>), ConfigError> {
    let (text, warning) = read_file(path)?;
    // A new cluster has no secrets to keep, and no removed tenants.
    let (_, placeholders) = secret::restore_secrets(&text, "", path);
    if !placeholders.is_empty() {
        return Err(ConfigError::Invalid(placeholders));
    }
    let (_, mut warnings) = validate(&text, path, &[])?;
    warnings.extend(warning);
    Ok((text, warnings))
}

/// Validates a new version of the cluster configuration as far as that is possible without the
/// cluster, and returns it with its warnings.
///
/// # Errors
/// The text is empty or invalid.
pub fn validate_cluster_text(
    text: &str,
    path: &Path,
) -> Result<(SharedConfig, Vec<String>), ConfigError> {
    let dummies = secret::with_dummy_secrets(text);
    let (shared, mut warnings) = validate(&dummies, path, &[NameKind::CdrTenant])?;
    if dummies != text {
        warnings.push(format!(
            "{} keeps a secret of the running cluster, so this file cannot be the first configuration of a new one",
            secret::UNCHANGED
        ));
    }
    Ok((shared, warnings))
}

/// Unknown names of the `tolerated` kinds are only warnings. Only the cluster knows its PoPs.
fn validate(
    text: &str,
    path: &Path,
    tolerated: &[NameKind],
) -> Result<(SharedConfig, Vec<String>), ConfigError> {
    reject_empty(text, path)?;
    let (shared, mut warnings) = SharedConfig::from_toml(text, path)?;
    let defined = shared.defined_names();
    let unknown = shared.unknown_names(&defined);
    let (warned, rejected): (Vec<_>, Vec<_>) = (unknown.iter())
        .filter(|reference| reference.kind != NameKind::Pop)
        .partition(|reference| tolerated.contains(&reference.kind));
    if !rejected.is_empty() {
        let may_be_row = rejected.iter().any(|reference| reference.kind != NameKind::Operation);
        let mut lines = defined.describe(rejected);
        lines.extend(may_be_row.then(|| ROWS_ARE_UNKNOWN.to_owned()));
        return Err(ConfigError::UnknownNames(lines));
    }
    warnings.extend(defined.describe(warned));
    Ok((shared, warnings))
}
