//! A loop-mounted ext4 file system for one node, used to simulate power loss and full disks.
//!
//! Requires root and loop devices; see [`Volume::unavailable`]. Power loss uses ext4's shutdown
//! ioctl, which discards all unsynced data.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A mounted file system, unmounted on drop.
#[derive(Debug)]
pub struct Volume {
    image: PathBuf,
    at: PathBuf,
    /// The executable built from `tests/ext4_shutdown.c`.
    shutdown: PathBuf,
}

impl Volume {
    /// Returns the privilege that this host lacks for mounting volumes, if any.
    #[must_use]
    pub fn unavailable() -> Option<String> {
        if !rustix::process::geteuid().is_root() {
            return Some("mounting needs root".to_owned());
        }
        let loops = Path::new("/dev/loop-control").exists();
        (!loops).then(|| "there are no loop devices".to_owned())
    }

    /// Creates a file system of `bytes` bytes and mounts it at `at`.
    pub fn make(image: &Path, at: &Path, bytes: u64) -> io::Result<Self> {
        if let Some(why) = Self::unavailable() {
            return Err(io::Error::other(why));
        }
        File::create(image)?.set_len(bytes)?;
        fs::create_dir_all(at)?;
        run("mkfs.ext4", &["-q", "-F", "-m", "0", &text(image)])?;
        // This workspace forbids the unsafe code that the ioctl needs.
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ext4_shutdown.c");
        let shutdown = image.with_extension("shutdown");
        run("cc", &["-O1", "-o", &text(&shutdown), source])?;
        let volume = Self { image: image.to_owned(), at: at.to_owned(), shutdown };
        volume.mount()?;
        Ok(volume)
    }

    fn mount(&self) -> io::Result<()> {
        run("mount", &["-o", "loop", &text(&self.image), &text(&self.at)])
    }

    /// Simulates power loss: unsynced data is lost and further writes fail.
    pub fn cut_power(&self) -> io::Result<()> {
        run(&text(&self.shutdown), &[&text(&self.at)])
    }

    /// Mounts the file system again after a power cut. Fails if it is still in use.
    pub fn restore_power(&self) -> io::Result<()> {
        run("umount", &[&text(&self.at)])?;
        // `ip -n` and `ip netns exec` copy all mounts into a new namespace. While a copy exists,
        // mounting again yields the file system that was shut down. Removing the mount point
        // detaches the copies; see mount_namespaces(7).
        fs::remove_dir(&self.at)?;
        fs::create_dir(&self.at)?;
        self.mount()
    }

    pub fn free_bytes(&self) -> io::Result<u64> {
        let space = rustix::fs::statvfs(&self.at)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Creates the file `name`, sized to leave at most `leave_bytes` free.
    pub fn fill(&self, name: &str, leave_bytes: u64) -> io::Result<()> {
        let file = File::create(self.at.join(name))?;
        let bytes = self.free_bytes()?.saturating_sub(leave_bytes);
        // The node may have used the rest, and `fallocate` rejects a length of zero.
        if bytes == 0 {
            return Ok(());
        }
        match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes) {
            // Metadata overhead is not known in advance. The file system is full either way.
            Err(rustix::io::Errno::NOSPC) => Ok(()),
            allocated => Ok(allocated?),
        }
    }

    /// Removes a file created by [`Volume::fill`].
    pub fn empty(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.at.join(name))
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.at
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Unmount lazily, in case a process still uses the file system.
        let _unmounted = run("umount", &["-l", &text(&self.at)]);
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn run(program: &str, arguments: &[&str]) -> io::Result<()> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(io::Error::other(format!("{program} {}: {printed}", arguments.join(" "))))
}
