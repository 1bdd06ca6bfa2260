//! Calls between three clusters, each of which is a carrier to the others. The numbers of cluster N
//! start with `+1202555N`.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_call::{CallEngine, CallOptions, RegistrarOptions};
use holdline_model::{CertificatePolicy, IdentifierKey};
use holdline_routing::{
    Conditions, DiversionPolicy, Route, Routing, Rules, Trunk, TrunkAuth, Trust,
};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;

use super::driver::{NONCE_KEY, Sent, World, caller, target, trunk, values};
use super::stir::{Keys, call, claims};

const CLUSTERS: [u8; 3] = [0, 1, 2];
/// A number of the PBX of each cluster.
const NUMBERS: [&str; 3] = ["+12025550100", "+12025551100", "+12025552100"];

fn address(cluster: u8) -> SocketAddr {
    SocketAddr::from(([203, 0, 113, cluster + 1], 5060))
}

fn peer(cluster: u8) -> String {
    format!("carrier-{cluster}")
}

fn route(prefix: &str, from: &[&str], to: &[&str]) -> Route {
    Route {
        name: Some(format!("{prefix} {from:?}").as_str().into()),
        prefix: prefix.to_owned(),
        when: Conditions {
            trunks: from.iter().map(|name| (*name).into()).collect(),
            ..Conditions::default()
        },
        trunks: to.iter().map(|name| (*name).into()).collect(),
        ..Route::default()
    }
}

/// Returns the trunks and routes of `docs/how-to/run-several-clusters.md`.
fn configuration(cluster: u8) -> (Vec<Trunk>, Vec<Route>) {
    let carrier = |name: &str, at| {
        let mut carrier = Trunk { tenant: "default".into(), ..trunk(name, at) };
        carrier.policy.stir.sign = true;
        carrier
    };
    let mut pbx = trunk("pbx", caller());
    pbx.policy.trust = Trust::Untrusted;
    pbx.policy.inbound.caller_ids = Some([Rules::OWNED].into_iter().collect());
    let mut trunks = vec![pbx, carrier("carrier", target(0))];
    let mut routes = vec![route("", &[], &["carrier"])];
    for other in CLUSTERS.into_iter().filter(|other| *other != cluster) {
        let name = peer(other);
        let prefix = format!("+1202555{other}");
        trunks.push(carrier(&name, address(other)));
        routes.push(route(&prefix, &[], &[name.as_str(), "carrier"]));
        routes.push(route(&prefix, &["carrier"], &[name.as_str()]));
    }
    (trunks, routes)
}

struct Clusters([World; 3]);

impl Clusters {
    fn new() -> Self {
        Self::with(|_, _, _| {})
    }

    fn with(change: impl Fn(u8, &mut Vec<Trunk>, &mut Vec<Route>)) -> Self {
        Self(CLUSTERS.map(|cluster| {
            let (mut trunks, mut routes) = configuration(cluster);
            change(cluster, &mut trunks, &mut routes);
            let routing = Arc::new(Routing::new(trunks, routes).unwrap().with_version(1));
            let world = World::of(move |state, _| {
                let directory = state.directory(IdentifierKey::new([cluster; 16]));
                let key = NonceKey::new(NONCE_KEY);
                let engine =
                    CallEngine::new(CallOptions::default(), routing.clone(), [cluster; 32]);
                let mut engine = engine.with_registrar(RegistrarOptions::default(), key, directory);
                engine.set_stir(Arc::new(Keys::default()));
                engine
            });
            world.state.put_numbers(&format!("{},acme,trunk:pbx", NUMBERS[usize::from(cluster)]));
            world
        }))
    }

