//! What systemd, Compose and Kubernetes need: nodes with host names and changing addresses, settings
//! from the environment, probes, SIGHUP and notifications.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::time::Duration;

use holdline_api as api;
use holdline_api::MemberKind;
use holdline_cluster_tests::cluster::{
    ADMIN_PORT, Cluster, ClusterOptions, GOSSIP_PORT, RPC_PORT, SIP_PORT, SipTransport, Site,
    children_of,
};
use holdline_cluster_tests::peers::NameServer;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{Anomaly, InDialog, Kind, UaMethod};
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::UnixDatagram;

use crate::until;

const LIMIT: Duration = Duration::from_secs(30);

fn variables<const N: usize>(all: [(&str, String); N]) -> Vec<(String, String)> {
    all.map(|(name, value)| (format!("HOLDLINE_{name}"), value)).into()
}

fn members(addresses: &[String]) -> String {
    let member = |(id, rpc)| format!("{{ id = {id}, rpc = '{rpc}' }}");
    format!("[{}]", (1..).zip(addresses).map(member).collect::<Vec<_>>().join(","))
}

/// Starts a node that is known as `node-ID.test` on the host with this number, and returns the
/// host's address. The admin API stays where the harness expects it.
fn start_on(cluster: &mut Cluster, dns: &NameServer, id: u64, host: u8) -> IpAddr {
    let ip = cluster.site().address(host, 0).ip();
    let names = |port| [1, 2, 3].map(|id| format!("node-{id}.test:{port}"));
    cluster.node(id).unwrap().env = variables([
        ("DNS_SERVERS", dns.address().to_string()),
        ("CLUSTER_MEMBERS", members(&names(RPC_PORT))),
        ("CLUSTER_SEEDS", names(GOSSIP_PORT).join(",")),
        ("CLUSTER_RPC", SocketAddr::new(ip, RPC_PORT).to_string()),
        ("CLUSTER_GOSSIP", SocketAddr::new(ip, GOSSIP_PORT).to_string()),
        ("SIP_ADDRESSES", SocketAddr::new(ip, SIP_PORT).to_string()),
    ]);
    cluster.restart(id).unwrap();
    ip
}

fn publish(dns: &NameServer, addresses: &[IpAddr]) {
    for (id, ip) in (1..).zip(addresses) {
        dns.host(&format!("node-{id}.test"), &[*ip]);
    }
}

async fn responds(cluster: &Cluster, id: u64) {
    until("the node responds", async || cluster.admin(id).send(api::livez()).await.is_ok()).await;
}

/// Checks that a ban, which only gossip carries, gets from node `from` to all nodes.
async fn assert_gossip(cluster: &Cluster, from: u64, network: u8) {
    let path = format!("/v1/bans/203.0.{network}.0%2F24?duration_s=600");
    assert_eq!(cluster.admin(from).request("POST", &path).await.unwrap().status, 201);
    for id in cluster.running() {
        until("the ban has spread", async || {
            let bans = cluster.admin(id).fetch(api::list_bans()).await.unwrap().items;
            bans.iter().any(|ban| ban.cidr.to_string() == format!("203.0.{network}.0/24"))
        })
        .await;
    }
}

