//! The description of the API (OpenAPI 3.1), made from the table of calls.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use raftkv_protocol::ErrorCode;
use utoipa::openapi::path::{
    HttpMethod, OperationBuilder, Parameter as Described, ParameterBuilder, ParameterIn,
};
use utoipa::openapi::request_body::{RequestBody, RequestBodyBuilder};
use utoipa::openapi::schema::{Schema, Type};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ComponentsBuilder, ContentBuilder, InfoBuilder, OpenApiBuilder, PathItem, PathsBuilder, RefOr, Required,
    ResponseBuilder,
};

use super::super::documents::{Error, Kind, Schemas, plain, words};
use super::super::error::{UNAUTHENTICATED, status_and_code};
use super::super::parameter::{Form, Necessity, Parameter};
use super::table::{CALLS, IF_NONE_MATCH};
use super::{Call, Content, Method};

/// Built once, at its first use.
static DESCRIPTION: LazyLock<String> = LazyLock::new(|| {
    let mut schemas = Schemas::default();
    let mut paths = PathsBuilder::new();
    for call in CALLS {
        let path = call.path.replace("{*", "{");
        let item = PathItem::new(method(call.method), operation(call, &mut schemas));
        // Operations of the same path are merged.
        paths = paths.path(path, item);
    }
    let info = InfoBuilder::new()
        .title("raftkv")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(format!(
            "A distributed key-value store. Answers about the store's state carry the header fields Raftkv-Cluster-Id, \
             Raftkv-Node-Id, Raftkv-Term, Raftkv-Revision and Raftkv-History-Epoch. Refusals of a malformed request, /healthz \
             and /metrics do not. Every error is an Error object with a stable code, except malformed HTTP (400), too long a URL \
             (414) and too long a header (431), which are refused without a body. The codes and their statuses are: {}.",
            error_codes()
        )));
    let description = OpenApiBuilder::new()
        .info(info.build())
        // The empty requirement makes a login optional.
        .security(Some([
            SecurityRequirement::default(),
            SecurityRequirement::new("token", [""; 0]),
            SecurityRequirement::new("password", [""; 0]),
        ]))
        .paths(paths.build())
        .components(Some(
            ComponentsBuilder::new()
                .schemas_from_iter(schemas.0)
                .security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)))
                .security_scheme("password", SecurityScheme::Http(Http::new(HttpAuthScheme::Basic)))
                .build(),
        ))
        .build();
    let mut text = description.to_json().expect("plain data");
    text.push('\n');
    text
});

/// The description, as JSON.
pub(in crate::http) fn description() -> &'static str {
    &DESCRIPTION
}

fn error_codes() -> String {
    let mut codes = BTreeSet::from(ErrorCode::ALL.map(status_and_code));
    codes.insert(UNAUTHENTICATED);
    let codes = codes
        .iter()
        .map(|(status, code)| format!("{code} ({})", status.as_u16()));
    codes.collect::<Vec<String>>().join(", ")
}

fn method(method: Method) -> HttpMethod {
    match method {
        Method::Get => HttpMethod::Get,
        Method::Post => HttpMethod::Post,
        Method::Put => HttpMethod::Put,
        Method::Delete => HttpMethod::Delete,
    }
}

fn operation(call: &Call, schemas: &mut Schemas) -> OperationBuilder {
    let mut operation = OperationBuilder::new()
        .operation_id(Some(call.name))
        .tag(call.group)
        .summary(Some(call.about));
    for name in path_parameters(call.path) {
        let path = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Path);
        let schema = plain(Type::String, "Percent-encoded.");
        operation = operation.parameter(path.required(Required::True).schema(Some(schema)));
    }
    for parameter in call.parameters {
        operation = operation.parameter(query_parameter(parameter));
    }
    for header in call.headers {
        let parameter = ParameterBuilder::new()
            .name(header.name)
            .parameter_in(ParameterIn::Header);
        let schema = plain(Type::String, header.about);
        operation = operation.parameter(parameter.description(Some(header.about)).schema(Some(schema)));
    }
    let answer = contents(call.answers, schemas).into_iter().fold(
        ResponseBuilder::new().description("Done."),
        |answer, (kind, schema)| answer.content(kind, ContentBuilder::new().schema(schema).build()),
    );
    let error = ContentBuilder::new().schema(Some(Error::schema("", schemas)));
    let error = ResponseBuilder::new()
        .description(
            "An error. After 4xx and 503 a write was not applied. After 504 it may have been: repeat it only with the same \
             Idempotency-Key. A retry can succeed after 429, 503 and 504. A failed condition in a header field gives 412.",
        )
        .content("application/json", error.build());
    let is_conditional = call
        .headers
        .iter()
        .any(|header| header.name == IF_NONE_MATCH.name);
    if call.method == Method::Get && is_conditional {
        let unchanged = ResponseBuilder::new().description("The key has an ETag of If-None-Match.");
        operation = operation.response("304", unchanged.build());
    }
    operation
        .request_body(request_body(call.takes, schemas))
        .response("200", answer.build())
        .response("default", error.build())
}

