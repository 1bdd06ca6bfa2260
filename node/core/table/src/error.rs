//! Why a file is not a usable table. Operators read these messages.

/// Why a file cannot be read as a table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    #[error("cannot read the file, because it is {0}: extract it, or save it as XLSX or CSV")]
    NotText(&'static str),
    #[error("line {line} is not in {encoding}, as the lines above it are: save the file as UTF-8")]
    Encoding { line: usize, encoding: &'static str },
    #[error("the file has more than {0} rows: split it")]
    TooManyRows(usize),
    #[error(
        "line {0}: the row is longer than {kib} KiB: check the line breaks, and that its quotes are closed",
        kib = crate::MAX_ROW_BYTES >> 10
    )]
    RowTooLong(u32),
    #[error("the workbook has more than {limit} {what}: save the sheet as CSV")]
    WorkbookTooLarge { what: &'static str, limit: usize },
    #[error("sheet {sheet:?} is damaged at or after row {row}: open it, and save it again")]
    DamagedSheet { sheet: String, row: u32 },
    #[error("the sheets {0:?} all have such rows: save each in a file of its own")]
    SeveralSheets(Vec<String>),
    #[error("there is no column {0:?}: add it, with that heading above the first row")]
    NoColumn(&'static str),
    #[error("the columns {0:?} and {1:?} mean the same: remove one")]
    RepeatedColumn(String, String),
    #[error(
        "line {0}: a quote is not closed, so the following lines became part of a value: close or remove it"
    )]
    OpenQuote(u32),
    #[error(
        "line {0}: the row has more cells than the header: put quotes around values that contain the separator"
    )]
    TooManyCells(u32),
    #[error("line {0}: the file ends in the middle of this row: check whether it was truncated")]
    Truncated(u32),
    #[error(
        "line {line}, column {column:?}: {value:?} says that this row is not in use, but it would be \
         imported like the others: remove the row, or the column"
    )]
    Inactive { line: u32, column: String, value: String },
    #[error("the import was canceled")]
    Canceled,
}
