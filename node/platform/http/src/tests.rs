use std::assert_matches;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use super::*;

/// Sends `response` to one client, and holds the connection until the client closes it.
fn server(response: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        stream.write_all(response.as_bytes()).unwrap();
        _ = stream.read_to_end(&mut Vec::new());
    });
    port
}

fn get(client: &Client, response: &'static str) -> Result<Response, Error> {
    client.call(Request::get(format!("http://localhost:{}/", server(response))))
}

fn client(max_body_bytes: u64) -> Client {
    Client { max_body_bytes, ..Client::new(Duration::from_secs(20)) }
}

fn tenant(network: &str) -> Client {
    let networks = vec![network.parse().unwrap()];
    Client { addresses: AddressPolicy::Tenant { networks, allows_http: true }, ..client(4) }
}

/// Returns the URL of a server that sends `respond(head)` for each request's head, in lower case.
fn responder(respond: impl Fn(&str) -> String + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let mut head = String::new();
            while stream.read_line(&mut head).unwrap() > 2 {}
            let response = respond(&head.to_lowercase());
            let response = format!("HTTP/1.1 {response}\r\nconnection: close\r\n\r\n");
            _ = stream.get_mut().write_all(response.as_bytes());
        }
    });
    url
}

async fn following(client: &Client, url: &str) -> Result<Response, Error> {
    Connections::default().get_following(client, url).await
}

const FOUR_BYTES: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbody";

#[test]
fn the_body_is_bounded() {
    assert_eq!(get(&client(4), FOUR_BYTES).unwrap().body, b"body");
    assert_eq!(get(&client(3), FOUR_BYTES), Err(Error::TooLarge(3)));
    assert_eq!(get(&client(0), FOUR_BYTES).unwrap().body, b"");
}

#[test]
fn the_deadline_covers_the_body() {
    let timeout = Duration::from_millis(200);
    let stalled = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbo";
    assert_eq!(get(&Client { timeout, ..client(4) }, stalled), Err(Error::Timeout(timeout)));
}

#[test]
fn a_redirect_is_not_followed() {
    let moved = "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(get(&client(4), moved).unwrap().status, 302);
}

#[test]
fn the_policy_applies_to_the_resolved_address() {
    let with = |also| Client { addresses: AddressPolicy::Public(also), ..client(4) };
    assert_eq!(get(&with(Vec::new()), FOUR_BYTES), Err(Error::Forbidden));
    assert!(get(&with(vec!["127.0.0.0/8".parse().unwrap()]), FOUR_BYTES).is_ok());
}

#[test]
fn only_global_addresses_are_public() {
    let allows =
        |address: &str| AddressPolicy::Public(Vec::new()).allows(address.parse().unwrap(), false);
    let internal = "0.0.0.0 10.1.2.3 100.64.0.1 127.9.9.9 169.254.169.254 172.31.0.1 192.168.0.1 \
        198.18.0.1 224.0.0.1 255.255.255.255 :: ::1 ::ffff:10.0.0.1 ::10.0.0.1 64:ff9b::a00:1 \
        2002:7f00:1:: 2001::1 fd00:ec2::254 fe80::1 ff02::1";
    for address in internal.split_whitespace() {
        assert!(!allows(address), "{address}");
    }
    for address in ["8.8.8.8", "100.128.0.1", "::ffff:8.8.8.8", "64:ff9b::808:808", "2606:4700::1"]
    {
        assert!(allows(address), "{address}");
    }
}

#[test]
fn a_tenant_reaches_public_hosts_without_tls_only_if_that_is_allowed() {
    for allows_http in [false, true] {
        let networks = vec!["10.0.0.0/8".parse().unwrap()];
        let policy = AddressPolicy::Tenant { networks, allows_http };
        let allows =
            |address: &str| [false, true].map(|tls| policy.allows(address.parse().unwrap(), tls));
        assert_eq!(allows("10.1.1.1"), [true, true]);
        assert_eq!(allows("8.8.8.8"), [allows_http, true]);
        assert_eq!(allows("192.168.1.1"), [false, false]);
    }
}

#[test]
fn a_tenant_cannot_tell_an_internal_name_from_an_unknown_one() {
    let client = tenant("10.0.0.0/8");
    // An empty label fails without a query to a name server.
    for url in ["https://localhost/", "https://a..invalid/"] {
        assert_eq!(client.call(Request::get(url)), Err(Error::NoAllowedAddress), "{url}");
    }
}

