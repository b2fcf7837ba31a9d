use prost_reflect::DynamicMessage;
use tonic::codegen::http::Method;

use super::request::message;
use super::routes::{ROUTES, RouteMatch};

/// Transcodes a request, and returns the message as JSON or the error text.
fn read(verb: &Method, path: &str, body: &[u8]) -> Result<String, String> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let RouteMatch::Route(route, captured) = ROUTES.find(verb, path) else { panic!("{path} is not found") };
    let message: DynamicMessage =
        message(route, captured, query, body).map_err(|violation| violation.to_string())?;
    Ok(serde_json::to_string(&message).expect("JSON"))
}

const DEVICES: &str = "/iot-devices/v1/devices";

#[test]
fn path_query_and_body_become_one_message() {
    let get = |path: &str| read(&Method::GET, path, b"");
    assert_eq!(
        get("/iot-devices/v1/devices/a?deviceView=FULL").as_deref(),
        Ok(r#"{"deviceId":"a","deviceView":"FULL"}"#)
    );
    assert_eq!(
        get("/iot-devices/v1/devices/a?device_view=1").as_deref(),
        Ok(r#"{"deviceId":"a","deviceView":"FULL"}"#)
    );
    assert_eq!(
        get("/iot-devices/v1/devices?registryId=a+b%2B&pageSize=7&").as_deref(),
        Ok(r#"{"registryId":"a b+","pageSize":"7"}"#)
    );
    assert_eq!(
        get("/rookery/v1/connectionLogs/a?since=2026-01-02T03:04:05Z&levels=WARN&levels=ERROR").as_deref(),
        Ok(r#"{"entityId":"a","since":"2026-01-02T03:04:05Z","levels":["WARN","ERROR"]}"#)
    );
    let update = br#"{"updateMask": "name,topicAliases", "name": "b"}"#;
    assert_eq!(
        read(&Method::PATCH, "/iot-devices/v1/devices/a", update).as_deref(),
        Ok(r#"{"deviceId":"a","updateMask":"name,topicAliases","name":"b"}"#)
    );
}

#[test]
fn bodies_may_be_empty_or_use_a_bom_or_utf_16() {
    let expected = Ok(r#"{"registryId":"a"}"#);
    let text = "{\"registryId\": \"a\"}\r\n";
    let utf_16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for body in [text.as_bytes().to_vec(), [b"\xef\xbb\xbf", text.as_bytes()].concat(), utf_16] {
        assert_eq!(read(&Method::POST, DEVICES, &body).as_deref(), expected);
    }
    for body in [b"".as_slice(), b" \n", b"{}"] {
        assert_eq!(read(&Method::POST, DEVICES, body).as_deref(), Ok("{}"));
        assert_eq!(
            read(&Method::POST, "/iot-devices/v1/registries/a:disable", body).as_deref(),
            Ok(r#"{"registryId":"a"}"#)
        );
    }
}

#[test]
fn parameters_that_cannot_be_understood_are_named() {
    let cases = [
        ("/iot-devices/v1/devices?registry=a", "registry: is not a parameter of this method"),
        ("/iot-devices/v1/devices?registryId=a&registryId=b", "registryId: must be given only once"),
        ("/iot-devices/v1/devices?registryId=%FF", "registryId: must be UTF-8"),
        ("/iot-devices/v1/devices?pageSize=many", "pageSize: must be a whole number"),
        ("/rookery/v1/connectionLogs/a?since.x=1", "since.x: is not a parameter of this method"),
    ];
    for (path, expected) in cases {
        assert_eq!(read(&Method::GET, path, b""), Err(expected.to_owned()), "{path}");
    }
    let in_query = read(&Method::POST, "/iot-devices/v1/devices?registryId=a", b"{}");
    assert_eq!(in_query, Err("registryId: must be in the body".to_owned()));
    let in_body = read(&Method::GET, DEVICES, b"{\"registryId\": \"a\"}").expect_err("GET has no body");
    assert!(in_body.starts_with("body: must be empty"), "{in_body}");
    let both = read(&Method::PATCH, "/iot-devices/v1/devices/a", b"{\"deviceId\": \"b\"}");
    assert_eq!(both, Err("deviceId: must be the same as in the path".to_owned()));
}

#[test]
fn body_errors_give_the_position_but_not_the_value() {
    let cases: [(&[u8], &str); 7] = [
        (b"{\"registryId\": \"a\"", "body: must be JSON: EOF while parsing an object at line 1 column 18"),
        (b"{\"password\": 4711}", "password: must be a string"),
        (
            b"{\"certificates\": [{\"certificateData\": [\"secret\"]}]}",
            "certificates[0].certificateData: must be a string",
        ),
        (b"{} {\"a\": 1}", "body: must be one JSON object: trailing characters at line 1 column 4"),
        (b"[]", "body: must be a map"),
        (b"{\"nonsense\": 1}", "body: unrecognized field name 'nonsense'"),
        (
            b"{\xff}",
            "body: must be UTF-8 text (it is in another encoding, or no text at all); save it as UTF-8",
        ),
    ];
    for (body, expected) in cases {
        let found = read(&Method::POST, DEVICES, body);
        assert_eq!(found, Err(expected.to_owned()), "{}", String::from_utf8_lossy(body));
    }
    let deep = [b"{\"labels\": ".as_slice(), &b"[".repeat(100_000)].concat();
    read(&Method::POST, DEVICES, &deep).expect_err("too deep or of another type, and no overflow");
}
