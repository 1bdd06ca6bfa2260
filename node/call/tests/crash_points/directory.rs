//! A registered user whose bindings are the callees, for forked calls.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_call::{Directory, RegistrarOptions, Unreadable};
use holdline_model::{
    Aor, Binding, CallId, CallRecord, Flow, Ha1, IdentifierKey, LocationRecord, Millis, NodeId,
    UserRecord,
};

use super::node::address;

/// A directory whose only user is the dialed number at the switch's address.
#[derive(Debug)]
pub(crate) struct Bindings {
    location: LocationRecord,
    identifier_key: IdentifierKey,
}

/// Gives each node a different key, to show that a successor needs only the key in the call's record.
pub(crate) fn identifier_key(node: NodeId) -> IdentifierKey {
    let byte = u8::try_from(node.0).expect("node IDs fit in a byte");
    IdentifierKey::new([byte; 16])
}

impl Bindings {
    /// Creates one binding per callee address, with the corresponding q-value.
    pub(crate) fn new(callees: &[SocketAddr], preferences: &[u16]) -> Self {
        let binding = |(index, (callee, q)): (u64, (&SocketAddr, &u16))| Binding {
            key: callee.to_string(),
            contact: format!("sip:device@{callee}"),
            q: *q,
            path: Vec::new(),
            instance: None,
            reg_id: None,
            call_id: format!("register-{index}"),
            cseq: 1,
            flow: Flow::udp(address(NodeId(1)), *callee),
            // The newest binding is tried first.
            at: Millis(1_000 - index),
            granted_s: 3_600,
            until: Millis(u64::MAX),
        };
        let bindings = (0..).zip(callees.iter().zip(preferences)).map(binding).collect();
        let domain = address(NodeId(1)).ip().to_string();
        let aor = Aor::new("+4930123", &domain).expect("constant");
        Self {
            location: LocationRecord { aor, bindings, requests: Vec::new(), former: Vec::new() },
            identifier_key: identifier_key(NodeId(0)),
        }
    }

    /// Returns a copy with the identifier key of `node`.
    pub(crate) fn of(&self, node: NodeId) -> Arc<Self> {
        Arc::new(Self { location: self.location.clone(), identifier_key: identifier_key(node) })
    }

    /// Returns registrar options for the user's domain.
    pub(crate) fn registrar(&self) -> RegistrarOptions {
        let domains = vec![self.location.aor.domain().to_owned()];
        RegistrarOptions { domains, ..RegistrarOptions::default() }
    }
}

impl Directory for Bindings {
    fn applied(&self) -> u64 {
        u64::MAX
    }

    fn identifier_key(&self) -> Option<IdentifierKey> {
        Some(self.identifier_key)
    }

    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, Unreadable> {
        Ok((*aor == self.location.aor).then(|| UserRecord {
            aor: aor.clone(),
            tenant: "acme".into(),
            ha1: Ha1 { md5: [0; 16], sha256: [0; 32] },
            max_bindings: None,
            changed_at: Millis(0),
        }))
    }

    fn call(&self, _call: CallId) -> Result<Option<CallRecord>, Unreadable> {
        Ok(None)
    }

    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, Unreadable> {
        Ok((*aor == self.location.aor).then(|| self.location.clone()))
    }
}
