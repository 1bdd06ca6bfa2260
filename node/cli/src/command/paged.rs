//! Printing of paginated lists.

use holdline_api::PageView;

use crate::error::CliError;
use crate::output::Console;

/// Prints a page as a table, followed by the cursor of the next page. `right` lists the
/// right-aligned columns.
pub(super) fn print<T>(
    page: &PageView<T>,
    (header, right): (&[&str], &[usize]),
    rows: impl FnMut(&T) -> Vec<Vec<String>>,
    output: &mut Console,
) -> Result<(), CliError> {
    output.table(header, right, page.items.iter().flat_map(rows).collect())?;
    if let Some(next) = &page.next {
        output.line(&format!("next page: --cursor {next}"))?;
    }
    Ok(())
}
