//! Real destinations for sinks: PostgreSQL and SeaweedFS, and a proxy that withholds their responses.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Program;
use crate::ua::{AUTHORITY, UaCertificates};

/// The password of the PostgreSQL user, and the secret access key for S3.
pub const STORE_SECRET: &str = "only-the-store-knows";

/// A PostgreSQL server.
#[derive(Debug)]
pub struct PostgresServer {
    at: SocketAddr,
    programs: PathBuf,
    /// Command-line options. Paths are relative to the data directory.
    settings: &'static str,
    server: Option<Program>,
    dir: TempDir,
}

impl PostgresServer {
    /// Returns the directory of PostgreSQL's binaries, or an error that names the package.
    pub fn programs() -> anyhow::Result<PathBuf> {
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let programs = versions
            .map(|version| version.path().join("bin"))
            .find(|dir| dir.join("initdb").exists());
        programs.context("PostgreSQL is not installed: apt-get install postgresql")
    }

    fn new(at: SocketAddr, settings: &'static str) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        chown(dir.path(), unprivileged(), None)?;
        Ok(Self { at, programs: Self::programs()?, settings, server: None, dir })
    }

    /// Starts a server that never syncs, and accepts only TLS and SCRAM over the network.
    pub async fn start(at: SocketAddr) -> anyhow::Result<Self> {
        let settings = "-F -l -c shared_buffers=16MB -c ssl_cert_file=../certificate.pem \
                        -c ssl_key_file=../key.pem";
        let mut this = Self::new(at, settings)?;
        let dir = this.dir.path();
        UaCertificates::make(dir, &[at.ip()])?;
        fs::set_permissions(dir.join("key.pem"), fs::Permissions::from_mode(0o600))?;
        chown(dir.join("key.pem"), unprivileged(), None)?;
        this.create("hostssl all all all scram-sha-256").await?;
        this.query(&format!("ALTER USER holdline PASSWORD '{STORE_SECRET}'"))?;
        Ok(this)
    }

    /// Starts a primary and its synchronous standby. Both sync every commit, and accept plaintext
    /// connections without a password.
    pub async fn start_replicated(at: [SocketAddr; 2]) -> anyhow::Result<[Self; 2]> {
        let [primary, standby] = at.map(|at| Self::new(at, "-c synchronous_standby_names=*"));
        let mut primary = primary?;
        let mut standby = standby?;
        primary.create("host all,replication all 127.0.0.0/8 trust").await?;
        let copy = format!("-D data -R -c fast -d postgres://holdline@{}", primary.at);
        output(standby.command("pg_basebackup").args(copy.split(' ')))?;
        // `initdb` has not synced its files, and their writeback would delay commits.
        output(primary.command("initdb").args(["--sync-only", "data"]))?;
        standby.resume().await?;
        let server = standby.server.as_ref().context("the standby is not running")?;
        wait_for(server, || primary.check_synchronous()).await?;
        Ok([primary, standby])
    }

    /// Creates a database and starts its server. `access` is a line of `pg_hba.conf`.
    async fn create(&mut self, access: &str) -> anyhow::Result<()> {
        output(self.command("initdb").args("-N -U holdline -E UTF8 --no-locale data".split(' ')))?;
        let rules = format!("local all all trust\n{access}\n");
        fs::write(self.dir.path().join("data/pg_hba.conf"), rules)?;
        self.resume().await
    }

    /// Fails unless commits wait for exactly one standby.
    pub fn check_synchronous(&self) -> anyhow::Result<()> {
        let states = self.query("SELECT sync_state FROM pg_stat_replication")?;
        ensure!(states == ["sync"], "expected one synchronous standby, found {states:?}");
        Ok(())
    }

