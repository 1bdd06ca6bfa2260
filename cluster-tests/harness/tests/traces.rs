//! Call traces: ladder diagrams across takeovers and for rejected calls, pcapng export and HEP3.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use holdline_api as api;
use holdline_api::TracesQuery;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, Site};
use holdline_cluster_tests::peers::Program;
use holdline_cluster_tests::stage::{Scene, Stage, StagePhase, Victim};
use holdline_cluster_tests::ua::{
    AUTHORITY, Agent, CalleeScript, CallerPlan, Kind, Order, UaCertificates, Way,
};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::{Instant, timeout};

use crate::configuration::run_ok;
use crate::until;

const LIMIT: Duration = Duration::from_secs(60);

fn trace(cluster: &Cluster, args: &[&str]) -> String {
    run_ok(cluster.operator(&["call", "trace"]).args(args))
}

fn ladder(cluster: &Cluster, call: &str) -> Value {
    serde_json::from_str(&trace(cluster, &[call, "-o", "json"])).unwrap()
}

/// Checks that `words` appear in `text` in order.
fn assert_contains(text: &str, words: &[&str]) {
    let mut rest = text;
    for word in words {
        rest = rest
            .split_once(word)
            .unwrap_or_else(|| panic!("{word:?} is missing or out of order:\n{text}"))
            .1;
    }
}

/// Checks that the ladder has a row for each message that either party received at a time selected
/// by `is_kept`.
fn assert_complete(stage: &Stage, number: &str, is_kept: impl Fn(Instant) -> bool) -> Value {
    let received = [("caller", &stage.caller), ("callee", &stage.callee)]
        .map(|(role, agent)| (role, agent.ledger().call(number).unwrap().events.clone()));
    let ladder = ladder(&stage.cluster, number);
    let mut rows = ladder["rows"].as_array().unwrap().clone();
    for (role, events) in received {
        for event in events.iter().filter(|event| event.way == Way::Received && is_kept(event.at)) {
            let (status, method) = match event.kind {
                Kind::Request(method) => (None, method),
                Kind::Response(status, method) => (Some(u64::from(status)), method),
            };
            let cseq = format!(" {method:?}\n").to_uppercase();
            let found = rows.iter().position(|row| {
                row["to"]
                    .as_u64()
                    .is_some_and(|to| ladder["participants"][to as usize]["role"] == role)
                    && row["status"].as_u64() == status
                    && row["message"].as_str().unwrap().contains(&cseq)
            });
            rows.remove(found.unwrap_or_else(|| {
                panic!(
                    "the ladder lacks {event:?} to the {role}:\n{}",
                    trace(&stage.cluster, &[number])
                )
            }));
        }
    }
    ladder
}

