//! Seeded fuzzing of the parser, the accessors and the builder. The inputs are messages generated
//! from the grammar, for which the generator is the oracle, and mutations of those and of a corpus.
//!
//! [`holdline_fuzz`] explains how to run more cases. Inputs that once failed are kept in `corpus/`.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod grammar;

use std::path::Path;

use bytes::Bytes;
use grammar::Generated;
use holdline_fuzz::{Case, FuzzRng, mutate, seeds};
use holdline_sip::digest::{Challenge, Credentials, ha1};
use holdline_sip::framing::Framer;
use holdline_sip::message::{Address, Builder, HeaderName, Message, Start, Uri, Via};
use rsip::message::HeadersExt as _;
use rsip::prelude::{ToTypedHeader as _, UntypedHeader as _};

/// Returns the torture messages and the regression corpus.
fn corpus() -> Vec<Vec<u8>> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    let mut paths: Vec<_> = ["torture", "fuzz/corpus"]
        .iter()
        .flat_map(|dir| std::fs::read_dir(tests.join(dir)).unwrap())
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    paths.iter().map(|path| std::fs::read(path).unwrap()).collect()
}

#[test]
fn generated_messages_parse_to_the_expected_values() {
    for seed in seeds(60_000) {
        let generated = grammar::message(&mut FuzzRng::new(seed));
        let _case = Case { seed, bytes: generated.text.as_bytes() };
        let message = Message::parse(Bytes::copy_from_slice(generated.text.as_bytes()));
        let message = message.unwrap_or_else(|error| panic!("rejected: {error}"));
        assert_fields(&message, &generated);
        assert_round_trip(&message);
        if generated.is_plain {
            assert_matches_rsip(&message, &generated.text);
        }
    }
}

fn assert_fields(message: &Message, generated: &Generated) {
    match message.start() {
        Start::Request { method, uri } => {
            assert_eq!((method.as_str(), uri), (generated.method.as_str(), generated.uri.as_str()));
        }
        Start::Response { status, .. } => assert_eq!(Some(status), generated.status),
    }
    assert_eq!(message.vias().len(), generated.vias);
    assert_eq!(message.top_via().branch, Some(generated.branch.as_str()));
    assert_eq!(message.call_id(), generated.call_id);
    assert_eq!(message.cseq().number, generated.cseq);
    assert_eq!(message.cseq().method.as_str(), generated.method);
    assert_eq!(
        (message.from().uri, message.from().tag),
        (&*generated.from_uri, Some(&*generated.from_tag))
    );
    assert_eq!(
        (message.to().uri, message.to().tag),
        (&*generated.to_uri, generated.to_tag.as_deref())
    );
    assert_eq!(message.contact_uri(), generated.contact.as_deref());
    assert_eq!(message.routes().len(), generated.routes);
    // Max-Forwards is ignored in responses.
    assert_eq!(message.max_forwards(), message.is_request().then_some(generated.max_forwards));
    assert_eq!(message.body(), generated.body.as_bytes());
}

/// Compares the result with rsip's for a message in plain form.
fn assert_matches_rsip(message: &Message, text: &str) {
    let Ok(other) = rsip::SipMessage::try_from(text) else { return };
    assert_eq!(message.call_id(), other.call_id_header().unwrap().value());
    assert_eq!(message.from().raw, other.from_header().unwrap().value().as_bytes());
    assert_eq!(message.to().raw, other.to_header().unwrap().value().as_bytes());
    assert_eq!(message.top_via().raw, other.via_header().unwrap().value());
    if let Ok(cseq) = other.cseq_header().unwrap().typed() {
        assert_eq!(message.cseq().number, cseq.seq);
    }
    if let Ok(via) = other.via_header().unwrap().typed() {
        let branch = via.branch().map(|branch| branch.value().to_owned());
        assert_eq!(message.top_via().branch.map(str::to_owned), branch);
    }
}

/// Asserts that a message round-trips, both as bytes and when rebuilt from its accessors.
fn assert_round_trip(message: &Message) {
    let again = Message::parse(message.bytes().clone()).unwrap();
    assert_eq!(again, *message, "parsing again gives the same message");
    let mut builder = match message.start() {
        Start::Request { method, uri } => Builder::request(method, uri),
        Start::Response { status, reason: "" } => Builder::response(status, " "),
        Start::Response { status, reason } => Builder::response(status, reason),
    };
    for header in message.headers() {
        builder = builder.header_named(header.raw_name, header.value);
    }
    let built = Message::parse(builder.body(message.body())).unwrap();
    assert_eq!(built.request_uri(), message.request_uri());
    assert_eq!(built.status(), message.status());
    assert_eq!(built.vias(), message.vias());
    assert_eq!(built.call_id(), message.call_id());
    assert_eq!(built.cseq(), message.cseq());
    assert_eq!((built.from(), built.to()), (message.from(), message.to()));
    assert_eq!(built.contact_uri(), message.contact_uri());
    assert_eq!(built.routes(), message.routes());
    assert_eq!(built.body(), message.body());
    let twice = Message::parse(built.bytes().clone()).unwrap();
    assert_eq!(twice, built);
}

