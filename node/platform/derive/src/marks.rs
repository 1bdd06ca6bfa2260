//! Parses the `#[view(…)]` attributes.

use quote::ToTokens as _;
use syn::meta::ParseNestedMeta;
use syn::punctuated::Punctuated;
use syn::{Attribute, Error, Expr, ExprLit, Field, Ident, Lit, LitStr, Meta, Result, Token};

/// The marks of a struct's field.
pub(crate) struct FieldMarks<'a> {
    pub(crate) field: &'a Field,
    pub(crate) name: &'a Ident,
    /// `None` if the field is hidden from tenants.
    pub(crate) tenant: Option<TenantMark>,
    pub(crate) columns: Vec<ColumnMark>,
}

pub(crate) enum TenantMark {
    Any,
    OwnTrunk,
    /// An array of keys or words.
    Only(Box<Expr>),
}

pub(crate) enum ColumnMark {
    Own { label: LitStr, is_detail: bool, cell: Option<Box<Expr>> },
    Nested,
}

impl<'a> FieldMarks<'a> {
    pub(crate) fn parse(field: &'a Field) -> Result<Self> {
        let name =
            field.ident.as_ref().ok_or_else(|| Error::new_spanned(field, "name the field"))?;
        let mut marks = Self { field, name, tenant: None, columns: Vec::new() };
        for attribute in named(&field.attrs, "view") {
            attribute.parse_nested_meta(|meta| marks.add(&meta))?;
        }
        let is_trunk = ["trunk", "trunk_in", "trunk_out"].iter().any(|trunk| name == trunk);
        // A nested view has marks of its own.
        let is_view = field.ty.to_token_stream().to_string().contains("View");
        if is_trunk && !is_view && matches!(marks.tenant, Some(TenantMark::Any)) {
            let message = "a tenant must not learn a carrier's name: write `tenant(own_trunk)`";
            return Err(Error::new_spanned(name, message));
        }
        Ok(marks)
    }

    fn add(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        let is_detail = meta.path.is_ident("detail");
        if meta.path.is_ident("tenant") {
            self.tenant = Some(TenantMark::parse(meta)?);
        } else if meta.path.is_ident("column") || is_detail {
            let label = meta.value()?.parse()?;
            self.columns.push(ColumnMark::Own { label, is_detail, cell: None });
        } else if meta.path.is_ident("columns") {
            self.columns.push(ColumnMark::Nested);
        } else if meta.path.is_ident("cell") {
            let Some(ColumnMark::Own { cell, .. }) = self.columns.last_mut() else {
                return Err(meta.error("`cell` must follow `column` or `detail`"));
            };
            *cell = Some(meta.value()?.parse()?);
        } else {
            return Err(meta.error("expected `tenant`, `column`, `detail`, `cell` or `columns`"));
        }
        Ok(())
    }
}

impl TenantMark {
    fn parse(meta: &ParseNestedMeta<'_>) -> Result<Self> {
        let mut mark = Self::Any;
        if meta.input.peek(syn::token::Paren) {
            meta.parse_nested_meta(|condition| {
                if condition.path.is_ident("own_trunk") {
                    mark = Self::OwnTrunk;
                } else if condition.path.is_ident("only") {
                    mark = Self::Only(condition.value()?.parse()?);
                } else {
                    return Err(condition.error("expected `own_trunk` or `only = […]`"));
                }
                Ok(())
            })?;
        }
        Ok(mark)
    }
}

/// Returns the value of `#[view(key = value)]`, where no other key is allowed.
pub(crate) fn view_value(attributes: &[Attribute], key: &str) -> Result<Option<syn::Path>> {
    let mut value = None;
    for attribute in named(attributes, "view") {
        attribute.parse_nested_meta(|meta| {
            if !meta.path.is_ident(key) {
                return Err(meta.error(format!("expected `{key}`")));
            }
            value = Some(meta.value()?.parse()?);
            Ok(())
        })?;
    }
    Ok(value)
}

/// Returns the value of `#[serde(key = "value")]`.
pub(crate) fn serde_value(attributes: &[Attribute], key: &str) -> Result<Option<String>> {
    for attribute in named(attributes, "serde") {
        for meta in attribute.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)? {
            if let Meta::NameValue(pair) = meta
                && pair.path.is_ident(key)
            {
                return text(&pair.value).map(Some);
            }
        }
    }
    Ok(None)
}

/// Returns the content of a string literal.
pub(crate) fn text(value: &Expr) -> Result<String> {
    match value {
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => Ok(text.value()),
        other => Err(Error::new_spanned(other, "expected a string")),
    }
}

pub(crate) fn named<'a>(
    attributes: &'a [Attribute],
    name: &'a str,
) -> impl Iterator<Item = &'a Attribute> {
    attributes.iter().filter(move |attribute| attribute.path().is_ident(name))
}
