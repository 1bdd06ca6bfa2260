//! What a tenant's token may see and ask: the types behind `#[view(tenant)]`.
//!
//! Invariant: a field is hidden and a parameter is rejected unless it is marked. A hidden field is
//! reset to `null`, empty or 0, so that every client can still read the response.
//!
//! Never mark a field that can contain a carrier's name, address, Call-ID, tag or text, a number as
//! sent to a carrier, a route, a cost or margin, or anything of another tenant.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use holdline_model::access::{AccessRole, AuditKind};
use holdline_model::rejected::OTHER;
use holdline_model::{
    Aor, CallId, CdrId, Cidr, Currency, EndReason, Money, Name, NodeId, Price, Target,
    TrunkDirection,
};
use holdline_trace::RowKind;

use crate::endpoint::Raw;
use crate::time::Timestamp;

/// The tenant whose token has sent a request.
#[derive(Clone, Debug)]
pub struct TenantFilter {
    pub name: Name,
    pub own_trunks: BTreeSet<Name>,
}

/// A type that may be sent to a tenant's token.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can reach a tenant, but does not declare what a tenant sees of it",
    note = "derive `View`, and mark the visible fields with `#[view(tenant)]`"
)]
pub trait Restrict {
    /// Resets the fields that the tenant may not see.
    fn restrict(&mut self, tenant: &TenantFilter);
}

/// The query of a GET that accepts a tenant's token.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not declare which of its parameters a tenant may use",
    note = "derive `TenantQuery`, and mark those parameters with `#[view(tenant)]`"
)]
pub trait TenantQuery {
    const ALLOWED: TenantParameters;
}

/// The names of the query parameters that a tenant may use, each with its permitted values.
pub type TenantParameters = &'static [(&'static str, TenantValues)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantValues {
    Any,
    OwnTrunk,
    /// Any of these words, separated by commas.
    Only(&'static [&'static str]),
}

/// A field that may name a trunk.
pub trait TrunkField: Default {
    fn trunk(&self) -> Option<&str>;
}

impl TenantFilter {
    /// Returns whether the tenant may see the name of a trunk.
    #[must_use]
    pub fn shows_trunk(&self, trunk: &str) -> bool {
        [Target::USERS, OTHER].contains(&trunk) || self.own_trunks.contains(&Name::from(trunk))
    }

    /// Resets a field that names a trunk which the tenant may not see.
    pub fn hide_foreign_trunk<T: TrunkField>(&self, field: &mut T) {
        if field.trunk().is_some_and(|trunk| !self.shows_trunk(trunk)) {
            *field = T::default();
        }
    }

    /// Returns whether the tenant may pass a query parameter. The result does not depend on whether
    /// a hidden value exists.
    #[must_use]
    pub fn allows(&self, allowed: TenantParameters, name: &str, value: &str) -> bool {
        match allowed.iter().find(|(known, _)| *known == name) {
            None => false,
            Some((_, TenantValues::Any)) => true,
            Some((_, TenantValues::OwnTrunk)) => self.shows_trunk(value),
            Some((_, TenantValues::Only(words))) => {
                value.split(',').all(|word| words.contains(&word))
            }
        }
    }
}

/// Removes all other keys from a free-form object. Nested objects are emptied, because their keys
/// are not listed.
pub fn keep_keys(object: &mut toml::Table, keys: &[&str]) {
    fn empty_objects(value: &mut toml::Value) {
        match value {
            toml::Value::Table(nested) => nested.clear(),
            toml::Value::Array(items) => items.iter_mut().for_each(empty_objects),
            _ => {}
        }
    }
    object.retain(|key, value| {
        empty_objects(value);
        keys.contains(&key)
    });
}

impl TrunkField for String {
    fn trunk(&self) -> Option<&str> {
        Some(self)
    }
}

impl TrunkField for Name {
    fn trunk(&self) -> Option<&str> {
        Some(self)
    }
}

impl<T: TrunkField> TrunkField for Option<T> {
    fn trunk(&self) -> Option<&str> {
        self.as_ref()?.trunk()
    }
}

impl<T: Restrict> Restrict for Option<T> {
    fn restrict(&mut self, tenant: &TenantFilter) {
        if let Some(value) = self {
            value.restrict(tenant);
        }
    }
}

impl<T: Restrict> Restrict for Vec<T> {
    fn restrict(&mut self, tenant: &TenantFilter) {
        self.iter_mut().for_each(|item| item.restrict(tenant));
    }
}

impl<T: Restrict> Restrict for BTreeMap<String, T> {
    fn restrict(&mut self, tenant: &TenantFilter) {
        self.values_mut().for_each(|value| value.restrict(tenant));
    }
}

/// Implements [`Restrict`] for types that have no fields to hide.
macro_rules! indivisible {
    ($($kind:ty),+) => {$(
        impl Restrict for $kind {
            fn restrict(&mut self, _: &TenantFilter) {}
        }
    )+};
}

indivisible!((), bool, u8, u16, u32, u64, usize, i64, f64, String, IpAddr, SocketAddr, Timestamp);
indivisible!(AccessRole, Aor, AuditKind, CallId, CdrId, Cidr, Currency, Money, Name, NodeId, Price);
indivisible!(EndReason, Raw, RowKind, TrunkDirection);
