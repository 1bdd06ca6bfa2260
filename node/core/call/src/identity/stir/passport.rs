//! Reads and writes Identity headers with full-form PASSporTs (RFC 8224 section 4, RFC 8225), and
//! their `shaken` (RFC 8588) and `div` (RFC 8946) extensions.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use holdline_model::{Attestation, Millis, Target};
use holdline_routing::StirKeys;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use serde_json::{Value, json};

use super::number::digits;

/// What a PASSporT asserts. Numbers are in canonical form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    pub(crate) kind: Kind,
    pub(crate) orig: String,
    pub(crate) dest: Vec<String>,
    /// The time of signing, in Unix seconds.
    pub(crate) iat: u64,
}

/// The type of a PASSporT, with the claims that it adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Base,
    Shaken {
        attest: Attestation,
        origid: String,
    },
    /// The call was diverted from this number.
    Div(String),
}

/// A received PASSporT whose signature has not been checked.
#[derive(Clone, Debug)]
pub(crate) struct Passport {
    pub(crate) claims: Claims,
    pub(crate) x5u: String,
    /// The encoded header and claims, which the signature covers.
    pub(crate) message: String,
    pub(crate) signature: Vec<u8>,
}

/// The PASSporTs of an INVITE.
#[derive(Debug, Default)]
pub(crate) struct Passports {
    /// Those that assert the caller, as opposed to a diversion.
    pub(crate) bases: Vec<Passport>,
    divs: Vec<Passport>,
    /// What is wrong with the first malformed one.
    pub(crate) malformed: Option<&'static str>,
}

impl Kind {
    /// Returns the name used in metrics and route tests: the attestation, or else the type.
    pub(crate) const fn label(&self) -> &'static str {
        match self {
            Self::Shaken { attest, .. } => attest.as_str(),
            Self::Base => "base",
            Self::Div(_) => "div",
        }
    }
}

impl Claims {
    /// Returns the value of the Date header that matches `iat` (RFC 8224 section 6.1, step 3), or
    /// `None` for a time after the year 9999.
    pub(crate) fn date(&self) -> Option<String> {
        let time = Timestamp::from_second(i64::try_from(self.iat).ok()?).ok()?;
        DateTimePrinter::new().timestamp_to_rfc9110_string(&time).ok()
    }

    /// Returns the value of an Identity header, or `None` if there is no key.
    pub(crate) fn signed(&self, keys: &dyn StirKeys, now: Millis) -> Option<String> {
        let x5u = keys.certificate_url(now)?;
        let mut claims =
            json!({ "dest": { "tn": self.dest }, "iat": self.iat, "orig": { "tn": self.orig } });
        let ppt = match &self.kind {
            Kind::Base => return None,
            Kind::Shaken { attest, origid } => {
                claims["attest"] = json!(attest.as_str());
                claims["origid"] = json!(origid);
                "shaken"
            }
            Kind::Div(number) => {
                claims["div"] = json!({ "tn": number });
                "div"
            }
        };
        // RFC 8225 section 9 requires sorted keys.
        claims.sort_all_objects();
        let header = json!({ "alg": "ES256", "ppt": ppt, "typ": "passport", "x5u": x5u });
        let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = BASE64.encode(keys.sign(message.as_bytes())?);
        Some(format!("{message}.{signature};info=<{x5u}>;alg=ES256;ppt={ppt}"))
    }
}

