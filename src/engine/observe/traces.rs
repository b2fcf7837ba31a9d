//! Trace spans for API calls, CONNECT, SUBSCRIBE, and the commits that they wait for.
//!
//! Spans go to an OpenTelemetry collector if the `otlp` feature is built in and a collector is configured
//! (`OTEL_EXPORTER_OTLP_ENDPOINT` and the other standard variables). Otherwise they are disabled and cost nothing. They
//! never appear in the log. MQTT messages are too numerous to trace.

use tracing::{Span, field};

use super::SPANS;

/// The span of an authorized API call. It continues the trace in the request's headers, which `header` looks up.
pub fn call<'a>(path: &str, header: &impl Fn(&str) -> Option<&'a str>) -> Span {
    let name = path.trim_start_matches('/');
    let (service, method) = name.rsplit_once('/').unwrap_or((name, ""));
    let span = tracing::info_span!(
        target: SPANS,
        "call",
        otel.name = name,
        otel.kind = "server",
        otel.status_code = field::Empty,
        rpc.system = "grpc",
        rpc.service = service,
        rpc.method = method,
        rpc.grpc.status_code = field::Empty,
    );
    #[cfg(feature = "otlp")]
    super::otlp::continue_trace(&span, header);
    #[cfg(not(feature = "otlp"))]
    let _ = header;
    span
}

/// Records the gRPC status code of a call.
pub fn answered(span: &Span, code: i64) {
    span.record("rpc.grpc.status_code", code);
    if code != 0 {
        span.record("otel.status_code", "ERROR");
    }
}

/// The span from CONNECT to CONNACK.
pub fn connect() -> Span {
    tracing::info_span!(
        target: SPANS,
        "CONNECT",
        otel.kind = "server",
        otel.status_code = field::Empty,
        mqtt.return_code = field::Empty,
    )
}

/// Records the return code of the CONNACK.
pub fn connected(span: &Span, return_code: u8) {
    span.record("mqtt.return_code", return_code);
    if return_code != 0 {
        span.record("otel.status_code", "ERROR");
    }
}

/// The span from SUBSCRIBE to SUBACK.
pub fn subscribe(filters: usize) -> Span {
    tracing::info_span!(target: SPANS, "SUBSCRIBE", otel.kind = "server", mqtt.filters = filters)
}

/// The span from proposing a command until it is applied on this node.
pub fn commit() -> Span {
    tracing::info_span!(target: SPANS, "commit")
}
