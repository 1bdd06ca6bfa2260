use std::time::Duration;

use holdline_model::audio::{Sound, Speech, Tone};
use holdline_routing::Occasion;

use super::load_cluster;

#[test]
fn a_tenant_overrides_its_profile_and_that_the_document() {
    let text = "[announcements]\nbarred = 'say: No: sorry.'\nlow_balance = 'tone:beep'\n\
                hold_music = 'https://cdn.example/a.mp3'\n\
                [[profile]]\nname = 'retail'\n\
                announcements = { hold_music = 'prompt:jazz', low_balance_before_s = 60 }\n\
                [[tenant]]\nname = 'acme'\nprofile = 'retail'\nprepaid = true\n\
                announcements = { barred = 'off' }\n";
    let routing = load_cluster(text).unwrap().0.routing().unwrap();
    assert!(routing.has_announcements());

    let acme = routing.announcements_of("acme");
    assert!(acme.is_off(Occasion::Barred) && !acme.is_off(Occasion::Ringback));
    assert_eq!(acme.sound(Occasion::HoldMusic), Some(&Sound::Prompt("jazz".into())));
    assert_eq!(acme.low_balance(), Some((Sound::Tone(Tone::Beep), Duration::from_secs(60))));

    let other = routing.announcements_of("other");
    let speech = Speech { text: "No: sorry.".to_owned(), voice: None, language: None };
    assert_eq!(other.sound(Occasion::Barred), Some(&Sound::Speech(speech)));
    let url = Sound::Url("https://cdn.example/a.mp3".to_owned());
    assert_eq!(other.sound(Occasion::HoldMusic), Some(&url));
    assert_eq!(other.low_balance(), None, "its money cannot run out");
}

#[test]
fn a_document_without_sounds_has_no_announcements() {
    let (config, _) = load_cluster("[[tenant]]\nname = 'acme'\n").unwrap();
    assert!(!config.routing().unwrap().has_announcements());
}

#[test]
fn an_invalid_sound_is_reported_with_its_fix() {
    for (sound, expected) in [
        ("sorry.wav", "use prompt:NAME"),
        ("file:///etc/passwd", "is not a sound"),
        ("prompt:../a", "use prompt:NAME"),
        ("say: ", "no text to say"),
        ("tone:ringbak", "did you mean \"ringback\"?"),
        (&format!("say:{}", "a".repeat(600)), "the limit is 512"),
    ] {
        let error = load_cluster(&format!("[announcements]\nbarred = '{sound}'")).unwrap_err();
        assert!(error.contains("announcements.barred") && error.contains(expected), "{error}");
    }
}
