//! The errors of the macros. `node/platform/api` tests the code that they generate.

use proc_macro2::TokenStream;
use quote::quote;

use crate::{endpoints, view};

fn view_error(item: TokenStream) -> String {
    view::derive_view(&syn::parse2(item).unwrap()).unwrap_err().to_string()
}

fn endpoint_error(arguments: &TokenStream, keys: &TokenStream) -> String {
    let input = quote! {
        handler: UserApi,
        tag: "users",

        /// Show a user
        fn show_user(#arguments) -> UserView {
            route: GET "/v1/users/{id}",
            roles: OPERATOR,
            responses: [status(200, "The user")],
            #keys
        }
    };
    syn::parse2(input).and_then(|resource| endpoints::expand(&resource)).unwrap_err().to_string()
}

#[test]
fn a_trunk_cannot_be_shown_to_tenants_unconditionally() {
    let error = view_error(quote! { struct Call { #[view(tenant)] trunk_out: String } });
    assert!(error.contains("tenant(own_trunk)"), "{error}");
}

#[test]
fn a_misspelled_mark_is_an_error() {
    let error = view_error(quote! { struct User { #[view(colum = "User")] aor: String } });
    assert!(error.starts_with("expected `tenant`, `column`"), "{error}");
}

#[test]
fn an_enum_must_have_the_same_words_in_json() {
    let error = view_error(quote! { enum State { NoAnswer } });
    assert!(error.contains("snake_case"), "{error}");
}

#[test]
fn an_invalid_endpoint_is_reported_with_its_cause() {
    let id = quote!(#[path(USER_ID)] id: Aor);
    for (arguments, keys, expected) in [
        (&id, quote!(), "the key `audit` is missing"),
        (&id, quote!(audit: Read, scopes: OwnTenant), "expected one of roles, scope"),
        (&id, quote!(audit: Read, roles: ANY), "this key is repeated"),
        (&id, quote!(audit: Read, command: "user"), "expected a noun and a verb"),
        (&quote!(), quote!(audit: Read), "the path's parameters must be"),
        (&quote!(id: Aor), quote!(audit: Read), "expected `#[path(SEGMENT)] name: Type`"),
        (&quote!(#id, body: UserBody), quote!(audit: Read), "a `body` or `file` argument"),
    ] {
        let error = endpoint_error(arguments, &keys);
        assert!(error.starts_with(expected), "{error}");
    }
}
