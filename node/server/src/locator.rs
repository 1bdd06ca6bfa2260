//! Builds the DNS locator from the configured name servers, or from those of the host.

use holdline_config::DnsConfig;
use holdline_switch::context::NodeContext;
use holdline_switch::names;
use holdline_transport::dns::Locator;
use tokio_util::sync::CancellationToken;

use crate::machine::Machine;

pub(crate) fn locator<M: Machine>(
    machine: &M,
    context: &NodeContext,
    halt: &CancellationToken,
) -> Locator {
    let means = names::means(&context.config.sip.listeners);
    let DnsConfig { servers, locator } = &context.config.dns;
    // Without name servers, only the trunks that have a host name are unusable.
    let resolver = machine.resolver(servers).unwrap_or_else(|error| {
        tracing::warn!(event = "dns.unavailable", %error, "this node cannot resolve host names");
        None
    });
    match resolver {
        Some(resolver) => {
            let tasks = context.tasks.clone();
            Locator::new(resolver, means, locator.clone(), tasks, halt.clone())
        }
        None => Locator::without_dns(means),
    }
}
