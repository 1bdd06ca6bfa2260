//! Generates the code of `#[derive(View)]` and `#[derive(TenantQuery)]`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Data, DataEnum, DeriveInput, Error, Ident, Result, Variant};

use crate::marks::{ColumnMark, FieldMarks, TenantMark, serde_value, view_value};

pub(crate) fn derive_view(input: &DeriveInput) -> Result<TokenStream> {
    if let Data::Enum(data) = &input.data {
        return enumeration(input, data);
    }
    let fields = fields(input)?;
    let has_tenant_mark = fields.iter().any(|field| field.tenant.is_some());
    let has_column = fields.iter().any(|field| !field.columns.is_empty());
    let restrict = has_tenant_mark.then(|| restrict(input, &fields));
    let table = has_column.then(|| table(input, &fields));
    Ok(quote!(#restrict #table))
}

pub(crate) fn derive_tenant_query(input: &DeriveInput) -> Result<TokenStream> {
    let mut parameters = Vec::new();
    for marks in fields(input)? {
        let values = match &marks.tenant {
            None => continue,
            Some(TenantMark::Any) => quote!(Any),
            Some(TenantMark::OwnTrunk) => quote!(OwnTrunk),
            Some(TenantMark::Only(words)) => quote!(Only(&#words)),
        };
        let renamed = serde_value(&marks.field.attrs, "rename")?;
        let name = renamed.unwrap_or_else(|| marks.name.to_string());
        parameters.push(quote!((#name, ::holdline_api::TenantValues::#values)));
    }
    let name = &input.ident;
    Ok(quote! {
        impl ::holdline_api::TenantQuery for #name {
            const ALLOWED: ::holdline_api::TenantParameters = &[#(#parameters),*];
        }
    })
}

fn fields(input: &DeriveInput) -> Result<Vec<FieldMarks<'_>>> {
    match &input.data {
        Data::Struct(data) => data.fields.iter().map(FieldMarks::parse).collect(),
        _ => Err(Error::new_spanned(&input.ident, "expected a struct")),
    }
}

fn restrict(input: &DeriveInput, fields: &[FieldMarks<'_>]) -> TokenStream {
    let statements = fields.iter().map(|FieldMarks { name, tenant, .. }| match tenant {
        None => quote_spanned!(name.span()=> self.#name = ::std::default::Default::default();),
        Some(TenantMark::Any) => {
            quote_spanned!(name.span()=> ::holdline_api::Restrict::restrict(&mut self.#name, tenant);)
        }
        Some(TenantMark::OwnTrunk) => {
            quote_spanned!(name.span()=> tenant.hide_foreign_trunk(&mut self.#name);)
        }
        Some(TenantMark::Only(keys)) => {
            quote_spanned!(name.span()=> ::holdline_api::keep_keys(&mut self.#name, &#keys);)
        }
    });
    let name = &input.ident;
    let (generics, arguments, bounds) = input.generics.split_for_impl();
    quote! {
        impl #generics ::holdline_api::Restrict for #name #arguments #bounds {
            fn restrict(&mut self, tenant: &::holdline_api::TenantFilter) {
                #(#statements)*
            }
        }
    }
}

fn table(input: &DeriveInput, fields: &[FieldMarks<'_>]) -> TokenStream {
    let mut columns = Vec::new();
    let mut rows = Vec::new();
    for marks in fields {
        let name = marks.name;
        for column in &marks.columns {
            let ColumnMark::Own { label, is_detail, cell } = column else {
                let nested = &marks.field.ty;
                columns.push(quote!(<#nested as ::holdline_api::Table>::columns()));
                rows.push(quote!(<#nested as ::holdline_api::Table>::rows(&self.#name)));
                continue;
            };
            let cell = match cell {
                Some(function) => quote!(::holdline_api::ToCell::to_cell(&(#function)(self))),
                None => field_cell(name),
            };
            columns.push(quote! {
                vec![::holdline_api::Column { name: #label, is_detail: #is_detail }]
            });
            rows.push(quote!(vec![vec![#cell]]));
        }
    }
    let name = &input.ident;
    let (generics, arguments, bounds) = input.generics.split_for_impl();
    quote! {
        impl #generics ::holdline_api::Table for #name #arguments #bounds {
            fn columns() -> Vec<::holdline_api::Column> {
                [#(#columns),*].concat()
            }

            fn rows(&self) -> Vec<Vec<::holdline_api::Cell>> {
                ::holdline_api::side_by_side(&[#(#rows),*])
            }
        }
    }
}

/// Returns the cell of a field. In the API, a number has its unit in its name.
fn field_cell(name: &Ident) -> TokenStream {
    let cell = quote_spanned!(name.span()=> ::holdline_api::ToCell::to_cell(&self.#name));
    match name.to_string().rsplit_once('_') {
        Some((_, "s")) => quote!(#cell.times(::std::time::Duration::from_secs(1))),
        Some((_, "ms")) => quote!(#cell.times(::std::time::Duration::from_millis(1))),
        Some((_, "us")) => quote!(#cell.times(::std::time::Duration::from_micros(1))),
        Some((_, "percent")) => quote!(#cell.percent()),
        _ => cell,
    }
}

fn enumeration(input: &DeriveInput, data: &DataEnum) -> Result<TokenStream> {
    let name = &input.ident;
    if serde_value(&input.attrs, "rename_all")?.as_deref() != Some("snake_case") {
        return Err(Error::new_spanned(name, "add #[serde(rename_all = \"snake_case\")]"));
    }
    let variants: Vec<_> = data.variants.iter().map(|variant| &variant.ident).collect();
    let count = variants.len();
    let words = data.variants.iter().map(word).collect::<Result<Vec<_>>>()?;
    let cell = enumeration_cell(data)?;
    let conversion = view_value(&input.attrs, "from")?.map(|source| {
        quote! {
            impl From<#source> for #name {
                fn from(source: #source) -> Self {
                    match source { #(#source::#variants => Self::#variants,)* }
                }
            }
        }
    });
    Ok(quote! {
        impl #name {
            /// All values.
            pub const ALL: [Self; #count] = [#(Self::#variants),*];

            /// Returns the word that the API uses.
            pub const fn as_str(self) -> &'static str {
                match self { #(Self::#variants => #words,)* }
            }
        }

        impl ::std::fmt::Display for #name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl ::holdline_api::Restrict for #name {
            fn restrict(&mut self, _: &::holdline_api::TenantFilter) {}
        }

        impl ::holdline_api::ToCell for #name {
            fn to_cell(&self) -> ::holdline_api::Cell {
                #cell
            }
        }

        #conversion
    })
}

/// Returns a state if any variant has a tone, and otherwise a text.
fn enumeration_cell(data: &DataEnum) -> Result<TokenStream> {
    let mut arms = Vec::new();
    let mut is_state = false;
    for Variant { attrs, ident, .. } in &data.variants {
        let tone = view_value(attrs, "tone")?;
        is_state |= tone.is_some();
        let tone = tone.map_or_else(|| quote!(Plain), |tone| quote!(#tone));
        arms.push(quote!(Self::#ident => ::holdline_api::Tone::#tone));
    }
    Ok(match is_state {
        true => quote!(::holdline_api::Cell::State(match self { #(#arms),* }, self.to_string())),
        false => quote!(::holdline_api::Cell::Text(self.to_string())),
    })
}

/// Returns the name that serde gives to a variant.
fn word(variant: &Variant) -> Result<String> {
    if let Some(renamed) = serde_value(&variant.attrs, "rename")? {
        return Ok(renamed);
    }
    let mut word = String::new();
    for letter in variant.ident.to_string().chars() {
        if letter.is_uppercase() && !word.is_empty() {
            word.push('_');
        }
        word.push(letter.to_ascii_lowercase());
    }
    Ok(word)
}
