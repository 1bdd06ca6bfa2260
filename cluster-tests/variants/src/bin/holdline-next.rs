//! Stands in for a future release in the rolling-upgrade tests: `holdline`, plus support for the
//! test-only format.

use std::process::ExitCode;

use holdline_model::Format;
use holdline_server::Node;

fn main() -> ExitCode {
    Format::enable_test_format();
    holdline::main(&*Node::real())
}
