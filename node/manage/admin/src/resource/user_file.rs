//! Reads a file of users: with their passwords, or with the hashes of Kamailio's `subscriber` table.
//!
//! Invariant: no message quotes a password or a hash, or a cell that may be one in the wrong column.

use std::collections::HashMap;

use hex::FromHex;
use holdline_api::MIN_PASSWORD;
use holdline_model::limits::MAX_USERS;
use holdline_model::{Aor, Ha1, Name};
use holdline_sip::digest::{ha1, qualified_logins};
use holdline_table::{Schema, SheetRow, Table, is_among, is_scientific, shortened};

/// The users of a file, in its order.
pub(super) struct UserFile {
    pub(super) users: Vec<ListedUser>,
    /// How the file was read.
    pub(super) notes: Vec<String>,
}

pub(super) struct ListedUser {
    pub(super) line: u32,
    pub(super) aor: Aor,
    pub(super) tenant: Option<Name>,
    pub(super) max_bindings: Option<u16>,
    pub(super) ha1: Ha1,
    pub(super) login_ha1: Vec<Ha1>,
    pub(super) secret: Secret,
    /// Whether its password is short, or is one of the first that an attacker tries.
    pub(super) is_weak: bool,
}

/// What a file has of a user's password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secret {
    Password { characters: usize },
    Hashes,
    Md5,
}

/// The index of each column that the file has.
struct Columns {
    user: usize,
    domain: Option<usize>,
    password: Option<usize>,
    tenant: Option<usize>,
    md5: Option<usize>,
    login_md5: Option<usize>,
    sha256: Option<usize>,
    max_bindings: Option<usize>,
}

const USER: &str = "aor sip_user username user_name user sip_address sip_uri uri login benutzer benutzername extension";
const OTHERS: [&str; 7] = [
    "domain realm sip_domain",
    // FreePBX has a `password` beside the `secret` with which phones register.
    "sip_password secret password passwd pass passwort kennwort",
    "tenant customer kunde",
    "ha1 ha1_md5 md5secret md5_cred",
    "ha1b",
    "ha1_sha256",
    "max_bindings",
];

/// `unknown` stands in for a SHA-256 hash that the file lacks, and must be unpredictable.
///
/// # Errors
/// The first fault of the file, with its line.
pub(super) fn read(file: &[u8], unknown: [u8; 32]) -> Result<UserFile, String> {
    let is_heading = |key: &str| OTHERS.iter().chain([&USER]).any(|all| is_among(key, all));
    let is_record = |cell: &str| cell.contains('@') && !cell.contains(' ');
    let schema = Schema {
        key: USER,
        is_heading: &is_heading,
        is_record: &is_record,
        max_rows: MAX_USERS as usize,
    };
    let table = Table::open(file, &schema).map_err(|error| error.to_string())?;
    let found = |headings| table.column(headings).map_err(|error| error.to_string());
    let others = match table.header_line() {
        Some(_) => OTHERS.into_iter().map(found).collect::<Result<Vec<_>, _>>()?,
        None => vec![None, Some(1), Some(2), None, None, None, None],
    };
    let [domain, password, tenant, md5, login_md5, sha256, max_bindings] =
        others.clone().try_into().unwrap_or_default();
    let user = found(USER)?.unwrap_or(0);
    let columns = Columns { user, domain, password, tenant, md5, login_md5, sha256, max_bindings };
    if password.or(md5).is_none() {
        return Err(
            "there is no column \"password\" or \"ha1\": add one, with that heading".to_owned()
        );
    }
    let read: Vec<usize> = others.into_iter().flatten().chain([user]).collect();
    let mut records = table.records(&read);
    let mut users = Vec::new();
    let mut lines = HashMap::new();
    while let Some(row) = records.next_row().map_err(|error| error.to_string())? {
        let line = row.line;
        if table.header_line().is_none() && row.cells().skip(3).any(|cell| !cell.is_empty()) {
            return Err(format!(
                "line {line}: expected user@domain,password,tenant: put quotes around a password that \
                 contains the separator, or add a header"
            ));
        }
        let located =
            |(index, cause)| format!("line {line}, column {:?}: {cause}", table.heading(index));
        let user = columns.user(row, unknown).map_err(located)?;
        if let Some(first) = lines.insert(user.aor.clone(), line) {
            return Err(format!(
                "line {line}: {} is already on line {first}: remove one",
                user.aor
            ));
        }
        users.push(user);
    }
    if users.is_empty() {
        return Err(
            "the file has no users: write one row of user@domain,password per line".to_owned()
        );
    }
    Ok(UserFile { users, notes: records.into_notes() })
}