#[test]
fn a_connection_is_reused_until_the_policy_changes() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        drop(listener);
        for _ in BufReader::new(&stream).lines().map_while(Result::ok).filter(String::is_empty) {
            (&stream).write_all(FOUR_BYTES.as_bytes()).unwrap();
        }
    });
    let connections = Connections::default();
    let get =
        |client: Client| client.call_with(Some(connections.agent(&client)), Request::get(&url));
    assert_eq!(get(client(0)).unwrap().status, 200);
    assert_eq!(get(Client { timeout: Duration::from_secs(9), ..client(4) }).unwrap().body, b"body");
    let addresses = AddressPolicy::Public(vec!["127.0.0.0/8".parse().unwrap()]);
    assert_matches!(get(Client { addresses, ..client(4) }), Err(Error::Failed(_)));
}

#[tokio::test]
async fn redirects_are_limited_and_each_is_checked_against_the_policy() {
    let url = responder(|head| match head.split(' ').nth(1).unwrap() {
        "/0" => "200 OK\r\ncache-control: public, Max-Age=60".to_owned(),
        "/internal" => "302 -\r\nlocation: http://127.0.0.2/".to_owned(),
        "/file" => "302 -\r\nlocation: file:///etc/passwd".to_owned(),
        left => format!("301 -\r\nlocation: {}", left[1..].parse::<u8>().unwrap() - 1),
    });
    let client = tenant("127.0.0.1/32");
    let get = async |path: &str| following(&client, &format!("{url}/{path}")).await;
    assert_eq!(get("5").await.unwrap().max_age(), Some(Duration::from_secs(60)));
    assert_eq!(get("6").await, Err(Error::TooManyRedirects));
    assert_eq!(get("internal").await, Err(Error::NoAllowedAddress));
    assert_eq!(get("file").await, Err(Error::InvalidRedirect));
}

#[tokio::test]
async fn all_redirects_share_one_deadline() {
    let url = responder(|_| {
        std::thread::park_timeout(Duration::from_millis(150));
        "302 -\r\nlocation: /".to_owned()
    });
    let timeout = Duration::from_millis(400);
    let client = Client { timeout, ..client(4) };
    assert_eq!(following(&client, &url).await, Err(Error::Timeout(timeout)));
}

#[tokio::test]
async fn credentials_and_cookies_do_not_reach_another_host() {
    let status = |head: &str| {
        let sent = ["authorization: ", "cookie: "].iter().filter(|name| head.contains(**name));
        format!("20{} -", sent.count())
    };
    let other = responder(status).replace("127.0.0.1", "localhost");
    let url = responder(move |head| match head.split(' ').nth(1).unwrap() {
        "/near" => "302 -\r\nset-cookie: a=1\r\nlocation: /end".to_owned(),
        "/far" => format!("302 -\r\nset-cookie: a=1\r\nlocation: {other}"),
        _ => status(head),
    });
    let url = url.replace("//", "//user:secret@");
    assert_eq!(following(&client(4), &format!("{url}/near")).await.unwrap().status, 202);
    assert_eq!(following(&client(4), &format!("{url}/far")).await.unwrap().status, 200);
}

#[test]
fn stored_cookies_are_bounded_and_can_be_deleted() {
    let url = "https://app.example/voice".parse().unwrap();
    let with = |text: &str, set: &[&str]| {
        let mut headers = http::HeaderMap::new();
        for cookie in set {
            headers.append("set-cookie", cookie.parse().unwrap());
        }
        let mut cookies = Cookies::from_text(text);
        cookies.store(&url, &Response { status: 200, headers, body: Vec::new() });
        cookies.to_text(1_000)
    };
    let large = format!("large={}", "x".repeat(1_000));
    let text = with("", &["a=\"b c\"; HttpOnly; Path=/", &large, "c=3; Domain=other.example", "?"]);
    assert_eq!(Cookies::from_text(&text).header(&url).unwrap(), "a=\"b c\"");
    assert_eq!(with(&text, &[]), text);
    assert_eq!(with(&text, &["a=; Max-Age=0; Path=/"]), "");
}

#[tokio::test]
async fn a_websocket_resolves_only_to_allowed_addresses() {
    let client = tenant("127.0.0.1/32");
    let allowed = vec!["127.0.0.1:443".parse().unwrap()];
    assert_eq!(client.resolve_websocket("wss://localhost/agent").await, Ok(allowed));
    for url in ["ws://127.0.0.2/", "wss://[::ffff:169.254.169.254]/"] {
        assert_eq!(client.resolve_websocket(url).await, Err(Error::NoAllowedAddress), "{url}");
    }
    assert!(client.resolve_websocket("http://127.0.0.1/").await.is_err());
    assert!(client.tls_config().is_ok());
}

#[tokio::test]
async fn consecutive_requests_reuse_their_threads() {
    let mut threads = std::collections::HashSet::new();
    for _ in 0..200 {
        threads.insert(crate::on_thread(|| std::thread::current().id()).await.unwrap());
    }
    assert!(threads.len() < 100, "{} threads", threads.len());
}