async fn kill_in(phases: &[StagePhase]) {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    for (&phase, victim) in
        phases.iter().zip([Victim::Follower, Victim::Leader].into_iter().cycle())
    {
        // A node flushes its traces before it serves a query, so nothing before that query may be
        // missing.
        let owner = stage.choose(victim).await.unwrap();
        let mut cli = stage.cluster.command();
        let mut written = Instant::now();
        cli.args(["call", "trace", "--url", stage.cluster.admin(owner).url()]);
        let mut before_the_kill = |step: &str| {
            if step.starts_with("killing") {
                written = Instant::now();
                run_ok(&mut cli);
            }
        };
        let scene = Scene { phase, victim, calls: 2 };
        let (node, batch) = scene.play(&mut stage, &mut before_the_kill).await.unwrap();
        let dead = batch.kill.unwrap().silent_from;
        until("its slots have moved", async || {
            let slots = stage.cluster.any_admin().unwrap().slots().await.unwrap();
            let found = trace(&stage.cluster, &[]);
            slots.iter().all(|slot| slot.owner != node)
                && batch.numbers.iter().all(|number| found.contains(number))
        })
        .await;
        for number in &batch.numbers {
            let ladder = assert_complete(&stage, number, |at| at > dead);
            assert_contains(
                &ladder["gaps"].to_string(),
                &[&format!("node {node} did not respond")],
            );
        }
        Scene::bring_back(&mut stage, node).await.unwrap();
        until("the restarted node responds", async || {
            !trace(&stage.cluster, &["-o", "json"]).contains("did not respond")
        })
        .await;
        for number in &batch.numbers {
            let ladder = assert_complete(&stage, number, |at| at < written || at > dead);
            assert_eq!(ladder["participants"][1]["name"], format!("node {node}"));
            let text = trace(&stage.cluster, &[number]);
            let goes_on = if phase == StagePhase::Received { "100 Trying" } else { "takes over" };
            let end = if phase == StagePhase::Canceling {
                "the caller canceled"
            } else {
                "the caller hung up"
            };
            assert_contains(&text, &["INVITE", &format!("gap: node {node} failed"), goes_on, end]);
        }
    }
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ladder_spans_a_takeover_and_names_its_gap() {
    kill_in(&[StagePhase::Ringing]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes a minute; run with make chaos"]
async fn a_ladder_spans_a_takeover_in_each_phase() {
    kill_in(&StagePhase::ALL).await;
}

async fn one_node(site: Site, more: String) -> Stage {
    let options =
        ClusterOptions { nodes: 1, more, log_level: "info".into(), ..ClusterOptions::default() };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    stage
}

async fn call(agent: &Agent, to: SocketAddr, number: &str) {
    agent.order(vec![Order::Place(CallerPlan::hold(number, to))]).await.unwrap();
    Stage::all(agent, &[number.to_owned()], LIMIT, "the call is rejected", |call| call.over)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_call_has_a_verdict_and_one_line_in_the_log() {
    let mut stage = one_node(Site::claim(1).unwrap(), String::new()).await;
    let to = stage.cluster.sip(1);
    let limits = stage.cluster.dir().join("limits.toml");
    fs::write(&limits, "[[class]]\nname = \"acme\"\nassured = \"1/h\"\nburst = 2\n").unwrap();
    run_ok(stage.cluster.operator(&["limit", "set"]).arg(limits));
    let outsider = Agent::start(stage.cluster.site().unknown_source(), 7).unwrap();
    let backup = Agent::start(stage.cluster.site().backup(), 8).unwrap();
    for (agent, status) in [(&stage.callee, 503), (&backup, 502)] {
        agent.order(vec![Order::Script("2".into(), CalleeScript::reject(status))]).await.unwrap();
    }
    let failover = [
        "within limits: class \"acme\"",
        "trunk callee responded with 503, failing over to backup",
        "Trunk problem: trunk backup",
    ];
    for (agent, number, words, logged) in [
        (
            &stage.caller,
            "200077701",
            failover,
            "trunk_in=caller trunk_out=backup status=502 end_reason=server_error phase=inviting",
        ),
        (
            &stage.caller,
            "500077702",
            ["INVITE", "404", "Configuration: no route"],
            "trunk_in=caller status=404 end_reason=no_route phase=routing",
        ),
        (
            &stage.caller,
            "100077703",
            ["INVITE", "503", "Configuration: a limit was reached (503: acme)"],
            "trunk_in=caller status=503 end_reason=limit_reached phase=admission",
        ),
        (
            &outsider,
            "100077704",
            ["INVITE", "403", "Caller problem: the source address"],
            "status=403 end_reason=unknown_source phase=admission",
        ),
    ] {
        call(agent, to, number).await;
        let call_id = agent.ledger().call(number).unwrap().call_id.clone();
        let id = ladder(&stage.cluster, &call_id)["call"]["id"].as_str().unwrap().to_owned();
        for name in [number, &id] {
            assert_contains(&trace(&stage.cluster, &[name]), &words);
        }
        until("the call is logged", async || {
            stage.cluster.node(1).unwrap().log_tail(99).contains(&id)
        })
        .await;
        let log = stage.cluster.node(1).unwrap().log_tail(1_000).replace('"', "");
        assert_eq!(
            log.matches(&format!("event=call.failed call={id} {logged}")).count(),
            1,
            "{log}"
        );
        assert!(!log.contains(number), "{log}");
    }
    for (unknown, expected) in [
        ("4711", ["no trace found for", "oldest trace is from 2"]),
        ("000100c0ffee00000001", ["there is no trace of call", "has traces since 2"]),
    ] {
        let output = stage.cluster.operator(&["call", "trace", unknown]).output().unwrap();
        assert_eq!(output.status.code(), Some(4));
        assert_contains(&String::from_utf8_lossy(&output.stderr), &expected);
    }
    let audit = async || stage.cluster.admin(1).request("GET", "/v1/audit").await.unwrap().body;
    until("the read is audited", async || audit().await.contains("GET /v1/traces/ffff")).await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_spans_follow_a_call_and_an_api_request_in_both_formats() {
    for format in ["text", "json"] {
        let log_level = "info,holdline_switch=debug".into();
        let options = ClusterOptions { nodes: 1, log_level, ..ClusterOptions::default() };
        let mut stage = Stage::open_at(Site::claim(1).unwrap(), &options, 1).unwrap();
        let file = stage.cluster.node(1).unwrap().config.clone();
        let config = fs::read_to_string(&file).unwrap().replace("\"text\"", &format!("{format:?}"));
        fs::write(&file, config).unwrap();
        stage.cluster.start_all().await.unwrap();
        let numbers = stage.bring_up(1, 1).await.unwrap();
        let call = ladder(&stage.cluster, &numbers[0])["call"]["id"].as_str().unwrap().to_owned();
        let admin = stage.cluster.admin(1);
        admin.send(api::hang_up_call(&call)).await.unwrap();
        let key = crate::backup::secret(stage.cluster.dir(), "backup.key", &"07".repeat(32));
        let copy = stage.cluster.dir().join("copy");
        run_ok(stage.cluster.operator(&["snapshot", "save", "--key-file", &key]).arg(copy));

        let slot = u16::from_str_radix(&call[..4], 16).unwrap();
        let slot = format!("slot={slot}");
        let call = format!("call={call}");
        let node = stage.cluster.node(1).unwrap();
        let find = async |span: &[&str], event: &[&str]| {
            let found = || find_line(&node.log_tail(9_999), span, event);
            until(&format!("{format}: {event:?} in {span:?}"), async || found().is_some()).await;
            found().unwrap()
        };
        find(&["node=1", &slot], &["received", "method=INVITE"]).await;
        for event in [&["sending", "status=100"][..], &["proposing"], &["sending", "method=BYE"]] {
            find(&["node=1", &slot, &call], event).await;
        }
        // The backend logs this event in a task of its own.
        find(&["principal=root"], &["event=backup.completed"]).await;
        let request = ["method=DELETE", "route=/v1/calls/{id}", "principal=root"];
        let span = find(&request, &["event=call.hung_up"]).await;
        let id = span.iter().find_map(|field| field.strip_prefix("id=")).unwrap();
        assert!(admin.request("GET", "/v1/audit").await.unwrap().body.contains(id), "{id}");
        assert!(!node.log_tail(9_999).contains(&numbers[0]));
        stage.cluster.pass().unwrap();
    }
}

/// Returns the span of the first log line, in either format, whose span and event have these words.
/// A field is the word `key=value`.
fn find_line(log: &str, span: &[&str], event: &[&str]) -> Option<Vec<String>> {
    let words = |text: &str| text.split(' ').map(|word| word.replace('"', "")).collect::<Vec<_>>();
    let fields = |object: &Value| {
        let fields = object.as_object()?.iter().map(|(key, value)| format!("{key}={value}"));
        Some(words(&fields.collect::<Vec<_>>().join(" ").replace("message=", "")))
    };
    let parse = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(mut json) => Some((fields(&json["span"].take())?, fields(&json)?)),
        Err(_) => {
            let (span, event) = line.split_once('{')?.1.split_once("}: ")?;
            Some((words(span), words(event)))
        }
    };
    let has =
        |words: &[String], all: &[&str]| all.iter().all(|wanted| words.iter().any(|w| w == wanted));
    let found =
        log.lines().filter_map(parse).find(|line| has(&line.0, span) && has(&line.1, event));
    found.map(|(span, _)| span)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follow_streams_a_call_and_trace_settings_apply_immediately() {
    let mut stage = one_node(Site::claim(1).unwrap(), String::new()).await;
    let mut follow =
        stage.cluster.operator(&["call", "trace", "100100000", "--follow", "--messages"]);
    let mut follow = follow.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut text = String::new();
    let mut shown = BufReader::new(follow.stdout.take().unwrap());
    BufReader::new(follow.stderr.take().unwrap()).read_line(&mut text).unwrap();
    let numbers = stage.bring_up(1, 1).await.unwrap();
    assert_eq!(ladder(&stage.cluster, "100100000")["verdict"], Value::Null);
    while !text.contains(" ACK ") && shown.read_line(&mut text).unwrap() > 0 {}
    stage.hang_up(&numbers).await.unwrap();
    shown.read_to_string(&mut text).unwrap();
    assert!(follow.wait().unwrap().success());
    assert_contains(&text, &["waiting", "m=audio", " BYE ", "Answered: the caller hung up."]);
    assert!(text.matches("admission committed").count() == 1, "{text}");
    let of_callee = stage.callee.ledger().call(&numbers[0]).unwrap().call_id.clone();
    assert_eq!(ladder(&stage.cluster, &of_callee)["call"]["to"], numbers[0]);

    stage.cluster.seed("[trace]\nfailures_only = true\nbodies = false\n").unwrap();
    run_ok(
        stage.cluster.operator(&["config", "apply"]).arg(stage.cluster.dir().join("cluster.toml")),
    );
    let good = stage.bring_up(1, 1).await.unwrap();
    stage.hang_up(&good).await.unwrap();
    call(&stage.caller, stage.cluster.sip(1), "500077705").await;
    assert_contains(
        &trace(&stage.cluster, &["500077705", "--messages"]),
        &["X-Redacted-Body-Length"],
    );
    assert!(!trace(&stage.cluster, &[]).contains(&good[0]));
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unwritable_trace_store_leaves_a_gap_and_failure_logs_are_rate_limited() {
    let mut stage = one_node(Site::claim(1).unwrap(), String::new()).await;
    let admin = stage.cluster.admin(1);
    let ring = stage.cluster.node(1).unwrap().data_dir.join("traces");
    let has = async |name: &str| admin.metrics().await.unwrap().sum(name, &[]) > 0.0;
    trace(&stage.cluster, &[]);
    fs::write(&ring, "not a directory").unwrap();
    let numbers = stage.bring_up(1, 1).await.unwrap();
    until("trace records are dropped", async || has("holdline_trace_dropped_total").await).await;
    fs::remove_file(&ring).unwrap();
    stage.hang_up(&numbers).await.unwrap();
    until("traces are written without a query", async || has("holdline_trace_disk_bytes").await)
        .await;
    assert_contains(
        &trace(&stage.cluster, &[&numbers[0]]),
        &["gap: node 1 dropped", " BYE ", "hung up"],
    );

    let outsider = Agent::start(stage.cluster.site().unknown_source(), 7).unwrap();
    let mut number = 0;
    until("log lines are suppressed", async || {
        for _ in 0..20 {
            number += 1;
            call(&outsider, stage.cluster.sip(1), &number.to_string()).await;
        }
        has("holdline_logs_dropped_total").await
    })
    .await;
    assert!(stage.cluster.node(1).unwrap().log_tail(9_999).matches("call.failed").count() < number);
    stage.cluster.pass().unwrap();
}

fn collector(name: &str, address: SocketAddr, transport: &str) -> String {
    format!(
        "[[trace.hep]]\nname = \"{name}\"\naddress = \"{address}\"\ntransport = \"{transport}\"\npassword = \"sesame\"\n"
    )
}

/// Receives packets up to the first BYE.
async fn datagrams(socket: &UdpSocket) -> Vec<Vec<u8>> {
    let mut packets: Vec<Vec<u8>> = Vec::new();
    while packets.last().is_none_or(|packet| !String::from_utf8_lossy(packet).contains("BYE sip:"))
    {
        let mut packet = Vec::with_capacity(65_536);
        timeout(LIMIT, socket.recv_buf(&mut packet)).await.unwrap().unwrap();
        packets.push(packet);
    }
    packets
}

async fn assert_streams(mut stream: impl AsyncRead + Unpin, expected: &[u8]) {
    let mut read = vec![0; expected.len()];
    timeout(LIMIT, stream.read_exact(&mut read)).await.unwrap().unwrap();
    assert_eq!(read, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hep_collectors_get_the_same_packets_on_each_transport_while_others_hang_or_are_down() {
    let site = Site::claim(1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let [clear, secure, hanging, away] =
        [9060, 9061, 9062, 9063].map(|port| site.address(200, port));
    UaCertificates::make(dir.path(), &[secure.ip()]).unwrap();
    let ca = format!("tls_ca = {:?}\n", dir.path().join(AUTHORITY));
    let udp = UdpSocket::bind(clear).await.unwrap();
    let tcp = TcpListener::bind(clear).await.unwrap();
    let tls = TcpListener::bind(secure).await.unwrap();
    let _never_accepts = TcpListener::bind(hanging).await.unwrap();
    let more = [
        collector("hangs", hanging, "tls") + &ca,
        collector("away", away, "tcp"),
        collector("udp", clear, "udp"),
        collector("tcp", clear, "tcp"),
        collector("tls", secure, "tls") + &ca,
    ];
    let mut stage = one_node(site, more.concat()).await;
    let numbers = stage.bring_up(1, 1).await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    let packets = datagrams(&udp).await;
    let call_id = stage.caller.ledger().entries()[0].call_id.clone();
    assert!(packets.len() >= 10, "packets of both legs are expected");
    for packet in &packets {
        assert_contains(&String::from_utf8_lossy(packet), &["HEP3", "sesame", &call_id, "SIP/2.0"]);
    }
    assert_streams(timeout(LIMIT, tcp.accept()).await.unwrap().unwrap().0, &packets.concat()).await;
    let (stream, _) = timeout(LIMIT, tls.accept()).await.unwrap().unwrap();
    let stream = UaCertificates::read(dir.path()).unwrap().accept(stream).await.unwrap();
    assert_streams(stream, &packets.concat()).await;
    let admin = stage.cluster.admin(1);
    let mut number = 5_000;
    let dropped = async |name: &str| {
        admin
            .metrics()
            .await
            .unwrap()
            .sum("holdline_hep_dropped_total", &[&format!("collector=\"{name}\"")])
    };
    until("full queues drop packets", async || {
        for _ in 0..10 {
            number += 1;
            call(&stage.caller, stage.cluster.sip(1), &number.to_string()).await;
            admin
                .send(api::list_traces(&TracesQuery { limit: Some(1), ..Default::default() }))
                .await
                .unwrap();
        }
        dropped("hangs").await > 0.0 && dropped("away").await > 0.0
    })
    .await;
    assert!(dropped("udp").await < 1.0);
    stage.cluster.pass().unwrap();
}

/// Returns the given tshark fields, one line per SIP message in the file.
fn dissected(file: &std::path::Path, fields: &str) -> Vec<String> {
    let mut tshark = Command::new("tshark");
    tshark
        .arg("-r")
        .arg(file)
        .args("-o ip.check_checksum:true -o udp.check_checksum:true".split(' '));
    tshark
        .args(["-Y", "sip", "-T", "fields"])
        .args(fields.split(' ').flat_map(|field| ["-e", field]));
    run_ok(&mut tshark).lines().map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs tshark and sngrep; run with make interop"]
async fn tshark_and_sngrep_read_the_pcapng_and_sngrep_collects_the_same_by_hep() {
    let site = Site::claim(1).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let address = site.address(200, 9060);
    let file = |name: &str| dir.path().join(name);
    fs::write(file("rc"), "set eep.listen.pass sesame\nset eep.listen.uuid on\n").unwrap();
    let mut sngrep = Command::new("sngrep");
    sngrep.current_dir(dir.path()).args("-F -f rc -N -q -O collected.pcap -L".split(' '));
    sngrep.arg(format!("udp:{address}"));
    let _sngrep = Program::start("sngrep", "sngrep", &mut sngrep, &file("log")).unwrap();
    let sockets = || run_ok(Command::new("ss").arg("-Hlun"));
    until("sngrep listens", async || sockets().contains(&address.to_string())).await;
    let mut stage = one_node(site, collector("sngrep", address, "udp")).await;
    let numbers = stage.bring_up(1, 1).await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    let call_id = stage.caller.ledger().entries()[0].call_id.clone();
    let text = trace(
        &stage.cluster,
        &[&call_id, "--follow", "--pcap", file("ours.pcapng").to_str().unwrap()],
    );
    let fields = "ip.src udp.srcport ip.dst udp.dstport sip.Call-ID sip.CSeq sip.Status-Code";
    let ours = dissected(&file("ours.pcapng"), fields);
    assert_eq!(ours.len(), text.matches(['►', '◄']).count(), "{ours:#?}");
    assert!(ours[0].starts_with(&stage.cluster.site().caller().ip().to_string()));
    let checks =
        dissected(&file("ours.pcapng"), "ip.checksum.status udp.checksum.status _ws.malformed");
    assert!(checks.iter().all(|line| line == "1\t1\t"), "{checks:?}");
    assert_contains(
        &dissected(&file("ours.pcapng"), "frame.comment").concat(),
        &["admission committed", "hung up"],
    );
    run_ok(
        Command::new("sngrep")
            .current_dir(dir.path())
            .args("-F -N -q -I ours.pcapng -O read.pcap".split(' ')),
    );
    assert_eq!(dissected(&file("read.pcap"), fields), ours);
    until("sngrep has collected all packets", async || {
        dissected(&file("collected.pcap"), fields).len() >= ours.len()
    })
    .await;
    assert_eq!(dissected(&file("collected.pcap"), fields), ours);
    stage.cluster.pass().unwrap();
}
