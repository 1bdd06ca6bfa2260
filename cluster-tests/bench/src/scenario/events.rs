//! The `events` scenario: calls without a listener, with one event stream, and with one webhook.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use holdline_api::EventView;
use holdline_cluster_tests::cluster::{Admin, ClusterOptions};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Recorder;
use crate::args::Args;
use crate::rig::Rig;
use crate::system::SystemKind;

/// The type of a received event, and its age on arrival.
type Arrivals = mpsc::Sender<(String, Duration)>;

pub(super) const MAX_EVENTS: usize = 1 << 22;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let load = args.load(15, 5);
    for _ in 0..args.value(args.runs, 3, 1) {
        let mut baseline = None;
        for listener in ["none", "stream", "webhook"] {
            let (arrivals, mut arrived) = mpsc::channel(MAX_EVENTS);
            let mut options = args.cluster();
            let mut tasks = JoinSet::new();
            if listener == "webhook" {
                options.more = start_webhook(&mut tasks, arrivals.clone()).await?;
            }
            let options = ClusterOptions { overload: false, ..options };
            let mut rig = Rig::start(SystemKind::Holdline3, &options, load).await?;
            if listener == "stream" {
                let node = rig.system.ingress_node()?;
                tasks.spawn(follow(connect(&rig.system.cluster()?.admin(node)).await?, arrivals));
            }
            // The calls of the warm-up do not count.
            while arrived.try_recv().is_ok() {}
            let mut run = tokio::select! {
                run = rig.run(load) => run?,
                Some(ended) = tasks.join_next() => match ended?? {},
            };
            tokio::time::sleep(Duration::from_secs(1)).await;
            rig.system.stop()?;

            let sample = &mut run.summary;
            let parameters = json!({ "listener": listener });
            let parameters = load.parameters(parameters);
            let cpu = sample.get("cpu");
            baseline = baseline.or(cpu);
            sample.add("cpu_ratio", "x", cpu.zip(baseline).map(|(cpu, baseline)| cpu / baseline));
            let events: Vec<_> = std::iter::from_fn(|| arrived.try_recv().ok()).collect();
            for name in ["answered", "completed"].into_iter().filter(|_| listener != "none") {
                let of_kind =
                    events.iter().filter(|event| event.0.strip_prefix("call.") == Some(name));
                let delays: Vec<_> = of_kind.map(|event| event.1).collect();
                sample.add_latency(name, &delays);
                let missing = (run.calls - run.failed).saturating_sub(delays.len() as u64);
                recorder.expect_none(&parameters, missing, &format!("calls lack call.{name}"));
            }
            recorder.record(&parameters, sample);
            recorder.expect_none(&parameters, run.failed, "calls failed");
        }
    }
    Ok(())
}

/// Opens a stream. HTTP/1.0 has no chunked encoding, so the body is plain lines.
pub(super) async fn connect(admin: &Admin) -> Result<BufReader<TcpStream>> {
    let host = admin.url().trim_start_matches("http://");
    let token = admin.token().context("the node has no API token")?;
    let path = holdline_api::stream_events::PATH;
    let request =
        format!("GET {path} HTTP/1.0\r\nhost: {host}\r\nauthorization: Bearer {token}\r\n\r\n");
    let mut stream = BufReader::new(TcpStream::connect(host).await?);
    let mut status = String::new();
    stream.write_all(request.as_bytes()).await?;
    stream.read_line(&mut status).await?;
    ensure!(status.contains(" 200 "), "the stream was rejected: {status}");
    Ok(stream)
}

pub(super) async fn follow(stream: BufReader<TcpStream>, arrivals: Arrivals) -> Result<!> {
    let mut lines = stream.lines();
    while let Some(line) = lines.next_line().await? {
        if let Some(data) = line.strip_prefix("data: ") {
            arrivals.try_send(arrival(data.as_bytes())?)?;
        }
    }
    bail!("the stream has ended")
}

/// Starts a receiver, and returns the `[[webhook]]` that posts to it.
pub(super) async fn start_webhook(
    tasks: &mut JoinSet<Result<!>>,
    arrivals: Arrivals,
) -> Result<String> {
    let socket = TcpListener::bind("127.0.0.1:0").await?;
    let address = socket.local_addr()?;
    let secret = "A".repeat(32);
    tasks.spawn(serve(socket, arrivals));
    Ok(format!("[[webhook]]\nname = 'bench'\nurl = 'http://{address}/'\nsecret = '{secret}'"))
}

/// Receives webhooks. Connections stay open, as they do at a real receiver.
async fn serve(socket: TcpListener, arrivals: Arrivals) -> Result<!> {
    let mut connections = JoinSet::new();
    loop {
        connections.spawn(respond(socket.accept().await?.0, arrivals.clone()));
    }
}

async fn respond(stream: TcpStream, arrivals: Arrivals) -> Result<!> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.context("the connection has ended")?.parse()?];
        stream.read_exact(&mut body).await?;
        arrivals.try_send(arrival(&body)?)?;
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    }
}

/// An event is dated when its node proposes the change, on this machine's clock.
#[expect(clippy::disallowed_methods, reason = "events carry the wall-clock time")]
fn arrival(json: &[u8]) -> Result<(String, Duration)> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let event: EventView = serde_json::from_slice(json).context("not an event")?;
    let at = holdline_api::time::parse(&event.timestamp).context("invalid timestamp")?;
    Ok((event.kind, now.saturating_sub(Duration::from_millis(at.0))))
}
