//! Routes REST paths to gRPC methods, using the `google.api.http` options in the embedded descriptors.

use std::sync::LazyLock;

use percent_encoding::percent_decode_str;
use prost_reflect::{DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, MethodDescriptor, Value};
use tonic::codegen::http::Method;
use tonic::codegen::http::uri::PathAndQuery;

use crate::api::validate;

/// The routes of all methods. They are built from constants and covered by a test, so this cannot fail at runtime.
pub static ROUTES: LazyLock<Routes> =
    LazyLock::new(|| Routes::compile().expect("the embedded descriptors have well-formed paths"));

/// All routes, in matching order.
pub struct Routes(Vec<RestRoute>);

/// One HTTP binding of a gRPC method.
pub struct RestRoute {
    verb: Method,
    template: Template,
    /// Whether the fields that are not in the path are in the body; otherwise they are in the query.
    pub has_body: bool,
    /// The index of this binding among the method's bindings.
    pub number: usize,
    pub method: MethodDescriptor,
    /// The gRPC path, `/package.Service/Method`.
    pub path: PathAndQuery,
}

impl RestRoute {
    /// The HTTP method.
    pub fn verb(&self) -> &Method {
        &self.verb
    }

    /// The fields in the path.
    pub fn fields(&self) -> impl Iterator<Item = &FieldDescriptor> {
        self.template.segments.iter().filter_map(|segment| match segment {
            Segment::Literal(_) => None,
            Segment::Field(field) => Some(field),
        })
    }

    /// The path, with the JSON names of fields in braces.
    pub fn template(&self) -> String {
        let segments = self.template.segments.iter().map(|segment| match segment {
            Segment::Literal(text) => format!("/{text}"),
            Segment::Field(field) => format!("/{{{}}}", field.json_name()),
        });
        segments.collect::<String>() + &self.template.suffix
    }

    /// Whether the method belongs to the Yandex-compatible API, whose JSON omits empty fields.
    pub fn is_published(&self) -> bool {
        !self.method.full_name().starts_with("rookery.")
    }
}

/// Decoded path parameters, each with its request field.
pub type Captured = Vec<(FieldDescriptor, String)>;

/// The result of matching a request.
pub enum RouteMatch<'a> {
    /// The matching route and its path parameters.
    Route(&'a RestRoute, Captured),
    /// The path matches, but only for these HTTP methods.
    OtherMethods(Vec<Method>),
    /// No route matches the path.
    Nothing,
}

/// A path such as `/a/{field}:verb`.
struct Template {
    segments: Vec<Segment>,
    /// The custom verb including its colon, such as `:disable`. Usually empty.
    suffix: String,
}

enum Segment {
    Literal(String),
    Field(FieldDescriptor),
}

impl Template {
    fn parse(text: &str, method: &MethodDescriptor) -> Result<Self, String> {
        let path = text.strip_prefix('/').ok_or("does not begin with /")?;
        let last = path.rfind('/').map_or(0, |slash| slash + 1);
        let (path, suffix) = match path[last..].rfind(':') {
            Some(colon) => path.split_at(last + colon),
            None => (path, ""),
        };
        let segment = |text: &str| match text.strip_circumfix('{', '}') {
            None if text.contains(['{', '}', '*']) => Err(format!("unsupported path segment {text}")),
            None => Ok(Segment::Literal(text.to_owned())),
            Some(name) => match method.input().get_field_by_name(name) {
                Some(field) if field.kind() == Kind::String && !field.is_list() => Ok(Segment::Field(field)),
                _ => Err(format!("{name} is not a string field of the request")),
            },
        };
        let segments = path.split('/').map(segment).collect::<Result<_, _>>()?;
        Ok(Self { segments, suffix: suffix.to_owned() })
    }

    /// Matches a path and returns its parameters. Matching precedes percent-decoding, so an encoded slash or colon is
    /// part of a value. Empty values are left for the method to validate.
    fn captured(&self, path: &str) -> Option<Captured> {
        let path = path.strip_circumfix('/', self.suffix.as_str())?;
        let mut captured = Captured::new();
        let mut segments = path.split('/');
        for expected in &self.segments {
            let segment = segments.next()?;
            match expected {
                Segment::Literal(literal) if literal == segment => {}
                Segment::Literal(_) => return None,
                Segment::Field(field) => {
                    let value = percent_decode_str(segment).decode_utf8().ok()?;
                    captured.push((field.clone(), value.into_owned()));
                }
            }
        }
        segments.next().is_none().then_some(captured)
    }
}

impl Routes {
    /// Reads the options of all methods.
    ///
    /// # Errors
    /// If a `.proto` file has an invalid or unsupported HTTP annotation.
    pub fn compile() -> Result<Self, String> {
        let pool = validate::descriptors();
        let option = pool.get_extension_by_name("google.api.http").ok_or("google.api.http is not defined")?;
        let mut routes = Vec::new();
        for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
            let found = routes_of(&method, &option);
            routes.extend(found.map_err(|error| format!("{}: {error}", method.full_name()))?);
        }
        // Try `/a/{id}:verb` before `/a/{id}`, which would treat the verb as part of the ID.
        routes.sort_by_key(|route| route.template.suffix.is_empty());
        Ok(Self(routes))
    }

    /// Iterates over all routes.
    pub fn iter(&self) -> impl Iterator<Item = &RestRoute> {
        self.0.iter()
    }

    /// Finds the route for an HTTP method and path.
    pub fn find(&self, verb: &Method, path: &str) -> RouteMatch<'_> {
        let (mut allowed, mut suffix) = (Vec::new(), None::<&str>);
        for route in &self.0 {
            let template = &route.template;
            // Once a custom verb has matched, do not fall back: GET `a:disable` must not look up the ID `a:disable`.
            if suffix.is_some_and(|suffix| suffix != template.suffix) {
                continue;
            }
            let Some(captured) = template.captured(path) else { continue };
            if route.verb == *verb {
                return RouteMatch::Route(route, captured);
            }
            suffix = Some(&template.suffix);
            allowed.push(route.verb.clone());
        }
        if allowed.is_empty() { RouteMatch::Nothing } else { RouteMatch::OtherMethods(allowed) }
    }
}

