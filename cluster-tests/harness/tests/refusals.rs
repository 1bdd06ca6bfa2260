//! What a node refuses at start, in words that name the thing, the cause and the next step.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::Duration;

use holdline_cluster_tests::cluster::{
    ADMIN_PORT, Admin, Cluster, ClusterOptions, RPC_PORT, SIP_PORT,
};

const LIMIT: Duration = Duration::from_secs(15);

fn prepare() -> Cluster {
    Cluster::prepare(&ClusterOptions::default()).unwrap()
}

/// Rewrites node 1's configuration.
fn edit(cluster: &mut Cluster, from: &str, to: &str) {
    let path = cluster.node(1).unwrap().config.clone();
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(from), "{from} is not in\n{text}");
    fs::write(&path, text.replacen(from, to, 1)).unwrap();
}

/// Starts node 1, which must end by itself with a failure. Returns what it said.
async fn refused(cluster: &mut Cluster) -> String {
    cluster.restart(1).unwrap();
    let node = cluster.node(1).unwrap();
    let status = node.wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "it ended as if all were well");
    let said = node.log_tail(40);
    assert!(!said.contains("panicked"), "{said}");
    said
}

fn assert_says(said: &str, words: &[&str]) {
    for word in words {
        assert!(said.contains(word), "{word:?} is not in:\n{said}");
    }
}

#[tokio::test]
async fn an_unknown_key() {
    let mut cluster = prepare();
    edit(&mut cluster, "[sip]\n", "[sip]\nno_answer_timeout_s = 5\n");
    let said = refused(&mut cluster).await;
    assert_says(&said, &["node-1.toml", "no_answer_timeout_s"]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_port_in_use() {
    let mut cluster = prepare();
    let site = cluster.site();
    let (sip, rpc, admin) =
        (site.node(1, SIP_PORT), site.node(1, RPC_PORT), site.node(1, ADMIN_PORT));
    {
        let _taken = UdpSocket::bind(sip).unwrap();
        let said = refused(&mut cluster).await;
        assert_says(&said, &[&sip.to_string()]);
    }
    for address in [rpc, admin] {
        let _taken = TcpListener::bind(address).unwrap();
        let said = refused(&mut cluster).await;
        assert_says(&said, &[&address.to_string()]);
    }
    cluster.pass().unwrap();
}

/// Starts the cluster once, so that there are data folders, and ends it.
async fn with_data() -> Cluster {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    for id in 1..=3 {
        cluster.kill(id).unwrap();
    }
    cluster
}

#[tokio::test]
async fn a_data_folder_of_another_cluster() {
    let mut cluster = with_data().await;
    edit(&mut cluster, "name = \"test\"", "name = \"other\"");
    let said = refused(&mut cluster).await;
    assert_says(&said, &["data directory", "\"test\"", "\"other\""]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_data_folder_of_another_node() {
    let mut cluster = with_data().await;
    let (own, other) = (
        cluster.node(1).unwrap().data_dir.display().to_string(),
        cluster.node(2).unwrap().data_dir.display().to_string(),
    );
    edit(&mut cluster, &own, &other);
    let said = refused(&mut cluster).await;
    assert_says(&said, &["data directory", &other, "node 2", "node 1"]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_data_folder_of_another_format_version() {
    let mut cluster = with_data().await;
    let path = cluster.node(1).unwrap().data_dir.join("IDENTITY");
    let text = fs::read_to_string(&path).unwrap();
    let line = text.lines().find(|line| line.contains("format")).unwrap().to_owned();
    let digits: String = line.chars().filter(char::is_ascii_digit).collect();
    fs::write(&path, text.replacen(&line, &line.replacen(&digits, "999", 1), 1)).unwrap();
    let said = refused(&mut cluster).await;
    assert_says(&said, &["data directory", "format 999"]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_data_folder_in_use() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    cluster.kill(1).unwrap();
    let (own, other) = (
        cluster.node(1).unwrap().data_dir.display().to_string(),
        cluster.node(2).unwrap().data_dir.display().to_string(),
    );
    edit(&mut cluster, &own, &other);
    let said = refused(&mut cluster).await;
    assert_says(&said, &[&other]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn an_open_admin_api() {
    let options = ClusterOptions { admin_token: None, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let listen = cluster.site().node(1, ADMIN_PORT).to_string();
    edit(&mut cluster, &listen, &format!("0.0.0.0:{ADMIN_PORT}"));
    let said = refused(&mut cluster).await;
    assert_says(&said, &["admin.listen", "token"]);
    cluster.pass().unwrap();
}

/// Another user of the host tries what it can: requests without the token, the token's file, the command
/// line.
#[tokio::test]
async fn whoever_is_on_the_host_is_not_the_administrator() {
    let options = ClusterOptions { admin_token: None, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    // The folder as it is if somebody made it by hand, and a way to it for everybody.
    let data = cluster.node(1).unwrap().data_dir.clone();
    fs::create_dir(&data).unwrap();
    for dir in [data.as_path(), cluster.dir()] {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o777)).unwrap();
    }
    cluster.start_all().await.unwrap();
    let stranger = Admin::new(cluster.site().node(1, ADMIN_PORT));
    for path in ["/v1/snapshot", "/v1/users", "/v1/cluster/health", "/v1/calls", "/v1/cdrs"] {
        assert_eq!(status(&stranger, path).await, 401, "{path} without a token");
        let wrong = stranger.clone().with_token("wrong-horse-battery-staple");
        assert_eq!(status(&wrong, path).await, 401, "{path} with a wrong token");
    }
    assert_eq!(status(&stranger, "/metrics").await, 200, "a collector of another user");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&data), 0o700);
    for entry in fs::read_dir(&data).unwrap().chain(fs::read_dir(data.join("db")).unwrap()) {
        let path = entry.unwrap().path();
        assert_eq!(mode(&path) & 0o077, 0, "{}", path.display());
    }
    let file = data.join("admin.token");
    let first = fs::read_to_string(&file).unwrap();
    let ask = || {
        let mut command = cluster.command();
        command.args(["status", "--url", stranger.url(), "--token-file"]).arg(&file);
        command
    };
    assert!(ask().output().unwrap().status.success(), "the node's own user");
    match ask().uid(NOBODY).output() {
        Ok(refused) => assert!(!refused.status.success()),
        Err(error) => eprintln!("LEFT OUT: the command line as another user: {error}"),
    }
    // Whoever has caught the token while the node was down, at its address, has caught nothing.
    cluster.kill(1).unwrap();
    cluster.start_all().await.unwrap();
    let caught = stranger.with_token(first.trim());
    assert_eq!(status(&caught, "/v1/calls").await, 401);
    assert_eq!(status(&cluster.admin(1), "/v1/calls").await, 200);
    cluster.pass().unwrap();
}

const NOBODY: u32 = 65_534;

#[tokio::test]
async fn a_configured_token_is_asked_for_everywhere() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let stranger = Admin::new(cluster.site().node(1, ADMIN_PORT));
    for path in ["/v1/cluster/health", "/metrics"] {
        assert_eq!(status(&stranger, path).await, 401, "{path} without a token");
        assert_eq!(status(&cluster.admin(1), path).await, 200, "{path}");
    }
    cluster.pass().unwrap();
}

async fn status(admin: &Admin, path: &str) -> u16 {
    admin.request("GET", path).await.unwrap().status
}
