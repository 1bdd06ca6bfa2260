//! OpenAPI schemas: of bodies, and of the model's types.
//!
//! The model does not depend on utoipa, so a field names the schema of its type, as in
//! `#[schema(value_type = schema::Aor)] aor: Aor`.

use holdline_model::access::{AccessRole, AuditKind};
use utoipa::openapi::path::Parameter;
use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type};
use utoipa::openapi::{Ref, RefOr};
use utoipa::{IntoParams, PartialSchema, ToSchema};

use crate::page::PageView;

/// The named schemas of a document.
pub type Components = Vec<(String, RefOr<Schema>)>;

/// Returns the schema of a body, and adds the components that it refers to.
pub type BodySchema = fn(&mut Components) -> RefOr<Schema>;

pub(crate) fn named<T: ToSchema>(components: &mut Components) -> RefOr<Schema> {
    T::schemas(components);
    components.push((T::name().into_owned(), T::schema()));
    Ref::from_schema_name(T::name()).into()
}

pub(crate) fn page<T: ToSchema>(components: &mut Components) -> RefOr<Schema> {
    named::<T>(components);
    let name = format!("PageView_{}", T::name());
    components.push((name.clone(), PageView::<T>::schema()));
    Ref::from_schema_name(name).into()
}

/// An object whose keys are documented elsewhere.
pub fn object(_: &mut Components) -> RefOr<Schema> {
    ObjectBuilder::new().into()
}

pub fn text(_: &mut Components) -> RefOr<Schema> {
    string().into()
}

pub fn binary(_: &mut Components) -> RefOr<Schema> {
    string().format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary))).into()
}

pub(crate) fn parameters<T: IntoParams>() -> Vec<Parameter> {
    T::into_params(|| None)
}

pub(crate) fn string() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String)
}

/// An unsigned integer of 64 bits.
pub(crate) fn integer(minimum: usize) -> ObjectBuilder {
    let format = SchemaFormat::KnownFormat(KnownFormat::Int64);
    ObjectBuilder::new().schema_type(Type::Integer).format(Some(format)).minimum(Some(minimum))
}

fn end_reasons() -> impl Iterator<Item = &'static str> {
    holdline_model::EndReason::ALL.iter().map(|reason| reason.as_str())
}

macro_rules! schemas {
    ($(#[doc = $doc:literal] $name:ident = $schema:expr;)+) => {$(
        #[doc = $doc]
        #[derive(Debug)]
        pub struct $name;

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                $schema.description(Some($doc.trim())).into()
            }
        }

        impl ToSchema for $name {}
    )+};
}

schemas! {
    /// A SIP address of record: `user@domain`.
    Aor = string().examples(["alice@example.com"]);
    /// The kind of an audit log entry.
    AuditEntryKind = string().enum_values(Some(AuditKind::ALL.map(AuditKind::as_str)));
    /// The id of a call.
    CallId = string().pattern(Some("^[0-9a-f]{20}$")).examples(["000100c0ffee00000001"]);
    /// The id of a CDR, which is its position in the log.
    CdrId = string().pattern(Some(r"^[0-9]+\.[0-9]+$")).examples(["4711.0"]);
    /// An IP address or a CIDR prefix.
    Cidr = string().examples(["192.0.2.0/24"]);
    /// An ISO 4217 currency code.
    Currency = string().pattern(Some("^[A-Z]{3}$")).examples(["EUR"]);
    /// Why a call ended (docs/reference/cdr.md).
    EndReason = string().enum_values(Some(end_reasons()));
    /// An exact decimal amount or price, with up to twelve decimal places.
    Money = string().format(Some(SchemaFormat::Custom("decimal".into()))).examples(["0.0042"]);
    /// The name of a tenant, trunk, PoP or similar resource.
    Name = string().examples(["acme"]);
    /// An IP address with a port.
    SocketAddr = string().examples(["192.0.2.30:5060"]);
    /// The role of a token.
    TokenRole = string().enum_values(Some(AccessRole::ALL.map(AccessRole::as_str)));
    /// The calls of a trunk: those from it, those to it, or both.
    TrunkDirection = string().enum_values(Some(["both", "inbound", "outbound"]));
}