fn routes_of(method: &MethodDescriptor, option: &ExtensionDescriptor) -> Result<Vec<RestRoute>, String> {
    let options = method.options();
    if !options.has_extension(option) {
        return Ok(Vec::new());
    }
    if method.is_client_streaming() {
        return Err("REST does not support client streaming".to_owned());
    }
    let Value::Message(rule) = options.get_extension(option).into_owned() else {
        return Err("the option is not a message".to_owned());
    };
    let more = rule.get_field_by_name("additional_bindings");
    let more =
        more.as_deref().and_then(Value::as_list).unwrap_or_default().iter().filter_map(Value::as_message);
    [&rule].into_iter().chain(more).enumerate().map(|(number, rule)| route(method, number, rule)).collect()
}

fn route(method: &MethodDescriptor, number: usize, rule: &DynamicMessage) -> Result<RestRoute, String> {
    let (verb, path) = verb_and_path(rule).ok_or("has no path")?;
    let has_body = match text(rule, "body").as_str() {
        "" => false,
        "*" => true,
        other => return Err(format!("unsupported body {other:?}")),
    };
    let grpc = format!("/{}/{}", method.parent_service().full_name(), method.name());
    Ok(RestRoute {
        verb,
        number,
        template: Template::parse(&path, method)?,
        has_body,
        method: method.clone(),
        path: grpc.parse().map_err(|error| format!("{grpc}: {error}"))?,
    })
}

fn verb_and_path(rule: &DynamicMessage) -> Option<(Method, String)> {
    let verbs = [
        ("get", Method::GET),
        ("put", Method::PUT),
        ("post", Method::POST),
        ("delete", Method::DELETE),
        ("patch", Method::PATCH),
    ];
    verbs.into_iter().map(|(name, verb)| (verb, text(rule, name))).find(|(_, path)| !path.is_empty())
}

fn text(message: &DynamicMessage, field: &str) -> String {
    let value = message.get_field_by_name(field);
    value.and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(verb: &Method, path: &str) -> String {
        match ROUTES.find(verb, path) {
            RouteMatch::Route(route, captured) => {
                let values = captured.iter().map(|(field, value)| format!(" {}={value}", field.name()));
                route.path.to_string() + &values.collect::<String>()
            }
            RouteMatch::OtherMethods(allowed) => format!("{allowed:?}"),
            RouteMatch::Nothing => "nothing".to_owned(),
        }
    }

    #[test]
    fn paths_lead_to_their_methods() {
        const REGISTRIES: &str = "/yandex.cloud.iot.devices.v1.RegistryService";
        let cases = [
            (Method::GET, "/iot-devices/v1/registries", format!("{REGISTRIES}/List")),
            (Method::GET, "/iot-devices/v1/registries:getByName", format!("{REGISTRIES}/GetByName")),
            (Method::GET, "/iot-devices/v1/registries/a", format!("{REGISTRIES}/Get registry_id=a")),
            (
                Method::POST,
                "/iot-devices/v1/registries/a:disable",
                format!("{REGISTRIES}/Disable registry_id=a"),
            ),
            (
                Method::DELETE,
                "/iot-devices/v1/registries/a/certificates/b",
                format!("{REGISTRIES}/DeleteCertificate registry_id=a fingerprint=b"),
            ),
            // IDs may contain colons. A known verb suffix is treated as a verb unless its colon is encoded.
            (Method::GET, "/iot-devices/v1/registries/AA:BB", format!("{REGISTRIES}/Get registry_id=AA:BB")),
            (
                Method::GET,
                "/iot-devices/v1/registries/a%3Adisable",
                format!("{REGISTRIES}/Get registry_id=a:disable"),
            ),
            (
                Method::GET,
                "/iot-devices/v1/registries/a%2Fb%00%D1%8F",
                format!("{REGISTRIES}/Get registry_id=a/b\0я"),
            ),
            (Method::PUT, "/iot-devices/v1/registries", "[GET, POST]".to_owned()),
            (Method::GET, "/iot-devices/v1/registries/a:disable", "[POST]".to_owned()),
        ];
        for (verb, path, expected) in cases {
            assert_eq!(found(&verb, path), expected, "{path}");
        }
        for path in ["", "/", "/iot-devices/v1", "/iot-devices/v1/registries/%FF"] {
            assert_eq!(found(&Method::GET, path), "nothing", "{path}");
        }
    }

    #[test]
    fn all_yandex_routes_exist_and_no_route_is_shadowed() {
        let published = ROUTES.0.iter().filter(|route| route.is_published()).count();
        assert_eq!(published, 49, "Yandex routes, with discovery, operations and tokens");
        for route in &ROUTES.0 {
            let path = route.template().replace(['{', '}'], "");
            let RouteMatch::Route(found, _) = ROUTES.find(&route.verb, &path) else {
                panic!("{path} is not found")
            };
            assert_eq!(found.path, route.path, "{path}");
        }
    }
}
