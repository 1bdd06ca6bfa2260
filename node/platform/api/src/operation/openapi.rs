//! Converts a declaration to OpenAPI.

use serde_json::{Value, json};
use utoipa::openapi::content::{Content, ContentBuilder};
use utoipa::openapi::header::HeaderBuilder;
use utoipa::openapi::path::{self, OperationBuilder, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::{self, RequestBodyBuilder};
use utoipa::openapi::security::SecurityRequirement;
use utoipa::openapi::{Required, Response, ResponseBuilder};

use super::{Authentication, Operation, QueryParameter, RequestBody, Segment, SegmentForm, Status};
use crate::schema::{self, BodySchema, Components};

const JSON: &str = "application/json";

impl Operation {
    /// Returns the OpenAPI operation, without what the server's middleware adds to it. The schemas
    /// that it refers to are added to `components`.
    pub fn to_openapi(&self, components: &mut Components) -> path::Operation {
        let mut operation = OperationBuilder::new()
            .operation_id(Some(self.id))
            .tag(self.tag)
            .summary(Some(self.summary()))
            .description(self.doc.split_once("\n\n").map(|(_, description)| description))
            .request_body(self.body.map(|(body, schema)| request_body(body, schema, components)));
        for (name, segment) in self.segments() {
            operation = operation.parameter(path_parameter(name, segment));
        }
        for parameter in self.parameters.iter().flat_map(|parameters| parameters()) {
            operation = operation.parameter(parameter);
        }
        for status in self.responses {
            let response = response(status, self.schema, components);
            operation = operation.response(status.code.to_string(), response);
        }
        for (key, problem) in self.problems.iter().flat_map(|responses| responses()) {
            operation = operation.response(key, problem);
        }
        let anonymous = SecurityRequirement::default();
        match self.authentication {
            Authentication::Required => operation,
            Authentication::Optional => {
                operation.security(anonymous).security(SecurityRequirement::new("token", [""; 0]))
            }
            Authentication::Probe => operation.security(anonymous),
        }
        .build()
    }
}

fn path_parameter(name: &str, segment: &Segment) -> Parameter {
    let schema = match segment.form {
        SegmentForm::Text => schema::string(),
        SegmentForm::Name => schema::string().max_length(Some(64)),
        SegmentForm::Number => schema::integer(1),
        SegmentForm::Pattern(pattern) => schema::string().pattern(Some(pattern)),
        SegmentForm::OneOf(words) => schema::string().enum_values(Some(words.iter().copied())),
    };
    let example = match segment.form {
        SegmentForm::Number => example(segment.example),
        _ => segment.example.into(),
    };
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Path)
        .required(Required::True)
        .description(Some(segment.description))
        .schema(Some(schema))
        .example(Some(example))
        .build()
}

fn request_body(
    body: RequestBody,
    schema: BodySchema,
    components: &mut Components,
) -> request_body::RequestBody {
    let example = if body.is_json() { example(body.example) } else { body.example.into() };
    let content = ContentBuilder::new().schema(Some(schema(components))).example(Some(example));
    RequestBodyBuilder::new()
        .description(body.description)
        .required((!body.is_optional).then_some(Required::True))
        .content(body.media_type, content.build())
        .build()
}

fn response(status: &Status, json: Option<BodySchema>, components: &mut Components) -> Response {
    let mut response = ResponseBuilder::new().description(status.description);
    let json = json.map(|schema| (JSON, schema));
    for (media_type, schema) in json.iter().chain(status.content) {
        response = response.content(*media_type, Content::new(Some(schema(components))));
    }
    for header in status.headers {
        let schema = if header.is_integer { schema::integer(0) } else { schema::string() };
        let documented =
            HeaderBuilder::new().schema(Some(schema)).description(Some(header.description));
        response = response.header(header.name, documented.build());
    }
    response.build()
}

fn example(json: &str) -> Value {
    serde_json::from_str(json).expect("the examples in the declarations are valid JSON")
}

/// Returns `None` for a parameter that is not in the query.
pub(super) fn query_parameter(parameter: Parameter) -> Option<QueryParameter> {
    let schema = json!(parameter.schema);
    // The type of an optional parameter is an array that includes `null`.
    let kind = &schema["type"];
    let words = schema["enum"].as_array().into_iter().flatten().filter_map(Value::as_str);
    (parameter.parameter_in == ParameterIn::Query).then(|| QueryParameter {
        name: parameter.name,
        description: parameter.description.unwrap_or_default(),
        is_flag: kind == "boolean" || kind[0] == "boolean",
        is_required: parameter.required == Required::True,
        words: words.map(str::to_owned).collect(),
    })
}
