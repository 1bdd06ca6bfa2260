use super::format::NumberFormat;
use super::*;

const SCHEMA: Schema<'static> = Schema {
    key: "name",
    is_heading: &|key| ["name", "credit_limit"].contains(&key),
    is_record: &|cell| cell.contains('@'),
    max_rows: 10,
};

fn read(file: impl AsRef<[u8]>) -> Result<Vec<String>, TableError> {
    let table = Table::open(file.as_ref(), &SCHEMA)?;
    let columns = [table.column("name")?.unwrap_or(0), table.column("credit_limit")?.unwrap_or(1)];
    let mut records = table.records(&columns);
    let mut rows = Vec::new();
    while let Some(row) = records.next_row()? {
        rows.push(columns.map(|index| row.verbatim(index)).join("="));
    }
    Ok(rows)
}

#[test]
fn a_file_as_people_save_it_gives_the_rows_of_the_clean_one() {
    let clean = "name,credit_limit\nBäckerei Müller,500\ngarage,20\n";
    let utf16: Vec<u8> =
        format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut files = vec![utf16, encoding_rs::WINDOWS_1252.encode(clean).0.into_owned()];
    let texts = [
        format!("\u{feff}{clean}"),
        clean.replace('\n', "\r\n"),
        clean.replace('\n', "\r"),
        clean.replace('\n', ",,\n,,,\n"),
        clean.replace(',', "\t"),
        clean.replace(',', " | "),
        format!("sep=;\n{}", clean.replace(',', ";")),
        format!("Name\nCustomers, as of May\n\n{clean}Total,520\n,\n"),
        format!("{clean}{}(2 rows)", "name,credit_limit\n# no more\n---+---\n"),
        clean.replace("name,credit_limit", "NAME,Credit Limit").trim_end().to_owned(),
        clean.replace(",500", ", \"500\"").replace(",20", ",=\"20\""),
        ",Note,CreditLimit,Name,Active\n,\"a, b\",500,\"Bäckerei Müller\",TRUE\n,,20,garage,yes\n"
            .to_owned(),
    ];
    files.extend(texts.map(String::into_bytes));
    for file in files {
        let shown = String::from_utf8_lossy(&file);
        assert_eq!(read(&file).expect(&shown), ["Bäckerei Müller=500", "garage=20"], "{shown}");
    }
}

#[test]
fn the_encodings_of_other_locales_are_read() {
    for (encoding, name) in [
        (encoding_rs::WINDOWS_1250, "Zakład usług telekomunikacyjnych Łódź"),
        (encoding_rs::WINDOWS_1251, "Пекарня на улице Ленина"),
        (encoding_rs::WINDOWS_1253, "Αρτοποιείο της γειτονιάς"),
        (encoding_rs::SHIFT_JIS, "東京のパン屋さん"),
    ] {
        let file = encoding.encode(&format!("name;credit_limit\n{name};1\n")).0.into_owned();
        assert_eq!(read(file).unwrap(), [format!("{name}=1")]);
    }
}

#[test]
fn without_a_header_the_separator_is_the_one_after_the_first_cell() {
    assert_eq!(read("a@b,name;x\nc@d,name\n").unwrap(), ["a@b=name;x", "c@d=name"]);
    assert_eq!(read("a@b;'x,y'\n").unwrap(), ["a@b='x,y'"]);
}

#[test]
fn a_damaged_or_oversized_file_is_refused_with_the_cause() {
    let header = "name,credit_limit,enabled\n";
    for (rows, error) in [
        ("a,\"1,\nb,2,\n".to_owned(), TableError::OpenQuote(2)),
        ("a,1,,5\n".to_owned(), TableError::TooManyCells(2)),
        ("a,1,\nb,2".to_owned(), TableError::Truncated(3)),
        ("a,1\n".repeat(2_000), TableError::TooManyRows(10)),
        (format!("a,1\nb{}", ",".repeat(25 << 20)), TableError::RowTooLong(3)),
        ("a,1,FALSE\n".to_owned(), {
            TableError::Inactive { line: 2, column: "enabled".into(), value: "FALSE".into() }
        }),
    ] {
        assert_eq!(read(format!("{header}{rows}")), Err(error));
    }
    assert_eq!(read("x".repeat(25 << 20)), Err(TableError::RowTooLong(1)));
    assert_eq!(read("a,b\n"), Err(TableError::NoColumn("name")));
    assert!(matches!(read("name,Name\n"), Err(TableError::RepeatedColumn(..))));
    assert!(matches!(read(b"n\0a\0m\0e\0"), Err(TableError::NotText(_))));
}

#[test]
fn a_number_is_read_only_if_it_has_one_meaning() {
    for cell in ["1234.5", "1234,50", "1.234,5", "1,234.50", "1 234,5 €", "1'234.5", "$1,234.5"] {
        assert_eq!(decimal(cell).as_deref(), Ok("1234.5"), "{cell}");
    }
    assert_eq!(
        ["1.000.000", "20.0", "0,125"].map(|cell| decimal(cell).unwrap()),
        ["1000000", "20", "0.125"]
    );
    assert_eq!(["1.000", "12,500 €"].map(decimal), [const { Err(InvalidDecimal::Ambiguous) }; 2]);
    assert_eq!(["1.2.3", "-5", "x"].map(decimal), [const { Err(InvalidDecimal::Malformed) }; 3]);
}

#[test]
fn a_number_format_adds_its_zeros_and_its_unit() {
    for (code, number, shown) in [
        ("General", 6.0, "6"),
        ("00", 6.0, "06"),
        ("\\+0", 49.0, "+49"),
        ("000\\-000", 12_345.0, "012345"),
        ("0.00", 0.0045, "0.0045"),
        ("0.00E+00", 49.0, "49"),
        ("0.00\"p\"", 0.45, "0.45p"),
        ("#,##0.0000\\ [$€-407];[Red]\\-0", 0.02, "0.02€"),
        ("_(\"$\"* #,##0.00_)", 1.5, "1.5"),
    ] {
        let value = calamine::DataRef::Float(number);
        assert_eq!(format::text(&value, &NumberFormat::new(code), 0), shown, "{code}");
    }
}
