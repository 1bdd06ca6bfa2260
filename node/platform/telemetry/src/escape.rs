//! Escapes text for terminals and logs, so that data from the network cannot move the cursor, forge
//! a line or reorder what the reader sees.

use std::borrow::Cow;

/// Replaces control characters (C0, DEL and C1), line separators and bidirectional controls with
/// JSON escapes, such as `\n` and `\u009b`. One line of JSON keeps its meaning.
#[must_use]
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        match character {
            '\n' | '\r' | '\t' => escaped.extend(character.escape_default()),
            _ if is_unsafe(character) => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(character)))
            }
            _ => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_controls_and_keeps_json_valid() {
        let text = "Zoë\n\u{1b}[2J\u{7f}\u{9b}\u{202e}\u{2066}→";
        assert_eq!(escape(text), r"Zoë\n\u001b[2J\u007f\u009b\u202e\u2066→");
        let json = serde_json::to_string(text).unwrap();
        assert_eq!(serde_json::from_str::<String>(&escape(&json)).unwrap(), text);
    }
}
