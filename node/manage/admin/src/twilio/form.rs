//! The parameters of a request, from its form or its query.

use std::collections::BTreeMap;
use std::str::FromStr;

use holdline_twiml::twilio::party_with_headers;

use super::error::{Code, TwilioError};
use crate::params::shortened;

type Headers = BTreeMap<String, String>;

/// The parameters that have not been read yet.
#[derive(Debug)]
pub(super) struct Form(pub(super) Vec<(String, String)>);

impl Form {
    /// Reads the query and the body together, so that neither can hold an ignored parameter.
    pub(super) fn new(query: Option<&str>, body: &[u8]) -> Result<Self, TwilioError> {
        let mut pairs = Vec::new();
        for encoded in [query.unwrap_or_default().as_bytes(), body] {
            let more = serde_urlencoded::from_bytes::<Vec<_>>(encoded);
            pairs.extend(
                more.map_err(|error| TwilioError::invalid(Code::Parameter, error.to_string()))?,
            );
        }
        Ok(Self(pairs))
    }

    /// Returns the first value of a parameter without taking it, or an empty text.
    pub(super) fn peek(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Takes all values of a parameter.
    pub(super) fn list(&mut self, name: &str) -> Vec<String> {
        self.0.extract_if(.., |(key, _)| key == name).map(|(_, value)| value).collect()
    }

    /// Takes a parameter that may occur once. An empty value counts as absent.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, TwilioError> {
        let mut values = self.list(name);
        if values.len() > 1 {
            return Err(TwilioError::invalid(Code::Parameter, format!("{name} is repeated")));
        }
        Ok(values.pop().filter(|value| !value.is_empty()))
    }

    /// Takes a parameter and converts it. `expected` describes the valid values.
    pub(super) fn parsed<T>(
        &mut self,
        name: &str,
        code: Code,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, TwilioError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| {
            let message = format!("invalid {name} \"{}\": expected {expected}", shortened(&text));
            TwilioError::invalid(code, message)
        })
    }

    pub(super) fn number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, TwilioError> {
        self.parsed(name, Code::Parameter, "a whole number", |text| text.parse().ok())
    }

    /// Takes a parameter that must be one of these words, in any case.
    pub(super) fn choice<T: Copy>(
        &mut self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, TwilioError> {
        let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
        self.parsed(name, Code::Parameter, &words.join(" or "), |text| {
            let found = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
            found.map(|(_, value)| *value)
        })
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<Option<bool>, TwilioError> {
        self.choice(name, &[("true", true), ("false", false)])
    }

    /// Takes a list. Clients repeat the parameter, or separate the words by spaces as in TwiML.
    pub(super) fn words(&mut self, name: &str) -> Vec<String> {
        self.list(name).join(" ").split_whitespace().map(str::to_owned).collect()
    }

    /// Takes a party, and returns it in the form of `/v1`.
    pub(super) fn party(&mut self, name: &str, code: Code) -> Result<Option<String>, TwilioError> {
        match self.party_with_headers(name, code)? {
            Some((_, headers)) if !headers.is_empty() => {
                Err(TwilioError::invalid(code, format!("{name} cannot have headers here")))
            }
            found => Ok(found.map(|(party, _)| party)),
        }
    }

    /// Like [`Self::party`], and also returns the headers at the end of a SIP URI.
    pub(super) fn party_with_headers(
        &mut self,
        name: &str,
        code: Code,
    ) -> Result<Option<(String, Headers)>, TwilioError> {
        let expected = "a number such as +4930555100, sip:USER@HOST or client:NAME";
        // A plus sign that the client has not encoded arrives as a space.
        let plus = |text: &str| text.strip_prefix(' ').map(|digits| format!("+{digits}"));
        self.parsed(name, code, expected, |text| {
            let (party, headers) =
                party_with_headers(plus(text).as_deref().unwrap_or(text)).ok()?;
            Some((party.to_string(), headers.into_iter().collect()))
        })
    }

    /// Rejects the parameters that are left.
    pub(super) fn finish(self) -> Result<(), TwilioError> {
        self.0.first().map_or(Ok(()), |(name, _)| {
            let message = format!("the parameter {} is not supported", shortened(name));
            Err(TwilioError::invalid(Code::Parameter, message))
        })
    }
}