    /// Carries messages between the clusters until there are none. Returns all others, each with the
    /// cluster that has sent it.
    fn exchange(&mut self) -> Vec<(u8, Sent)> {
        let mut outside = Vec::new();
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for from in CLUSTERS {
                for sent in self.0[usize::from(from)].sent() {
                    is_busy = true;
                    match CLUSTERS.into_iter().find(|to| address(*to) == sent.to) {
                        Some(to) => self.0[usize::from(to)].receive(address(from), sent.bytes),
                        None => outside.push((from, sent)),
                    }
                }
            }
        }
        outside
    }

    /// Sends an INVITE to cluster 0. Returns the only INVITE or final response that leaves the clusters.
    fn place(&mut self, source: SocketAddr, invite: String) -> (u8, Sent) {
        self.place_at(0, source, invite)
    }

    fn place_at(&mut self, cluster: usize, source: SocketAddr, invite: String) -> (u8, Sent) {
        self.0[cluster].receive(source, invite);
        let mut outside = self.exchange();
        outside.retain(|(_, sent)| sent.message().status() != Some(100));
        assert_eq!(outside.len(), 1, "{outside:?}");
        outside.remove(0)
    }

    /// Lets the PBX of cluster 0 call a number. Returns the failure's status, and the number of CDRs.
    fn fail(&mut self, number: &str) -> (u16, usize) {
        let (_, sent) = self.place(caller(), call("1", NUMBERS[0], number, ""));
        let cdrs = self.0.iter().map(|world| world.state.cdrs.len()).sum();
        (sent.message().status().unwrap(), cdrs)
    }

    /// Forwards a number of each cluster in `ring` to that of the next, and returns the first.
    fn forward_in(&self, ring: &[u8]) -> &'static str {
        for (from, to) in ring.iter().zip(ring.iter().cycle().skip(1)) {
            let own = NUMBERS[usize::from(*from)];
            let rows =
                format!("{own},acme,trunk:pbx\n+1202555{from}400,acme,number:+1202555{to}400");
            self.0[usize::from(*from)].state.put_numbers(&rows);
        }
        "+12025550400"
    }
}

