//! Startup errors must name the setting or resource and the cause. Also tests that the admin API is
//! closed by default.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use holdline_cluster_tests::cluster::{
    ADMIN_PORT, Admin, Cluster, ClusterOptions, RPC_PORT, SIP_PORT,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::time::timeout;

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

/// Starts node 1, which must exit with an error, and returns the end of its log.
async fn start_fails(cluster: &mut Cluster) -> String {
    cluster.restart(1).unwrap();
    let node = cluster.node(1).unwrap();
    let status = node.wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "the node must exit with an error");
    let log_text = node.log_tail(40);
    assert!(!log_text.contains("panicked"), "{log_text}");
    log_text
}

fn assert_contains(log_text: &str, words: &[&str]) {
    for word in words {
        assert!(log_text.contains(word), "{word:?} is not in:\n{log_text}");
    }
}

#[tokio::test]
async fn an_unknown_key() {
    let mut cluster = prepare();
    edit(&mut cluster, "[sip]\n", "[sip]\nno_answer_timeout_s = 5\n");
    let log_text = start_fails(&mut cluster).await;
    assert_contains(&log_text, &["node-1.toml", "no_answer_timeout_s"]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_port_in_use() {
    let mut cluster = prepare();
    let site = cluster.site();
    let sip = site.node(1, SIP_PORT);
    let rpc = site.node(1, RPC_PORT);
    let admin = site.node(1, ADMIN_PORT);
    {
        let _taken = UdpSocket::bind(sip).unwrap();
        let log_text = start_fails(&mut cluster).await;
        assert_contains(&log_text, &[&sip.to_string()]);
    }
    for address in [rpc, admin] {
        let _taken = TcpListener::bind(address).unwrap();
        let log_text = start_fails(&mut cluster).await;
        assert_contains(&log_text, &[&address.to_string()]);
    }
    cluster.pass().unwrap();
}

/// Starts and stops a cluster, so that its data directories exist.
async fn with_data() -> Cluster {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    for id in 1..=3 {
        cluster.kill(id).unwrap();
    }
    cluster
}

#[tokio::test]
async fn a_data_directory_of_another_cluster() {
    let mut cluster = with_data().await;
    edit(&mut cluster, "name = \"test\"", "name = \"other\"");
    let log_text = start_fails(&mut cluster).await;
    assert_contains(&log_text, &["data directory", "\"test\"", "\"other\""]);
    cluster.pass().unwrap();
}

/// The killed process may have left its address, and with it a route that attracts calls.
#[tokio::test]
async fn a_node_that_cannot_open_its_store_releases_its_virtual_ip() {
    let mut cluster = with_data().await;
    let moves = cluster.dir().join("moves");
    let args = format!(r#"["-c", "echo $0 $1 >> {}"]"#, moves.display());
    let command = format!("virtual_ip.command = {{ program = \"/bin/sh\", args = {args} }}");
    edit(&mut cluster, "virtual_ip = \"bind\"", &command);
    {
        let lock = fs::File::open(cluster.node(1).unwrap().data_dir.join("LOCK")).unwrap();
        lock.lock().unwrap();
        assert_contains(&start_fails(&mut cluster).await, &["stop that process"]);
        assert!(!moves.exists(), "the address belongs to the process that has the directory");
    }
    edit(&mut cluster, "name = \"test\"", "name = \"other\"");
    assert_contains(&start_fails(&mut cluster).await, &["data directory"]);
    let expected = format!("release {}\n", cluster.sip(1).ip());
    assert_eq!(fs::read_to_string(moves).unwrap_or_default(), expected);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_data_directory_of_another_node() {
    let mut cluster = with_data().await;
    let own = cluster.node(1).unwrap().data_dir.display().to_string();
    let other = cluster.node(2).unwrap().data_dir.display().to_string();
    edit(&mut cluster, &own, &other);
    let log_text = start_fails(&mut cluster).await;
    assert_contains(&log_text, &["data directory", &other, "node 2", "node 1"]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_data_directory_of_another_format_version() {
    let mut cluster = with_data().await;
    let path = cluster.node(1).unwrap().data_dir.join("IDENTITY");
    let text = fs::read_to_string(&path).unwrap();
    let line = text.lines().find(|line| line.contains("format")).unwrap().to_owned();
    let digits: String = line.chars().filter(char::is_ascii_digit).collect();
    fs::write(&path, text.replacen(&line, &line.replacen(&digits, "999", 1), 1)).unwrap();
    let log_text = start_fails(&mut cluster).await;
    assert_contains(&log_text, &["data directory", "format 999"]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn a_data_directory_in_use() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    cluster.kill(1).unwrap();
    let own = cluster.node(1).unwrap().data_dir.display().to_string();
    let other = cluster.node(2).unwrap().data_dir.display().to_string();
    edit(&mut cluster, &own, &other);
    let log_text = start_fails(&mut cluster).await;
    assert_contains(&log_text, &[&other]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn an_open_admin_api() {
    let options = ClusterOptions { admin_token: None, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let listen = cluster.site().node(1, ADMIN_PORT).to_string();
    edit(&mut cluster, &listen, &format!("0.0.0.0:{ADMIN_PORT}"));
    let log_text = start_fails(&mut cluster).await;
    assert_contains(&log_text, &["admin.listen", "token"]);
    cluster.pass().unwrap();
}

#[tokio::test]
async fn an_export_that_starts_before_its_node_finds_the_token() {
    let options = ClusterOptions { admin_token: None, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let admin = Admin::new(cluster.site().node(1, ADMIN_PORT));
    let mut export = tokio::process::Command::from(cluster.command());
    export.args(["cdr", "export", "--follow", "--url", admin.url()]).kill_on_drop(true);
    let mut export = export.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut errors = BufReader::new(export.stderr.take().unwrap()).lines();
    let mut cdrs = BufReader::new(export.stdout.take().unwrap()).lines();
    timeout(LIMIT, errors.next_line()).await.expect("the export reports that it waits").unwrap();

    cluster.start_all().await.unwrap();
    let selftest = cluster.command().args(["selftest", "--url", admin.url()]).output().unwrap();
    assert!(selftest.status.success(), "{selftest:?}");
    let cdr = timeout(LIMIT, cdrs.next_line()).await.unwrap().unwrap();
    assert!(cdr.is_some(), "the export ended: {:?}", errors.next_line().await);
    cluster.pass().unwrap();
}

/// Another local user can neither call the API without the token nor read the token file.
#[tokio::test]
async fn other_local_users_have_no_admin_access() {
    let options = ClusterOptions { admin_token: None, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    // Simulate a data directory that was created by hand and is world-accessible.
    let data = cluster.node(1).unwrap().data_dir.clone();
    fs::create_dir(&data).unwrap();
    for dir in [data.as_path(), cluster.dir()] {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o777)).unwrap();
    }
    cluster.start_all().await.unwrap();
    let outsider = Admin::new(cluster.site().node(1, ADMIN_PORT));
    for path in ["/v1/snapshot", "/v1/users", "/v1/cluster/health", "/v1/calls", "/v1/cdrs"] {
        assert_eq!(status(&outsider, path).await, 401, "{path} without a token");
        let wrong = outsider.clone().with_token("wrong-horse-battery-staple");
        assert_eq!(status(&wrong, path).await, 401, "{path} with a wrong token");
    }
    assert_eq!(status(&outsider, "/metrics").await, 200, "another user may scrape the metrics");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&data), 0o700);
    for entry in fs::read_dir(&data).unwrap().chain(fs::read_dir(data.join("db")).unwrap()) {
        let path = entry.unwrap().path();
        assert_eq!(mode(&path) & 0o077, 0, "{}", path.display());
    }
    let file = data.join("admin.token");
    let first = fs::read_to_string(&file).unwrap();
    let cli = || {
        let mut command = cluster.command();
        command.args(["status", "--url", outsider.url(), "--token-file"]).arg(&file);
        command
    };
    assert!(cli().output().unwrap().status.success(), "the node's own user");
    let other_user = cli().uid(UNPRIVILEGED_UID).output().expect("changing the user needs root");
    assert!(!other_user.status.success());
    // A token captured by impersonating the stopped node is invalid after the restart.
    cluster.kill(1).unwrap();
    cluster.start_all().await.unwrap();
    let caught = outsider.with_token(first.trim());
    assert_eq!(status(&caught, "/v1/calls").await, 401);
    assert_eq!(status(&cluster.admin(1), "/v1/calls").await, 200);
    cluster.pass().unwrap();
}

const UNPRIVILEGED_UID: u32 = 65_534;

#[tokio::test]
async fn configured_token_is_required_on_every_path() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let outsider = Admin::new(cluster.site().node(1, ADMIN_PORT));
    for path in ["/v1/cluster/health", "/metrics"] {
        assert_eq!(status(&outsider, path).await, 401, "{path} without a token");
        assert_eq!(status(&cluster.admin(1), path).await, 200, "{path}");
    }
    cluster.pass().unwrap();
}

async fn status(admin: &Admin, path: &str) -> u16 {
    admin.request("GET", path).await.unwrap().status
}