#[test]
fn mutated_messages_never_cause_a_panic() {
    let corpus = corpus();
    for bytes in &corpus {
        exercise(0, bytes);
    }
    for seed in seeds(60_000) {
        let mut rng = FuzzRng::new(seed);
        let mut bytes = if rng.once_in(2) {
            grammar::message(&mut rng).text.into_bytes()
        } else {
            corpus[rng.below(corpus.len())].clone()
        };
        mutate(&mut rng, &mut bytes, &corpus);
        exercise(seed, &bytes);
    }
}

fn exercise(seed: u64, bytes: &[u8]) {
    let _case = Case { seed, bytes };
    let source = "[2001:db8::1]:5060".parse().unwrap();
    match Message::parse(Bytes::copy_from_slice(bytes)) {
        Ok(message) => {
            assert!(!message.vias().is_empty() && !message.call_id().is_empty());
            let length = message.content_length().and_then(|length| usize::try_from(length).ok());
            assert!(length.is_none_or(|length| length == message.body().len()));
            for name in [HeaderName::Require, HeaderName::Supported, HeaderName::Allow] {
                let _views = message.list(name);
            }
            let _views =
                (message.record_routes(), message.expires(), message.rseq(), message.rack());
            assert_round_trip(&message);
            let response = Builder::response_to(&message, 200, "").with_source(source).to_tag("x");
            let response = Message::parse(response.finish()).unwrap();
            assert_eq!(response.call_id(), message.call_id());
            assert_eq!(response.top_via().branch, message.top_via().branch);
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            if let Some(response) = Builder::error_response(&error) {
                let response = response.with_source(source).to_tag("x").finish();
                let ends = response.windows(4).filter(|part| part == b"\r\n\r\n").count();
                assert_eq!(ends, 1, "the response is exactly one message");
            }
        }
    }
}

#[test]
fn mutated_uris_vias_and_addresses_never_cause_a_panic() {
    for seed in seeds(100_000) {
        let mut rng = FuzzRng::new(seed);
        let mut bytes = match rng.below(3) {
            0 => grammar::uri(&mut rng, false).into_bytes(),
            1 => format!("SIP/2.0/UDP [::1]:5060;branch=z9hG4bK{seed};rport").into_bytes(),
            _ => {
                format!("\"A, \\\"B\" <{}>;tag={seed}", grammar::uri(&mut rng, false)).into_bytes()
            }
        };
        mutate(&mut rng, &mut bytes, &[]);
        let _case = Case { seed, bytes: &bytes };
        let _via = Via::parse(&bytes).map(|via| (via.host_ip(), via.has_rfc3261_branch()));
        let _address = Address::parse(&bytes).map(|address| address.param("tag").is_some());
        if let Ok(text) = std::str::from_utf8(&bytes)
            && let Ok(uri) = Uri::parse(text)
        {
            let _views = (uri.host_ip(), uri.param("lr"), uri.is_loose_router());
        }
    }
}

#[test]
fn mutated_streams_never_cause_a_panic() {
    let message = "OPTIONS sip:a@h SIP/2.0\r\nv: SIP/2.0/TCP h;branch=z9hG4bK1\r\nl: 3\r\n\r\nabc";
    holdline_fuzz::bytes(&[format!("\r\n\r\n{message}\r\n{message}")], 5_000, |stream| {
        let mut framer = Framer::default();
        stream.chunks(1 + stream.len() % 40).all(|chunk| {
            framer.push(chunk);
            std::iter::from_fn(|| framer.next_frame().transpose()).all(|frame| frame.is_ok())
        })
    });
}

#[test]
fn mutated_credentials_and_challenges_never_cause_a_panic() {
    let credentials = r#"Digest username="a\"b@h", realm="h", nonce="n", uri="sip:1@h;x=1", qop=auth, nc=00000001, cnonce="c", response="8ca523f5e9506fed4657c9700eebdbec", algorithm=MD5"#;
    let challenge = r#"Digest realm="h", nonce="n", qop="auth,auth-int", algorithm=SHA-256, stale=true, opaque="o""#;
    let secret = ha1("a", "h", "password");
    holdline_fuzz::bytes(&[credentials, challenge], 5_000, |value| {
        let credentials = Credentials::parse(value).inspect(|credentials| {
            _ = (credentials.user(), credentials.verify(&secret, "INVITE", "sip:1@h"));
        });
        Challenge::best(std::iter::once(value)).is_some() || credentials.is_ok()
    });
}