impl Passport {
    /// Parses an Identity header. Returns `None` for an extension that we do not support, which a
    /// verifier ignores (RFC 8224 section 6.2).
    pub(crate) fn parse(value: &str) -> Result<Option<Self>, &'static str> {
        let (token, parameters) = value.split_once(';').unwrap_or((value, ""));
        let (info, others) = split_info(parameters);
        let parameter = |name: &str| {
            let mut pairs = others.split(';').filter_map(|parameter| parameter.split_once('='));
            let (_, value) = pairs.find(|(other, _)| other.trim().eq_ignore_ascii_case(name))?;
            Some(value.trim().trim_matches('"'))
        };
        let is_unsupported = |ppt: Option<&str>| !matches!(ppt, None | Some("shaken" | "div"));
        if is_unsupported(parameter("ppt")) {
            return Ok(None);
        }
        let token =
            Some(token.trim().trim_matches('"')).filter(|token| token.len() <= MAX_TOKEN_BYTES);
        let (message, signature) =
            token.and_then(|token| token.rsplit_once('.')).ok_or(MALFORMED)?;
        let (header, claims) = message.split_once('.').ok_or(MALFORMED)?;
        if claims.is_empty() {
            return Err("the PASSporT is in compact form, which SHAKEN does not allow");
        }
        let (header, claims) = object(header).zip(object(claims)).ok_or(MALFORMED)?;
        let ppt = header["ppt"].as_str();
        if is_unsupported(ppt) {
            return Ok(None);
        }
        if header["alg"] != "ES256" || parameter("alg").is_some_and(|alg| alg != "ES256") {
            return Err("the algorithm is not ES256");
        }
        let x5u = header["x5u"].as_str().filter(|url| url.len() <= MAX_URL_BYTES);
        let x5u = x5u.filter(|_| header["typ"] == "passport" && header["crit"].is_null());
        let x5u = x5u.ok_or(MALFORMED)?;
        if info.is_some_and(|url| url != x5u)
            || parameter("ppt").is_some_and(|extension| Some(extension) != ppt)
        {
            return Err("the Identity header's parameters contradict its PASSporT");
        }
        Ok(Some(Self {
            claims: read_claims(ppt, &claims)?,
            x5u: x5u.to_owned(),
            message: message.to_owned(),
            signature: decoded(signature).ok_or(MALFORMED)?,
        }))
    }
}

impl Passports {
    /// Parses the values of an INVITE's Identity headers.
    pub(crate) fn parse(values: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut all = Self::default();
        for value in values.into_iter().take(MAX_PASSPORTS) {
            match Passport::parse(value.as_ref()) {
                Ok(Some(passport)) if matches!(passport.claims.kind, Kind::Div(_)) => {
                    all.divs.push(passport)
                }
                Ok(Some(passport)) => all.bases.push(passport),
                Ok(None) => {}
                Err(why) => _ = all.malformed.get_or_insert(why),
            }
        }
        all
    }

    /// Returns whether the INVITE has an assertion of its caller, valid or not.
    pub(crate) const fn has_base(&self) -> bool {
        !self.bases.is_empty() || self.malformed.is_some()
    }

    /// Returns `base` and the diversions that follow from it, in order (RFC 8946 section 4.2).
    pub(crate) fn chain<'a>(&'a self, base: &'a Passport) -> Vec<&'a Passport> {
        let mut unused: Vec<&Passport> = self.divs.iter().collect();
        let next = |last: &&Passport| {
            let follows = |passport: &&Passport| {
                matches!(&passport.claims.kind, Kind::Div(from) if last.claims.dest.contains(from))
                    && passport.claims.orig == base.claims.orig
            };
            unused.iter().position(follows).map(|index| unused.remove(index))
        };
        std::iter::successors(Some(base), next).collect()
    }
}

/// Returns a target with a new signature and Date, and the [`Kind::label`] of that signature, if our
/// signature in it is too old to be sent at the UTC time `now`.
pub(crate) fn renewed(
    keys: &dyn StirKeys,
    now: Millis,
    target: &Target,
) -> Option<(Target, &'static str)> {
    let mut identities = target.fields.iter().filter(|field| field.starts_with("Identity: "));
    let ours = identities.nth(target.signature?.into())?;
    let old = Passport::parse(ours.strip_prefix("Identity: ")?).ok()??.claims;
    let iat = now.0 / 1_000;
    if iat.abs_diff(old.iat) <= RENEW_AFTER_S {
        return None;
    }
    let claims = Claims { iat, ..old };
    let identity = claims.signed(keys, now)?;
    let date = claims.date()?;
    let fields = target.fields.iter().map(|field| {
        if field == ours {
            format!("Identity: {identity}")
        } else if field.starts_with("Date: ") {
            format!("Date: {date}")
        } else {
            field.clone()
        }
    });
    Some((Target { fields: fields.collect(), ..target.clone() }, claims.kind.label()))
}

