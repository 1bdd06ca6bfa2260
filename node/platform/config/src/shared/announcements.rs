//! `[announcements]`, and the table of that name in a tenant or a profile.

use holdline_model::audio::{Sound, Speech, Tone};
use holdline_routing::{Announcements, DocumentAnnouncements, Occasion};

use super::SharedConfig;
use crate::error::{InvalidValue, invalid, is_not, suggest};
use crate::reader::{Table, keys, ty};

/// A sound is stored in the record of every call that may play it.
const MAX_SOUND_BYTES: usize = 512;

const TONES: [(&str, Tone); 4] = [
    ("ringback", Tone::Ringback),
    ("ringback-us", Tone::RingbackUs),
    ("ringback-uk", Tone::RingbackUk),
    ("beep", Tone::Beep),
];

const FORMS: &str = "use prompt:NAME, an HTTP or HTTPS URL, say:TEXT, tone:NAME or off";

impl SharedConfig {
    /// Returns the announcements as routing needs them.
    pub(super) fn document_announcements(&self) -> DocumentAnnouncements {
        let tenants = self.tenants.iter().map(|tenant| {
            (tenant.name.clone(), (tenant.announcements.clone(), tenant.spend.is_limited()))
        });
        DocumentAnnouncements { common: self.announcements.clone(), tenants: tenants.collect() }
    }
}

pub(super) fn read(table: &Table<'_>) -> Option<Announcements> {
    let sound = || ty::text("sound", parse_sound);
    keys! { table:
        /// Played as early media before a call is rejected because the caller's balance or daily limit
        /// is used up. A sound is `prompt:NAME`, a URL, `say:TEXT`, `tone:NAME` or `off`.
        no_balance: sound();
        /// Played before a call is rejected by a barring, or because a rate deck blocks its number.
        barred: sound();
        /// Played before a call is rejected because its number has no route or no price.
        unknown_number: sound();
        /// Played once to a caller whose money is about to run out. With `media = "auto"`, the priced
        /// calls of tenants with a spend limit are then relayed.
        low_balance: sound();
        /// How long before the end of the call that warning is played.
        low_balance_before_s: ty::seconds(5..=300), defaults_to("30");
        /// Repeated to a party that waits while another is dialed for it, as in a transfer. If it is
        /// set, calls with `media = "auto"` are relayed.
        ringback: sound(), defaults_to("`tone:ringback`, on calls that are relayed anyway");
        /// Repeated to a party that is on hold. If it is set, calls with `media = "auto"` are relayed.
        hold_music: sound();
    }
    let sounds = [
        (Occasion::NoBalance, no_balance),
        (Occasion::Barred, barred),
        (Occasion::UnknownNumber, unknown_number),
        (Occasion::LowBalance, low_balance),
        (Occasion::Ringback, ringback),
        (Occasion::HoldMusic, hold_music),
    ];
    let sounds = sounds.into_iter().filter_map(|(occasion, sound)| Some((occasion, sound?)));
    Some(Announcements { sounds: sounds.collect(), warning_time: low_balance_before_s })
}

/// Returns `None` for `off`.
pub(super) fn parse_sound(text: &str) -> Result<Option<Sound>, InvalidValue> {
    if text.len() > MAX_SOUND_BYTES {
        let problem =
            format!("the sound has {} bytes, but the limit is {MAX_SOUND_BYTES}", text.len());
        return Err(invalid(problem, "shorten it, or upload a prompt"));
    }
    let sound = match text.split_once(':') {
        None if text == "off" => return Ok(None),
        Some(("say", words)) if words.trim().is_empty() => {
            return Err(invalid("there is no text to say", "add it after say:"));
        }
        Some(("say", words)) => {
            Sound::Speech(Speech { text: words.trim().to_owned(), voice: None, language: None })
        }
        Some(("tone", name)) => {
            let tone = TONES.iter().find(|(known, _)| *known == name).ok_or_else(|| {
                let names = TONES.iter().map(|(known, _)| *known);
                let fix = suggest(name, names, "use ringback, ringback-us, ringback-uk or beep");
                invalid(format!("there is no tone {name:?}"), fix)
            })?;
            Sound::Tone(tone.1)
        }
        Some(("prompt" | "http" | "https", _)) => {
            holdline_twiml::sound(text, None).map_err(|error| invalid(error, FORMS))?
        }
        Some(_) | None => return Err(is_not(text, "a sound", FORMS)),
    };
    Ok(Some(sound))
}
