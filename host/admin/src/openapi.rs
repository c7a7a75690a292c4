//! The parts of the OpenAPI document that operations share: path parameters, errors, headers and security.

use crate::reach::Reach;
use crate::route::{Declaration, Effect};
use headwater_node_admin_api::problem::ProblemDetails;
use std::collections::BTreeMap;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{
    Content, HeaderBuilder, ObjectBuilder, OpenApi, Ref, RefOr, Required, Response, ResponseBuilder, Schema,
    Type,
};
use utoipa::{IntoParams, IntoResponses, OpenApi as _, PartialSchema, ToSchema};

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Headwater: administration",
        description = "The admin listener of a node. An unknown path returns 404, an unsupported method 405 with \
                       `Allow`, and an internal error 500. A token with only `manage` gets 403 outside its \
                       prefixes, and from operations that do not mention it. All errors are problem details \
                       (RFC 9457).",
        license(name = "Apache-2.0", identifier = "Apache-2.0"),
    ),
    servers((
        url = "http://127.0.0.1:4537",
        description = "The default address. It requires a token beyond loopback, and with `--auth required`. Without \
                       one, it returns 403 if a proxy names another machine."
    )),
    security(("token" = [])),
    components(schemas(ProblemDetails)),
)]
struct Preamble;

/// Defines a type to list in an operation's `params(...)`.
macro_rules! path_parameter {
    ($type:ident, $name:literal, $schema:expr, $description:literal) => {
        pub(crate) struct $type;

        impl IntoParams for $type {
            fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
                let parameter = ParameterBuilder::new()
                    .name($name)
                    .parameter_in(ParameterIn::Path)
                    .required(Required::True)
                    .description(Some($description))
                    .schema(Some($schema));
                vec![parameter.build()]
            }
        }
    };
}

path_parameter!(NodeParam, "node", u64::schema(), "Node id.");
path_parameter!(PinParam, "pin", String::schema(), "Pin id.");
path_parameter!(TokenParam, "token", String::schema(), "Token id.");
path_parameter!(ListenerParam, "listener", one_of(&["clients", "admin"]), "The listener to describe.");
path_parameter!(ShippedPolicyParam, "policy", String::schema(), "The name of an embedded policy.");
path_parameter!(
    PolicyParam,
    "policy",
    String::schema(),
    "A name. Except for PUT, also a digest or digest prefix."
);
path_parameter!(
    StreamParam,
    "stream",
    String::schema(),
    "Stream name without its leading slash. It may contain slashes and is not percent-decoded."
);

/// Defines types to list in an operation's `responses(...)`, and the components that they refer to.
macro_rules! error_responses {
    ($($status:literal $name:ident [$($header:literal)?] $description:literal,)+) => {
        $(
            pub(crate) struct $name;

            impl IntoResponses for $name {
                fn responses() -> BTreeMap<String, RefOr<Response>> {
                    [($status.to_string(), Ref::from_response_name(stringify!($name)).into())].into()
                }
            }
        )+

        fn error_components() -> BTreeMap<String, RefOr<Response>> {
            [$((stringify!($name).to_owned(), problem($description, &["Cache-Control", $($header)?]))),+].into()
        }
    };
}

error_responses! {
    400 BadRequest [] "The request is invalid, or is a change with a condition, parameter or body that it does not take.",
    401 Unauthorized ["WWW-Authenticate"]
        "The bearer token is missing or wrong, or a web page called a listener that has no token.",
    403 Forbidden [] "The bearer token is read-only, or the request exceeds what it manages.",
    404 NotFound [] "The resource named in `detail` does not exist.",
    409 Conflict [] "The request conflicts with the state of the cluster.",
    412 NotMatched [] "The request has `If-Match` with a tag, which this API cannot check.",
    413 TooLarge [] "The request body is too large.",
    422 Refused [] "The policy or its configuration is invalid.",
    503 Unavailable ["Retry-After"] "The node is starting or has no quorum. A retry may succeed.",
}

/// Encodes the document with the operations of the route table.
pub(crate) fn render(operations: OpenApi) -> String {
    let mut document = Preamble::openapi().merge_from(operations);
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    components.responses = error_components();
    for (name, schema, description) in [
        ("Cache-Control", one_of(&["no-store"]), "Responses must not be cached."),
        ("Retry-After", u64::schema(), "Seconds to wait before retrying."),
        ("WWW-Authenticate", one_of(&["Bearer"]), "The authentication scheme."),
    ] {
        let header = HeaderBuilder::new().schema(Some(schema)).description(Some(description));
        components.headers.insert(name.to_owned(), RefOr::T(header.build()));
    }

    let mut document = serde_json::to_value(document).expect("an OpenAPI document is valid JSON");
    // utoipa's `Header` has no `required` field.
    for name in ["Retry-After", "WWW-Authenticate"] {
        document["components"]["headers"][name]["required"] = true.into();
    }
    format!("{document:#}\n")
}

/// Documents what the router and the body types add to every handler.
pub(crate) fn complete(operation: &mut Operation, Declaration { effect, reach, .. }: Declaration) {
    disallow_null_body(operation);
    if reach != Reach::Closed {
        let description = operation.description.take().unwrap_or_default();
        let description =
            format!("{description}\n\nA token with `manage` may call this within its prefixes.");
        operation.description = Some(description.trim_start().to_owned());
    }

    let responses = &mut operation.responses.responses;
    if !matches!(effect, Effect::Reads) {
        responses.extend(BadRequest::responses());
    }
    if effect.is_change() {
        responses.extend(NotMatched::responses());
    }
    if !effect.is_for_readers() {
        responses.extend(Forbidden::responses());
    }

    for response in responses.values_mut() {
        if let RefOr::T(response) = response
            && response.content.contains_key("application/json")
        {
            response.headers.insert("Cache-Control".to_owned(), RefOr::Ref(header_ref("Cache-Control")));
        }
    }
    responses.extend(Unavailable::responses());
    // Only the probes override the document's security requirement.
    if operation.security.is_none() {
        responses.extend(Unauthorized::responses());
    }
    if operation.request_body.is_some() {
        responses.extend(TooLarge::responses());
    }
}

/// utoipa documents an optional body as nullable too, but the JSON text `null` is rejected.
fn disallow_null_body(operation: &mut Operation) {
    if let Some(RefOr::T(body)) = &mut operation.request_body
        && let Some(RefOr::T(content)) = body.content.get_mut("application/json")
        && let Some(RefOr::T(Schema::OneOf(options))) = &content.schema
    {
        content.schema = options.items.iter().find(|option| matches!(option, RefOr::Ref(_))).cloned();
    }
}

fn problem(description: &str, headers: &[&str]) -> RefOr<Response> {
    let content = Content::new(Some(Ref::from_schema_name(ProblemDetails::name())));
    let response =
        ResponseBuilder::new().description(description).content("application/problem+json", content);
    headers.iter().fold(response, |response, name| response.header_ref(*name, header_ref(name))).into()
}

fn header_ref(name: &str) -> Ref {
    Ref::new(format!("#/components/headers/{name}"))
}

fn one_of(values: &[&str]) -> RefOr<Schema> {
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(values.iter().copied())).into()
}
