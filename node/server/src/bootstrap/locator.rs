//! Builds the DNS locator from the configured name servers, or from those of the host.

use holdline_config::DnsConfig;
use holdline_transport::dns::Locator;
use tokio_util::sync::CancellationToken;

use super::NodeError;
use super::machine::Machine;
use crate::active_config::ActiveConfig;
use crate::node_runner::NodeContext;
use crate::switch::names;

pub(super) fn locator<M: Machine>(
    machine: &M,
    context: &NodeContext,
    halt: &CancellationToken,
    active: &ActiveConfig,
) -> Result<Locator, NodeError> {
    let means = names::means(&context.config.sip.listeners);
    let DnsConfig { servers, locator } = &context.config.dns;
    let has_names = !active.host_names().is_empty();
    let resolver = match machine.resolver(servers) {
        Ok(resolver) => resolver,
        Err(error) if has_names => return Err(error),
        // A host without name servers is acceptable as long as no trunk has a host name.
        Err(_) => None,
    };
    Ok(match resolver {
        Some(resolver) => {
            let tasks = context.tasks.clone();
            Locator::new(resolver, means, locator.clone(), tasks, halt.clone())
        }
        None => Locator::without_dns(means),
    })
}