/// The names in braces.
fn path_parameters(path: &'static str) -> impl Iterator<Item = &'static str> {
    let inner = path.split('{').skip(1);
    inner.filter_map(|part| Some(part.split_once('}')?.0.trim_start_matches('*')))
}

fn query_parameter(parameter: &Parameter) -> Described {
    let schema = match parameter.form {
        Form::Whole => plain(Type::Integer, parameter.about),
        Form::Seconds => plain(Type::Number, parameter.about),
        Form::Flag => plain(Type::Boolean, parameter.about),
        Form::Word(list) => words(list.iter().copied(), parameter.about),
        Form::Bytes | Form::Duration | Form::Lease | Form::Opaque => plain(Type::String, parameter.about),
    };
    let example = match parameter.form {
        Form::Whole | Form::Seconds | Form::Flag => {
            serde_json::from_str(parameter.example).expect("a number or a truth value")
        }
        _ => parameter.example.into(),
    };
    let required = match parameter.necessity {
        Necessity::Required => Required::True,
        Necessity::Optional => Required::False,
    };
    ParameterBuilder::new()
        .name(parameter.name)
        .parameter_in(ParameterIn::Query)
        .required(required)
        .description(Some(parameter.about))
        .schema(Some(schema))
        .example(Some(example))
        .build()
}

fn request_body(content: Content, schemas: &mut Schemas) -> Option<RequestBody> {
    let contents = contents(content, schemas);
    if contents.is_empty() {
        return None;
    }
    let body = contents
        .into_iter()
        .fold(RequestBodyBuilder::new(), |body, (kind, schema)| {
            body.content(kind, ContentBuilder::new().schema(schema).build())
        });
    Some(body.required(Some(Required::True)).build())
}

/// The media types of a body, and the schema of each.
fn contents(content: Content, schemas: &mut Schemas) -> Vec<(&'static str, Option<RefOr<Schema>>)> {
    let text = |about| Some(plain(Type::String, about));
    match content {
        Content::Nothing => Vec::new(),
        Content::Octets => vec![("application/octet-stream", text("Any bytes."))],
        Content::Text => vec![("text/plain", text("One metric per line."))],
        Content::Events => vec![("text/event-stream", text(super::super::watch::EVENTS))],
        Content::Json(document) => vec![("application/json", Some(document("", schemas)))],
        Content::OctetsOrListing(document) => {
            let forms = [Content::Octets, Content::JsonOrLines(document)];
            forms
                .into_iter()
                .flat_map(|form| contents(form, schemas))
                .collect()
        }
        Content::JsonOrLines(document) => vec![
            ("application/json", Some(document("", schemas))),
            ("application/x-ndjson", text("One record per line.")),
        ],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn description() -> Value {
        serde_json::from_str(super::description()).expect("JSON")
    }

    #[test]
    fn each_call_is_described_with_its_parameters() {
        let description = description();
        assert_eq!(description["openapi"], "3.1.0");
        for call in CALLS {
            let path = call.path.replace("{*", "{");
            let method = format!("{:?}", call.method).to_lowercase();
            let operation = &description["paths"][&path][&method];
            assert_eq!(operation["summary"], call.about, "{method} {path}");
            let named = operation["parameters"].as_array().into_iter().flatten();
            let named: Vec<&str> = named.filter_map(|parameter| parameter["name"].as_str()).collect();
            let parameters = call.parameters.iter().map(|parameter| parameter.name);
            let headers = call.headers.iter().map(|header| header.name);
            let expected: Vec<&str> = path_parameters(call.path)
                .chain(parameters)
                .chain(headers)
                .collect();
            assert_eq!(named, expected, "{method} {path}");
        }
    }

    #[test]
    fn each_operation_has_an_id_of_its_own_and_a_tag() {
        let description = description();
        let paths = description["paths"].as_object().expect("paths").values();
        let operations = paths.flat_map(|path| path.as_object().expect("operations").values());
        let tagged = operations.filter(|operation| operation["tags"][0].is_string());
        let ids: BTreeSet<_> = tagged
            .filter_map(|operation| operation["operationId"].as_str())
            .collect();
        assert_eq!(ids.len(), CALLS.len());
        assert_eq!(description["paths"]["/get"]["get"]["operationId"], "get_key");
    }

    #[test]
    fn what_a_call_can_not_do_without_is_required() {
        let description = description();
        let of_get = description["paths"]["/get"]["get"]["parameters"].as_array();
        let required = of_get.into_iter().flatten().map(|parameter| {
            let name = parameter["name"].as_str().expect("a name");
            (name, parameter["required"] == true)
        });
        let required: Vec<(&str, bool)> = required.collect();
        assert!(required.contains(&("key", true)), "{required:?}");
        assert!(
            required[1..].iter().all(|(_, required)| !required),
            "{required:?}"
        );
    }

    #[test]
    fn failures_and_answers_without_a_body_are_described() {
        let description = description();
        let about = description["info"]["description"].as_str().expect("text");
        for code in [
            "unauthenticated (401)",
            "key_not_found (404)",
            "outcome_unknown (504)",
        ] {
            assert!(about.contains(code), "{about}");
        }
        assert!(!about.contains("not_leader"), "{about}");
        let key = &description["paths"]["/v1/kv/{key}"];
        assert!(key["get"]["responses"]["304"].is_object());
        assert!(key["put"]["responses"]["304"].is_null());
    }

    #[test]
    fn each_example_has_the_type_of_its_parameter() {
        for parameter in CALLS.iter().flat_map(|call| call.parameters) {
            let described = serde_json::to_value(query_parameter(parameter)).expect("JSON");
            let example = &described["example"];
            let fits = match described["schema"]["type"].as_str() {
                Some("integer") => example.is_u64(),
                Some("number") => example.is_number(),
                Some("boolean") => example.is_boolean(),
                _ => example.is_string(),
            };
            assert!(fits, "{described}");
        }
    }

    #[test]
    fn each_number_has_64_bits() {
        let (mut values, mut numbers) = (vec![description()], 0);
        while let Some(value) = values.pop() {
            let kinds = value["type"].to_string();
            for (kind, width) in [("\"integer\"", "int64"), ("\"number\"", "double")] {
                if !value["type"].is_object() && kinds.contains(kind) {
                    assert_eq!(value["format"], width, "{value}");
                    numbers += 1;
                }
            }
            match value {
                Value::Object(fields) => values.extend(fields.into_values()),
                Value::Array(items) => values.extend(items),
                _ => {}
            }
        }
        assert!(numbers > 100, "{numbers}");
    }

    /// utoipa adds the comment of an inlined field as a second schema of the type `object`, which no string can match.
    #[test]
    fn no_value_must_match_several_schemas() {
        assert!(!super::description().contains("\"allOf\""));
        let role = &description()["components"]["schemas"]["Status"]["properties"]["role"];
        assert_eq!(role["type"], "string");
        assert_eq!(
            role["enum"],
            serde_json::json!(["leader", "follower", "candidate", "learner"])
        );
    }

    #[test]
    fn each_reference_leads_somewhere_and_each_schema_is_used() {
        let description = description();
        let text = description.to_string();
        let used: BTreeSet<&str> = text
            .split("\"#/components/schemas/")
            .skip(1)
            .map(|rest| rest.split('"').next().expect("the name"))
            .collect();
        let schemas = description["components"]["schemas"].as_object().expect("schemas");
        let there: BTreeSet<&str> = schemas.keys().map(String::as_str).collect();
        assert_eq!(used, there);
        assert_eq!(
            schemas["Txn"]["properties"]["then"]["items"]["$ref"],
            "#/components/schemas/Operation"
        );
        assert_eq!(
            schemas["Deleted"]["required"],
            serde_json::json!(["deleted", "revision"])
        );
    }
}