fn attestations(invite: &Message) -> Vec<String> {
    claims(invite).iter().map(|claims| claims["attest"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_customers_call_crosses_with_the_signature_of_its_home() {
    let mut clusters = Clusters::new();
    let (cluster, sent) = clusters.place(caller(), call("1", NUMBERS[0], NUMBERS[1], ""));
    let invite = sent.message();
    assert_eq!((cluster, sent.to), (1, caller()));
    assert_eq!(Routing::number(invite.from().uri), NUMBERS[0]);
    assert_eq!(attestations(&invite), ["A"]);
    assert_eq!(claims(&invite)[0]["origid"], clusters.0[0].call().origid());

    clusters.0[1].respond(&sent, 486, "");
    clusters.exchange();
    let [home, far] = [0_usize, 1].map(|cluster| clusters.0[cluster].cdr());
    assert_eq!([home.tenant.as_str(), far.tenant.as_str()], ["acme", "acme"]);
    assert_eq!(home.callee_call_id, far.caller_call_id);
    assert_eq!(home.cause.status, 486);
}

#[test]
fn a_carriers_call_crosses_with_its_identity_and_history() {
    let fields = [
        ("P-Asserted-Identity", "<sip:+13125550199@c.example;verstat=TN-Validation-Passed>"),
        ("Diversion", "<sip:+13125550100@c.example>;reason=no-answer"),
        ("History-Info", "<sip:+13125550100@c.example>;index=1"),
        ("Identity", "signed"),
    ];
    let lines = fields.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
    let invite = call("1", "+13125550199", NUMBERS[1], &lines);
    let (cluster, sent) = Clusters::new().place(target(0), invite);
    assert_eq!((cluster, sent.to), (1, caller()));
    for (name, value) in fields {
        assert_eq!(values(&sent.message(), name), [value]);
    }
}

#[test]
fn a_withheld_identity_reaches_the_other_cluster_but_not_its_customer() {
    let mut clusters = Clusters::new();
    let fields = "Privacy: id\r\nP-Asserted-Identity: <sip:+13125550199@c.example>\r\n";
    clusters.0[0].receive(target(0), call("1", "anonymous", NUMBERS[1], fields));
    let crossing = clusters.0[0].expect_sent(&format!("INVITE > {}", address(1)));
    assert_eq!(values(&crossing.message(), "P-Asserted-Identity").len(), 1);
    clusters.0[1].receive(address(0), crossing.bytes);
    let invite = clusters.0[1].expect_sent("INVITE > caller").message();
    assert_eq!(values(&invite, "Privacy"), ["id"]);
    assert!(values(&invite, "P-Asserted-Identity").is_empty());
    assert!(values(&invite, "Identity").is_empty());
}

#[test]
fn the_other_clusters_carrier_gets_the_signature_of_the_home_or_else_attestation_c() {
    for (signs_at_home, expected) in [(true, "A"), (false, "C")] {
        let mut clusters = Clusters::with(|cluster, trunks, routes| match cluster {
            0 => {
                trunks[2].policy.stir.sign = signs_at_home;
                routes.push(route("+1312", &[], &["carrier-1"]));
            }
            _ => routes.push(route("+1312", &["carrier-0"], &["carrier"])),
        });
        let (cluster, sent) = clusters.place(caller(), call("1", NUMBERS[0], "+13125550199", ""));
        assert_eq!((cluster, sent.to), (1, target(0)));
        assert_eq!(attestations(&sent.message()), [expected]);
    }
}

#[test]
fn a_number_that_no_cluster_has_reaches_no_carrier() {
    assert_eq!(Clusters::new().fail("+12025551999"), (404, 2));
    // Cluster 1 takes these numbers for those of cluster 2.
    let mut clusters = Clusters::with(|cluster, _, routes| {
        let next = peer((cluster + 1) % 3);
        routes.push(route("+1312", &[], &[next.as_str()]));
    });
    assert_eq!(clusters.fail("+13125550199"), (404, 2));
}

#[test]
fn numbers_that_are_forwarded_to_each_other_get_482() {
    for (ring, cdrs) in [(&CLUSTERS[..2], 5), (&CLUSTERS[..], 6)] {
        let mut clusters = Clusters::new();
        let number = clusters.forward_in(ring);
        assert_eq!(clusters.fail(number), (482, cdrs));
    }
}

#[test]
fn a_loop_that_leaves_no_history_ends_after_eight_passes() {
    let mut clusters = Clusters::with(|_, trunks, _| {
        for trunk in trunks {
            trunk.policy.diversion = DiversionPolicy::None;
        }
    });
    let number = clusters.forward_in(&CLUSTERS[..2]);
    assert_eq!(clusters.fail(number), (483, 8));

    let mut clusters = Clusters::with(|cluster, _, routes| {
        let [next, previous] = [1, 2].map(|step| peer((cluster + step) % 3));
        routes.push(route("+1312", &["pbx", previous.as_str()], &[next.as_str()]));
    });
    assert_eq!(clusters.fail("+13125550199"), (483, 8));
}

#[test]
fn a_customers_call_fails_over_to_a_carrier() {
    let mut clusters = Clusters::new();
    let home = &mut clusters.0[0];
    home.receive(caller(), call("1", NUMBERS[0], NUMBERS[1], ""));
    let crossing = home.expect_sent(&format!("INVITE > {}", address(1)));
    home.respond(&crossing, 503, "");
    let invite = home.expect_sent("INVITE > target0").message();
    assert_eq!(attestations(&invite), ["A"]);
}

#[test]
fn a_loop_through_two_pbxs_that_count_hops_ends_after_five_calls() {
    let mut clusters = Clusters::new();
    let mut hops = 70;
    let mut outcomes = Vec::new();
    for round in 0..5_usize {
        let home = round % 2;
        let invite = call(&round.to_string(), NUMBERS[home], NUMBERS[1 - home], "")
            .replace("Max-Forwards: 70", &format!("Max-Forwards: {hops}"));
        let (_, sent) = clusters.place_at(home, caller(), invite);
        let message = sent.message();
        outcomes.push(message.status().ok_or_else(|| message.max_forwards().unwrap()));
        hops = message.max_forwards().unwrap_or(1) - 1;
    }
    assert_eq!(outcomes, [Err(34), Err(16), Err(7), Err(2), Ok(483)]);
}

#[test]
fn neither_the_address_nor_a_call_id_of_another_cluster_replaces_its_certificate() {
    let mut clusters = Clusters::with(|cluster, trunks, _| {
        if cluster == 1 {
            let by_certificate = Some(CertificatePolicy::named("sip.home.example"));
            trunks[2].policy.proof =
                TrunkAuth { by_source: false, by_certificate, by_digest: None };
        }
    });
    let [home, far, _] = &mut clusters.0;
    home.receive(caller(), call("1", NUMBERS[0], NUMBERS[1], ""));
    let crossing = home.expect_sent(&format!("INVITE > {}", address(1)));
    let call_id = crossing.message().call_id().to_owned();
    far.receive(address(0), crossing.bytes);
    assert_eq!(far.summaries(), [format!("403 INVITE > {}", address(0))]);

    let posing = call("2", NUMBERS[1], "+13125550199", "").replace("call2@192.0.2.10", &call_id);
    far.receive(caller(), posing);
    let sent = far.expect_sent("INVITE > target0");
    far.respond(&sent, 486, "");
    let cdr = far.cdr();
    assert_eq!([cdr.tenant.as_str(), cdr.trunk_in.as_str()], ["acme", "pbx"]);
    assert_eq!(cdr.caller_call_id, call_id);
}
