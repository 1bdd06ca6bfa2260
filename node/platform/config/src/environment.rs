//! Node settings from environment variables, which override the node file.
//!
//! A variable is named after its key: `HOLDLINE_`, then the dotted path in capitals with `_` for
//! each dot. Names and types come from the declared keys, so a new key needs no code here.

use std::collections::BTreeMap;

use toml::Value;

use crate::error::{InvalidValue, REFERENCE, invalid, nearest};
use crate::reader::{ConfigKey, Override};

const PREFIX: &str = "HOLDLINE_";

/// Variables of the command line that look like a setting without its section.
const CLIENT_VARIABLES: [&str; 2] = ["HOLDLINE_TOKEN", "HOLDLINE_TOKEN_FILE"];

/// The `HOLDLINE_` variables of a process.
#[derive(Clone, Default)]
#[expect(missing_debug_implementations, reason = "the values may be secrets")]
pub struct Environment(BTreeMap<String, String>);

/// A key that a variable can set.
pub(crate) struct Setting {
    pub(crate) variable: String,
    pub(crate) path: Vec<&'static str>,
    key: &'static ConfigKey,
}

impl Environment {
    /// Returns the variables of this process.
    #[must_use]
    pub fn of_process() -> Self {
        let text = |raw: std::ffi::OsString| raw.to_string_lossy().into_owned();
        std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
    }

    /// Returns the value of the variable for a dotted key.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(&variable_of(key)).map(String::as_str)
    }

    /// Returns the settings, and an error for each variable that seems meant as a setting but is not
    /// one. `file` is the text of the node file.
    pub(crate) fn overrides(&self, keys: &'static [ConfigKey], file: &str) -> Vec<Override> {
        let settings = settings(keys);
        let read = |(name, text): (&String, &String)| {
            let (path, value) = match settings.iter().find(|setting| setting.variable == *name) {
                Some(setting) => (setting.path.clone(), value_of(setting.key, text)),
                None if self.is_foreign(name, file) => return None,
                None => (Vec::new(), Err(mistake(name, &settings)?)),
            };
            Some(Override { variable: name.clone(), path, value })
        };
        self.0.iter().filter_map(read).collect()
    }

    /// Returns whether a variable has another purpose: the command line reads it, `key_env` names
    /// it, or Kubernetes has set it for a Service such as `holdline-sip`.
    fn is_foreign(&self, name: &str, file: &str) -> bool {
        let services = self.0.keys().filter_map(|variable| variable.strip_suffix("SERVICE_HOST"));
        let mut rests = services.filter_map(|service| name.strip_prefix(service));
        rests.any(|rest| rest.starts_with("SERVICE_") || rest.starts_with("PORT"))
            || CLIENT_VARIABLES.contains(&name)
            || self.get("storage.encryption.key_env") == Some(name)
            || file.split(['"', '\'']).any(|quoted| quoted == name)
    }
}

/// An empty variable counts as unset, because templates often have no way to omit one.
impl FromIterator<(String, String)> for Environment {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(all: I) -> Self {
        let ours = all.into_iter().filter(|(name, _)| name.starts_with(PREFIX));
        let trimmed = ours.map(|(name, value)| (name, value.trim().to_owned()));
        Self(trimmed.filter(|(_, value)| !value.is_empty()).collect())
    }
}

/// Returns the name of the variable for a dotted key.
fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_ascii_uppercase())
}

/// Lists the keys of all sections. A list of tables can only be set as a whole.
pub(crate) fn settings(sections: &'static [ConfigKey]) -> Vec<Setting> {
    let mut all = Vec::new();
    let mut tables: Vec<_> = sections.iter().map(|section| (vec![section.name], section)).collect();
    while let Some((parent, table)) = tables.pop() {
        for key in &table.keys {
            let path = [parent.as_slice(), &[key.name]].concat();
            tables.extend((!key.is_list).then(|| (path.clone(), key)));
            all.push(Setting { variable: variable_of(&path.join(".")), path, key });
        }
    }
    all
}

/// Returns the error for an unknown variable, or `None` if it does not resemble a setting. Scripts
/// and tests have `HOLDLINE_` variables of their own.
fn mistake(name: &str, settings: &[Setting]) -> Option<InvalidValue> {
    // The command line's own variable, which is not `speech.url` without its section.
    if name == "HOLDLINE_URL" {
        return None;
    }
    let names = || settings.iter().map(|setting| setting.variable.as_str());
    let lacks_section = |setting: &&Setting| {
        setting.path.split_first().is_some_and(|(_, rest)| variable_of(&rest.join(".")) == name)
    };
    let intended = (settings.iter().find(lacks_section).map(|setting| setting.variable.as_str()))
        .or_else(|| {
            nearest(name, names().filter(|known| strsim::damerau_levenshtein(name, known) <= 2))
        });
    let mut sections =
        settings.iter().filter_map(|setting| Some(variable_of(setting.path.first()?) + "_"));
    let fix = match intended {
        Some(intended) => format!("did you mean {intended}?"),
        None if sections.any(|section| name.starts_with(&section)) => {
            format!("unset it (see {REFERENCE})")
        }
        None => return None,
    };
    Some(invalid("unknown setting", fix))
}

/// Converts the text of a variable to the value that the file would have.
fn value_of(key: &ConfigKey, text: &str) -> Result<Value, InvalidValue> {
    if !key.keys.is_empty() && text.starts_with(['{', '[']) {
        // The full error quotes the text, which may contain a secret.
        return text.parse().map_err(|error: toml::de::Error| {
            let fix = "write a table as { key = \"value\" }, and a list of them in brackets";
            invalid(format!("invalid TOML: {}", error.message()), fix)
        });
    }
    // A text of the wrong type stays a string, which the key's type then rejects.
    let single = |text: &str| {
        let literal = if key.is_literal { text.parse().ok() } else { None };
        literal.unwrap_or_else(|| Value::from(text))
    };
    Ok(match text.parse() {
        _ if !key.is_list => single(text),
        Ok(Value::Array(items)) => Value::Array(items),
        Ok(_) | Err(_) => Value::Array(text.split(',').map(str::trim).map(single).collect()),
    })
}
