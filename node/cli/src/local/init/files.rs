//! Creates a node's files and directories, all or none.
//!
//! Invariant: only what this process created is ever changed or removed, apart from the owner and
//! mode of an empty data directory.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use super::error::InitError;
use super::host::ServiceUser;
use super::layout::{CLUSTER_FILE_NAME, KEY_FILE_NAME};

/// Who may use a file.
#[derive(Clone, Copy, Debug)]
pub(super) enum Access {
    /// Root may change it, and the node may read it.
    Settings,
    /// It belongs to the node alone.
    Secret,
}

/// The files and directories created so far. They are removed on drop, unless they were committed.
#[derive(Debug)]
pub(super) struct NewFiles {
    /// `None` leaves the files to the caller.
    user: Option<ServiceUser>,
    created: Vec<PathBuf>,
}

/// Checks that no node is set up at these paths.
pub(super) fn check_vacant(
    config: &Path,
    is_founder: bool,
    data_dir: &Path,
) -> Result<(), InitError> {
    let mut paths = vec![config.to_owned(), config.with_file_name(KEY_FILE_NAME)];
    paths.extend(is_founder.then(|| config.with_file_name(CLUSTER_FILE_NAME)));
    match fs::read_dir(data_dir) {
        Ok(entries) => {
            // The root of every ext4 file system has this directory.
            let data = entries.flatten().filter(|entry| entry.file_name() != "lost+found");
            paths.extend(data.map(|entry| entry.path()).min());
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(InitError::at(data_dir)(error)),
    }
    let found = paths.into_iter().find(|path| path.symlink_metadata().is_ok());
    found.map_or(Ok(()), |path| Err(InitError::Exists(path)))
}

impl NewFiles {
    pub(super) const fn new(user: Option<ServiceUser>) -> Self {
        Self { user, created: Vec::new() }
    }

    /// Creates the directories and an empty draft of the node file, whose path it returns. The
    /// draft excludes a concurrent `init`.
    pub(super) fn begin(&mut self, config: &Path, data_dir: &Path) -> Result<PathBuf, InitError> {
        if let Some(directory) = config.parent().filter(|parent| !parent.exists()) {
            self.create_directory(directory)?;
            self.restrict(directory, Access::Settings)?;
        }
        let mut draft = config.as_os_str().to_owned();
        draft.push(".init");
        let draft = PathBuf::from(draft);
        self.write(&draft, "", Access::Settings)?;
        self.create_directory(data_dir)?;
        self.restrict(data_dir, Access::Secret)?;
        Ok(draft)
    }

    /// Creates a file, which must not exist.
    pub(super) fn write(
        &mut self,
        path: &Path,
        text: &str,
        access: Access,
    ) -> Result<(), InitError> {
        let created = File::options().write(true).create_new(true).mode(0o600).open(path);
        created.map_err(InitError::at(path))?;
        self.created.push(path.to_owned());
        self.restrict(path, access)?;
        self.fill(path, text)
    }

    /// Writes the text of a file that [`Self::write`] created empty.
    pub(super) fn fill(&self, path: &Path, text: &str) -> Result<(), InitError> {
        debug_assert!(self.created.iter().any(|created| created == path));
        let mut file = File::options().write(true).open(path).map_err(InitError::at(path))?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(InitError::at(path))
    }

    /// Has `create` fill a staging directory, and moves its contents into `data_dir`. The staging
    /// directory is inside `data_dir`, which may be a mount point.
    pub(super) fn populate(
        &mut self,
        data_dir: &Path,
        create: impl FnOnce(&Path) -> Result<(), InitError>,
    ) -> Result<(), InitError> {
        let staging = data_dir.join("init");
        fs::create_dir(&staging).map_err(InitError::at(&staging))?;
        self.created.push(staging.clone());
        self.restrict(&staging, Access::Secret)?;
        create(&staging)?;
        let entries = fs::read_dir(&staging).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for entry in entries.map_err(InitError::at(&staging))? {
            let path = data_dir.join(entry.file_name());
            if path.symlink_metadata().is_ok() {
                return Err(InitError::Exists(path));
            }
            fs::rename(entry.path(), &path).map_err(InitError::at(&path))?;
            self.created.push(path);
        }
        fs::remove_dir(&staging).map_err(InitError::at(&staging))
    }

    /// Makes everything durable, and then turns the draft into the node file.
    pub(super) fn commit(mut self, draft: &Path, config: &Path) -> Result<(), InitError> {
        self.created.iter().try_for_each(|path| sync_parent(path))?;
        // Unlike a rename, a link never replaces a file.
        fs::hard_link(draft, config).map_err(InitError::at(config))?;
        self.created.push(config.to_owned());
        fs::remove_file(draft).map_err(InitError::at(draft))?;
        sync_parent(config)?;
        self.created.clear();
        Ok(())
    }

    /// Creates a directory and its ancestors, where they are missing.
    fn create_directory(&mut self, directory: &Path) -> Result<(), InitError> {
        let missing: Vec<_> =
            directory.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
        for path in missing.into_iter().rev() {
            fs::create_dir(path).map_err(InitError::at(path))?;
            self.created.push(path.to_owned());
            // The umask would keep the service user out.
            let searchable = Permissions::from_mode(0o755);
            fs::set_permissions(path, searchable).map_err(InitError::at(path))?;
        }
        Ok(())
    }

    fn restrict(&self, path: &Path, access: Access) -> Result<(), InitError> {
        let (mode, uid) = match (access, path.is_dir()) {
            (Access::Settings, false) => (0o640, None),
            (Access::Settings, true) => (0o750, None),
            (Access::Secret, false) => (0o600, self.user.map(|user| user.uid)),
            (Access::Secret, true) => (0o700, self.user.map(|user| user.uid)),
        };
        chown(path, uid, self.user.map(|user| user.gid))
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
            .map_err(InitError::at(path))
    }
}

fn sync_parent(path: &Path) -> Result<(), InitError> {
    let parent = path.parent().unwrap_or(path);
    File::open(parent).and_then(|directory| directory.sync_all()).map_err(InitError::at(parent))
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for path in self.created.iter().rev() {
            // If this fails, the next `init` names the path.
            let _removed = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_failure_removes_what_was_created_and_nothing_else() {
        let root = tempfile::tempdir().unwrap();
        let config = root.path().join("etc/h/node.toml");
        let data = root.path().join("data");
        fs::create_dir_all(data.join("lost+found")).unwrap();
        check_vacant(&config, true, &data).unwrap();
        let mut files = NewFiles::new(None);
        files.begin(&config, &data).unwrap();
        let concurrent = NewFiles::new(None).begin(&config, &data);
        assert_matches!(concurrent, Err(InitError::Exists(_)));
        let clash = files.populate(&data, |staging| {
            fs::create_dir_all(staging.join("db/deep")).unwrap();
            fs::write(staging.join("LOCK"), "ours").unwrap();
            fs::write(data.join("LOCK"), "theirs").unwrap();
            Ok(())
        });
        assert_matches!(clash, Err(InitError::Exists(_)));
        drop(files);
        assert!(!root.path().join("etc").exists());
        assert_eq!(fs::read_dir(&data).unwrap().count(), 2);
        assert_eq!(fs::read_to_string(data.join("LOCK")).unwrap(), "theirs");
        assert_matches!(check_vacant(&config, true, &data), Err(InitError::Exists(_)));
    }
}
