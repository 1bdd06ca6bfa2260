//! Proves that a golden file notices every kind of change to a type.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_golden::Golden;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Declares a module with a `Root`, deep inside which are a struct and an enum with this content.
macro_rules! version {
    ($module:ident, { $($fields:tt)* }, { $($variants:tt)* }) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) enum Root {
                Empty,
                Nested(Vec<Self>),
                Full { peer: SocketAddr, items: Option<BTreeMap<String, Result<Kind, Item>>> },
            }

            #[derive(Serialize, Deserialize)]
            pub(super) struct Item { $($fields)* }

            #[derive(Serialize, Deserialize)]
            pub(super) enum Kind { $($variants)* }
        }
    };
}

version!(released, { a: u64, b: u64 }, { A, B(u8, String) });
version!(added, { a: u64, b: u64, c: Option<u8> }, { A, B(u8, String) });
version!(removed, { a: u64 }, { A, B(u8, String) });
version!(reordered, { b: u64, a: u64 }, { A, B(u8, String) });
version!(retyped, { a: u64, b: u32 }, { A, B(u8, String) });
version!(inserted, { a: u64, b: u64 }, { A, C, B(u8, String) });
version!(appended, { a: u64, b: u64 }, { A, B(u8, String), C });

fn golden<T: Serialize + DeserializeOwned>(released: &str) -> Golden {
    let mut golden = Golden::after(released);
    golden.binary::<T>("root");
    golden
}

#[test]
fn a_golden_file_has_every_field_and_variant() {
    let text = golden::<released::Root>("").text();
    for definition in [
        "enum Root\n    Empty: ()\n    Nested: List<Root>\n    Full: Root::Full\n",
        "struct Root::Full\n    peer: SocketAddr\n    items: Option<Map<string, Result>>\n",
        "enum Result\n    Ok: Kind\n    Err: Item\n",
        "struct Item\n    a: u64\n    b: u64\n",
        "enum Kind\n    A: ()\n    B: (u8, string)\n",
        "    V6: ([u8; 16], u16)\n",
        "binary root = Root\nsample root 0100\n",
    ] {
        assert!(text.contains(definition), "{definition} is not in\n{text}");
    }
    assert_eq!(golden::<released::Root>(&text).problems(), "");
}

#[test]
fn every_change_alters_the_golden_file_and_most_fail_the_released_samples() {
    let text = golden::<released::Root>("").text();
    for (change, changed, keeps_bytes) in [
        ("added", golden::<added::Root>(&text), false),
        ("removed", golden::<removed::Root>(&text), false),
        ("inserted", golden::<inserted::Root>(&text), false),
        // `.ci/compatibility` finds these in the layout.
        ("reordered", golden::<reordered::Root>(&text), true),
        ("retyped", golden::<retyped::Root>(&text), true),
        ("appended", golden::<appended::Root>(&text), true),
    ] {
        assert_ne!(changed.text(), text, "{change}");
        assert_eq!(changed.problems().is_empty(), keeps_bytes, "{change}: {}", changed.problems());
    }
}