/// Waits until no call has a leg on `address`.
async fn moved(stage: &Stage, address: SocketAddr) {
    let admin = stage.cluster.admin(2);
    for call in admin.calls().await.unwrap() {
        until("the call has left the old address", async || {
            let call = admin.fetch(api::show_call(&call.id)).await;
            call.is_ok_and(|call| ![call.caller.local, call.callee.local].contains(&Some(address)))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_host_names_keep_their_calls_when_their_addresses_change() {
    let options = ClusterOptions { address_scope: Some("node"), ..ClusterOptions::default() };
    let site = Site::claim(3).unwrap();
    let dns = NameServer::start(site.address(53, 0), 30).await.unwrap();
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    let mut hosts =
        [(1, 11), (2, 12), (3, 13)].map(|(id, host)| start_on(&mut stage.cluster, &dns, id, host));
    // No name resolves yet.
    responds(&stage.cluster, 1).await;
    publish(&dns, &hosts);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let mut calls = stage.bring_up_with(4, 1, Some(InDialog::ACCEPTS)).await.unwrap();
    calls.extend(stage.bring_up_with(4, 3, Some(InDialog::ACCEPTS)).await.unwrap());
    // An ACK is committed lazily. Without it, the 200 would be retransmitted from a new address.
    until("all ACKs are committed", async || {
        stage
            .cluster
            .admin(1)
            .calls()
            .await
            .unwrap()
            .iter()
            .all(|call| call.state.as_str() == "confirmed")
    })
    .await;

    // All nodes restart at once. Nodes 1 and 2 get the former addresses of nodes 2 and 3, so DNS at
    // first leads to the wrong nodes. The first address of node 1 is gone, although the node never
    // counted as failed.
    for id in 1..=3 {
        stage.cluster.kill(id).unwrap();
    }
    hosts =
        [(1, 12), (2, 13), (3, 14)].map(|(id, host)| start_on(&mut stage.cluster, &dns, id, host));
    for id in 1..=3 {
        responds(&stage.cluster, id).await;
    }
    publish(&dns, &hosts);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    moved(&stage, stage.cluster.sip(1)).await;
    assert_gossip(&stage.cluster, 1, 1).await;

    // One node moves. The others keep their connections while DNS is down.
    stage.cluster.kill(3).unwrap();
    hosts[2] = start_on(&mut stage.cluster, &dns, 3, 15);
    publish(&dns, &hosts);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    moved(&stage, stage.cluster.site().address(14, SIP_PORT)).await;
    dns.drop_queries(true);
    assert_gossip(&stage.cluster, 3, 2).await;
    stage.hang_up(&calls).await.unwrap();
    let mut verdict = stage.verify_answered(calls).await.unwrap();
    // While the nodes swap addresses, a call may move twice. The second move sends an unprompted ACK,
    // in case a 2xx went to the lost address (docs/concepts/internals/relocation.md).
    let unprompted = Anomaly::Unexpected(Kind::Request(UaMethod::Ack));
    verdict.anomalies.retain(|(_, anomaly)| *anomaly != unprompted);
    assert!(verdict.clean(), "{verdict:#?}");
    stage.cluster.pass().unwrap();
}

/// Configures the nodes as the pods of a StatefulSet, without a node file, and returns their RPC
/// addresses. The first three are the founders. The system resolves their names, and they listen on
/// the wildcard address.
fn pods(cluster: &mut Cluster) -> Vec<String> {
    // Kubernetes mounts a secret behind a symbolic link, and makes it readable by a group.
    let dir = cluster.dir().to_owned();
    fs::write(dir.join("..data"), "5e".repeat(32)).unwrap();
    fs::set_permissions(dir.join("..data"), fs::Permissions::from_mode(0o440)).unwrap();
    symlink("..data", dir.join("cluster.key")).unwrap();
    let free: Vec<_> = cluster.nodes().map(|_| TcpListener::bind("0.0.0.0:0").unwrap()).collect();
    let name =
        |listener: &TcpListener| format!("localhost:{}", listener.local_addr().unwrap().port());
    let names: Vec<_> = free.iter().map(name).collect();
    let path = |name| dir.join(name).display().to_string();
    for (id, name) in (1..).zip(&names) {
        let sip = cluster.sip(id);
        let admin = cluster.site().node(id, ADMIN_PORT);
        let node = cluster.node(id).unwrap();
        node.wrapper = ["sh", "-c", "exec \"$0\" node"].map(String::from).into();
        node.env = variables([
            ("NODE_DATA_DIR", node.data_dir.display().to_string()),
            ("CLUSTER_NAME", "test".into()),
            ("CLUSTER_KEY_FILE", path("cluster.key")),
            ("CLUSTER_MEMBERS", members(&names[..3])),
            ("CLUSTER_ADVERTISE", name.clone()),
            ("CLUSTER_INITIAL_CONFIG", path("cluster.toml")),
            ("CLUSTER_ROUND_TRIP_MS", "60".into()),
            ("CLUSTER_FAILBACK_DELAY_MS", "500".into()),
            ("SIP_ADDRESSES", sip.to_string()),
            ("SIP_ADDRESS_SCOPE", "node".into()),
            ("ADMIN_LISTEN", admin.to_string()),
            ("ADMIN_TOKEN_FILE", path("admin.token")),
            ("STORAGE_MIN_FREE_BYTES", "0".into()),
            ("STORAGE_REJECT_PERCENT", "100".into()),
            ("STORAGE_RESERVE_BYTES", "0".into()),
            ("SIP_SERVICE_HOST", "10.96.0.1".into()),
            ("SIP_PORT", "udp://10.96.0.1:5060".into()),
        ]);
    }
    names
}

/// Runs a command against node 1 as a Kubernetes Job does, over HTTPS and without the CA's
/// certificate. Returns its exit code and all its output.
fn job(cluster: &Cluster, line: &str) -> (i32, String) {
    let mut command = cluster.command();
    command.env("HOLDLINE_URL", cluster.admin(1).url().replace("http:", "https:"));
    command.env("HOLDLINE_CLUSTER_KEY_FILE", cluster.dir().join("cluster.key"));
    let output = tokio::task::block_in_place(|| command.args(line.split(' ')).output()).unwrap();
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    (output.status.code().unwrap(), text)
}

fn assert_job(cluster: &Cluster, line: &str, code: i32, words: &str) {
    let (found, text) = job(cluster, line);
    assert!(found == code && text.contains(words), "{line}: {found}: {text}");
}

async fn has_joined_as(cluster: &mut Cluster, id: u64) {
    until("the fourth node is ready", async || cluster.admin(4).ready().await).await;
    cluster.wait_healthy(LIMIT).await.unwrap();
    let members = cluster.admin(1).members().await.unwrap();
    assert_eq!((members.highest_id, members.state(id)), (id, Some(MemberKind::Voter)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_the_same_environment_found_a_cluster_and_scale_it() {
    let options = ClusterOptions { nodes: 4, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(Site::claim(4).unwrap(), &options, 1).unwrap();
    let cluster = &mut stage.cluster;
    let names = pods(cluster);
    for id in [1, 4] {
        cluster.restart(id).unwrap();
    }
    responds(cluster, 1).await;
    assert_job(cluster, "healthcheck --live", 0, "alive");
    assert_job(cluster, "healthcheck", 1, "holdline cluster init");
    assert_job(cluster, "cluster init --wait=1s", 7, "not all members are reachable");
    for id in [2, 3] {
        cluster.restart(id).unwrap();
    }
    assert_job(cluster, "cluster init --wait=30s", 0, "initialized cluster test");
    has_joined_as(cluster, 4).await;
    assert_job(cluster, "healthcheck", 0, "ready");
    assert_gossip(cluster, 4, 1).await;

    // The node loses its volume, and with it the ID that the cluster had assigned.
    cluster.wipe(4).unwrap();
    cluster.restart(4).unwrap();
    has_joined_as(cluster, 4).await;

    let calls = stage.bring_up_with(4, 4, Some(InDialog::ACCEPTS)).await.unwrap();
    let cluster = &mut stage.cluster;
    let prune = format!("member prune --yes --keep {}", names[..3].join(","));
    assert_job(cluster, &format!("{prune},typo:1"), 1, "address typo:1");
    assert_job(cluster, &prune, 0, "node 4 removed");
    cluster.node(4).unwrap().wait_exit(LIMIT).await.unwrap();
    assert_job(cluster, &prune, 0, "nothing was changed");
    cluster.wipe(4).unwrap();
    cluster.restart(4).unwrap();
    has_joined_as(cluster, 5).await;
    stage.hang_up(&calls).await.unwrap();
    stage.expect_unharmed(calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Reads notifications until one contains `words`.
async fn notified(socket: &UnixDatagram, words: &str) {
    let read = async {
        let mut buffer = [0; 1024];
        loop {
            let length = socket.recv(&mut buffer).await.unwrap();
            if String::from_utf8_lossy(&buffer[..length]).contains(words) {
                return;
            }
        }
    };
    assert!(tokio::time::timeout(LIMIT, read).await.is_ok(), "no notification with {words}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_quorum_notifies_systemd_and_reloads_on_sighup() {
    let options = ClusterOptions { caller_over: SipTransport::Tls, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let path = cluster.dir().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    cluster.node(1).unwrap().env = vec![("NOTIFY_SOCKET".into(), path.display().to_string())];
    cluster.restart(1).unwrap();
    notified(&socket, "READY=1\nSTATUS=node 1 is not ready: ").await;
    cluster.admin(1).send(api::livez()).await.expect("the ports are open");
    notified(&socket, "WATCHDOG=1").await;

    let node = cluster.node(1).unwrap();
    let pid = Pid::from_raw(node.pid().unwrap().try_into().unwrap()).unwrap();
    let file = fs::read_to_string(&node.config).unwrap();
    for (level, logged) in [("loud", "node.reload_failed"), ("debug", "DEBUG")] {
        assert!(!node.log_tail(usize::MAX).contains(logged), "{logged}");
        let changed = file.replace("level = \"info\"", &format!("level = \"{level}\""));
        fs::write(&node.config, changed).unwrap();
        kill_process(pid, Signal::HUP).unwrap();
        notified(&socket, "RELOADING=1\nMONOTONIC_USEC=").await;
        notified(&socket, "READY=1").await;
        until(logged, async || node.log_tail(usize::MAX).contains(logged)).await;
    }
    assert_eq!(node.log_tail(usize::MAX).matches("certificate.reloaded").count(), 2);
    assert!(node.terminate(LIMIT).await.unwrap().success());
    notified(&socket, "STOPPING=1").await;
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_process_of_a_container_forwards_sigterm_and_outlasts_a_crash() {
    assert!(rustix::process::geteuid().is_root(), "a PID namespace needs root");
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let exits = |cluster: &Cluster| {
        let first = cluster.nodes().next().unwrap();
        first.log_tail(usize::MAX).matches("peer.exited").count()
    };
    assert!(cluster.node(3).unwrap().terminate(LIMIT).await.unwrap().success());
    for (signal, code, reported) in [(Signal::KILL, 137, 2), (Signal::TERM, 0, 3)] {
        let wrapper = ["unshare", "--pid", "--fork", "--kill-child"];
        cluster.node(3).unwrap().wrapper = wrapper.map(Into::into).into();
        cluster.restart(3).unwrap();
        cluster.wait_healthy(LIMIT).await.unwrap();
        let node = cluster.node(3).unwrap();
        let first = children_of(node.pid().unwrap())[0];
        let target = if signal == Signal::KILL { children_of(first)[0] } else { first };
        kill_process(Pid::from_raw(target.try_into().unwrap()).unwrap(), signal).unwrap();
        assert_eq!(node.wait_exit(LIMIT).await.unwrap().code(), Some(code));
        until("the exit notice", async || exits(&cluster) == reported).await;
    }
    cluster.pass().unwrap();
}