impl Columns {
    /// Fails with a column and what is wrong with it.
    fn user(&self, row: &SheetRow, unknown: [u8; 32]) -> Result<ListedUser, (usize, String)> {
        let given = |index: Option<usize>| {
            let cell = index.map(|index| (index, row.cell(index)));
            cell.filter(|(_, cell)| !matches!(*cell, "" | "NULL" | "\\N"))
        };
        let name = row.cell(self.user).trim_prefix("sip:");
        let domain = given(self.domain).filter(|_| !name.contains('@'));
        let address =
            domain.map_or_else(|| name.to_owned(), |(_, domain)| format!("{name}@{domain}"));
        if is_scientific(name) {
            return Err((self.user, DAMAGED.to_owned()));
        }
        if !address.contains('@') {
            return Err((
                self.user,
                "the user has no domain: write user@domain, or add a column \"domain\"".to_owned(),
            ));
        }
        let aor: Aor =
            address.parse().map_err(|error| (self.user, format!("invalid user: {error}")))?;
        let hashed = |login: &str, password: &str| ha1(login, aor.domain(), password);
        let password = self.password.map(|index| (index, row.verbatim(index)));
        let password = password.filter(|(index, text)| {
            !text.is_empty() && (self.md5.is_none() || given(Some(*index)).is_some())
        });
        let (own, login_ha1, secret) = match (password, given(self.md5)) {
            (Some((index, text)), _) if is_scientific(text) && text.contains(['.', ',']) => {
                return Err((index, DAMAGED.to_owned()));
            }
            (Some((index, text)), _) if is_placeholder(text) => {
                let cause =
                    "this is a placeholder, or the error of a formula: export the real passwords";
                return Err((index, cause.to_owned()));
            }
            (Some((_, text)), _) => {
                let logins =
                    qualified_logins(aor.user(), aor.domain()).map(|login| hashed(&login, text));
                (
                    hashed(aor.user(), text),
                    logins.into(),
                    Secret::Password { characters: text.chars().count() },
                )
            }
            (None, Some((index, _))) if address != aor.as_str() => {
                return Err((
                    index,
                    format!("the hash is for another spelling than {aor}, so give the password"),
                ));
            }
            (None, Some(md5)) => {
                let sha256 = given(self.sha256).map(hash).transpose()?;
                let login = given(self.login_md5).map(hash).transpose()?;
                let secret = if sha256.is_some() { Secret::Hashes } else { Secret::Md5 };
                let logins = login.map(|md5| Ha1 { md5, sha256: unknown }).into_iter().collect();
                (Ha1 { md5: hash(md5)?, sha256: sha256.unwrap_or(unknown) }, logins, secret)
            }
            (None, None) => {
                return Err((
                    self.password.or(self.md5).unwrap_or(0),
                    format!("{aor} has no password"),
                ));
            }
        };
        let is_weak = match (secret, password) {
            (Secret::Password { characters }, Some((_, text))) => {
                characters < MIN_PASSWORD || text == aor.user()
            }
            _ => COMMON
                .into_iter()
                .chain([aor.user()])
                .any(|guess| hashed(aor.user(), guess).md5 == own.md5),
        };
        let limit = |(index, cell): (usize, &str)| {
            cell.parse()
                .ok()
                .filter(|most| *most <= 32)
                .ok_or((index, "expected a number up to 32".to_owned()))
        };
        Ok(ListedUser {
            line: row.line,
            tenant: given(self.tenant).map(|(_, name)| shortened(name).into()),
            max_bindings: given(self.max_bindings).map(limit).transpose()?,
            aor,
            ha1: own,
            login_ha1,
            secret,
            is_weak,
        })
    }
}

fn hash<const N: usize>((index, cell): (usize, &str)) -> Result<[u8; N], (usize, String)>
where
    [u8; N]: FromHex,
{
    FromHex::from_hex(cell).map_err(|_| (index, format!("expected {} hexadecimal digits", 2 * N)))
}

fn is_placeholder(password: &str) -> bool {
    password.chars().all(|next| "*•●#".contains(next))
        || ["#NAME?", "#REF!", "#VALUE!", "#N/A", "#ERROR!", "#DIV/0!"].contains(&password)
}

const DAMAGED: &str = "a spreadsheet has turned the digits into a rounded number: format the column as text, and export it again";
const COMMON: [&str; 5] = ["", "1234", "123456", "password", "secret"];
