//! Answers plain HTTP on a TLS port with a page that names the `https://` address.
//!
//! The response is an error and not a redirect. An API client would follow a redirect, and keep sending its token in
//! clear text first.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::tls::HandshakeError;

/// The part of a request that is read. The rest is ignored.
const REQUEST_BYTES_MAX: u64 = 64 * 1024;

/// Returns without consuming anything if the client may be starting a TLS handshake.
///
/// # Errors
/// [`HandshakeError::NotTls`] after answering an HTTP request, or after the first line of another text protocol.
pub(super) async fn reject(
    stream: &mut TcpStream,
    local: SocketAddr,
    limit: Duration,
) -> Result<(), HandshakeError> {
    let check = async {
        let mut first = [0];
        stream.peek(&mut first).await?;
        // An HTTP method begins with a capital letter, and a TLS record never does.
        if !first[0].is_ascii_uppercase() {
            return Ok(());
        }
        answer(stream, local).await?;
        Err(HandshakeError::NotTls)
    };
    timeout(limit, check).await.map_err(|_| HandshakeError::Timeout(limit))?
}

async fn answer(stream: &mut TcpStream, local: SocketAddr) -> io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut reader = BufReader::new(reader.take(REQUEST_BYTES_MAX));
    let (mut line, mut address) = (Vec::new(), None);
    reader.read_until(b'\n', &mut line).await?;
    // A PROXY header, for example, is not followed by the empty line that ends a request.
    if !is_request_line(&std::mem::take(&mut line)) {
        return Ok(());
    }
    while reader.read_until(b'\n', &mut line).await? > 0 && !line.trim_ascii().is_empty() {
        address = address.or_else(|| address_in(&line));
        line.clear();
    }
    writer.write_all(response(&address.unwrap_or_else(|| local.to_string())).as_bytes()).await?;
    writer.shutdown().await?;
    // Closing with an unread request body would reset the connection, and the client could lose the response.
    tokio::io::copy(&mut reader, &mut tokio::io::sink()).await.map(drop)
}

fn is_request_line(line: &[u8]) -> bool {
    line.rsplit(|byte| *byte == b' ').next().is_some_and(|version| version.starts_with(b"HTTP/"))
}

/// The `HOST:PORT` in a `Host` header. The result has no character that is special in HTML.
fn address_in(line: &[u8]) -> Option<String> {
    let (name, value) = std::str::from_utf8(line).ok()?.split_once(':')?;
    let host = value.trim();
    let is_safe = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    // Without a port, the client has used the default of HTTP, which differs from that of HTTPS.
    let port = if host.contains(':') && !host.ends_with(']') { "" } else { ":80" };
    (name.eq_ignore_ascii_case("host") && is_safe && !host.is_empty()).then(|| format!("{host}{port}"))
}

fn response(address: &str) -> String {
    let page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>Use HTTPS - Rookery</title>\n<main>\n<h1>This port requires HTTPS</h1>\n\
         <p>Rookery's console and API are at <a href=\"https://{address}/\">https://{address}/</a>.</p>\n\
         <p>If this request contained a token, revoke the token: it was sent unencrypted.</p>\n</main>\n</html>\n"
    );
    format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/html; charset=utf-8\r\ncontent-length: {}\r\n\
         content-security-policy: default-src 'none'\r\ncache-control: no-store\r\nconnection: close\r\n\r\n{page}",
        page.len()
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::net::TcpListener;

    use super::*;

    /// Behind a load balancer that sent a PROXY header, every API client waited for the handshake's timeout.
    #[tokio::test]
    async fn another_text_protocol_is_rejected_without_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let local = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(local).await.unwrap();
        client.write_all(b"PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n\x16\x03\x01").await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        let outcome = reject(&mut stream, local, Duration::from_secs(60)).await;
        assert_matches!(outcome, Err(HandshakeError::NotTls));
    }

    #[test]
    fn only_a_plain_host_header_reaches_the_page() {
        for (line, expected) in [
            ("Host: localhost:8443\r\n", Some("localhost:8443")),
            ("HOST:[::1]:8443\n", Some("[::1]:8443")),
            ("host: [::1]\r\n", Some("[::1]:80")),
            ("Host: iot.example.com\r\n", Some("iot.example.com:80")),
            ("Host: \"><b>\r\n", None),
            ("Host:\r\n", None),
            ("Origin: localhost:8443\r\n", None),
        ] {
            assert_eq!(address_in(line.as_bytes()).as_deref(), expected, "{line}");
        }
    }
}
