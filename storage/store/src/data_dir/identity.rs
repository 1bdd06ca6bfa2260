//! The `IDENTITY` file: a short, human-readable record of which node owns a data directory.

use std::path::Path;

use holdline_model::{Format, NodeId};

use crate::data_dir::DataDirError;

/// The maximum length of a cluster name, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// The cluster and node to which a data directory belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDirIdentity {
    /// The cluster name from the configuration.
    pub cluster: String,
    pub node: NodeId,
}

impl DataDirIdentity {
    /// Renders the identity file for a directory with the given format.
    ///
    /// # Errors
    /// [`DataDirError::BadName`] if the cluster name is empty, too long or contains control
    /// characters.
    pub(super) fn to_text(&self, format: Format) -> Result<String, DataDirError> {
        let name = &self.cluster;
        if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
            return Err(DataDirError::BadName { name: name.clone() });
        }
        Ok(format!("format {format}\nnode {}\ncluster {name}\n", self.node))
    }

    /// Parses an identity file. `dir` and `path` are used only in errors.
    ///
    /// # Errors
    /// [`DataDirError::OtherFormat`] or [`DataDirError::Malformed`].
    pub(super) fn from_text(
        text: &str,
        dir: &Path,
        path: &Path,
    ) -> Result<(Self, Format), DataDirError> {
        let mut lines = text.lines();
        let mut field = |name: &str| {
            let line = lines.next().unwrap_or("(end of file)");
            let value = line.strip_prefix(name).and_then(|rest| rest.strip_prefix(' '));
            let path = path.to_owned();
            value.ok_or_else(|| DataDirError::Malformed { path, line: line.to_owned() })
        };
        let malformed =
            |line: &str| DataDirError::Malformed { path: path.to_owned(), line: line.to_owned() };
        let format = field("format")?;
        let found = format.parse::<u32>().map_err(|_| malformed(format))?;
        let Some(format) = Format::known(found) else {
            return Err(DataDirError::OtherFormat { path: dir.to_owned(), found });
        };
        let node = field("node")?;
        let node = node.parse().map_err(|_| malformed(node))?;
        let cluster = field("cluster")?.to_owned();
        match lines.next() {
            Some(line) => Err(malformed(line)),
            None => Ok((Self { cluster, node }, format)),
        }
    }

    /// Checks that this identity matches `expected`.
    pub(super) fn check(&self, expected: &Self, dir: &Path) -> Result<(), DataDirError> {
        let path = dir.to_owned();
        if self.cluster != expected.cluster {
            let found = self.cluster.clone();
            let expected = expected.cluster.clone();
            return Err(DataDirError::OtherCluster { path, found, expected });
        }
        if self.node != expected.node {
            let found = self.node;
            let expected = expected.node;
            return Err(DataDirError::OtherNode { path, found, expected });
        }
        Ok(())
    }
}
