//! Contexts: saved cluster connections, stored in a file that only its owner can read.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use holdline_config::files;
use serde::{Deserialize, Serialize};
use ureq::tls::{RootCerts, TlsConfig, TlsConfigBuilder};

use crate::credentials::{CredentialsError, TokenFile, certificates, client_cert};

/// The contents of the contexts file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    pub(crate) current: Option<String>,
    pub(crate) context: BTreeMap<String, ClusterContext>,
}

/// The URLs of a cluster and the credentials to use with it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterContext {
    pub(crate) urls: Vec<String>,
    pub(crate) token: Option<TokenFile>,
    /// The file from which `token` was read, if it can be read again.
    #[serde(skip)]
    pub(crate) token_path: Option<PathBuf>,
    /// Trusted CA certificates, in PEM.
    pub(crate) ca: Option<String>,
    pub(crate) client_cert: Option<PathBuf>,
    pub(crate) client_key: Option<PathBuf>,
}

impl Contexts {
    /// Reads the contexts file. A missing file has no contexts.
    pub(crate) fn load() -> Result<Self, CredentialsError> {
        let Some(path) = path() else { return Ok(Self::default()) };
        // Treat any error as a missing file: under `sudo -u`, HOME may belong to another user.
        let Ok(found) = fs::metadata(&path) else { return Ok(Self::default()) };
        if found.permissions().mode() & 0o077 != 0 {
            return Err(CredentialsError::OpenToOthers(path));
        }
        let text =
            fs::read_to_string(&path).map_err(|error| CredentialsError::file(&path, error))?;
        // Report only the message. The full error quotes the line, which may contain a token.
        toml::from_str(&text).map_err(|error| CredentialsError::file(&path, error.message()))
    }

    /// Writes the file and returns its path.
    pub(crate) fn save(&self) -> Result<PathBuf, CredentialsError> {
        let path = path().ok_or(CredentialsError::NoHome)?;
        let write = || {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            files::replace(&path, &toml::to_string(self).map_err(io::Error::other)?, 0o600)
        };
        write().map_err(|error| CredentialsError::file(&path, error))?;
        Ok(path)
    }

    pub(crate) fn named(&self, name: &str) -> Result<&ClusterContext, CredentialsError> {
        self.context.get(name).ok_or_else(|| CredentialsError::UnknownContext(name.to_owned()))
    }

    /// Selects the context called `name`, or else one that contains all of `urls`. A token is never
    /// sent to a URL outside its context unless that context was named explicitly.
    pub(crate) fn choose(
        &self,
        name: Option<&str>,
        urls: &[String],
    ) -> Result<ClusterContext, CredentialsError> {
        if let Some(name) = name {
            return self.named(name).cloned();
        }
        let current = self.current.as_deref().map(|name| self.named(name)).transpose()?;
        let others = self.context.values().filter(|_| !urls.is_empty());
        let mut all = current.into_iter().chain(others);
        let found = all.find(|context| urls.iter().all(|url| context.urls.contains(url)));
        Ok(found.cloned().unwrap_or_default())
    }
}

#[cfg(test)]
thread_local! {
    /// The contexts file of a test, which must not change the environment of the others.
    pub(crate) static TEST_FILE: std::cell::RefCell<Option<PathBuf>> = const { std::cell::RefCell::new(None) };
}

fn path() -> Option<PathBuf> {
    #[cfg(test)]
    if let Some(path) = TEST_FILE.with_borrow(Clone::clone) {
        return Some(path);
    }
    let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config_home = || set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")));
    set("HOLDLINE_CONTEXTS")
        .or_else(|| Some(config_home()?.join(Path::new("holdline/contexts.toml"))))
}

impl ClusterContext {
    /// Returns the TLS configuration: trusted CAs and client certificate.
    pub(super) fn tls(&self) -> Result<TlsConfigBuilder, CredentialsError> {
        let roots = self.ca.as_deref().map_or(RootCerts::WebPki, |pem| certificates(pem).into());
        let identity = self.client_cert.as_deref();
        let identity =
            identity.map(|path| client_cert(path, self.client_key.as_deref().unwrap_or(path)));
        Ok(TlsConfig::builder().root_certs(roots).client_cert(identity.transpose()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_is_used_only_for_its_own_urls() {
        let text = "current = 'b'\ncontext.a.urls = ['a1', 'a2']\ncontext.b.urls = ['b1']";
        let contexts: Contexts = toml::from_str(text).unwrap();
        let chosen = |name, urls: &[&str]| {
            let urls: Vec<_> = urls.iter().map(ToString::to_string).collect();
            contexts.choose(name, &urls).map(|context| context.urls.concat()).ok()
        };
        assert_eq!(chosen(None, &[]).unwrap(), "b1");
        assert_eq!(chosen(None, &["a2"]).unwrap(), "a1a2");
        assert_eq!(chosen(None, &["b1", "elsewhere"]).unwrap(), "");
        assert_eq!(chosen(Some("a"), &["a3"]).unwrap(), "a1a2");
        assert_eq!(chosen(Some("c"), &[]), None);
    }
}
