//! The EDN parser.

use super::Value;

/// Maximum nesting depth of vectors and maps.
const DEPTH: usize = 32;

/// The input is invalid or unsupported EDN.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("byte {at}: expected {expected}")]
pub struct EdnError {
    /// The byte offset of the error.
    pub at: usize,
    /// What was expected.
    pub expected: &'static str,
}

/// Parses one value, which only whitespace may follow.
///
/// # Errors
/// Fails on invalid or unsupported EDN.
pub fn parse(text: &str) -> Result<Value, EdnError> {
    let mut reader = Reader { text, at: 0 };
    let value = reader.value(0)?;
    reader.space();
    if reader.at < text.len() { Err(reader.error("end of input")) } else { Ok(value) }
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl Reader<'_> {
    fn error(&self, expected: &'static str) -> EdnError {
        EdnError { at: self.at, expected }
    }

    fn peek(&self) -> Option<char> {
        self.text.get(self.at..)?.chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.at += c.len_utf8();
        Some(c)
    }

    /// Skips whitespace, commas and comments.
    fn space(&mut self) {
        while let Some(c) = self.peek() {
            if c == ';' {
                while self.peek().is_some_and(|c| c != '\n') {
                    self.next();
                }
            } else if c == ',' || c.is_whitespace() {
                self.next();
            } else {
                return;
            }
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value, EdnError> {
        if depth > DEPTH {
            return Err(self.error("less nesting"));
        }
        self.space();
        match self.peek().ok_or_else(|| self.error("a value"))? {
            '"' => self.string(),
            ':' => {
                self.next();
                let word = self.word();
                if word.is_empty() {
                    Err(self.error("a keyword"))
                } else {
                    Ok(Value::Keyword(word))
                }
            }
            '[' => self.items(']', depth).map(Value::Vector),
            '(' => self.items(')', depth).map(Value::Vector),
            '#' => {
                self.next();
                if self.peek() != Some('{') {
                    return Err(self.error("a set (tags are not supported)"));
                }
                self.items('}', depth).map(Value::Vector)
            }
            '{' => {
                let mut items = self.items('}', depth)?.into_iter();
                let mut pairs = Vec::new();
                while let Some(key) = items.next() {
                    let value = items.next().ok_or_else(|| self.error("a value for each key"))?;
                    pairs.push((key, value));
                }
                Ok(Value::Map(pairs))
            }
            _ => self.atom(),
        }
    }

    /// Parses the items of a collection, starting at its opening bracket.
    fn items(&mut self, end: char, depth: usize) -> Result<Vec<Value>, EdnError> {
        self.next();
        let mut items = Vec::new();
        loop {
            self.space();
            match self.peek() {
                Some(c) if c == end => {
                    self.next();
                    return Ok(items);
                }
                Some(_) => items.push(self.value(depth + 1)?),
                None => return Err(self.error("a closing bracket")),
            }
        }
    }

    fn atom(&mut self) -> Result<Value, EdnError> {
        let start = self.at;
        let word = self.word();
        match word.as_str() {
            "nil" => Ok(Value::Nil),
            "true" => Ok(Value::Bool(true)),
            "false" => Ok(Value::Bool(false)),
            number => {
                let error = EdnError { at: start, expected: "nil, true, false or an integer" };
                number.trim_end_matches('N').parse().map(Value::Int).map_err(|_| error)
            }
        }
    }

    fn word(&mut self) -> String {
        let mut word = String::new();
        while let Some(c) = self.peek() {
            if c.is_whitespace() || matches!(c, ',' | ';' | '"' | '[' | ']' | '(' | ')' | '{' | '}')
            {
                break;
            }
            word.push(c);
            self.next();
        }
        word
    }

    fn string(&mut self) -> Result<Value, EdnError> {
        self.next();
        let mut text = String::new();
        loop {
            match self.next().ok_or_else(|| self.error("a closing quote"))? {
                '"' => return Ok(Value::Text(text)),
                '\\' => match self.next() {
                    Some('n') => text.push('\n'),
                    Some('r') => text.push('\r'),
                    Some('t') => text.push('\t'),
                    Some(c @ ('"' | '\\')) => text.push(c),
                    Some(_) | None => return Err(self.error("a known escape")),
                },
                c => text.push(c),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::edn::text;
    use proptest::prelude::*;

    #[test]
    fn parses_a_jepsen_history_line() {
        let line = r#"{:type :invoke, :f :write, :value [1 nil], :process 0, :time 12, :index 3}"#;
        let value = parse(line).unwrap();
        assert_eq!(value.field("f"), Some(&Value::Keyword("write".into())));
        assert_eq!(value.field("value"), Some(&Value::Vector(vec![Value::Int(1), Value::Nil])));
        assert_eq!(text(&value), line);
    }

    #[test]
    fn rejects_invalid_and_unsupported_input() {
        for bad in ["", "{", "{:a}", "1.5", "\"a", "[1", "#inst \"x\"", "1 2", ":"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(parse(&"[".repeat(10_000)).is_err());
    }

    fn values() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Nil),
            any::<bool>().prop_map(Value::Bool),
            any::<i64>().prop_map(Value::Int),
            any::<String>().prop_map(Value::Text),
            "[a-z][a-z0-9-]{0,8}".prop_map(Value::Keyword),
        ];
        leaf.prop_recursive(4, 32, 5, |inner| {
            let pairs = prop::collection::vec((inner.clone(), inner.clone()), 0..5);
            prop_oneof![
                prop::collection::vec(inner, 0..5).prop_map(Value::Vector),
                pairs.prop_map(Value::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn values_round_trip(value in values()) {
            prop_assert_eq!(parse(&text(&value)), Ok(value));
        }
    }
}
