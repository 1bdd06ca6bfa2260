//! An OpenID provider over HTTPS that signs every user in as Ann. It checks PKCE and the client
//! secret, and can issue invalid tokens on request.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::{fs, io};

use axum::extract::{Form, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Redirect;
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use parking_lot::Mutex;
use rcgen::KeyPair;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

type Fields = BTreeMap<String, String>;

pub(super) struct Provider {
    pub(super) issuer: String,
    /// Claims that replace the defaults. The claim `forged` selects how the token is signed.
    pub(super) overrides: Mutex<Value>,
    key: KeyPair,
    codes: Mutex<BTreeMap<String, Fields>>,
    dir: TempDir,
}

impl Provider {
    /// Starts the provider. It stops with the test's runtime.
    pub(super) async fn start() -> Arc<Self> {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let dir = TempDir::new().unwrap();
        for (name, text) in [("ca.pem", &*own.cert.pem()), ("secret", "s3:cret")] {
            fs::write(dir.path().join(name), text).unwrap();
            fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(0o600)).unwrap();
        }
        let private = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let tls = rustls::ServerConfig::builder_with_provider(holdline_tls::provider());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = tls.with_single_cert(vec![own.cert.der().clone()], private.into()).unwrap();
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("https://{}", socket.local_addr().unwrap());
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let metadata = json!({
            "issuer": issuer, "authorization_endpoint": format!("{issuer}/authorize?realm=1"),
            "token_endpoint": format!("{issuer}/token"), "jwks_uri": format!("{issuer}/keys"),
        });
        let [x, y] =
            [1..33, 33..65].map(|range| URL_SAFE_NO_PAD.encode(&key.public_key_raw()[range]));
        let keys = json!({"keys": [
            {"kty": "unknown"}, {"kty": "oct", "kid": "shared", "k": "b3BlbmVk"},
            {"kty": "EC", "crv": "P-256", "kid": "good", "x": x, "y": y},
        ]});
        let (overrides, codes) = Default::default();
        let provider = Arc::new(Self { issuer, overrides, key, codes, dir });
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(Json(metadata)))
            .route("/keys", get(Json(keys)))
            .route("/authorize", get(authorize))
            .route("/token", post(token))
            .with_state(Arc::clone(&provider));
        let served = axum::serve(TlsListener(socket, Arc::new(tls).into()), router);
        tokio_util::task::TaskTracker::new().spawn(served.into_future());
        provider
    }

    /// Returns the `[admin.oidc]` section for this provider.
    pub(super) fn section(&self) -> String {
        let issuer = &self.issuer;
        let dir = self.dir.path().display();
        format!(
            "[admin.oidc]\nissuer = '{issuer}'\nclient_id = 'holdline'\nca_file = '{dir}/ca.pem'\n\
             client_secret_file = '{dir}/secret'\ngrant = [\n\
             {{ claim = 'groups', value = 'noc', role = 'operator' }},\n\
             {{ claim = 'org.name', value = 'Acme', role = 'billing', tenant = 'acme' }}]\n"
        )
    }

    /// Returns the code for an authorization request, and the URL that the browser is redirected
    /// to.
    pub(super) fn grant(&self, uri: &Uri) -> (String, String) {
        let Query(params) = Query::<Fields>::try_from_uri(uri).unwrap();
        let fixed = ["realm", "response_type", "client_id", "scope", "code_challenge_method"];
        assert_eq!(
            fixed.map(|name| &*params[name]),
            ["1", "code", "holdline", "openid email profile", "S256"]
        );
        let code = format!("code-{}", params["state"]);
        let back = format!("{}?code={code}&state={}", params["redirect_uri"], params["state"]);
        self.codes.lock().insert(code.clone(), params);
        (code, back)
    }

    fn id_token(&self, nonce: &str) -> String {
        let mut claims = json!({
            "iss": self.issuer, "aud": "holdline", "sub": "u-1", "exp": jsonwebtoken::get_current_timestamp() + 300,
            "nonce": nonce, "email": "ann@example.com", "email_verified": true, "groups": ["staff", "noc"],
        });
        for (name, value) in self.overrides.lock().as_object().into_iter().flatten() {
            claims[name] = value.clone();
        }
        let of = |key: &KeyPair| EncodingKey::from_ec_der(&key.serialize_der());
        let (algorithm, id, key) = match claims["forged"].as_str() {
            None => (Algorithm::ES256, "good", of(&self.key)),
            Some("another key") => (
                Algorithm::ES256,
                "good",
                of(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()),
            ),
            Some("public key") => (
                Algorithm::HS256,
                "good",
                EncodingKey::from_secret(self.key.public_key_raw()).unwrap(),
            ),
            Some("shared key") => {
                (Algorithm::HS256, "shared", EncodingKey::from_secret(b"opened").unwrap())
            }
            Some(_) => {
                let parts = [json!({"alg": "none", "kid": "good"}), claims.clone()];
                return parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()) + ".").concat();
            }
        };
        jsonwebtoken::encode(
            &Header { kid: Some(id.into()), ..Header::new(algorithm) },
            &claims,
            &key,
        )
        .unwrap()
    }
}

async fn authorize(State(provider): State<Arc<Provider>>, uri: Uri) -> Redirect {
    Redirect::to(&provider.grant(&uri).1)
}

async fn token(
    State(provider): State<Arc<Provider>>,
    headers: HeaderMap,
    Form(form): Form<Fields>,
) -> (StatusCode, Json<Value>) {
    assert_eq!(
        headers["authorization"],
        format!("Basic {}", STANDARD.encode("holdline:s3%3Acret"))
    );
    let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&form["code_verifier"]));
    let params = provider.codes.lock().remove(&form["code"]);
    match params.filter(|params| {
        params["code_challenge"] == challenge && params["redirect_uri"] == form["redirect_uri"]
    }) {
        Some(params) => {
            (StatusCode::OK, Json(json!({"id_token": provider.id_token(&params["nonce"])})))
        }
        None => (StatusCode::BAD_REQUEST, Json(json!({"error": "invalid_grant"}))),
    }
}

struct TlsListener(TcpListener, TlsAcceptor);

impl axum::serve::Listener for TlsListener {
    type Io = tokio_rustls::server::TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            let (stream, peer) = self.0.accept().await.unwrap();
            if let Ok(secured) = self.1.accept(stream).await {
                return (secured, peer);
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
