//! Printing of paginated lists.

use holdline_api::PageView;
use serde::de::DeserializeOwned;

use crate::CliError;
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::{AdminClient, ApiResponse};
use crate::output::Console;

/// Fetches one page and prints it as JSON, or as a table followed by the cursor of the next page.
/// `right` lists the right-aligned columns.
pub(super) fn print<T: DeserializeOwned>(
    target: &ClusterTarget,
    (path, query): (&str, &[(&str, Option<String>)]),
    columns: (&[&str], &[usize]),
    rows: impl Fn(&T) -> Vec<Vec<String>>,
    output: &mut Console,
) -> Result<(), CliError> {
    show(target, &AdminClient::new(target)?.get(path, query)?, columns, rows, output)
}

/// Like [`print`], for a page that has already been fetched.
pub(super) fn show<T: DeserializeOwned>(
    target: &ClusterTarget,
    response: &ApiResponse,
    (header, right): (&[&str], &[usize]),
    rows: impl Fn(&T) -> Vec<Vec<String>>,
    output: &mut Console,
) -> Result<(), CliError> {
    if target.output == OutputFormat::Json {
        return Ok(output.line(&response.body)?);
    }
    let page: PageView<T> = response.read()?;
    output.table(header, right, page.items.iter().flat_map(rows).collect())?;
    if let Some(next) = page.next {
        output.line(&format!("next page: --cursor {next}"))?;
    }
    Ok(())
}
