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
fn a_tenant_reaches_only_the_allowed_networks_without_tls() {
    let policy = AddressPolicy::Tenant(vec!["10.0.0.0/8".parse().unwrap()]);
    let allows =
        |address: &str| [false, true].map(|tls| policy.allows(address.parse().unwrap(), tls));
    assert_eq!(allows("10.1.1.1"), [true, true]);
    assert_eq!(allows("8.8.8.8"), [false, true]);
    assert_eq!(allows("192.168.1.1"), [false, false]);
}

#[test]
fn a_tenant_cannot_tell_an_internal_name_from_an_unknown_one() {
    let client = Client { addresses: AddressPolicy::Tenant(Vec::new()), ..client(4) };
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
    assert!(matches!(get(Client { addresses, ..client(4) }), Err(Error::Failed(_))));
}
