//! Reads TwiML. An attribute is either honoured, or listed in [`WITHOUT_EFFECT`] and in
//! docs/reference/twilio.md, or rejected by name.

use std::collections::BTreeMap;

use roxmltree::{Document, Node, ParsingOptions};

use crate::document::{
    Parties, SpeechTimeout, WrittenConference, WrittenDial, WrittenGather, WrittenParty,
    WrittenRecord, WrittenRecording, WrittenStream, WrittenVerb, choice,
};
use crate::error::{DocumentError, quoted};

type Parsed<T> = Result<T, DocumentError>;

/// The maximum number of `<` in a document. It bounds the depth to which the parser recurses.
const MAX_TAGS: usize = 256;

/// The attributes that are accepted and have no effect, by element.
const WITHOUT_EFFECT: [(&str, &str); 5] = [
    ("Dial", "answerOnBridge ringTone callerDisplayName trim"),
    ("Conference", "region trim jitterBufferSize"),
    (
        "Gather",
        "maxSpeechTime speechModel enhanced profanityFilter partialResultCallback \
         partialResultCallbackMethod debug",
    ),
    ("Record", "trim"),
    ("Stream", "statusCallback statusCallbackMethod"),
];

/// The values of `interpret-as` with which SSML asks for one character at a time.
const SPELLED: [&str; 4] = ["characters", "spell-out", "digits", "telephone"];

