use std::convert::Infallible;
use std::future::{Ready, poll_fn, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc;
use http::{HeaderMap, Request, Response};
use http_body::Body as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::{Service, ServiceExt};

use super::{DirectChannel, Http2Connection, frame, serve_direct};
use crate::Connect;

/// Answers with the request's fields and body.
#[derive(Clone)]
struct Echo;

impl NamedService for Echo {
    const NAME: &str = "echo";
}

impl Service<Request<Body>> for Echo {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        assert!(request.extensions().get::<()>().is_some(), "what is known of the connection");
        let (head, body) = request.into_parts();
        let mut response = Response::new(body);
        *response.headers_mut() = head.headers;
        ready(Ok(response))
    }
}

/// A port with that service.
struct EchoPort {
    arrive: mpsc::Sender<io::Result<DuplexStream>>,
    others: mpsc::Receiver<Http2Connection<DuplexStream>>,
    serving: JoinSet<()>,
}

impl EchoPort {
    fn open() -> Self {
        let ((arrive, incoming), (mut pass, others)) = (mpsc::channel(8), mpsc::channel(8));
        let mut serving = JoinSet::new();
        serving.spawn(serve_direct(incoming, Routes::new(Echo)).for_each(move |other| {
            pass.try_send(other.unwrap()).unwrap();
            ready(())
        }));
        Self { arrive, others, serving }
    }

    fn dial(arrive: &mpsc::Sender<io::Result<DuplexStream>>) -> DuplexStream {
        let (ours, theirs) = duplex(1_000);
        arrive.clone().try_send(Ok(theirs)).unwrap();
        ours
    }

    async fn call(&self, path: &str, body: Body) -> Response<Body> {
        let arrive = self.arrive.clone();
        let channel = DirectChannel {
            connect: Connect::new(move |_| ready(Ok(Self::dial(&arrive)))),
            address: ([127, 0, 0, 1], 1).into(),
            connect_timeout: Duration::from_secs(1),
        };
        let request = Request::post(path).header("token", "one").header("token", "two");
        channel.oneshot(request.body(body).unwrap()).await.unwrap()
    }
}

async fn read(mut body: Body) -> Result<(Vec<u8>, HeaderMap), Status> {
    let (mut bytes, mut trailers) = (Vec::new(), HeaderMap::new());
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        match frame?.into_data() {
            Ok(data) => bytes.extend(data),
            Err(frame) => trailers = frame.into_trailers().unwrap(),
        }
    }
    Ok((bytes, trailers))
}

/// The body that these frames make.
async fn body_of(frames: &[u8]) -> (Body, DuplexStream) {
    let (mut ours, theirs) = duplex(1_000);
    ours.write_all(frames).await.unwrap();
    (Body::new(frame::split(Box::new(theirs)).0), ours)
}

#[tokio::test(start_paused = true)]
async fn both_directions_flow_at_once_though_a_message_is_larger_than_all_buffers() {
    let (port, text) = (EchoPort::open(), "0123456789".repeat(30_000));
    let response = port.call("/echo/it", Body::new(text.clone())).await;
    assert!(response.headers().get_all("token").iter().eq(["one", "two"]));
    assert_eq!(read(response.into_body()).await.unwrap().0, text.as_bytes());
    let response = port.call("/other/it", Body::empty()).await;
    assert_eq!(Status::from_header_map(response.headers()).unwrap().code(), Code::Unimplemented);
}

#[tokio::test(start_paused = true)]
async fn frames_have_golden_bytes_and_trailers_arrive() {
    let frames = b"\0\0\0\x03\x02ab\0\0\0\x08\x03\x02\0\x01\x01k\x01v";
    let (port, (body, _open)) = (EchoPort::open(), body_of(frames).await);
    let (bytes, trailers) = read(port.call("/echo/it", body).await.into_body()).await.unwrap();
    assert_eq!((&bytes[..], trailers["k"].as_bytes()), (&b"ab"[..], &b"v"[..]));
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_when_the_server_goes_before_its_end() {
    let (mut port, (body, _open)) = (EchoPort::open(), body_of(b"\0\0\0\x03\x02ab").await);
    let response = port.call("/echo/it", body).await;
    port.serving.shutdown().await;
    assert_eq!(read(response.into_body()).await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn nonsense_and_silence_are_closed_and_hold_nobody_up() {
    let mut port = EchoPort::open();
    let too_long = b"\0\x01\0\x02\x01";
    let said: [&[u8]; 6] =
        [b"", b"\0", b"\0\0\0\0", b"\0\0\0\x01\x02", b"\0\0\0\x02\x01\x07", too_long];
    let mut strangers = Vec::new();
    for bytes in said {
        let mut stranger = EchoPort::dial(&port.arrive);
        stranger.write_all(bytes).await.unwrap();
        strangers.push(stranger);
    }
    let began = tokio::time::Instant::now();
    EchoPort::dial(&port.arrive).write_all(b"PRI * HTTP/2.0").await.unwrap();
    let mut preface = String::new();
    port.others.next().await.unwrap().read_to_string(&mut preface).await.unwrap();
    assert_eq!((preface.as_str(), began.elapsed()), ("PRI * HTTP/2.0", Duration::ZERO));
    for mut stranger in strangers {
        assert_eq!(stranger.read(&mut [0]).await.unwrap(), 0);
    }
}
