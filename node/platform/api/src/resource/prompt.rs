//! Prompts: the audio files that the cluster stores, and that calls play as `prompt:NAME`.

use axum::body::Body;
use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::Name;
pub use holdline_model::prompt::MAX_PROMPT_BYTES;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::Raw;
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;
use crate::time::Timestamp;

const PROMPT_NAME: Segment =
    Segment { description: "The prompt's name", example: "welcome", form: SegmentForm::Name };

endpoints! {
    handler: PromptApi,
    tag: "configuration",

    /// List prompts, ordered by tenant and name
    fn list_prompts(query: PromptListQuery) -> PageView<PromptView> {
        route: GET "/v1/prompts",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        command: "prompt list",
    }

    /// Download a prompt's file
    fn get_prompt(#[path(PROMPT_NAME)] name: String, query: PromptQuery) -> Reply<Raw> {
        route: GET "/v1/prompts/{name}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The file as it was uploaded")
            .content(&[("audio/wav", schema::binary), ("audio/mpeg", schema::binary)])],
        problems: [NotFound],
        handler_filters: true,
    }

    /// Upload a prompt, or replace its file; one that calls could not play is rejected
    fn put_prompt(#[path(PROMPT_NAME)] name: String, query: PromptUploadQuery, file: Body) -> PromptView {
        route: PUT "/v1/prompts/{name}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::binary("RIFF....WAVE")
            .description("A WAV or MP3 file of up to 16 MiB (docs/how-to/play-audio.md)"),
        responses: [status(200, "The prompt")],
        problems: [ChangeRejected],
    }

    /// Remove a prompt
    fn remove_prompt(#[path(PROMPT_NAME)] name: String, query: PromptRemovalQuery) {
        route: DELETE "/v1/prompts/{name}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [status(204, "The prompt is removed")],
        problems: [NotFound, ConfirmationRequired],
    }
}

/// An uploaded audio file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct PromptView {
    /// The name by which calls play it, as `prompt:NAME`.
    #[view(tenant, column = "Name")]
    #[schema(value_type = schema::Name)]
    pub name: Name,
    /// The tenant that owns it. Every tenant can play the prompts of `default`.
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The size of the file.
    #[view(tenant, column = "Bytes")]
    pub bytes: u32,
    /// The SHA-256 hash of the file, in hexadecimal.
    #[view(tenant)]
    pub sha256: String,
    /// When the upload began.
    #[view(tenant, column = "Uploaded")]
    pub uploaded_at: Timestamp,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PromptListQuery {
    /// Only the prompts of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PromptQuery {
    /// The prompt's tenant; by default that of the token, or else `default`
    #[view(tenant)]
    pub tenant: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PromptRemovalQuery {
    /// The prompt's tenant; by default that of the token, or else `default`
    pub tenant: Option<String>,
    /// Confirm that the file is deleted
    #[serde(default)]
    pub yes: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PromptUploadQuery {
    /// The tenant that owns the prompt; defaults to that of the token, or else to `default`
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only check the file
    #[view(tenant)]
    pub dry_run: bool,
}
