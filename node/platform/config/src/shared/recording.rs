//! `[recording]`, and the table of that name in a tenant or a profile.

use std::path::PathBuf;
use std::time::Duration;

use holdline_http::BucketAddress;
use holdline_model::number::NumberRange;
use holdline_model::recording::Channels;
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_routing::{RecordingMode, RecordingPolicy, TrunkRole};

use super::announcements::parse_sound;
use super::sink::{parse_endpoint, parse_prefix, parse_word};
use super::trunk::TrunkConfig;
use crate::error::{InvalidValue, invalid, suggest};
use crate::reader::{Table, keys, ty};

/// Each new call is compared with the numbers of its tenants.
const MAX_NUMBERS: usize = 100;

/// The values of `mode`, and of a trunk's `recording`.
pub(super) const MODES: [(&str, RecordingMode); 3] =
    [("off", RecordingMode::Off), ("on", RecordingMode::On), ("required", RecordingMode::Required)];

/// The `[recording]` table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordingConfig {
    /// The policy of the tenants that do not override it.
    pub policy: RecordingPolicy,
    /// Without it, each node stores what it records in its data directory.
    pub bucket: Option<BucketConfig>,
}

/// The `[recording.s3]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketConfig {
    pub address: BucketAddress,
    /// CA certificates in PEM that replace the public CAs.
    pub tls_ca: Option<PathBuf>,
}

pub(super) fn read(table: &Table<'_>) -> Option<RecordingConfig> {
    let mut policy = read_policy(table);
    // Here there is nothing to override, so writing out a default is no change.
    policy.mode.take_if(|mode| *mode == RecordingMode::Off);
    policy.channels.take_if(|channels| *channels == Channels::Mono);
    keys! { table:
        /// The S3-compatible bucket in which recordings are stored. Without it, each node stores what it
        /// records in its data directory, and those recordings are lost with it.
        s3: ty::table(read_bucket);
    }
    Some(RecordingConfig { policy, bucket: s3 })
}

fn read_bucket(table: &Table<'_>) -> Option<BucketConfig> {
    keys! { table:
        /// The endpoint, such as `https://s3.eu-central-1.amazonaws.com`.
        url: ty::text("URL", parse_endpoint), required();
        /// The bucket, which must exist. Existing recordings are not moved if it or `prefix` changes.
        bucket: ty::text("name", |text| parse_word(text, "._-")), required();
        /// The directory of the objects. Give each cluster its own.
        prefix: ty::text("string", parse_prefix), defaults_to("the top of the bucket");
        /// The region in the signature.
        region: ty::text("name", |text| parse_word(text, "._-")), or("us-east-1".to_owned());
        /// The access key ID. It must be allowed to put, get, list and delete objects.
        access_key: ty::string::<String>(), required();
        /// The secret access key.
        secret: ty::string::<String>(), required();
        /// Whether the bucket is named in the path, and not in the host name.
        path_style: ty::boolean(), or(true);
        /// The CA certificates for verifying the endpoint, in PEM. The file must exist on every node.
        tls_ca: ty::absolute_path(), defaults_to("the public CAs");
    }
    let address = BucketAddress {
        endpoint: url?,
        region,
        bucket: bucket?,
        path_style,
        prefix: prefix.unwrap_or_default(),
        access_key: access_key?,
        secret: secret?,
    };
    Some(BucketConfig { address, tls_ca })
}

/// Reads the keys that tenants and profiles can override.
pub(super) fn read_policy(table: &Table<'_>) -> RecordingPolicy {
    keys! { table:
        /// Whether all of a tenant's calls are recorded. With `on`, a call that cannot be recorded goes
        /// on. With `required` it is rejected or ended, unless it is an emergency call.
        mode: ty::choice(MODES), defaults_to("`\"off\"`");
        /// Overrides the mode for the calls from and to some of the tenant's numbers, also that of a
        /// trunk. The first match applies.
        number: ty::tables(read_number).limit(MAX_NUMBERS, "use ranges of numbers"), or_default();
        /// Whether these recordings mix both parties, or have one channel for each.
        channels: ty::choice([("mono", Channels::Mono), ("dual", Channels::Dual)]), defaults_to("`\"mono\"`");
        /// Played to both parties before these recordings begin: `prompt:NAME`, a URL, `say:TEXT`,
        /// `tone:beep` or `off`.
        announcement: ty::text("sound", parse_sound);
        /// The trunk of a SIPREC recorder that gets these recordings instead of the store. It must not be
        /// another customer's.
        recorder: ty::name();
        /// How long a tenant's recordings are kept, however they were started.
        retention_days: ty::int::<u64>(1..=36_500), defaults_to("30");
        /// How much audio each tenant may have in the store. Beyond that, its recordings fail.
        quota_gb: ty::int::<u64>(1..=1_000_000), defaults_to("10");
    }
    RecordingPolicy {
        mode,
        numbers: number,
        channels,
        announcement,
        retention: retention_days.map(|days| Duration::from_secs(days * 86_400)),
        quota_bytes: quota_gb.map(|gb| gb * 1_000_000_000),
        recorder,
    }
}

/// Reports a `recorder` that is not among `trunks`, or would send the audio of `tenant` to another
/// customer. `key` is its path.
pub(super) fn check_recorder<'a>(
    root: &Table<'_>,
    key: &str,
    tenant: &str,
    policy: &RecordingPolicy,
    trunks: impl Iterator<Item = &'a TrunkConfig>,
) {
    let Some(name) = policy.recorder.as_deref() else { return };
    let usable = trunks.filter(|trunk| may_record(trunk, tenant));
    let names: Vec<&str> = usable.map(|trunk| trunk.name.as_str()).collect();
    if !names.contains(&name) {
        let problem = format!("there is no trunk {name:?}, or it is another customer's");
        let fix = suggest(name, names.into_iter(), "add a [[trunk]] with role = \"carrier\"");
        root.error(key, invalid(problem, fix));
    }
}

/// Returns whether a trunk may be the recorder of a tenant.
pub(crate) fn may_record(trunk: &TrunkConfig, tenant: &str) -> bool {
    trunk.role == TrunkRole::Carrier || [tenant, DEFAULT_TENANT].contains(&trunk.tenant.as_str())
}

fn read_number(table: &Table<'_>) -> Option<(NumberRange, RecordingMode)> {
    keys! { table:
        /// A number or a range: `+4930555100`, `+4930555100..+4930555149` or `+49305551XX`.
        range: ty::text("string", parse_range), required();
        /// The mode for these numbers.
        mode: ty::choice(MODES), required();
    }
    Some((range?, mode?))
}

fn parse_range(text: &str) -> Result<NumberRange, InvalidValue> {
    text.parse::<NumberRange>()
        .map_err(|error| invalid(format!("{text:?} is not a number or a range"), error.to_string()))
}
