//! A small loop-mounted ext4 file system for a node's data directory, which faults can fill or shut
//! down.

use std::path::{Path, PathBuf};

use super::command::{CommandError, run};
use super::tools::Tools;

/// The disk size: enough for a run, but quick to fill.
const MEGABYTES: u32 = 256;

/// A mounted file system. It is unmounted on drop.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Creates and mounts the file system.
    ///
    /// # Errors
    /// Fails if a command fails. Mounting requires root.
    pub fn mount(mount: &Path) -> Result<Self, CommandError> {
        let image = mount.with_extension("img");
        let image_text = image.display();
        let mount_text = mount.display();
        run(&format!("mkdir -p {mount_text}"))?;
        run(&format!("truncate -s {MEGABYTES}M {image_text}"))?;
        run(&format!("mkfs.ext4 -q -m 0 {image_text}"))?;
        run(&format!("mount -o loop {image_text} {mount_text}"))?;
        Ok(Self { image, mount: mount.to_owned() })
    }

    /// Simulates a power failure: unsynced writes are discarded and further I/O fails.
    ///
    /// # Errors
    /// Fails if the kernel rejects the shutdown ioctl.
    pub fn cut_power(&self, tools: &Tools) -> Result<(), CommandError> {
        run(&format!("{} {}", tools.ext4_shutdown.display(), self.mount.display())).map(drop)
    }

    /// Remounts the file system after a power failure.
    ///
    /// # Errors
    /// Fails if it is still in use.
    pub fn power_on(&self) -> Result<(), CommandError> {
        run(&format!("umount {}", self.mount.display()))?;
        run(&format!("mount -o loop {} {}", self.image.display(), self.mount.display())).map(drop)
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.mount
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because the node may still be exiting.
        let _gone = run(&format!("umount -l {}", self.mount.display()));
    }
}