    /// Returns the ID of the main process, which is the parent of all others.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.server.as_ref().map(Program::pid)
    }

    /// Starts the server again after [`Self::crash`].
    pub async fn resume(&mut self) -> anyhow::Result<()> {
        let mut command = self.command("postgres");
        let dir = self.dir.path().display();
        let settings =
            format!("-D data -h {} -p {} -k {dir} {}", self.at.ip(), self.at.port(), self.settings);
        command.args(settings.split(' '));
        let log = self.dir.path().join("log");
        let server = Program::start("postgres", "postgresql", &mut command, &log)?;
        wait_for(&server, || self.query("SELECT 1")).await?;
        self.server = Some(server);
        Ok(())
    }

    /// Stops the server without a checkpoint.
    pub fn crash(&mut self) {
        let _not_running =
            self.command("pg_ctl").args("stop -D data -m immediate".split(' ')).output();
        self.server = None;
    }

    /// Runs SQL and returns the rows, with `|` between their columns.
    pub fn query(&self, sql: &str) -> anyhow::Result<Vec<String>> {
        let mut psql = self.command("psql");
        psql.args("-X -q -A -t -U holdline -d postgres -h".split(' ')).arg(self.dir.path());
        let rows = output(psql.args(["-p", &self.at.port().to_string(), "-c", sql]))?;
        Ok(rows.lines().map(str::to_owned).collect())
    }

    /// Records every attempt to insert a CDR in the table `attempts`, where a repeat shows although
    /// the primary key absorbs it. The sink must have created its table.
    pub fn record_attempts(&self) -> anyhow::Result<()> {
        self.query(
            "CREATE TABLE attempts (id text); \
             CREATE FUNCTION attempt() RETURNS trigger LANGUAGE plpgsql \
             AS 'BEGIN INSERT INTO attempts VALUES (NEW.id); RETURN NEW; END'; \
             CREATE TRIGGER attempt BEFORE INSERT ON holdline_cdrs \
             FOR EACH ROW EXECUTE FUNCTION attempt()",
        )
        .map(drop)
    }

    /// Returns a `[[sink]]` that connects to `via`, which is on the server's IP address.
    #[must_use]
    pub fn sink(&self, name: &str, via: SocketAddr) -> String {
        format!(
            "[[sink]]\nname = '{name}'\ntype = 'postgres'\nurl = 'postgres://{via}/postgres'\n\
             username = 'holdline'\npassword = '{STORE_SECRET}'\ntls_ca = '{}'\ninterval_ms = 100\n",
            self.dir.path().join(AUTHORITY).display()
        )
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(self.dir.path());
        if let Some(user) = unprivileged() {
            command.uid(user).gid(user);
        }
        command
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.crash();
    }
}

/// PostgreSQL does not run as root, so root runs it as the unprivileged user 65534.
fn unprivileged() -> Option<u32> {
    rustix::process::geteuid().is_root().then_some(65_534)
}

/// An S3 server with the bucket `cdrs`. It checks signatures.
#[derive(Debug)]
pub struct S3Server {
    pub at: SocketAddr,
    _server: Program,
    _dir: TempDir,
}

