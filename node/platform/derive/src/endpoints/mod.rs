//! Generates the code of `endpoints!`: the client's functions, the operations and the handler trait.

mod parse;

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote, quote_spanned};
use syn::spanned::Spanned as _;
use syn::{Error, Expr, Result, Type};

use self::parse::{Argument, Endpoint, Resource, Source, inside};
use crate::marks::text;

pub(crate) fn expand(resource: &Resource) -> Result<TokenStream> {
    let Resource { handler, tag, endpoints } = resource;
    let mut clients = Vec::new();
    let mut operations = Vec::new();
    let mut routes = Vec::new();
    for (index, endpoint) in endpoints.iter().enumerate() {
        clients.push(client(endpoint)?);
        operations.push(operation(endpoint, tag)?);
        routes.push(route(endpoint, index)?);
    }
    let methods = endpoints.iter().map(handler_method);
    Ok(quote! {
        #(#clients)*

        pub(super) const OPERATIONS: &[crate::Operation] = &[#(#operations),*];

        /// The handlers of a resource's endpoints. `C` is the server's context of a request.
        pub trait #handler<C: Send + Sync + 'static>: Sized + Send + Sync + 'static {
            #(#methods)*

            /// Returns the routes that call these handlers.
            fn routes(self) -> Vec<crate::Route<C>> {
                let handler = ::std::sync::Arc::new(self);
                vec![#(#routes),*]
            }
        }
    })
}

fn client(endpoint: &Endpoint) -> Result<TokenStream> {
    let Endpoint { docs, name, method, path, .. } = endpoint;
    let roles = endpoint.required("roles")?;
    let audit = endpoint.required("audit")?;
    let scope = endpoint.variant("scope", "AllTenants")?;
    let response = endpoint.response();
    let about = format!("The declaration of `{method} {}`.", path.value());
    let mut arguments = Vec::new();
    let mut segments = Vec::new();
    let mut additions = Vec::new();
    for Argument { name, kind, source } in &endpoint.arguments {
        match source {
            Source::Path(_) => {
                arguments.push(match spelling(kind).as_str() {
                    "u64" | "NodeId" => quote!(#name: u64),
                    _ => quote!(#name: &(impl ::std::fmt::Display + ?Sized)),
                });
                segments.push(name);
            }
            Source::Query => {
                arguments.push(quote!(#name: &#kind));
                additions.push(quote!(.query(#name)));
            }
            Source::Body => {
                arguments.push(quote!(#name: &#kind));
                additions.push(quote!(.json(#name)));
            }
            // The console streams a file, so the caller attaches it.
            Source::File => {}
        }
    }
    Ok(quote! {
        #[doc = #about]
        pub mod #name {
            pub const PATH: &str = #path;
            pub const ENDPOINT: crate::Endpoint = crate::Endpoint {
                method: ::axum::http::Method::#method,
                path: PATH,
                right: crate::Right::new(
                    crate::rights::#roles,
                    crate::TenantScope::#scope,
                    crate::AuditRule::#audit,
                ),
            };
        }

        #(#docs)*
        pub fn #name(#(#arguments),*) -> crate::Request<#response> {
            crate::Request::new(#name::ENDPOINT, &[#(&#segments),*]) #(#additions)*
        }
    })
}

fn operation(endpoint: &Endpoint, resource_tag: &Expr) -> Result<TokenStream> {
    let name = &endpoint.name;
    let id = match endpoint.optional("operation_id") {
        Some(id) => text(id)?,
        None => camel_case(&name.to_string()),
    };
    let tag = endpoint.optional("tag").unwrap_or(resource_tag);
    let doc = endpoint.doc()?;
    let consistency = endpoint.variant("consistency", "Linearizable")?;
    let authentication = endpoint.variant("authentication", "Required")?;
    let segments = endpoint.arguments.iter().filter_map(|argument| match &argument.source {
        Source::Path(segment) => Some(segment),
        Source::Query | Source::Body | Source::File => None,
    });
    let query = endpoint.query().map(|query| &query.kind);
    let further = endpoint.list("parameters")?.into_iter().map(|kind| kind.to_token_stream());
    let parameters = query.map(|kind| kind.to_token_stream()).into_iter().chain(further);
    let tenant_parameters = match query {
        Some(query) if is_for_tenants(endpoint)? && endpoint.method == "GET" => {
            quote!(<#query as crate::TenantQuery>::ALLOWED)
        }
        Some(_) | None => quote!(&[]),
    };
    let body = option(request_body(endpoint));
    let response = endpoint.response();
    let is_json = !["()", "Raw"].contains(&spelling(response).as_str());
    let schema = option(is_json.then(|| schema(response)));
    let responses = endpoint.list("responses")?;
    let problems = endpoint.list("problems")?;
    let handler_filters =
        endpoint.optional("handler_filters").map_or_else(|| quote!(false), |flag| quote!(#flag));
    let command = endpoint.optional("command").map(|line| command(endpoint, line)).transpose()?;
    let command = option(command);
    Ok(quote! {
        crate::Operation {
            endpoint: #name::ENDPOINT,
            id: #id,
            tag: #tag,
            doc: #doc,
            consistency: crate::Consistency::#consistency,
            authentication: crate::Authentication::#authentication,
            segments: &[#(#segments),*],
            parameters: &[#(crate::schema::parameters::<#parameters>),*],
            tenant_parameters: #tenant_parameters,
            body: #body,
            schema: #schema,
            responses: &[#(#responses),*],
            problems: &[#(<crate::kind::#problems as ::utoipa::IntoResponses>::responses),*],
            handler_filters: #handler_filters,
            command: #command,
        }
    })
}

fn request_body(endpoint: &Endpoint) -> Option<TokenStream> {
    let body = endpoint.optional("body")?;
    let content = endpoint.content()?;
    let schema = match content.source {
        Source::File => quote!(crate::schema::text),
        _ => schema(&content.kind),
    };
    Some(quote!((#body, #schema)))
}

fn command(endpoint: &Endpoint, line: &Expr) -> Result<TokenStream> {
    let words = text(line)?;
    let [noun, verb] = words.split(' ').collect::<Vec<_>>()[..] else {
        return Err(Error::new_spanned(line, "expected a noun and a verb, such as \"user list\""));
    };
    if endpoint.method != "GET" {
        return Err(Error::new_spanned(line, "only a GET can have a generated command"));
    }
    let response = endpoint.response();
    let present = match inside(response, "PageView") {
        Some(item) => quote!(page::<#item>),
        None => quote!(details::<#response>),
    };
    Ok(quote!(crate::Command { noun: #noun, verb: #verb, present: crate::Presentation::#present }))
}

fn handler_method(endpoint: &Endpoint) -> TokenStream {
    let Endpoint { docs, name, arguments, output, .. } = endpoint;
    let arguments = arguments.iter().map(|Argument { name, kind, .. }| quote!(#name: #kind));
    quote! {
        #(#docs)*
        fn #name(&self, context: &C, #(#arguments),*)
            -> impl Future<Output = Result<#output, crate::Problem>> + Send;
    }
}

fn route(endpoint: &Endpoint, index: usize) -> Result<TokenStream> {
    let name = &endpoint.name;
    let arguments = endpoint.arguments.iter().map(|Argument { kind, source, .. }| match source {
        Source::Path(_) => quote!(input.segment::<#kind>()?),
        Source::Query => quote!(input.query::<#kind>()?),
        Source::Body => quote!(input.json::<#kind>()?),
        Source::File => quote!(input.file()),
    });
    let call = quote!(handler.#name(&context, #(#arguments),*));
    let reply = match inside(&endpoint.output, "Reply") {
        Some(_) => quote!(output),
        None => quote!(crate::Reply::new(output)),
    };
    let encode = match is_for_tenants(endpoint)? {
        true => quote_spanned!(endpoint.output.span()=> input.encode_restricted(#reply)),
        false => quote!(input.encode(#reply)),
    };
    Ok(quote! {
        crate::Route::new(&OPERATIONS[#index], &handler, |handler, context, mut input| {
            Box::pin(async move {
                let call = #call;
                let output = call.await?;
                #encode
            })
        })
    })
}

fn is_for_tenants(endpoint: &Endpoint) -> Result<bool> {
    Ok(endpoint.variant("scope", "AllTenants")? == "OwnTenant")
}

/// Returns the function that gives the schema of a JSON body.
fn schema(kind: &Type) -> TokenStream {
    match inside(kind, "PageView") {
        Some(item) => quote!(crate::schema::page::<#item>),
        None if spelling(kind) == "Value" => quote!(crate::schema::object),
        None => quote!(crate::schema::named::<#kind>),
    }
}

fn option(value: Option<TokenStream>) -> TokenStream {
    value.map_or_else(|| quote!(None), |value| quote!(Some(#value)))
}

fn spelling(kind: &Type) -> String {
    kind.to_token_stream().to_string()
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}
