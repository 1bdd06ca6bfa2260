//! The macros with which `node/platform/api` declares its resources. `node/platform/api/src/resource/user.rs` shows
//! them in use.
//!
//! The macros only arrange tokens: the types and the logic are in `node/platform/api`. Generated code keeps
//! the spans of the declaration, so that the compiler reports an error at the line that caused it.

mod endpoints;
mod marks;
#[cfg(test)]
mod tests;
mod view;

use proc_macro::TokenStream;

/// Declares what a tenant sees of a type, and its columns.
///
/// On the fields of a struct:
///
/// | `#[view(…)]` | Meaning |
/// |---|---|
/// | none | A tenant gets the field's `Default`, and tables omit it. |
/// | `tenant` | A tenant sees it. The marks of the field's type apply within it. |
/// | `tenant(own_trunk)` | A tenant sees it if it names one of the tenant's own trunks. |
/// | `tenant(only = ["a", "b"])` | A tenant sees these keys of a free-form object. |
/// | `column = "Name"` | A column of lists, and a line of the details. |
/// | `detail = "Name"` | A line of the details, and a column only of wide lists. |
/// | `cell = Self::function` | Computes that column or detail from the whole view. |
/// | `columns` | The columns of a nested view. A `Vec` gives one row per item. |
///
/// Columns follow the order of the fields, and a field may have several attributes. A number whose
/// name ends in `_s`, `_ms`, `_us` or `_percent` is shown with that unit. The struct implements
/// `Restrict` if it has a `tenant` mark, and `Table` if it has a column or a detail.
///
/// An enum of unit variants gets `ALL`, `as_str`, `Display`, `Restrict` and `ToCell`.
/// `#[view(from = Type)]` converts from an enum that has the same variants, and
/// `#[view(tone = Good)]` on a variant makes the cell a state.
#[proc_macro_derive(View, attributes(view))]
pub fn derive_view(input: TokenStream) -> TokenStream {
    expand(input, view::derive_view)
}

/// Declares the parameters of a query that a tenant may use in a GET. All others get 403.
///
/// | `#[view(…)]` | A tenant may pass |
/// |---|---|
/// | `tenant` | any value |
/// | `tenant(own_trunk)` | the name of one of its own trunks |
/// | `tenant(only = ["a", "b"])` | these words, separated by commas |
#[proc_macro_derive(TenantQuery, attributes(view))]
pub fn derive_tenant_query(input: TokenStream) -> TokenStream {
    expand(input, view::derive_tenant_query)
}

/// Declares the endpoints of a resource.
///
/// ```text
/// endpoints! {
///     handler: UserApi,
///     tag: "users",
///
///     /// The summary
///     ///
///     /// The description.
///     fn show_user(#[path(USER_ID)] id: Aor) -> UserView {
///         route: GET "/v1/users/{id}",
///         roles: OPERATOR,
///         audit: Read,
///         responses: [status(200, "The user")],
///     }
/// }
/// ```
///
/// Each `fn` yields a function that builds the request, a module with `PATH` and `ENDPOINT`, an item
/// of `OPERATIONS`, and a method of the `handler` trait. The trait's `routes` serves them all.
///
/// The arguments are the path's parameters, then `query`, and then `body` (JSON) or `file` (a stream).
/// The result is a view, nothing, `Reply<T>` if the handler sets a status or a header, or
/// `Reply<Raw>` if it is not JSON.
///
/// | Key | Value | Default |
/// |---|---|---|
/// | `route` | the method and the path | required |
/// | `roles` | a constant of `rights.rs` | required |
/// | `audit` | an `AuditRule` | required |
/// | `responses` | a list of `Status`; the first is sent unless the handler sets another | required |
/// | `scope` | a `TenantScope` | `AllTenants` |
/// | `consistency` | a `Consistency` | `Linearizable` |
/// | `authentication` | an `Authentication` | `Required` |
/// | `body` | a `RequestBody`, for a `body` or `file` argument | none |
/// | `problems` | a list of problem types, besides those of every endpoint | none |
/// | `parameters` | a list of further `IntoParams` types, which the handler parses | none |
/// | `handler_filters` | `true` if a raw response may go to a restricted token | `false` |
/// | `command` | `"NOUN VERB"`, for a generated CLI command and console page | none |
/// | `tag` | the OpenAPI tag | that of the resource |
/// | `operation_id` | the OpenAPI operation id | the name in camel case |
#[proc_macro]
pub fn endpoints(input: TokenStream) -> TokenStream {
    expand(input, endpoints::expand)
}

fn expand<T: syn::parse::Parse>(
    input: TokenStream,
    generate: fn(&T) -> syn::Result<proc_macro2::TokenStream>,
) -> TokenStream {
    let output = syn::parse(input).and_then(|parsed| generate(&parsed));
    output.unwrap_or_else(syn::Error::into_compile_error).into()
}