impl S3Server {
    /// Starts SeaweedFS, which takes ten fixed ports on `ip`. Versions 4.12 to 4.20 can loop and
    /// take a whole core (<https://github.com/seaweedfs/seaweedfs/issues/9045>).
    pub async fn start(ip: IpAddr) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let at = SocketAddr::new(ip, 8333);
        let login = serde_json::json!([{"accessKey": "key", "secretKey": STORE_SECRET}]);
        let users = serde_json::json!([{"name": "t", "credentials": login, "actions": ["Admin"]}]);
        fs::write(dir.path().join("s3.json"), format!("{{\"identities\": {users}}}"))?;
        let options = format!(
            "server -dir=. -ip={ip} -ip.bind={ip} -s3 -s3.config=s3.json -volume.max=16 \
             -master.volumeSizeLimitMB=1024 -master.telemetry=false"
        );
        let mut command = Command::new("weed");
        command.args(options.split(' ')).current_dir(dir.path());
        let server = Program::start("weed", "seaweedfs", &mut command, &dir.path().join("log"));
        let server = server.map_err(|_| {
            anyhow::anyhow!(
                "weed is not in the PATH: micromamba create -p DIR -c conda-forge seaweedfs=4.09"
            )
        })?;
        wait_for(&server, || request(at, "PUT", &[String::new()])).await?;
        Ok(Self { at, _server: server, _dir: dir })
    }

    /// Returns the names of the objects whose names start with `prefix`, in order.
    pub fn names(&self, prefix: &str) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::<String>::new();
        loop {
            let after =
                names.last().map(|name| format!("&start-after={}", holdline_api::encoded(name)));
            let query = format!("?list-type=2&prefix={prefix}{}", after.unwrap_or_default());
            let page = request(self.at, "GET", &[query])?;
            let keys = page.split("<Key>").skip(1).filter_map(|part| part.split_once('<'));
            names.extend(keys.map(|(key, _)| key.to_owned()));
            if !page.contains("<IsTruncated>true") {
                return Ok(names);
            }
        }
    }

    /// Returns the contents of these objects, one after the other.
    pub fn contents(&self, names: &[String]) -> anyhow::Result<String> {
        request(self.at, "GET", &names.iter().map(|name| format!("/{name}")).collect::<Vec<_>>())
    }

    /// Deletes the objects whose names start with `prefix`.
    pub fn delete(&self, prefix: &str) -> anyhow::Result<()> {
        let paths: Vec<_> = self.names(prefix)?.iter().map(|name| format!("/{name}")).collect();
        paths.chunks(1_000).try_for_each(|paths| request(self.at, "DELETE", paths).map(drop))
    }

    /// Returns a `[[sink]]` that connects to `via`, and whose prefix is its name.
    #[must_use]
    pub fn sink(name: &str, via: SocketAddr) -> String {
        format!(
            "[[sink]]\nname = '{name}'\ntype = 's3'\nurl = 'http://{via}'\nbucket = 'cdrs'\n\
             prefix = '{name}'\naccess_key = 'key'\nsecret = '{STORE_SECRET}'\ninterval_ms = 500\n"
        )
    }
}

fn request(at: SocketAddr, method: &str, paths: &[String]) -> anyhow::Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["-sSf", "--fail-early", "--noproxy", "*", "-m", "20", "-X", method]);
    curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", &format!("key:{STORE_SECRET}")]);
    curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    output(curl.args(paths.iter().map(|path| format!("http://{at}/cdrs{path}"))))
}

fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

async fn wait_for<T>(
    server: &Program,
    probe: impl Fn() -> anyhow::Result<T>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_LIMIT;
    while let Err(error) = probe() {
        ensure!(Instant::now() < deadline, server.late(error.to_string(), START_LIMIT));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

const START_LIMIT: Duration = Duration::from_secs(60);

/// A TCP proxy that runs until dropped. While `holds` is true, requests reach the server but its
/// responses wait, so the client does not learn that its write has succeeded.
pub async fn withholding_proxy(
    at: SocketAddr,
    server: SocketAddr,
    holds: watch::Receiver<bool>,
) -> std::io::Result<JoinSet<()>> {
    let listener = TcpListener::bind(at).await?;
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            while connections.try_join_next().is_some() {}
            connections.spawn(relay(client, server, holds.clone()));
        }
    });
    Ok(task)
}

async fn relay(
    client: TcpStream,
    server: SocketAddr,
    mut holds: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (mut from_server, mut to_server) = TcpStream::connect(server).await?.into_split();
    let (mut from_client, mut to_client) = client.into_split();
    let requests = tokio::io::copy(&mut from_client, &mut to_server);
    let responses = async {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let length = from_server.read(&mut buffer).await?;
            ensure!(length > 0, "the server closed the connection");
            holds.wait_for(|holds| !holds).await.map(drop)?;
            to_client.write_all(&buffer[..length]).await?;
        }
    };
    tokio::select! {
        copied = requests => Ok(copied.map(drop)?),
        closed = responses => closed,
    }
}
