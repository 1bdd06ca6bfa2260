//! Parses and validates the input of `endpoints!`.

use proc_macro2::Span;
use quote::ToTokens as _;
use syn::parse::{Parse, ParseStream};
use syn::{
    Attribute, Error, Expr, FnArg, GenericArgument, Ident, LitStr, Pat, PathArguments, Result,
    ReturnType, Signature, Token, Type, braced, parse_quote,
};

use crate::marks::{named, text};

pub(crate) struct Resource {
    pub(super) handler: Ident,
    pub(super) tag: Expr,
    pub(super) endpoints: Vec<Endpoint>,
}

pub(super) struct Endpoint {
    pub(super) docs: Vec<Attribute>,
    pub(super) name: Ident,
    pub(super) arguments: Vec<Argument>,
    /// What the handler returns.
    pub(super) output: Type,
    pub(super) method: Ident,
    pub(super) path: LitStr,
    keys: Vec<(Ident, Expr)>,
}

pub(super) struct Argument {
    pub(super) name: Ident,
    pub(super) kind: Type,
    pub(super) source: Source,
}

/// The part of the request that an argument comes from.
pub(super) enum Source {
    /// It holds the `Segment` that documents the parameter.
    Path(Box<Expr>),
    Query,
    Body,
    File,
}

const KEYS: [&str; 13] = [
    "roles",
    "scope",
    "audit",
    "consistency",
    "authentication",
    "body",
    "responses",
    "problems",
    "parameters",
    "handler_filters",
    "command",
    "tag",
    "operation_id",
];

impl Parse for Resource {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        expect_key(input, "handler")?;
        let handler = input.parse()?;
        input.parse::<Token![,]>()?;
        expect_key(input, "tag")?;
        let tag = input.parse()?;
        input.parse::<Token![,]>()?;
        let mut endpoints = Vec::new();
        while !input.is_empty() {
            endpoints.push(input.parse()?);
        }
        Ok(Self { handler, tag, endpoints })
    }
}

impl Parse for Endpoint {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let docs = Attribute::parse_outer(input)?;
        let signature: Signature = input.parse()?;
        let arguments = signature.inputs.iter().map(Argument::parse).collect::<Result<_>>()?;
        let output = match signature.output {
            ReturnType::Default => parse_quote!(()),
            ReturnType::Type(_, output) => *output,
        };
        let block;
        braced!(block in input);
        expect_key(&block, "route")?;
        let method = block.parse()?;
        let path = block.parse()?;
        let keys = parse_keys(&block)?;
        let endpoint = Self { docs, name: signature.ident, arguments, output, method, path, keys };
        endpoint.validate()?;
        Ok(endpoint)
    }
}

