//! Admin API access control and auditing: HTTPS, tokens, client certificates, and the audit log
//! during node failures.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use holdline_api as api;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::stage::Stage;
use serde_json::{Value, json};

use crate::until;

/// Runs a command. Returns its standard output on success, or its standard error.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim().to_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Runs a CLI command with the root token.
fn root(cluster: &Cluster, line: &str) -> String {
    let words: Vec<_> = line.split(' ').collect();
    run(cluster.operator(&words).current_dir(cluster.dir())).unwrap()
}

/// Runs a CLI command as a user who has only a contexts file.
fn person(cluster: &Cluster, line: &str) -> Result<String, String> {
    let mut command = Command::new(cluster.program());
    command.env_clear().env("HOME", cluster.dir()).current_dir(cluster.dir());
    run(command.args(line.split(' ')))
}

fn https(cluster: &Cluster, node: u64) -> String {
    cluster.admin(node).url().replace("http:", "https:")
}

fn audit_log(cluster: &Cluster) -> Vec<Value> {
    let lines = run(&mut cluster.operator(&["audit", "export"])).unwrap_or_default();
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_and_certificates_work_on_every_node_until_expired_or_revoked() {
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    // Node 3 uses an operator-supplied certificate.
    root(&cluster, "ca init --cluster own --dir own");
    root(&cluster, &format!("ca issue 3 --dir own --host {}", cluster.sip(3).ip()));
    let config = cluster.node(3).unwrap().config.clone();
    let own = "\n[admin.tls]\ncertificate = \"own/node-3.pem\"\nkey = \"own/node-3.key\"\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + own).unwrap();
    cluster.start_all().await.unwrap();
    let as_user = |line: &str| person(&cluster, line);
    let dir = cluster.dir();
    let assert_rejected = |line: &str, why: &str| {
        let error = as_user(line).unwrap_err();
        assert!(error.contains(why), "{line}: {error}");
    };

    fs::write(dir.join("ann"), root(&cluster, "token create ann --role viewer")).unwrap();
    fs::set_permissions(dir.join("ann"), fs::Permissions::from_mode(0o600)).unwrap();
    let login =
        format!("login a --token-file ann --url {},{}", https(&cluster, 2), https(&cluster, 1));
    assert_rejected(&login, "--ca-file");
    as_user(&format!("{login} --ca-file node-1/admin-ca.pem")).unwrap();
    let contexts = dir.join(".config/holdline/contexts.toml");
    assert_eq!(fs::metadata(&contexts).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!as_user("status").unwrap().contains("no response from"));
    assert_rejected("cdr list", "requires the role billing");

    let bob = rcgen::generate_simple_self_signed(["bob".to_owned()]).unwrap();
    fs::write(dir.join("bob.pem"), bob.signing_key.serialize_pem() + &bob.cert.pem()).unwrap();
    let login =
        format!("login b --client-cert bob.pem --ca-file own/ca.pem --url {}", https(&cluster, 3));
    assert_rejected(&login, "the client certificate is unknown");
    root(&cluster, "token create bob --role admin --certificate bob.pem");
    assert_rejected(
        &format!("{login} --client-key own/node-3.key"),
        "does not match the private key",
    );
    as_user(&login).unwrap();
    fs::write(dir.join("c.toml"), cluster.initial_config() + "# edited\n").unwrap();
    as_user("config apply c.toml").unwrap();
    assert_eq!(cluster.admin(1).fetch(api::get_config()).await.unwrap().author, "bob");
    let trunk = json!({"address": "127.0.0.250:5060", "credentials": {"username": "u", "password": "hunter2"}});
    cluster.admin(3).put("/v1/trunks/new", &trunk).await.unwrap();
    let printed = as_user("audit list").unwrap();
    assert!(printed.contains("127.0.0.250:5060") && !printed.contains("hunter2"), "{printed}");

    as_user("context use a").unwrap();
    cluster.admin(3).request("POST", "/v1/tokens/ann/renew?ttl_s=1").await.unwrap();
    until("the token expires", async || {
        as_user("whoami").is_err_and(|error| error.contains("expired at"))
    })
    .await;
    as_user("token renew ann --context b").unwrap();
    assert!(as_user("whoami").unwrap().starts_with("ann: viewer for all tenants, expires"));
    as_user("token revoke ann --context b --yes").unwrap();
    assert_rejected("whoami", "has been revoked");
    fs::set_permissions(&contexts, fs::Permissions::from_mode(0o644)).unwrap();
    assert_rejected("whoami", "chmod 600");
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audit_log_survives_node_loss_quorum_loss_and_a_flood() {
    let options = ClusterOptions { registrar: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let secret = root(&cluster, "token create ops --role operator");
    let one = cluster.admin(1).with_token(&secret);
    let three = cluster.admin(3).with_token(&secret);
    let outsider = cluster.admin(1).with_token("hlt_guess");
    for n in 0..50 {
        outsider.request("GET", &format!("/v1/users/{n}")).await.unwrap();
    }

    // Node 3 is killed while it serves writes, and its audit spool is never recovered.
    let user = json!({"password": "correct horse battery"});
    let write = async |writer| {
        let mut n = 0;
        while three.put(&format!("/v1/users/u{writer}-{n}@users.test"), &user).await.is_ok() {
            n += 1;
        }
    };
    let users = async || one.users().await.ok();
    tokio::join!(futures::future::join_all((0..8).map(write)), async {
        until("users are written", async || users().await.is_some_and(|all| all.len() > 20)).await;
        cluster.kill(3).unwrap();
    });

    // Node 1 serves personal data without a quorum, and is then killed too.
    cluster.kill(2).unwrap();
    one.health().await.unwrap();
    assert_eq!(one.request("GET", "/v1/cdrs?consistency=stale").await.unwrap().status, 200);
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    cluster.restart(2).unwrap();
    let is_the_read = |record: &&Value| {
        record["action"] == "GET /v1/cdrs?consistency=stale" && record["actor"] == "ops"
    };
    until("the read is audited", async || {
        audit_log(&cluster).iter().filter(is_the_read).count() == 1
    })
    .await;

    let log = audit_log(&cluster);
    for user in users().await.unwrap() {
        let action = format!("PUT /v1/users/{}", user.aor);
        assert!(
            log.iter().any(|record| record["action"] == action && record["source"].is_string()),
            "{action}"
        );
    }
    let rejections = log.iter().filter(|record| record["kind"] == "rejection").count();
    assert!((20..=42).contains(&rejections), "{rejections}");
    assert_eq!(root(&cluster, "audit verify").matches("none altered or missing").count(), 2);
    cluster.pass().unwrap();
}

/// The checks are in `schemathesis/hooks.py`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes and needs Schemathesis; run with make interop"]
async fn schemathesis_finds_no_5xx_and_no_data_leak_between_roles() {
    // A single node cannot lose its quorum to CPU load or an admin request, so any 5xx is a bug.
    let mut stage =
        Stage::open(&ClusterOptions { nodes: 1, registrar: true, ..ClusterOptions::default() }, 1)
            .await
            .unwrap();
    let numbers = stage.bring_up(4, 1).await.unwrap();
    stage.hang_up(&numbers[..2]).await.unwrap();
    let cluster = &stage.cluster;
    let text = stage.cluster.initial_config();
    fs::write(cluster.dir().join("c.toml"), text + include_str!("schemathesis/canaries.toml"))
        .unwrap();
    root(cluster, "config apply c.toml");
    root(cluster, "tenant add canary-tenant-row");
    root(cluster, "application add ivr tenant=canary-tenant-row url=https://canary-tenant.test/");
    let user = json!({"password": "canary-secret", "tenant": "canary-tenant"});
    assert_eq!(
        cluster.admin(1).put("/v1/users/canary-person@users.test", &user).await.unwrap().status,
        200
    );
    let calls = cluster.admin(1).calls().await;
    let cdrs = cluster.admin(1).cdrs().await;
    let known =
        json!({"calls": calls.unwrap(), "cdrs": cdrs.unwrap(), "root": cluster.admin(1).token()});

    let set = |name, or: &str| std::env::var(name).unwrap_or_else(|_| or.to_owned());
    let mut failed = Vec::new();
    // Roles that can delete the canaries run last.
    let roles = "viewer:own billing:own operator:own admin:own viewer: billing: operator: admin:";
    for who in set("SCHEMATHESIS_ROLES", roles).split(' ') {
        let (role, tenant) = who.split_once(':').unwrap();
        let scope = if tenant.is_empty() { String::new() } else { format!(" --tenant {tenant}") };
        let secret =
            root(cluster, &format!("token create fuzz-{role}{tenant} --role {role}{scope}"));
        let url = https(cluster, 1);
        let phases = set("SCHEMATHESIS_PHASES", "examples,coverage,fuzzing");
        let line =
            format!("run {url}/v1/openapi.json --phases {phases} --checks {CHECKS} {OPTIONS}");
        let status = Command::new(set("SCHEMATHESIS", "schemathesis"))
            .current_dir(cluster.dir())
            .envs([("SCHEMATHESIS_HOOKS", HOOKS), ("PYTHONDONTWRITEBYTECODE", "1")])
            .envs([("WHO", who), ("KNOWN", &known.to_string())])
            .args(line.split(' '))
            .args(["-H", &format!("Authorization: Bearer {secret}")])
            .args(["--max-examples", &set("SCHEMATHESIS_EXAMPLES", "8")])
            .status()
            .expect("schemathesis must be on the PATH, or its path set in SCHEMATHESIS");
        failed.extend((!status.success()).then(|| who.to_owned()));
    }
    assert!(failed.is_empty(), "{failed:?}");
    root(&stage.cluster, "audit verify");
    stage.cluster.pass().unwrap();
}

const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,respects_role";
const OPTIONS: &str =
    "--tls-verify node-1/admin-ca.pem --suppress-health-check all --no-shrink --no-color";
const HOOKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/schemathesis/hooks.py");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_closes_the_streams_of_a_token_on_every_node() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let secret = root(&cluster, "token create wall --role viewer");
    let mut streams = Vec::new();
    for node in 1..=3 {
        for path in ["/v1/whoami", "/console/live/trunks"] {
            let admin = cluster.admin(node);
            let host = admin.url().trim_start_matches("http://");
            let mut stream = tokio::net::TcpStream::connect(host).await.unwrap();
            let head = format!(
                "GET {path} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {secret}\r\n\r\n"
            );
            stream.write_all(head.as_bytes()).await.unwrap();
            let mut status = [0; 12];
            stream.read_exact(&mut status).await.unwrap();
            assert_eq!(&status, b"HTTP/1.1 200");
            streams.push(stream);
        }
    }
    root(&cluster, "token revoke wall");
    // An idle connection would otherwise stay open for 10 s.
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
    for mut stream in streams {
        let mut rest = Vec::new();
        let _closed =
            tokio::time::timeout_at(deadline, stream.read_to_end(&mut rest)).await.unwrap();
    }
    cluster.pass().unwrap();
}
