//! Golden files: the layout and the bytes of everything that is stored or sent between nodes.
//!
//! A test lists its crate's *root* types in a [`Golden`], which finds every field and variant below
//! them and generates samples that cover them all. The result must equal a file in
//! `compatibility/next/`, and the samples of every release must still be decoded.
//! `.ci/compatibility` compares the layouts with those of the releases, and fails if a type is in no
//! file. See "Change a format" in `CONTRIBUTING.md`.
//!
//! Invariant: tests write only to `compatibility/next/`, never to the directory of a release.

mod generator;
mod layout;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use holdline_codec::{CodecError, decode_message, encode_message};
use holdline_types::Format;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::generator::generate;
use crate::layout::Layouts;

/// The contents of one golden file. A label names a root for ever, even if its type is renamed, and
/// contains no space.
#[derive(Debug, Default)]
pub struct Golden {
    file: String,
    layouts: Layouts,
    /// Each line states a root or some bytes.
    lines: BTreeSet<String>,
    /// The name of each release, and its version of the file.
    released: Vec<(String, String)>,
    problems: BTreeSet<String>,
}

impl Golden {
    /// Starts the file `NAME.layout`, and reads its released versions.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let file = format!("{name}.layout");
        let read = |directory: PathBuf| {
            let version = directory.file_name()?.to_str()?.to_owned();
            // A release that predates the file lacks it.
            Some((version, fs::read_to_string(directory.join(&file)).ok()?))
        };
        let released = releases().into_iter().filter_map(read).collect();
        Self { file, released, ..Self::default() }
    }

    /// Starts a file whose only released version is `text`, to test these checks.
    #[must_use]
    pub fn after(text: &str) -> Self {
        Self { released: vec![("the release".to_owned(), text.to_owned())], ..Self::default() }
    }

    /// Adds a type that `holdline-codec` encodes. Its new and its released samples must decode, and
    /// encode to the same bytes again.
    pub fn binary<T: Serialize + DeserializeOwned>(&mut self, label: &str) {
        let (place, values) = generate::<T>(&mut self.layouts);
        self.lines.insert(format!("binary {label} = {}", self.layouts.type_at(place)));
        let prefix = format!("sample {label} ");
        let mut samples = Vec::new();
        for value in values {
            let bytes = value
                .map_err(|error| error.to_string())
                .and_then(|value| encode_message(&value).map_err(|error| format!("{error:?}")));
            match bytes.map(hex::encode) {
                Ok(sample) => {
                    self.lines.insert(format!("{prefix}{sample}"));
                    samples.push(("this version", sample));
                }
                Err(error) => {
                    self.problems.insert(format!("{label}: cannot generate a sample: {error}"));
                }
            }
        }
        for (version, text) in &self.released {
            let released = text.lines().filter_map(|line| line.strip_prefix(&prefix));
            samples.extend(released.map(|sample| (version.as_str(), sample.to_owned())));
        }
        for (version, sample) in samples {
            let outcome = match reencode::<T>(&hex::decode(&sample).unwrap_or_default()) {
                Ok(bytes) if hex::encode(&bytes) == sample => continue,
                Ok(_) => "is encoded differently after it is decoded".to_owned(),
                Err(error) => format!("cannot be decoded: {error:?}"),
            };
            self.problems.insert(format!("{label}: a sample of {version} {outcome}"));
        }
    }

    /// Adds a type that is sent as JSON. It gets no samples, because its layout has all the names.
    pub fn json<T: DeserializeOwned>(&mut self, label: &str) {
        let (place, _) = generate::<T>(&mut self.layouts);
        self.lines.insert(format!("json {label} = {}", self.layouts.type_at(place)));
    }

    /// Adds the output of a handwritten encoding, such as a key.
    pub fn bytes(&mut self, label: &str, bytes: &[u8]) {
        self.lines.insert(format!("bytes {label} {}", hex::encode(bytes)));
    }

    /// Adds the output of a handwritten encoding for each variant of its input.
    pub fn encoding<T: DeserializeOwned, B: Into<Vec<u8>>>(
        &mut self,
        label: &str,
        encode: impl Fn(T) -> B,
    ) {
        for value in generate::<T>(&mut Layouts::default()).1 {
            match value {
                Ok(value) => {
                    let bytes: Vec<u8> = encode(value).into();
                    self.bytes(label, &bytes);
                }
                Err(error) => {
                    self.problems.insert(format!("{label}: cannot generate an input: {error}"));
                }
            }
        }
    }

    /// Returns the text of the file.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = "# Generated by `make golden`. Do not edit.\n".to_owned();
        text += &format!("format {}\n{}", Format::newest(), self.layouts.definitions());
        for line in &self.lines {
            text += line;
            text.push('\n');
        }
        text
    }

    /// Returns the problems with the samples, one per line.
    #[must_use]
    pub fn problems(&self) -> String {
        self.problems.iter().map(String::as_str).collect::<Vec<_>>().join("\n")
    }

    /// Compares the file, after writing it if [`is_updating`].
    ///
    /// # Panics
    /// Panics with a list of all problems, if there are any.
    pub fn check(mut self) {
        let text = self.text();
        self.problems.extend(file_problem(&self.file, &text));
        assert!(self.problems.is_empty(), "{}\n{ADVICE}", self.problems());
    }
}

const ADVICE: &str = "What a release has stored or sent must stay readable: see \"Change a format\" \
                      in CONTRIBUTING.md.";

fn reencode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<Vec<u8>, CodecError> {
    encode_message(&decode_message::<T>(bytes)?)
}

/// Compares `text` with a file in [`next`], after writing the file if [`is_updating`].
///
/// # Panics
/// Panics if the file is missing or differs.
pub fn check_file(file: &str, text: &str) {
    let problem = file_problem(file, text).unwrap_or_default();
    assert!(problem.is_empty(), "{problem}");
}

fn file_problem(file: &str, text: &str) -> Option<String> {
    let path = next().join(file);
    if is_updating() {
        let written = fs::create_dir_all(next()).and_then(|()| fs::write(&path, text));
        return written.err().map(|error| format!("cannot write {}: {error}", path.display()));
    }
    (fs::read_to_string(path).ok().as_deref() != Some(text)).then(|| {
        format!(
            "compatibility/next/{file} is missing or out of date: run `make golden`, which also \
             checks the change against the releases, and review the difference"
        )
    })
}

/// Returns whether the tests write their golden files.
#[must_use]
pub fn is_updating() -> bool {
    std::env::var_os("HOLDLINE_UPDATE_GOLDEN").is_some_and(|value| value == "1")
}

/// Returns the directory of the golden files of this source tree.
#[must_use]
pub fn next() -> PathBuf {
    root().join("next")
}

/// Returns the directory of each release.
///
/// # Panics
/// Panics if `compatibility/` cannot be read.
#[must_use]
pub fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(root()).expect("the repository has compatibility/");
    let paths = entries.map(|entry| entry.expect("compatibility/ is readable").path());
    let mut directories: Vec<_> = paths.filter(|path| path.is_dir() && *path != next()).collect();
    directories.sort();
    directories
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compatibility")
}
