//! Extracts host names from user input, such as a pasted URL or `host:port`.

/// The hosts in a comma- or space-separated list. Schemes, ports and paths are removed.
pub fn hosts(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ';', ' ', '\t', '\r', '\n']).map(host).filter(|host| !host.is_empty())
}

fn host(text: &str) -> &str {
    let address = text.split_once("://").map_or(text, |(_, address)| address);
    let address = address.split('/').next().unwrap_or_default();
    if let Some((inside, _)) = address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return inside;
    }
    match address.split_once(':') {
        // An IPv6 address has more than one colon.
        Some((host, port)) if !port.contains(':') => host,
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_found_in_what_people_copy() {
        // If a URL such as `https://mqtt.example.com` went into the certificate, no client could verify the server.
        for (text, expected) in [
            ("mqtt.example.com", &["mqtt.example.com"][..]),
            ("https://mqtt.example.com/", &["mqtt.example.com"]),
            ("mqtts://mqtt.example.com:8883/path", &["mqtt.example.com"]),
            ("mqtt.example.com:8883", &["mqtt.example.com"]),
            (
                "a.example.com,b.example.com; 192.0.2.1:8883\r",
                &["a.example.com", "b.example.com", "192.0.2.1"],
            ),
            ("2001:db8::1", &["2001:db8::1"]),
            ("[2001:db8::1]:8883", &["2001:db8::1"]),
            ("*.example.com", &["*.example.com"]),
            (" , ", &[]),
        ] {
            assert_eq!(hosts(text).collect::<Vec<_>>(), expected, "{text}");
        }
    }
}
