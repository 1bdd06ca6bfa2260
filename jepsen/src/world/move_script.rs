//! Moves the virtual IPs by `sip.virtual_ip.command`.
//!
//! The script works like a cloud's API: `acquire` points the parties at the calling host, whoever had
//! the address before, and nothing else does. A host that merely still has the address gets no traffic.

use std::fs;

use holdline_cluster_tests::cluster::Cluster;

use super::lan::{INTERFACE, Lan};

/// Writes the script, and has every node use it instead of netlink.
pub(super) fn install(cluster: &Cluster, lan: &Lan) -> anyhow::Result<()> {
    let parties = lan.namespace("client");
    let script = cluster.dir().join("move-vip");
    let text = format!(
        "set -e\n\
         if [ \"$1\" = release ]; then ip address del \"$2/32\" dev {INTERFACE} || true; exit; fi\n\
         ip address replace \"$2/32\" dev {INTERFACE}\n\
         mac=$(ip -brief link show dev {INTERFACE} | awk '{{ print $3 }}')\n\
         ip -n {parties} neighbor replace \"$2\" lladdr \"$mac\" dev {INTERFACE} nud permanent\n"
    );
    fs::write(&script, text)?;
    let netlink = format!("[sip.virtual_ip.netlink]\ninterface = \"{INTERFACE}\"");
    let command = format!("[sip.virtual_ip.command]\nprogram = \"/bin/sh\"\nargs = [{script:?}]");
    for id in 1..=lan.nodes() {
        let file = cluster.dir().join(format!("node-{id}.toml"));
        let text = fs::read_to_string(&file)?;
        anyhow::ensure!(text.contains(&netlink), "{} does not use netlink", file.display());
        fs::write(file, text.replace(&netlink, &command))?;
    }
    Ok(())
}
