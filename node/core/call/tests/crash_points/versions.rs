//! A configuration that changes with each takeover. Each version writes its number into every field
//! that rules can modify.

use std::sync::Arc;

use holdline_peer::UaRole;
use holdline_routing::{HeaderAction, Hosts, NumberEdit, NumberRule, Route, Routing, Rules};

use super::world::World;

/// Returns the trunks of `plain` with the rules of `version`.
pub(crate) fn routing(plain: &Routing, version: u64) -> Arc<Routing> {
    let mut trunks = plain.trunks().to_vec();
    for (index, trunk) in
        trunks.iter_mut().filter(|trunk| trunk.name.starts_with("out")).enumerate()
    {
        let mark = mark(version, index);
        let edit = NumberEdit::Splice { strip: 1, prepend: mark.clone() };
        trunk.policy.outbound = Rules {
            callee: vec![NumberRule { prefix: String::new(), edit }],
            hosts: Hosts { from: Some(format!("{mark}.example")), ..Hosts::default() },
            headers: vec![HeaderAction::Set { name: "X-Version".into(), value: mark }],
            ..Rules::default()
        };
    }
    let route = Route {
        trunks: trunks
            .iter()
            .filter(|trunk| trunk.name.starts_with("out"))
            .map(|trunk| trunk.name.clone())
            .collect(),
        ..Route::default()
    };
    Arc::new(
        Routing::new(trunks, vec![route])
            .expect("the test's routing is valid")
            .with_version(version),
    )
}

/// Checks that every callee's INVITE was built from the version recorded in the CDR.
pub(crate) fn violations(world: &World) -> Vec<String> {
    let Some(decision) = world.consensus.cdrs.last().and_then(|cdr| cdr.decision.as_ref()) else {
        return vec!["the CDR has no configuration version".to_owned()];
    };
    let mut violations = Vec::new();
    for (index, callee) in
        world.parties.iter().filter(|party| party.role == UaRole::Callee).enumerate()
    {
        let Some(invite) = callee.invite() else { continue };
        let values = ["From", "To", "X-Version"].map(|name| invite.request.get(name));
        if !values.iter().all(|value| value.contains(&mark(decision.version, index))) {
            violations.push(format!(
                "the CDR has version {}, but a callee received {values:?}",
                decision.version
            ));
        }
    }
    violations
}

fn mark(version: u64, callee: usize) -> String {
    format!("v{version}c{callee}")
}
