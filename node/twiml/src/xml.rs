//! Reads TwiML. An attribute that cannot be honoured is rejected by name, never ignored.

use roxmltree::{Document, Node, ParsingOptions};

use crate::document::{DocumentError, Parties, WrittenVerb, quoted};

/// The maximum number of `<` in a document. It bounds the depth to which the parser recurses.
const MAX_TAGS: usize = 256;

/// Attributes of `Dial` that describe what the switch does anyway, each with the accepted values. An
/// inbound call is always answered only when the dialed party is.
const IMPLIED: [(&str, &[&str]); 3] = [
    ("answerOnBridge", &["true", "false"]),
    ("hangupOnStar", &["false"]),
    ("record", &["do-not-record", "false"]),
];

pub(crate) fn verbs(text: &str) -> Result<Vec<WrittenVerb>, DocumentError> {
    if text.matches('<').count() > MAX_TAGS {
        return Err(DocumentError::malformed(format!("it has more than {MAX_TAGS} tags")));
    }
    let options = ParsingOptions { allow_dtd: false, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(DocumentError::malformed)?;
    let root = document.root_element();
    if !root.has_tag_name("Response") {
        return Err(DocumentError::Unrecognized);
    }
    if !content(root).is_empty() {
        return Err(DocumentError::malformed("<Response> has text outside its verbs"));
    }
    root.children().filter(Node::is_element).map(verb).collect()
}

fn verb(node: Node<'_, '_>) -> Result<WrittenVerb, DocumentError> {
    let text = |name| node.attribute(name).map(str::to_owned);
    let seconds = |name| {
        let expected = "expected a number of seconds";
        let parse =
            |text: &str| text.parse().map_err(|_| DocumentError::invalid(name, text, expected));
        node.attribute(name).map(parse).transpose()
    };
    let (verb, attributes): (_, &[&str]) = match node.tag_name().name() {
        "Dial" => (
            WrittenVerb::Dial {
                to: parties(node)?,
                sequential: match node.attribute("sequential").unwrap_or("false") {
                    known @ ("true" | "false") => known == "true",
                    other => {
                        let expected = "expected true or false";
                        return Err(DocumentError::invalid("sequential", other, expected));
                    }
                },
                caller_id: text("callerId"),
                timeout_s: seconds("timeout")?,
                time_limit_s: seconds("timeLimit")?,
                action: text("action"),
                method: text("method"),
            },
            &["sequential", "callerId", "timeout", "timeLimit", "action", "method"],
        ),
        "Reject" => (WrittenVerb::Reject { reason: text("reason") }, &["reason"]),
        "Hangup" => (WrittenVerb::Hangup {}, &[]),
        "Redirect" => {
            (WrittenVerb::Redirect { url: content(node), method: text("method") }, &["method"])
        }
        "Pause" => (WrittenVerb::Pause { length_s: seconds("length")? }, &["length"]),
        other => return Err(DocumentError::unknown(other)),
    };
    check(node, attributes)?;
    Ok(verb)
}

fn parties(dial: Node<'_, '_>) -> Result<Parties, DocumentError> {
    let noun = |node: Node<'_, '_>| {
        let party = match node.tag_name().name() {
            "Number" | "Sip" => content(node),
            "Client" => format!("client:{}", content(node)),
            other => {
                return Err(match DocumentError::unknown(other) {
                    DocumentError::UnknownVerb(name) => {
                        DocumentError::Unsupported(format!("<{name}> in <Dial>"))
                    }
                    needs_audio => needs_audio,
                });
            }
        };
        check(node, &[]).map(|()| Some(party))
    };
    let plain = Some(content(dial)).filter(|text| !text.is_empty());
    let nouns = dial.children().filter(Node::is_element).map(noun);
    let parties = [Ok(plain)].into_iter().chain(nouns).filter_map(Result::transpose);
    parties.collect::<Result<_, _>>().map(Parties::Several)
}

/// Rejects other attributes than these, and child elements of anything but `Dial`.
fn check(node: Node<'_, '_>, attributes: &[&str]) -> Result<(), DocumentError> {
    let element = node.tag_name().name();
    let is_dial = node.has_tag_name("Dial");
    let is_implied = |name, value| {
        is_dial && IMPLIED.iter().any(|(known, values)| *known == name && values.contains(&value))
    };
    let unsupported = (node.attributes())
        .find(|attribute| {
            !attributes.contains(&attribute.name())
                && !is_implied(attribute.name(), attribute.value())
        })
        .map(|attribute| format!("attribute {} of <{element}>", quoted(attribute.name())));
    let child = node.first_element_child().filter(|_| !is_dial);
    let child = child.map(|child| format!("<{}> in <{element}>", quoted(child.tag_name().name())));
    unsupported.or(child).map_or(Ok(()), |what| Err(DocumentError::Unsupported(what)))
}

/// Returns the element's own text, without the whitespace around it.
fn content(node: Node<'_, '_>) -> String {
    let texts = node.children().filter(Node::is_text).filter_map(|child| child.text());
    texts.collect::<String>().trim().to_owned()
}
