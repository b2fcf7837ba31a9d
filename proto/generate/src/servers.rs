//! Generates each service's server: a trait, and a dispatcher from paths to methods that uses `proto/src/server.rs`.
//!
//! The names match tonic's, but the code avoids `async_trait`. That macro's lifetime bounds defeat the compiler's
//! cache, so the compiler would prove again for each service that the whole node is `Send`. That takes as long as all
//! other checks combined.

use heck::ToSnakeCase as _;
use prost_build::{Method, Service, ServiceGenerator};

pub struct ClientsAndServers {
    /// tonic's client generator.
    pub clients: Box<dyn ServiceGenerator>,
}

impl ServiceGenerator for ClientsAndServers {
    fn generate(&mut self, service: Service, code: &mut String) {
        self.clients.generate(service.clone(), code);
        code.push_str(&server(&service));
    }

    fn finalize(&mut self, code: &mut String) {
        self.clients.finalize(code);
    }
}

fn server(service: &Service) -> String {
    let (name, module) = (&service.name, service.name.to_snake_case());
    let full_name = format!("{}.{}", service.package, service.proto_name);
    let declarations: String = service.methods.iter().map(declaration).collect();
    let routes: String = service.methods.iter().map(|method| route(&full_name, method)).collect();
    let codecs: String = service.methods.iter().map(codec).collect();
    let mut comments = String::new();
    service.comments.append_with_indent(0, &mut comments);
    format!(
        r#"pub mod {module}_server {{
            use std::convert::Infallible;
            use std::sync::Arc;
            use std::task::{{Context, Poll}};
            use tonic::body::Body;
            use tonic::codegen::{{Service, http}};
            use tonic::{{Request, Response, Status}};
            use crate::server::{{HttpAnswer, MessageLimits, ServiceCall, unknown_method}};

            {codecs}

            {comments} pub trait {name}: Send + Sync + 'static {{ {declarations} }}

            pub struct {name}Server<T> {{ service: Arc<T>, limits: MessageLimits }}

            impl<T> {name}Server<T> {{
                pub fn new(service: T) -> Self {{
                    Self {{ service: Arc::new(service), limits: MessageLimits::default() }}
                }}
                #[must_use]
                pub fn max_decoding_message_size(mut self, bytes: usize) -> Self {{
                    self.limits.decoding = Some(bytes);
                    self
                }}
                #[must_use]
                pub fn max_encoding_message_size(mut self, bytes: usize) -> Self {{
                    self.limits.encoding = Some(bytes);
                    self
                }}
            }}

            impl<T> Clone for {name}Server<T> {{
                fn clone(&self) -> Self {{ Self {{ service: Arc::clone(&self.service), limits: self.limits }} }}
            }}

            impl<T> tonic::server::NamedService for {name}Server<T> {{ const NAME: &str = "{full_name}"; }}

            impl<T: {name}> Service<http::Request<Body>> for {name}Server<T> {{
                type Response = http::Response<Body>;
                type Error = Infallible;
                type Future = HttpAnswer;
                fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {{
                    Poll::Ready(Ok(()))
                }}
                fn call(&mut self, request: http::Request<Body>) -> HttpAnswer {{
                    let call = ServiceCall {{ service: Arc::clone(&self.service), limits: self.limits, request }};
                    match call.request.uri().path() {{ {routes} _ => unknown_method() }}
                }}
            }}
        }}"#
    )
}

fn declaration(method: &Method) -> String {
    let Method { name, proto_name, .. } = method;
    let (mut input, mut output) = (from_submodule(&method.input_type), from_submodule(&method.output_type));
    let mut before = String::new();
    if method.client_streaming {
        input = format!("tonic::Streaming<{input}>");
    }
    if method.server_streaming {
        let stream = format!("tonic::codegen::tokio_stream::Stream<Item = Result<{output}, Status>>");
        before = format!("type {proto_name}Stream: {stream} + Send + 'static;\n");
        output = format!("Self::{proto_name}Stream");
    }
    method.comments.append_with_indent(0, &mut before);
    let answer = format!("impl Future<Output = Result<Response<{output}>, Status>> + Send");
    format!("{before} fn {name}(&self, request: Request<{input}>) -> {answer};\n")
}

/// Generates a non-generic codec constructor for a unary method, so that decoding and encoding are compiled in the
/// speed-optimized proto crate.
fn codec(method: &Method) -> String {
    if method.client_streaming || method.server_streaming {
        return String::new();
    }
    let (input, output) = (from_submodule(&method.input_type), from_submodule(&method.output_type));
    let codec = "crate::server::UnaryCodec";
    format!(
        "#[inline(never)] fn {}_codec() -> {codec}<{input}, {output}> {{ {codec}::new() }}\n",
        method.name
    )
}

fn route(service: &str, method: &Method) -> String {
    let Method { name, proto_name, .. } = method;
    let call = match (method.client_streaming, method.server_streaming) {
        (false, false) => format!("unary({name}_codec(), "),
        (false, true) => "server_streaming(".to_owned(),
        (true, false) => "client_streaming(".to_owned(),
        (true, true) => "streaming(".to_owned(),
    };
    format!(
        "\"/{service}/{proto_name}\" => call.{call}|it, request| async move {{ it.{name}(request).await }}),"
    )
}

/// The path of a message, as seen from a module inside of its package.
fn from_submodule(path: &str) -> String {
    if path == "()" || path.starts_with("::") { path.to_owned() } else { format!("super::{path}") }
}
