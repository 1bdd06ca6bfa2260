//! The shell: the single HTML document that the script fills, and its assets. Everything is
//! embedded in the binary.

use std::sync::Arc;

use axum::Extension;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{self, IntoResponse, Response};
use holdline_api::console::ConsoleHost;
use maud::{DOCTYPE, Html, html};

use crate::page::SECTIONS;

pub(crate) async fn document(
    Extension(host): Extension<Arc<dyn ConsoleHost>>,
    headers: HeaderMap,
) -> Response {
    let fallbacks = host.fallbacks(&headers);
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Holdline" }
                link rel="icon" href="icon.svg";
                link rel="stylesheet" href="console.css";
                script type="module" src="console.js" {}
            }
            body data-nodes=(fallbacks.join(" ")) {
                noscript { "The console needs JavaScript." }
                (sign_in(host.has_identity_provider()))
                (frame())
                (dialogs())
            }
        }
    };
    let policy = [(header::CONTENT_SECURITY_POLICY, policy(&fallbacks))];
    (policy, response::Html(document.into_string())).into_response()
}

pub(crate) async fn asset(Path(name): Path<String>) -> Response {
    let (kind, text) = match name.as_str() {
        "console.css" => ("text/css; charset=utf-8", include_str!("../assets/console.css")),
        "console.js" => ("text/javascript; charset=utf-8", include_str!("../assets/console.js")),
        "icon.svg" => ("image/svg+xml", include_str!("../assets/icon.svg")),
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}

/// Returns the Content-Security-Policy of the shell, which may connect only to this node and to
/// `fallbacks`.
fn policy(fallbacks: &[String]) -> String {
    let others: String = fallbacks.iter().flat_map(|origin| [" ", origin, "/console/"]).collect();
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
         media-src blob:; trusted-types console; connect-src 'self'{others}"
    )
}

fn sign_in(has_provider: bool) -> Html {
    html! {
        main #sign-in hidden {
            h1.brand { img src="icon.svg" alt=""; "Holdline" }
            p #sign-in-error .bad role="alert" {}
            @if has_provider { button.primary data-click="provider" { "Sign in with single sign-on" } }
            form data-submit="token" {
                label { "Token" input #token type="password" autocomplete="current-password" required; }
                button.primary[!has_provider] { "Sign in" }
            }
            p.muted {
                "To create a token, run this on a node's host: "
                code { "holdline token create ann --role admin" }
            }
        }
    }
}

fn frame() -> Html {
    html! {
        div #app hidden {
            button.skip data-click="skip" { "Skip to content" }
            header {
                a.brand href="#/" { img src="icon.svg" alt=""; "Holdline" }
                span #link role="status" {}
                button #pause data-click="pause" { "Pause" }
                button #menu data-click="menu" aria-controls="nav" aria-expanded="false" { "Menu" }
            }
            nav #nav aria-label="Pages" {}
            main #main tabindex="-1" {}
            footer {
                span #who {}
                span { "Times are UTC" }
                button data-click="theme" { "Switch theme" }
                button data-click="help" { "Shortcuts" }
                button data-click="signOut" { "Sign out" }
            }
            div #toast role="status" {}
        }
    }
}

fn dialogs() -> Html {
    html! {
        dialog #confirmation aria-labelledby="question" aria-describedby="effect" {
            h2 #question {}
            p #effect {}
            p.muted { "Equivalent command:" }
            button #command .command data-click="copy" title="Copy" {}
            p #failure .bad role="alert" {}
            div.buttons {
                button data-click="close" autofocus { "Cancel" }
                button #confirm .primary data-click="confirm" {}
            }
        }
        dialog #help aria-label="Shortcuts" {
            h2 { "Shortcuts" }
            dl.keys {
                @for section in SECTIONS {
                    dt { kbd { "g" } " " kbd { (section.key) } } dd { (section.title) }
                }
                dt { kbd { "/" } } dd { "Search this page, or else calls" }
                dt { kbd { "j" } " " kbd { "k" } } dd { "Next and previous row" }
                dt { kbd { "p" } } dd { "Pause and resume" }
                dt { kbd { "?" } } dd { "This list" }
            }
            div.buttons {
                label.check { input #keys type="checkbox" data-click="keys"; "Enable keyboard shortcuts" }
                button data-click="close" autofocus { "Close" }
            }
        }
    }
}