pub(crate) fn verbs(text: &str) -> Parsed<Vec<WrittenVerb>> {
    if text.matches('<').count() > MAX_TAGS {
        return Err(DocumentError::malformed(format!("it has more than {MAX_TAGS} tags")));
    }
    let options = ParsingOptions { allow_dtd: false, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(DocumentError::malformed)?;
    let root = document.root_element();
    if !root.has_tag_name("Response") {
        return Err(DocumentError::Unrecognized);
    }
    root.children().filter(Node::is_element).map(|node| Element::read(node, verb)).collect()
}

fn verb(element: &mut Element<'_, '_>) -> Parsed<WrittenVerb> {
    Ok(match element.node.tag_name().name() {
        "Say" => WrittenVerb::Say {
            text: element.ssml(),
            voice: element.text("voice"),
            language: element.text("language"),
            times: element.number("loop")?,
            early: element.flag("early")?,
        },
        "Play" => WrittenVerb::Play {
            url: element.content(),
            digits: element.text("digits"),
            times: element.number("loop")?,
            early: element.flag("early")?,
        },
        "Gather" => WrittenVerb::Gather(WrittenGather {
            prompts: element.children(&["Say", "Play", "Pause"], verb)?,
            input: element.text("input"),
            num_digits: element.number("numDigits")?,
            finish_on_key: element.attribute("finishOnKey").map(str::to_owned),
            timeout_s: element.number("timeout")?,
            barge_in: element.flag("bargeIn")?,
            action: element.text("action"),
            method: element.text("method"),
            action_on_empty_result: element.flag("actionOnEmptyResult")?,
            language: element.text("language"),
            hints: element.text("hints"),
            speech_timeout_s: element.text("speechTimeout").map(|text| match text.parse() {
                Ok(seconds) => SpeechTimeout::Seconds(seconds),
                Err(_) => SpeechTimeout::Word(text),
            }),
        }),
        "Record" => WrittenVerb::Record(Box::new(WrittenRecord {
            action: element.text("action"),
            method: element.text("method"),
            timeout_s: element.number("timeout")?,
            finish_on_key: element.attribute("finishOnKey").map(str::to_owned),
            max_length_s: element.number("maxLength")?,
            play_beep: element.flag("playBeep")?,
            transcribe: element.flag("transcribe")?,
            transcribe_callback: element.text("transcribeCallback"),
            recording: recording(element),
        })),
        "Dial" => WrittenVerb::Dial(Box::new(dial(element)?)),
        "Connect" => WrittenVerb::Connect {
            stream: stream(element)?,
            action: element.text("action"),
            method: element.text("method"),
        },
        "Start" => WrittenVerb::Start { stream: stream(element)? },
        "Stop" => {
            let name = stream(element)?.name;
            let unnamed = || DocumentError::malformed("the <Stream> in <Stop> has no name");
            WrittenVerb::Stop { stream: name.ok_or_else(unnamed)? }
        }
        "Pause" => WrittenVerb::Pause { length_s: element.number("length")? },
        "Redirect" => WrittenVerb::Redirect {
            url: element.content().unwrap_or_default(),
            method: element.text("method"),
        },
        "Reject" => WrittenVerb::Reject { reason: element.text("reason") },
        "Hangup" => WrittenVerb::Hangup {},
        other => return Err(DocumentError::unknown(other)),
    })
}

fn dial(element: &mut Element<'_, '_>) -> Parsed<WrittenDial> {
    let plain = element.content().map(Parties::Plain);
    let nouns = element.children(&["Number", "Sip", "Client"], party)?;
    let mut conferences = element.children(&["Conference"], conference)?;
    if conferences.len() > 1 {
        return Err(DocumentError::malformed("<Dial> has more than one <Conference>"));
    }
    Ok(WrittenDial {
        to: Some(Parties::Several(plain.into_iter().chain(nouns).collect())),
        conference: conferences.pop(),
        sequential: element.flag("sequential")?,
        caller_id: element.text("callerId"),
        timeout_s: element.number("timeout")?,
        time_limit_s: element.number("timeLimit")?,
        hangup_on_star: element.flag("hangupOnStar")?,
        action: element.text("action"),
        method: element.text("method"),
        record: element.text("record"),
        recording_track: element.text("recordingTrack"),
        recording: recording(element),
    })
}

fn conference(noun: &mut Element<'_, '_>) -> Parsed<WrittenConference> {
    Ok(WrittenConference {
        name: noun.content().unwrap_or_default(),
        participant_label: noun.text("participantLabel"),
        muted: noun.flag("muted")?,
        beep: noun.text("beep"),
        start_on_enter: noun.flag("startConferenceOnEnter")?,
        end_on_exit: noun.flag("endConferenceOnExit")?,
        wait_url: noun.attribute("waitUrl").map(|url| url.trim().to_owned()),
        wait_method: noun.text("waitMethod"),
        max_participants: noun.number("maxParticipants")?,
        status_callback: noun.text("statusCallback"),
        status_callback_method: noun.text("statusCallbackMethod"),
        status_callback_events: noun.words("statusCallbackEvent"),
        record: noun.text("record"),
        recording: recording(noun),
    })
}

fn recording(element: &mut Element<'_, '_>) -> WrittenRecording {
    WrittenRecording {
        status_callback: element.text("recordingStatusCallback"),
        status_callback_method: element.text("recordingStatusCallbackMethod"),
        status_callback_events: element.words("recordingStatusCallbackEvent"),
    }
}

fn party(noun: &mut Element<'_, '_>) -> Parsed<Parties> {
    let mut to = noun.content().unwrap_or_default();
    let mut headers = BTreeMap::new();
    if noun.node.has_tag_name("Client") {
        let identity = noun.children(&["Identity"], |identity| Ok(identity.content()))?.pop();
        to = format!("client:{}", identity.flatten().unwrap_or(to));
        let parameters = noun.children(&["Parameter"], parameter)?.into_iter();
        headers.extend(parameters.map(|(name, value)| (format!("X-{name}"), value)));
    }
    Ok(Parties::Detailed(Box::new(WrittenParty {
        to,
        send_digits: noun.text("sendDigits"),
        url: noun.text("url"),
        method: noun.text("method"),
        status_callback: noun.text("statusCallback"),
        status_callback_method: noun.text("statusCallbackMethod"),
        status_callback_events: noun.words("statusCallbackEvent"),
        headers,
    })))
}

/// Reads the one `<Stream>` in a verb.
fn stream(parent: &mut Element<'_, '_>) -> Parsed<WrittenStream> {
    let is_stop = parent.node.has_tag_name("Stop");
    let mut streams = parent.children(&["Stream"], |noun| {
        let url = noun.text("url").or_else(|| is_stop.then(String::new));
        Ok(WrittenStream {
            url: url.ok_or_else(|| DocumentError::malformed("<Stream> has no url"))?,
            name: noun.text("name"),
            track: noun.text("track"),
            parameters: noun.children(&["Parameter"], parameter)?.into_iter().collect(),
        })
    })?;
    parent.check_children()?;
    let name = parent.node.tag_name().name();
    let stream = streams.pop().filter(|_| streams.is_empty());
    stream.ok_or_else(|| DocumentError::malformed(format!("<{name}> needs exactly one <Stream>")))
}

fn parameter(noun: &mut Element<'_, '_>) -> Parsed<(String, String)> {
    let name = noun.text("name").ok_or_else(|| DocumentError::malformed("<Parameter> has no name"));
    Ok((name?, noun.attribute("value").unwrap_or_default().to_owned()))
}

/// An element, with the attributes and children that have not been read yet.
struct Element<'a, 'input> {
    node: Node<'a, 'input>,
    attributes: Vec<(&'a str, &'a str)>,
    children: Vec<Node<'a, 'input>>,
}

impl<'a, 'input> Element<'a, 'input> {
    /// Reads an element, and rejects whatever `read` has left of it.
    fn read<T>(node: Node<'a, 'input>, read: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let attributes = node.attributes().map(|one| (one.name(), one.value())).collect();
        let children = node.children().filter(Node::is_element).collect();
        let mut element = Self { node, attributes, children };
        let value = read(&mut element)?;
        element.check_children()?;
        let tag = node.tag_name().name();
        let ignored = WITHOUT_EFFECT.iter().find(|(known, _)| *known == tag);
        let is_ignored = |name: &str| {
            ignored.is_some_and(|(_, names)| names.split(' ').any(|known| known == name))
        };
        match element.attributes.iter().find(|(name, _)| !is_ignored(name)) {
            Some((name, _)) => {
                Err(DocumentError::Unsupported(format!("attribute {} of <{tag}>", quoted(name))))
            }
            None => Ok(value),
        }
    }

    fn check_children(&self) -> Parsed<()> {
        let Some(child) = self.children.first() else { return Ok(()) };
        let child = quoted(child.tag_name().name());
        Err(DocumentError::Unsupported(format!("<{child}> in <{}>", self.node.tag_name().name())))
    }

    /// Takes the children with these names, and reads them in order.
    fn children<T>(
        &mut self,
        names: &[&str],
        read: impl Fn(&mut Self) -> Parsed<T>,
    ) -> Parsed<Vec<T>> {
        let named = self.children.extract_if(.., |child| names.contains(&child.tag_name().name()));
        named.map(|child| Self::read(child, &read)).collect()
    }

    fn attribute(&mut self, name: &str) -> Option<&'a str> {
        let position = self.attributes.iter().position(|(known, _)| *known == name)?;
        Some(self.attributes.remove(position).1)
    }

    /// Takes an attribute. An empty one counts as absent.
    fn text(&mut self, name: &str) -> Option<String> {
        trimmed(self.attribute(name)?)
    }

    /// Takes a list that is separated by spaces or commas.
    fn words(&mut self, name: &str) -> Vec<String> {
        let list = self.attribute(name).unwrap_or_default().replace(',', " ");
        list.split_whitespace().map(str::to_owned).collect()
    }

    fn flag(&mut self, name: &'static str) -> Parsed<Option<bool>> {
        let parse = |text: String| choice(name, Some(&text), &[("true", true), ("false", false)]);
        self.text(name).map(parse).transpose()
    }

    /// Takes a number, and rounds a fraction up.
    fn number(&mut self, name: &'static str) -> Parsed<Option<u64>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        let number =
            format!("0{whole}").parse::<u32>().ok().zip(format!("0{fraction}").parse().ok());
        let number = number.map(|(whole, fraction): (u32, u64)| u64::from(whole) + fraction.min(1));
        number.map(Some).ok_or_else(|| DocumentError::invalid(name, &text, "expected a number"))
    }

    /// Returns the element's own text, if it has any.
    fn content(&self) -> Option<String> {
        let texts = self.node.children().filter(Node::is_text).filter_map(|child| child.text());
        trimmed(&texts.collect::<String>())
    }

    /// Takes all children, and returns the text that they are spoken as.
    fn ssml(&mut self) -> String {
        self.children.clear();
        spoken(self.node)
    }
}

/// Reduces SSML to plain text.
fn spoken(node: Node<'_, '_>) -> String {
    if node.is_text() {
        return node.text().unwrap_or_default().to_owned();
    }
    let text: String = node.children().map(spoken).collect();
    match (node.attribute("alias"), node.attribute("interpret-as")) {
        (Some(alias), _) => format!(" {alias} "),
        (_, Some(kind)) if SPELLED.contains(&kind) => {
            text.chars().flat_map(|letter| [' ', letter, ' ']).collect()
        }
        _ if ["break", "p", "s"].contains(&node.tag_name().name()) => format!(" {text} "),
        _ => text,
    }
}

fn trimmed(text: &str) -> Option<String> {
    Some(text.trim()).filter(|text| !text.is_empty()).map(str::to_owned)
}
