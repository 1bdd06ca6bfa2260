//! `[trunk.registration]`: the account that the cluster registers with a carrier.

use std::collections::HashMap;
use std::time::Duration;

use holdline_routing::{AccountHeader, TrunkAccount, TrunkAddress, TrunkCredentials};
use holdline_sip::message::Uri;

use super::trunk::TrunkConfig;
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

const MAX_PART_BYTES: usize = 128;

/// The keys of the table, before the defaults from the trunk are filled in.
#[derive(Debug)]
pub(super) struct AccountKeys {
    user: Option<String>,
    domain: Option<String>,
    expires: Duration,
    is_per_pop: bool,
    header: Option<AccountHeader>,
}

pub(super) fn read(table: &Table<'_>) -> Option<AccountKeys> {
    let headers = [
        ("none", None),
        ("from", Some(AccountHeader::From)),
        ("p-asserted-identity", Some(AccountHeader::AssertedIdentity)),
        ("p-preferred-identity", Some(AccountHeader::PreferredIdentity)),
    ];
    keys! { table:
        /// The user part of the address of record.
        user: ty::text("string", parse_user), defaults_to("`credentials.username`, up to any `@`");
        /// The domain of the address of record.
        domain: ty::text("host name", parse_domain), defaults_to("the rest of `credentials.username`, or the host of `address`");
        /// The expiry to request. The carrier may grant a shorter one, or demand a longer one.
        expires_s: ty::seconds(10..=86_400), or(TrunkAccount::DEFAULT_EXPIRES);
        /// Whether the `cluster` registers one Contact, or each `pop` registers its own. The latter
        /// needs a carrier that keeps several contacts per account.
        scope: ty::choice([("cluster", false), ("pop", true)]), or(false);
        /// The header in which calls to the trunk name the account, for a carrier that requires it.
        /// With `from`, the caller ID is sent in P-Asserted-Identity.
        account_header: ty::choice(headers), or(None);
    }
    Some(AccountKeys {
        user,
        domain,
        expires: expires_s,
        is_per_pop: scope,
        header: account_header,
    })
}

impl AccountKeys {
    /// Returns the account of a trunk at `address` whose requests are sent to `next_hop`.
    pub(super) fn account(
        self,
        trunk: &Table<'_>,
        credentials: Option<&TrunkCredentials>,
        address: &TrunkAddress,
        next_hop: &TrunkAddress,
    ) -> Option<TrunkAccount> {
        let mut login =
            credentials.into_iter().flat_map(|credentials| credentials.username.splitn(2, '@'));
        let user = login.next();
        let domain = login.next();
        let Some(user) = self.user.or_else(|| parse_user(user?).ok()) else {
            let fix = "add credentials = { username = \"…\", password = \"…\" }, or set registration.user";
            trunk.error("register", invalid("there is no user name to register", fix));
            return None;
        };
        let domain = self.domain.or_else(|| parse_domain(domain?).ok());
        let account = TrunkAccount::new(user, domain.unwrap_or_else(|| address.host()), next_hop);
        let Self { expires, is_per_pop, header, .. } = self;
        Some(TrunkAccount { expires, is_per_pop, header, ..account })
    }
}

/// Reports each account that two trunks register at the same address.
pub(super) fn check_unique(root: &Table<'_>, trunks: &[TrunkConfig]) {
    let names = root.names("trunk");
    let mut owners = HashMap::new();
    for TrunkConfig { name, policy, .. } in trunks {
        let Some(account) = &policy.account else { continue };
        if let Some(other) = owners.insert(account.id, name) {
            let index = names.iter().position(|listed| *listed == name.as_str()).unwrap_or(0);
            let problem =
                format!("trunks \"{other}\" and \"{name}\" both register {}", account.aor());
            root.error(
                &format!("trunk.{index}.register"),
                invalid(problem, "remove `register` from one"),
            );
        }
    }
}

fn parse_user(text: &str) -> Result<String, InvalidValue> {
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || "-_.!~*'()&=+$%".contains(character);
    if text.is_empty() || text.len() > MAX_PART_BYTES || !text.chars().all(is_allowed) {
        return Err(is_not(
            text,
            "the user part of a SIP URI",
            "use the form acme or +49305550100",
        ));
    }
    Ok(text.to_owned())
}

fn parse_domain(text: &str) -> Result<String, InvalidValue> {
    let uri = format!("sip:{text}");
    match Uri::parse(&uri) {
        Ok(uri) if uri.host == text && text.len() <= MAX_PART_BYTES => {
            Ok(text.to_ascii_lowercase())
        }
        Ok(_) | Err(_) => Err(is_not(text, "a domain", "use the form sip.example.com")),
    }
}
