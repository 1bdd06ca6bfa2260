//! Encryption at rest and a TLS listener, which the nodes have under [`super::Needs::LongRun`].

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use holdline_cluster_tests::cluster::Cluster;
use holdline_cluster_tests::ua::{AUTHORITY, CERTIFICATE, KEY, UaCertificates};

/// The port of the TLS listeners.
pub const TLS_PORT: u16 = 5061;

/// Adds a storage key to each node file. No node may have started yet.
pub(super) fn encrypt_storage(cluster: &Cluster) -> io::Result<()> {
    let path = cluster.dir().join("storage.key");
    let mut key = File::options().create_new(true).write(true).mode(0o600).open(&path)?;
    writeln!(key, "{}", "11".repeat(32))?;
    for node in cluster.nodes() {
        let mut file = File::options().append(true).open(&node.config)?;
        writeln!(file, "[storage.encryption]\nkey_files = [{path:?}]")?;
    }
    Ok(())
}

/// Adds a TLS listener to each node file, and issues the certificate that [`Cluster::over`] reads.
pub(super) fn listen_on_tls(cluster: &Cluster) -> io::Result<()> {
    let hosts: Vec<_> = (1..=120).map(|host| cluster.site().address(host, 0).ip()).collect();
    UaCertificates::make(cluster.dir(), &hosts)?;
    let [certificate, key, ca] = [CERTIFICATE, KEY, AUTHORITY].map(|name| cluster.dir().join(name));
    for node in cluster.nodes() {
        let mut file = File::options().append(true).open(&node.config)?;
        // The table exists if the main caller uses TLS.
        if !fs::read_to_string(&node.config)?.contains("[sip.tls]") {
            writeln!(file, "[sip.tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}")?;
        }
        let ip = cluster.sip(node.id).ip();
        writeln!(file, "[[sip.listener]]\naddress = '{ip}:{TLS_PORT}'\ntransport = 'tls'")?;
    }
    Ok(())
}
