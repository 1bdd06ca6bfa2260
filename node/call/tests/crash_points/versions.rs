//! A configuration that changes with each takeover. Each version writes its number into all that rules can touch.

use std::sync::Arc;

use holdline_routing::{HeaderAction, Hosts, NumberEdit, NumberRule, Route, Routing, Rules};

use super::world::World;

/// The same trunks, with the rules of a version.
pub(crate) fn routing(plain: &Routing, version: u64) -> Arc<Routing> {
    let mut trunks = plain.trunks().to_vec();
    for (index, trunk) in trunks.iter_mut().skip(1).enumerate() {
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
        trunks: trunks.iter().skip(1).map(|it| it.name.clone()).collect(),
        ..Route::default()
    };
    Arc::new(
        Routing::new(trunks, vec![route]).expect("the test's own routing").with_version(version),
    )
}

/// All that each callee got is of the one version that the bill names.
pub(crate) fn faults(world: &World) -> Vec<String> {
    let Some(decision) = world.consensus.tables.cdrs.last().and_then(|cdr| cdr.decision.as_ref())
    else {
        return vec!["no bill names a version".to_owned()];
    };
    let mut faults = Vec::new();
    for (index, callee) in world.callees.iter().enumerate() {
        let Some(invite) = callee.its_invite() else { continue };
        let values = ["From", "To", "X-Version"].map(|name| invite.get(name));
        if !values.iter().all(|value| value.contains(&mark(decision.version, index))) {
            faults
                .push(format!("version {} decided, but a callee got {values:?}", decision.version));
        }
    }
    faults
}

fn mark(version: u64, callee: usize) -> String {
    format!("v{version}c{callee}")
}