/// Separates the URL of `info`, which may contain semicolons, from the other parameters.
fn split_info(parameters: &str) -> (Option<&str>, String) {
    let parts = parameters.split_once('<').and_then(|(a, rest)| Some((a, rest.split_once('>')?)));
    match parts {
        Some((before, (url, after))) => (Some(url), [before, after].concat()),
        None => (None, parameters.to_owned()),
    }
}

/// Decodes base64url. RFC 7515 omits the padding, but some signers keep it.
fn decoded(encoded: &str) -> Option<Vec<u8>> {
    BASE64.decode(encoded.trim_end_matches('=')).ok()
}

fn object(encoded: &str) -> Option<Value> {
    serde_json::from_slice(&decoded(encoded)?).ok().filter(Value::is_object)
}

fn read_claims(ppt: Option<&str>, claims: &Value) -> Result<Claims, &'static str> {
    let number = |value: &Value| Some(digits(value.as_str()?)?.to_owned());
    let kind = match ppt {
        None => Kind::Base,
        Some("div") => Kind::Div(number(&claims["div"]["tn"]).ok_or("the div claim is invalid")?),
        Some(_) => {
            let attest =
                Attestation::ALL.into_iter().find(|level| claims["attest"] == level.as_str());
            let origid = claims["origid"].as_str().filter(|id| {
                (1..=MAX_ORIGID_BYTES).contains(&id.len()) && !id.contains(char::is_control)
            });
            Kind::Shaken {
                attest: attest.ok_or("the attestation is not A, B or C")?,
                origid: origid.ok_or("the origid claim is invalid")?.to_owned(),
            }
        }
    };
    // Some signers write a single destination without an array.
    let dest = &claims["dest"]["tn"];
    let dest = dest.as_array().map_or(std::slice::from_ref(dest), Vec::as_slice);
    Ok(Claims {
        kind,
        orig: number(&claims["orig"]["tn"]).ok_or("the orig claim is not a telephone number")?,
        dest: dest.iter().filter_map(number).collect(),
        iat: claims["iat"].as_u64().ok_or("the iat claim is invalid")?,
    })
}

const MALFORMED: &str = "the Identity header is malformed";

/// The age up to which a signature serves a further target. Asterisk rejects one that is older than
/// 15 s, and the INVITE may have to be retransmitted.
const RENEW_AFTER_S: u64 = 5;

/// Further Identity headers are ignored. Each can cost a download and a signature check.
const MAX_PASSPORTS: usize = 8;
const MAX_TOKEN_BYTES: usize = 8 << 10;
const MAX_URL_BYTES: usize = 1_024;
const MAX_ORIGID_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_passports_cause_no_panic() {
        // Each line is a part of the token, and is encoded after it has been mutated.
        let shaken = r#"{"alg":"ES256","ppt":"shaken","typ":"passport","x5u":"https://a.example/c"}
            {"attest":"A","dest":{"tn":["12025550101"]},"iat":1800000000,"orig":{"tn":"12025550100"},"origid":"1"}
            signature;info=<https://a.example/c>;alg=ES256;ppt="shaken""#;
        let div = r#"{"alg":"ES256","ppt":"div","typ":"passport","x5u":"https://a.example/c"}
            {"dest":{"tn":"12025550102"},"div":{"tn":"12025550101"},"iat":1,"orig":{"tn":"12025550100"}}
            signature;ppt=div"#;
        holdline_fuzz::text(&[shaken, div], 2_000, |text| {
            let (token, parameters) = text.split_once(';').unwrap_or((text, ""));
            let parts: Vec<String> = token.lines().map(|part| BASE64.encode(part)).collect();
            let all =
                Passports::parse([format!("{};{parameters}", parts.join(".")), text.to_owned()]);
            let mut passports = all.bases.iter().chain(&all.divs);
            passports.next().inspect(|first| _ = (all.chain(first), first.claims.date())).is_some()
        });
    }
}
