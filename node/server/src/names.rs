//! Chooses the resolver for the host names of nodes.

use std::sync::Arc;

use holdline_config::Config;
use holdline_rpc::NodeNames;
use holdline_sip::locate::{DnsAnswer, DnsQuery, DnsRecordKind, DnsReply};

use crate::NodeError;
use crate::machine::Machine;

/// Returns a resolver that queries `dns.servers` if they are set, and otherwise the system's.
pub(crate) fn resolver(machine: &impl Machine, config: &Config) -> Result<NodeNames, NodeError> {
    let options = &config.dns.servers;
    let servers = if options.servers.is_empty() { None } else { machine.resolver(options)? };
    let Some(servers) = servers else { return Ok(NodeNames::default()) };
    Ok(NodeNames::new(move |host| {
        let servers = Arc::clone(&servers);
        let query = DnsQuery { name: host.trim_end_matches('.').into(), kind: DnsRecordKind::Host };
        async move {
            match servers.query(&query).await {
                DnsReply::Answer { answer: DnsAnswer::Host(addresses), .. } => Ok(addresses),
                DnsReply::Answer { .. } | DnsReply::NoRecords { .. } => Ok(Vec::new()),
                DnsReply::Failed { reason } => Err(reason),
            }
        }
    }))
}
