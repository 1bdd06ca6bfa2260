//! What the cluster configuration requires of each node: listeners, name servers and files.
//!
//! Activation and the validation of a change use the same checks. All of them block.

use holdline_config::{Config, SharedConfig, TenantRow, TrunkConfig};
use holdline_delivery::webhook_files;
use holdline_model::{Name, NodeRole};
use holdline_routing::{LocalAddress, TrunkAddress};
use holdline_runtime::active_config::{NodeProblem, Resource};
use holdline_stir::Stir;
use holdline_trace::HepTransport;
use holdline_transport::{ClientCertificates, TlsFiles, read_authorities};
use serde::{Deserialize, Serialize};

/// A node's capabilities, apart from its files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeSetup<'a> {
    pub(crate) config: &'a Config,
    pub(crate) has_dns: bool,
}

/// One node's findings about a proposed version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Validation {
    /// Problems that the active version does not have.
    pub(crate) added: Vec<String>,
    /// Problems that both versions have.
    pub(crate) remaining: Vec<String>,
}

impl NodeSetup<'_> {
    /// Compares the problems of the version with the stored form `text` to those of `active`. The
    /// files are read again for both, so a file that has vanished does not count against the change.
    pub(crate) fn validate(self, active: &SharedConfig, text: &str) -> Validation {
        let proposed = match super::parse(self.config, text) {
            Ok(proposed) => proposed,
            Err(cause) => {
                let added = vec![format!("this version of the configuration: {cause}")];
                return Validation { added, remaining: Vec::new() };
            }
        };
        let [before, after] = [active, &proposed].map(|shared| {
            let mut problems = self
                .problems(shared, &mut |_, files| files.check().map_err(|error| error.to_string()));
            self.stir(shared, &Stir::default(), &mut problems);
            problems
        });
        let list = |is_old| {
            let problems = after.iter().filter(|problem| before.contains(problem) == is_old);
            problems.take(MAX_REPORTED).map(ToString::to_string).collect()
        };
        Validation { added: list(false), remaining: list(true) }
    }

    /// Returns the requirements that this node does not meet. `load` loads a trunk's certificate.
    pub(super) fn problems(
        self,
        shared: &SharedConfig,
        load: &mut dyn FnMut(&Name, TlsFiles) -> Result<(), String>,
    ) -> Vec<NodeProblem> {
        let mut problems = Vec::new();
        let mut add = |resource, cause| problems.push(NodeProblem { resource, cause });
        // A witness handles no SIP, but it sends notifications while it is the leader.
        let has_sip = self.config.node.role != NodeRole::Witness;
        for trunk in shared.trunks.iter().filter(|_| has_sip) {
            let files = trunk.tls.files(self.config.sip.tls.as_ref());
            let certificate = files.and_then(|files| load(&trunk.name, files).err());
            for cause in self.unmet(trunk).chain(certificate) {
                add(Resource::Trunk(trunk.name.clone()), cause);
            }
        }
        let receivers = shared.alarms.receivers.iter();
        let receivers = receivers.filter_map(|receiver| {
            Some((Resource::Receiver(receiver.name.clone()), receiver.tls_ca.as_ref()?))
        });
        let sinks = shared.sinks.iter();
        let sinks = sinks
            .filter_map(|sink| Some((Resource::Sink(sink.name.clone()), sink.tls_ca.as_ref()?)));
        let collectors = shared.trace.collectors.iter();
        let collectors =
            collectors.filter(|collector| has_sip && collector.transport == HepTransport::Tls);
        let collectors = collectors
            .map(|collector| (Resource::Collector(collector.name.clone()), &collector.tls_ca));
        let call_api = shared.call_api.tls_ca.iter().map(|path| (Resource::CallApi, path));
        let push = shared.push.iter().filter(|_| has_sip);
        let push = push.filter_map(|push| Some((Resource::Push, push.tls_ca.as_ref()?)));
        let bucket = shared.recording.bucket.iter();
        let bucket = bucket.filter_map(|s3| Some((Resource::Recording, s3.tls_ca.as_ref()?)));
        let tables = call_api.chain(push).chain(bucket);
        for (resource, path) in receivers.chain(sinks).chain(collectors).chain(tables) {
            if let Err(error) = read_authorities(path) {
                add(resource, error.to_string());
            }
        }
        for webhook in &shared.webhooks {
            if let Err(cause) = webhook_files(webhook) {
                add(Resource::Webhook(webhook.filter.name.clone()), cause);
            }
        }
        problems
    }

    /// Returns what this node lacks for the trunks of a row, as one sentence for each problem. It reads
    /// no file.
    pub(crate) fn row_problems(self, row: &TenantRow) -> Vec<String> {
        let has_sip = self.config.node.role != NodeRole::Witness;
        let trunks = row.resources.trunks.iter().filter(|_| has_sip);
        let problems = trunks.flat_map(|trunk| {
            let resource = move || Resource::Trunk(trunk.name.clone());
            self.unmet(trunk).map(move |cause| NodeProblem { resource: resource(), cause })
        });
        problems.take(MAX_REPORTED).map(|problem| problem.to_string()).collect()
    }

    /// Returns the requirements of a trunk that this node does not meet, apart from files.
    fn unmet(self, trunk: &TrunkConfig) -> impl Iterator<Item = String> + use<> {
        [self.listener(trunk), self.dns(trunk), self.verification(trunk)].into_iter().flatten()
    }

    /// Loads the files of `[stir]`, and adds their problems. Calls then continue unsigned or
    /// unverified, unless `known` has an earlier copy.
    pub(super) fn stir(
        self,
        shared: &SharedConfig,
        known: &Stir,
        problems: &mut Vec<NodeProblem>,
    ) -> Stir {
        if self.config.node.role == NodeRole::Witness {
            return Stir::default();
        }
        let (stir, causes) = known.reload(&shared.stir);
        problems.extend(
            causes.into_iter().map(|cause| NodeProblem { resource: Resource::Stir, cause }),
        );
        stir
    }

    fn listener(self, trunk: &TrunkConfig) -> Option<String> {
        let (transport, is_v4) = match trunk.next() {
            (TrunkAddress::Socket(peer), transport) => (Some(transport), Some(peer.is_ipv4())),
            // Without a configured transport, DNS selects one that this node has.
            (TrunkAddress::Name(query), _) => (query.transport, None),
        };
        let mut fitting = self.config.sip.listeners.iter().filter(|listener| {
            transport.is_none_or(|transport| listener.transport == transport)
                && is_v4.is_none_or(|is_v4| listener.addr.is_ipv4() == is_v4)
        });
        let Some(first) = fitting.clone().next() else {
            let family = is_v4.map_or("", |is_v4| if is_v4 { "IPv4 " } else { "IPv6 " });
            return Some(format!(
                "the node has no {family}listener for transport \"{}\"; add a [[sip.listener]] to its node file",
                transport?.param()
            ));
        };
        let allowed = &trunk.policy.local.addresses;
        (!fitting.any(|listener| LocalAddress::allows(allowed, listener.addr))).then(|| {
            format!(
                "local matches none of the node's listeners for the trunk's transport; add one to it, such as {}",
                first.addr.ip()
            )
        })
    }

    fn dns(self, trunk: &TrunkConfig) -> Option<String> {
        let cause =
            "the node has no name server for its host name; set dns.servers in its node file";
        (!self.has_dns && matches!(trunk.next().0, TrunkAddress::Name(_))).then(|| cause.to_owned())
    }

    fn verification(self, trunk: &TrunkConfig) -> Option<String> {
        trunk.policy.proof.by_certificate.as_ref()?;
        let sip = &self.config.sip;
        let verifies = sip.listeners.iter().any(|listener| listener.transport.is_secure())
            && sip.tls.as_ref().is_some_and(|tls| tls.clients != ClientCertificates::Ignored);
        let cause = "auth includes \"certificate\", but the node requests no client certificates; \
                     set sip.tls.verify_client and add a TLS listener in its node file";
        (!verifies).then(|| cause.to_owned())
    }
}

/// The number of problems of each kind that a node returns for one change.
const MAX_REPORTED: usize = 20;
