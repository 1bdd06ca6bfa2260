//! Tests of merging a shared file with the overlay of a cluster.

use super::*;
use crate::{MergedConfig, SourceFile};

const SHARED: &str = r#"# Our first carrier.
[[trunk]]
name = "a"
# The contract names this address.
address = "192.0.2.1:5060"
credentials = { username = "u", password = "shared" } # from the portal

[[route]]
prefix = ""
trunks = ["a", "b"]

[[trunk]]
name = "b"
address = "192.0.2.2:5060"
"#;

fn merged<'a>(shared: &'a str, overlay: &'a str) -> Result<MergedConfig<'a>, String> {
    let shared = SourceFile { path: Path::new("c.toml"), text: shared };
    let overlay = SourceFile { path: Path::new("c.eu.toml"), text: overlay };
    MergedConfig::new(shared, overlay).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_merges(shared: &str, overlay: &str, expected: &str) {
    let text = merged(shared, overlay).unwrap().text;
    let [found, expected] = [text.as_str(), expected].map(str::parse::<toml::Table>);
    assert_eq!(found.expect(&text), expected.unwrap(), "{text}");
}

/// Returns the file and the line of each error that a cluster would report.
fn places_of_errors(shared: &str, overlay: &str) -> Vec<String> {
    let merged = merged(shared, overlay).unwrap();
    let errors = SharedConfig::from_stored(&merged.text).unwrap_err().to_string();
    let place = |error: &str| error.split(':').take(2).collect::<Vec<_>>().join(":");
    merged.trace_errors(&errors).lines().map(place).collect()
}

#[test]
fn an_empty_overlay_or_list_of_resources_changes_nothing() {
    for overlay in ["", "# nothing yet\n", "trunk = []\n"] {
        assert_merges(SHARED, overlay, SHARED);
    }
}

#[test]
fn tables_merge_by_key_however_they_are_written() {
    let forms = |keys: [&str; 2]| {
        let [first, second] = keys;
        [
            format!("[sip.session_timer]\n# a comment\n{first} # another\n{second}\n"),
            format!("[sip]\nsession_timer = {{ {first}, {second} }} # a comment\n"),
            format!("sip.session_timer.{first}\n# a comment\nsip.session_timer.{second}\n"),
            format!("sip = {{ session_timer.{first}, session_timer.{second} }}\n"),
        ]
    };
    for shared in forms(["a = 1", "b = 1"]) {
        for overlay in forms(["b = 2", "c = 2"]) {
            assert_merges(&shared, &overlay, "sip.session_timer = { a = 1, b = 2, c = 2 }");
        }
    }
}

#[test]
fn resources_merge_by_name_and_new_ones_follow_the_shared_ones() {
    assert_merges(
        "barring = [{ name = 'x', a = 1 }, { name = 'y' }]\n\
         [[route]]\nprefix = ''\na = 1\n[[route]]\nname = 'de'\nprefix = '+49'\n\
         [[limits.class]]\nname = 'all'\na = 1\n",
        "[[barring]]\nname = 'new'\n[[barring]]\nname = 'y'\nb = 2\n\
         [[route]]\nprefix = '+49'\n[[route]]\nprefix = ''\nb = 2\n\
         [[limits.class]]\nname = 'all'\nb = 2\n",
        "barring = [{ name = 'x', a = 1 }, { name = 'y', b = 2 }, { name = 'new' }]\n\
         route = [{ prefix = '', a = 1, b = 2 }, { name = 'de', prefix = '+49' }, { prefix = '+49' }]\n\
         limits.class = [{ name = 'all', a = 1, b = 2 }]\n",
    );
}

#[test]
fn a_list_within_a_resource_is_replaced_and_subtables_stay_with_their_resource() {
    assert_merges(
        "[[trunk]]\nname = 'a'\nsources = [1, 2]\n\
         [[trunk.inbound.headers]]\nname = 'X'\na = 1\n\
         [trunk.stir]\na = 1\n[[trunk.inbound.caller]]\na = 1\n\
         [[trunk]]\nname = 'b'\n",
        "[[trunk]]\nname = 'c'\n[trunk.stir]\nc = 3\n\
         [[trunk]]\nname = 'a'\nsources = [3]\n\
         [[trunk.inbound.headers]]\nname = 'X'\nb = 2\n[trunk.credentials]\nb = 2\n",
        "[[trunk]]\nname = 'a'\nsources = [3]\nstir.a = 1\ncredentials.b = 2\n\
         inbound = { headers = [{ name = 'X', b = 2 }], caller = [{ a = 1 }] }\n\
         [[trunk]]\nname = 'b'\n[[trunk]]\nname = 'c'\nstir.c = 3\n",
    );
}

#[test]
fn the_comments_of_both_files_are_kept() {
    let overlay = "[[trunk]]\nname = 'a'\naddress = '192.0.2.9:5060' # Frankfurt\n\
        credentials.password = 'ours'\n# It drops pings.\nprobe = false\n";
    let text = merged(SHARED, overlay).unwrap().text;
    let expected = "# Our first carrier.\n[[trunk]]\nname = 'a'\n\
        # The contract names this address.\naddress = '192.0.2.9:5060' # Frankfurt\n\
        credentials = { username = \"u\", password = 'ours' } # from the portal\n\
        # It drops pings.\nprobe = false\n";
    assert!(text.starts_with(expected), "{text}");
    load_cluster(&text).unwrap();
}

#[test]
fn an_error_names_the_file_and_the_line_that_the_operator_wrote() {
    let shared = format!("{SHARED}probe = 'often'\n");
    let overlay = "\n[[trunk]]\nname = 'a'\nnonsense = 1\ncredentials.username = 7\n";
    let places = places_of_errors(&shared, overlay);
    assert_eq!(places, ["c.eu.toml:5", "c.eu.toml:4", "c.toml:15"]);
}

#[test]
fn a_resource_that_the_overlay_repeats_or_does_not_name_is_an_error() {
    let repeated = "[[route]]\nprefix = ''\n[[route]]\nprefix = ''\ntrunks = ['b']\n";
    assert_eq!(places_of_errors(SHARED, repeated), ["c.eu.toml:4"]);
    assert_eq!(places_of_errors(SHARED, "[[route]]\ntrunks = ['b']\n"), ["c.eu.toml:1"]);
}

#[test]
fn a_syntax_error_names_its_file_and_does_not_quote_the_line() {
    let error = merged(SHARED, "[[trunk]]\ncredentials.password = \"hunter2\n").unwrap_err();
    assert!(error.starts_with("c.eu.toml:2:") && !error.contains("hunter2"), "{error}");
}