impl Endpoint {
    pub(super) fn optional(&self, key: &str) -> Option<&Expr> {
        self.keys.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(super) fn required(&self, key: &str) -> Result<&Expr> {
        self.optional(key).ok_or_else(|| self.error(&format!("the key `{key}` is missing")))
    }

    /// Returns the variant that a key names, or else `default`.
    pub(super) fn variant(&self, key: &str, default: &str) -> Result<Ident> {
        match self.optional(key) {
            Some(value) => syn::parse2(value.to_token_stream()),
            None => Ok(Ident::new(default, Span::call_site())),
        }
    }

    /// Returns the items of a key whose value is a list.
    pub(super) fn list(&self, key: &str) -> Result<Vec<&Expr>> {
        match self.optional(key) {
            None => Ok(Vec::new()),
            Some(Expr::Array(list)) => Ok(list.elems.iter().collect()),
            Some(other) => Err(Error::new_spanned(other, "expected a list in square brackets")),
        }
    }

    /// Returns the doc comment as text.
    pub(super) fn doc(&self) -> Result<String> {
        let mut lines = Vec::new();
        for attribute in &self.docs {
            lines.push(text(&attribute.meta.require_name_value()?.value)?.trim().to_owned());
        }
        Ok(lines.join("\n"))
    }

    /// Returns the type that a client reads from the response.
    pub(super) fn response(&self) -> &Type {
        inside(&self.output, "Reply").unwrap_or(&self.output)
    }

    pub(super) fn query(&self) -> Option<&Argument> {
        self.arguments.iter().find(|argument| matches!(argument.source, Source::Query))
    }

    /// Returns the `body` or `file` argument.
    pub(super) fn content(&self) -> Option<&Argument> {
        let is_content =
            |argument: &&Argument| matches!(argument.source, Source::Body | Source::File);
        self.arguments.iter().find(is_content)
    }

    fn validate(&self) -> Result<()> {
        if self.docs.is_empty() {
            return Err(self.error("add a doc comment: it is the summary in the API reference"));
        }
        if self.list("responses")?.is_empty() {
            return Err(self.error("add a response, as in `responses: [status(200, \"A page\")]`"));
        }
        if self.content().is_some() != self.optional("body").is_some() {
            return Err(self.error("a `body` or `file` argument and the key `body` go together"));
        }
        let template = self.path.value();
        let placeholders = template.split('/').filter(|part| part.starts_with('{'));
        let segments = self.arguments.iter().filter_map(|argument| match argument.source {
            Source::Path(_) => Some(format!("{{{}}}", argument.name)),
            Source::Query | Source::Body | Source::File => None,
        });
        if !placeholders.eq(segments) {
            let message = "the path's parameters must be the `#[path(…)]` arguments, in order";
            return Err(Error::new_spanned(&self.path, message));
        }
        Ok(())
    }

    fn error(&self, message: &str) -> Error {
        Error::new_spanned(&self.name, message)
    }
}

impl Argument {
    fn parse(argument: &FnArg) -> Result<Self> {
        let invalid = || {
            let message = "expected `#[path(SEGMENT)] name: Type`, `query`, `body` or `file`";
            Error::new_spanned(argument, message)
        };
        let FnArg::Typed(typed) = argument else { return Err(invalid()) };
        let Pat::Ident(pattern) = &*typed.pat else { return Err(invalid()) };
        let name = pattern.ident.clone();
        let source = match named(&typed.attrs, "path").next() {
            Some(path) => Source::Path(path.parse_args()?),
            None if name == "query" => Source::Query,
            None if name == "body" => Source::Body,
            None if name == "file" => Source::File,
            None => return Err(invalid()),
        };
        Ok(Self { name, kind: (*typed.ty).clone(), source })
    }
}

/// Parses the keys that follow `route`, each after a comma.
fn parse_keys(input: ParseStream<'_>) -> Result<Vec<(Ident, Expr)>> {
    let mut keys: Vec<(Ident, Expr)> = Vec::new();
    while !input.is_empty() {
        input.parse::<Token![,]>()?;
        if input.is_empty() {
            break;
        }
        let key: Ident = input.parse()?;
        if !KEYS.iter().any(|known| key == known) {
            return Err(Error::new_spanned(key, format!("expected one of {}", KEYS.join(", "))));
        }
        if keys.iter().any(|(earlier, _)| *earlier == key) {
            return Err(Error::new_spanned(key, "this key is repeated"));
        }
        input.parse::<Token![:]>()?;
        keys.push((key, input.parse()?));
    }
    Ok(keys)
}

fn expect_key(input: ParseStream<'_>, expected: &str) -> Result<()> {
    let key: Ident = input.parse()?;
    if key != expected {
        return Err(Error::new_spanned(key, format!("expected `{expected}`")));
    }
    input.parse::<Token![:]>().map(drop)
}

/// Returns `T` if the type is `wrapper<T>`.
pub(super) fn inside<'a>(kind: &'a Type, wrapper: &str) -> Option<&'a Type> {
    let Type::Path(path) = kind else { return None };
    let last = path.path.segments.last().filter(|segment| segment.ident == wrapper)?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(inner) => Some(inner),
        _ => None,
    }
}
