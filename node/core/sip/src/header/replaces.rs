//! The dialog references in Replaces (RFC 3891) and Target-Dialog (RFC 4538).

/// A reference to a dialog. `to_tag` is the tag of the message's recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialogName<'a> {
    pub call_id: &'a str,
    pub to_tag: &'a str,
    pub from_tag: &'a str,
    /// `early-only` (RFC 3891 section 3).
    pub is_early_only: bool,
}

impl<'a> DialogName<'a> {
    /// Parses a Replaces value.
    pub fn of_replaces(value: &'a str) -> Option<Self> {
        Self::parse(value, ["to-tag", "from-tag"])
    }

    /// Parses a Target-Dialog value. The local tag is treated as the recipient's.
    pub fn of_target_dialog(value: &'a str) -> Option<Self> {
        Self::parse(value, ["local-tag", "remote-tag"])
    }

    fn parse(value: &'a str, names: [&str; 2]) -> Option<Self> {
        let mut parts = value.split(';').map(str::trim);
        let call_id = parts.next().filter(|call_id| !call_id.is_empty())?;
        let mut to_tag = None;
        let mut from_tag = None;
        let mut is_early_only = false;
        let [to_name, from_name] = names;
        for part in parts {
            let (name, tag) = part.split_once('=').unwrap_or((part, ""));
            let name = name.trim();
            let tag = tag.trim();
            if name.eq_ignore_ascii_case(to_name) {
                to_tag = Some(tag);
            } else if name.eq_ignore_ascii_case(from_name) {
                from_tag = Some(tag);
            } else if name.eq_ignore_ascii_case("early-only") {
                is_early_only = true;
            }
        }
        Some(Self { call_id, to_tag: to_tag?, from_tag: from_tag?, is_early_only })
    }

    /// Formats a Replaces value.
    pub fn to_replaces(&self) -> String {
        let Self { call_id, to_tag, from_tag, is_early_only } = self;
        let early = if *is_early_only { ";early-only" } else { "" };
        format!("{call_id};to-tag={to_tag};from-tag={from_tag}{early}")
    }

    /// Formats a Target-Dialog value.
    pub fn to_target_dialog(&self) -> String {
        let Self { call_id, to_tag, from_tag, .. } = self;
        format!("{call_id};local-tag={to_tag};remote-tag={from_tag}")
    }
}
