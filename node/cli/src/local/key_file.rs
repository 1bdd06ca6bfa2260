//! Files of storage encryption keys. Each operation works offline, and returns its message.
//!
//! A key file has one key per line. The first key encrypts, and all keys decrypt. [`prune`] moves old
//! keys to a second file instead of deleting them, so that a mistake can be undone.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use holdline_config::{files, read_secret};
use holdline_storage::encryption::EncryptionKey;

use crate::error::CliError;

pub(crate) fn create(file: &Path) -> Result<String, CliError> {
    let key = generate()?;
    write(file, std::slice::from_ref(&key), true)?;
    Ok(format!(
        "wrote key {} to {}; set this file in [storage.encryption]",
        id(&key)?,
        file.display()
    ))
}

pub(crate) fn rotate(file: &Path) -> Result<String, CliError> {
    let mut keys = read(file)?;
    keys.insert(0, generate()?);
    write(file, &keys, false)?;
    Ok(format!(
        "{}: the active key is now {} (older keys: {})\nRestart the node. When its \
         log reports that no data uses an older key, run: holdline key prune {0}",
        file.display(),
        id(&keys[0])?,
        keys.len() - 1
    ))
}

pub(crate) fn prune(file: &Path) -> Result<String, CliError> {
    let mut keys = read(file)?;
    let older = keys.split_off(1);
    if older.is_empty() {
        return Ok(format!("{} has no older keys", file.display()));
    }
    let pruned_path = pruned_path(file);
    let mut kept = if pruned_path.exists() { read(&pruned_path)? } else { Vec::new() };
    kept.splice(0..0, older.iter().cloned());
    write(&pruned_path, &kept, false)?;
    write(file, &keys, false)?;
    Ok(format!(
        "moved {} older keys to {}; delete that file once the node has started without them",
        older.len(),
        pruned_path.display()
    ))
}

/// Returns the path of the file that receives pruned keys.
fn pruned_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".old");
    PathBuf::from(name)
}

fn generate() -> Result<String, CliError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| CliError::Output(io::Error::other(error)))?;
    Ok(hex::encode(bytes))
}

fn id(key: &str) -> Result<String, CliError> {
    let key = key.parse::<EncryptionKey>();
    Ok(key.map_err(|error| CliError::Output(io::Error::other(error)))?.id().to_string())
}

/// Reads and validates the keys in a file.
fn read(file: &Path) -> Result<Vec<String>, CliError> {
    let failed =
        |error: String| CliError::KeyFile { path: file.to_owned(), error: io::Error::other(error) };
    let text = read_secret(file).map_err(failed)?;
    let keys: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    for key in &keys {
        key.parse::<EncryptionKey>().map_err(|error| failed(error.to_string()))?;
    }
    Ok(keys)
}

/// Writes a key file atomically. With `new`, fails if the file exists.
fn write(file: &Path, keys: &[String], new: bool) -> Result<(), CliError> {
    let failed = |error| CliError::KeyFile { path: file.to_owned(), error };
    if new && file.exists() {
        return Err(failed(io::Error::from(io::ErrorKind::AlreadyExists)));
    }
    // The service may be reading the file through its group.
    let group = std::fs::metadata(file).map_or(0, |metadata| metadata.permissions().mode() & 0o040);
    files::replace(file, &(keys.join("\n") + "\n"), 0o600 | group).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_keeps_its_owner_and_its_group_access() {
        use std::os::unix::fs::{MetadataExt as _, chown};
        let dir = tempfile::TempDir::new().unwrap();
        // Only root can give files away. Any other user checks the permissions alone.
        let other = rustix::process::geteuid().is_root().then_some(4711);
        chown(dir.path(), other, other).unwrap();
        let file = dir.path().join("storage.key");
        let keys = [generate().unwrap()];
        let owner = |path: &Path| {
            std::fs::metadata(path).map(|metadata| (metadata.uid(), metadata.gid())).unwrap()
        };
        write(&file, &keys, true).unwrap();
        assert_eq!(owner(&file), owner(dir.path()));
        chown(&file, None, other.map(|id| id + 1)).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
        let before = owner(&file);
        write(&file, &keys, false).unwrap();
        assert_eq!(
            (owner(&file), std::fs::metadata(&file).unwrap().mode() & 0o777),
            (before, 0o640)
        );
    }

    #[test]
    fn rotation_prepends_a_key_and_pruning_loses_none() {
        let dir = tempfile::TempDir::new().unwrap();
        let file = dir.path().join("storage.key");
        create(&file).unwrap();
        let first = read(&file).unwrap();
        assert!(create(&file).is_err(), "an existing file is not overwritten");
        rotate(&file).unwrap();
        rotate(&file).unwrap();
        let three = read(&file).unwrap();
        assert_eq!((three.len(), &three[2]), (3, &first[0]));
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        prune(&file).unwrap();
        assert_eq!(read(&file).unwrap(), three[..1]);
        assert_eq!(read(&pruned_path(&file)).unwrap(), three[1..]);
        std::fs::write(&file, "no key\n").unwrap();
        assert!(rotate(&file).is_err());
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "no key\n", "the file is unchanged");
    }
}
