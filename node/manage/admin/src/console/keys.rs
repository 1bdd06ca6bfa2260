//! Describes the keys of the configuration for the console's forms.

use holdline_api::console::{EditableResource, KeyDescription};
use holdline_config::{ConfigKey, ConfigSection, is_secret};

pub(super) const fn section(resource: EditableResource) -> ConfigSection {
    match resource {
        EditableResource::Tenant => ConfigSection::Tenant,
        EditableResource::Trunk => ConfigSection::Trunk,
        EditableResource::Route => ConfigSection::Route,
        EditableResource::Group => ConfigSection::TrunkGroup,
        EditableResource::Domain => ConfigSection::Domain,
        EditableResource::Sink => ConfigSection::Sink,
        EditableResource::Profile => ConfigSection::Profile,
        EditableResource::Barring => ConfigSection::Barring,
        EditableResource::FraudRule => ConfigSection::FraudRule,
        EditableResource::Application => ConfigSection::Application,
        EditableResource::Webhook => ConfigSection::Webhook,
    }
}

/// `prefix` is the dotted path of the enclosing table.
pub(super) fn describe(prefix: &str, keys: &[ConfigKey]) -> Vec<KeyDescription> {
    let mut described = Vec::new();
    for key in keys {
        let path = format!("{prefix}{}", key.name);
        if key.type_name == "table" {
            described.extend(describe(&format!("{path}."), &key.keys));
            continue;
        }
        described.push(KeyDescription {
            path,
            type_name: key.type_name.clone(),
            default: key.default.clone(),
            description: key.description,
            is_list: key.is_list,
            has_tables: !key.keys.is_empty(),
            is_secret: is_secret(key.name),
        });
    }
    described
}

#[cfg(test)]
mod tests {
    use holdline_api::console::key_text;
    use toml::{Table, Value};

    use super::*;

    #[test]
    fn a_table_is_replaced_by_its_keys_and_its_password_is_a_secret() {
        let keys = describe("", ConfigSection::Trunk.keys());
        let is_secret =
            |path: &str| keys.iter().find(|key| key.path == path).map(|key| key.is_secret);
        assert_eq!(is_secret("credentials"), None);
        assert_eq!(is_secret("credentials.username"), Some(false));
        assert_eq!(is_secret("credentials.password"), Some(true));
    }

    #[test]
    fn every_value_is_read_back_from_its_text() {
        let keys: Table = r#"
            address = "sip.example.com"
            tech_prefix = "[1"
            sources = []
            auth = ["a", "b"]
            local = ["a,b", "c"]
            probe = true
            progress_timeout_ms = 5
            "inbound.callee" = [{ strip = 1, prepend = "+" }, { strip = 2 }]
        "#
        .parse()
        .unwrap();
        for (key, value) in &keys {
            assert_eq!(&ConfigSection::Trunk.read_value(key, &key_text(value)), value, "{key}");
        }
        for members in [r#"[{ trunk = "a" }, { trunk = "b" }]"#, r#"[{ trunk = "a", weight = 2 }]"#]
        {
            let value: Value = members.parse().unwrap();
            assert_eq!(ConfigSection::TrunkGroup.read_value("members", &key_text(&value)), value);
        }
    }
}
