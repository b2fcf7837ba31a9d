//! The import merged all listeners, so its commands opened ports that required a password or a certificate.

use super::tests::{PASSWORDS, imported, rules, section};

const TLS: &str = "cafile ca.crt\ncertfile server.crt\nkeyfile server.key\n";
const IDENTITY: &str = "require_certificate true\nuse_identity_as_username true\n";
const WARNINGS: &str = "Access that differs";

/// The report, or the error of a configuration without users.
fn said(configuration: &str) -> String {
    let other = PASSWORDS.replace("pump-1", "anonymous");
    let files = [
        ("mosquitto.conf", configuration),
        ("conf.d/a.conf", "acl_file acl\n"),
        ("passwd", PASSWORDS),
        ("other", &other),
        ("acl", "topic read news/#\npattern write dt/%u\nuser reader\ntopic read #\n"),
    ];
    imported(&files).map_or_else(|error| error, |(_, report)| report)
}

/// The flags of the printed `rookery serve`, without the credentials of anonymous clients.
fn flags(said: &str) -> &str {
    let command = said.lines().find_map(|line| line.trim().strip_prefix("rookery serve "));
    command.and_then(|command| command.split(" --anonymous-username").next()).unwrap_or_default()
}

#[test]
fn each_listener_keeps_its_access_or_has_a_warning() {
    let (each, users) = ("per_listener_settings true\n", "password_file passwd\n");
    let open = "allow_anonymous true\n";
    for (configuration, expected, warning) in [
        (
            format!(
                "{each}listener 1883\n{open}allow_anonymous false\n{users}listener 1884 localhost\n{open}"
            ),
            "--mqtts off --mqtt 0.0.0.0:1883,127.0.0.1:1884 --anonymous-addresses 127.0.0.1:1884",
            "`127.0.0.1:1884`: Mosquitto accepted any username",
        ),
        (
            format!("{open}{users}listener 1883\nlistener_allow_anonymous false\nlistener 1884 ::1\n"),
            "--mqtts off --mqtt '0.0.0.0:1883,[::1]:1884' --anonymous-addresses '[::1]:1884'",
            "",
        ),
        (format!("listener 8883\n{TLS}{IDENTITY}{open}"), "--mqtts 0.0.0.0:8883", ""),
        (
            format!("{users}port 1883\nlistener 8883\n{TLS}{IDENTITY}"),
            "--mqtts off --mqtt 0.0.0.0:1883",
            "`0.0.0.0:8883` is left out of `--mqtts`: Mosquitto required a certificate",
        ),
        (
            format!("{users}{open}listener 8883\n{TLS}listener 9001\nprotocol websockets\n"),
            "--mqtts 0.0.0.0:8883 --mqtt 0.0.0.0:9001",
            "`0.0.0.0:9001`: anonymous clients are rejected",
        ),
        (
            format!("{each}listener 1\n{users}listener 2\npassword_file other\n"),
            "--mqtts off",
            "rejected some of the imported",
        ),
        (format!("{users}{open}listener 8883\npsk_hint plant\n"), "", "required a certificate or key"),
        (format!("{users}{open}listener 1883\nbind_interface wg0\n"), "", "no `bind_interface`"),
        (format!("{users}{open}listener 1883 broker.lan\n"), "", "it has a host name"),
        (format!("{users}{open}listener 0 /run/mosquitto.sock\n"), "", "Unix sockets"),
        (format!("{users}{open}listener 1883 ::\n"), "--mqtts off", "accepted only IPv6"),
        (
            format!("{users}{open}clientid_prefixes a-\nlistener 1\n"),
            "--mqtts off --mqtt 0.0.0.0:1",
            "`clientid_pre",
        ),
        (
            format!("{users}{open}listener 1\nuse_username_as_clientid true\n"),
            "--mqtts off --mqtt 0.0.0.0:1",
            "",
        ),
        (format!("{users}{open}listener 1\nenable_proxy_protocol 2\n"), "", "required a PROXY header"),
        (format!("{users}{open}listener 1\nprotocol http_api\n"), "", "neither `mqtt` nor"),
        (format!("{users}{open}listener 1\nsocket_domain IPv6\n"), "", "`socket_domain`"),
        (format!("{users}listener 1\n{TLS}require_certificate yes\n"), "", "neither `true` nor"),
        (
            format!("per_listener_settings True\nlistener 1\n{users}listener 2\n{open}"),
            "",
            "neither `true` nor",
        ),
        (
            format!("{each}listener 1\n{users}listener_allow_anonymous false\n{open}"),
            "--mqtts off --mqtt 0.0.0.0:1",
            "",
        ),
        (
            format!("{users}listener 1\n{TLS}listener 2\ncertfile b.crt\nkeyfile b.key\n"),
            "--mqtts 0.0.0.0:1,0.0.0.0:2",
            "`0.0.0.0:2`: clients get the server certificate of another",
        ),
        (users.to_owned(), "--mqtts off --mqtt 127.0.0.1:1883", ""),
        (
            format!("{each}{open}listener 1\n{users}"),
            "--mqtts off --mqtt 0.0.0.0:1",
            "follow no `listener` line",
        ),
    ] {
        let report = said(&configuration);
        assert_eq!(flags(&report), expected, "{configuration}\n{report}");
        assert_eq!(report.contains("### Anonymous clients"), expected.contains("anonymous"), "{report}");
        match warning {
            "" => assert!(!report.contains(WARNINGS), "{report}"),
            _ => assert!(section(&report, WARNINGS).contains(warning), "{report}"),
        }
    }
}

#[test]
fn a_configuration_without_users_gets_commands_only_if_it_was_open() {
    let open = said("listener 1883 10.0.0.1\nallow_anonymous true\n");
    assert_eq!(flags(&open), "--mqtts off --mqtt 10.0.0.1:1883 --anonymous-addresses 10.0.0.1:1883");
    assert!(
        open.contains(" --anonymous-any-username\n")
            && !open.contains("warning:")
            && open.contains("payload_bytes_max = 4194304"),
        "{open}"
    );
    for closed in ["listener 1883\n", "allow_anonymous false\n"] {
        let error = said(closed);
        assert!(error.contains("admitted no client") && !error.contains("rookery "), "{error}");
    }
}

#[test]
fn anonymous_clients_get_the_topics_of_their_own_listeners() {
    let local = "per_listener_settings true\nlistener 1884 127.0.0.1\nallow_anonymous true\n";
    let report = said(&format!("{local}listener 1883\npassword_file other\nacl_file acl\n"));
    // A user is called `anonymous`.
    assert!(report.contains("--devices id=anonymous-client --publish='#' --subscribe='#'"), "{report}");
    assert!(report.contains("`127.0.0.1:1884`: users get fewer topics"), "{report}");
    let report = said(&format!("{local}listener 1883\nallow_anonymous true\nacl_file acl\n"));
    assert!(report.contains("--devices id=anonymous --subscribe='news/#'\n"), "{report}");
    assert_eq!(report.matches("anonymous clients may get fewer topics").count(), 1, "{report}");
    assert!(report.contains("`127.0.0.1:1884`: anonymous clients may get fewer"), "{report}");
}

#[test]
fn an_acl_outside_its_listener_still_restricts_the_users() {
    let report =
        said("per_listener_settings true\nlistener 1883\npassword_file passwd\ninclude_dir conf.d\n");
    assert!(!report.contains("Missing ACL") && report.contains("a.conf:1` is left out"), "{report}");
}

#[test]
fn the_ca_is_trusted_only_if_it_admits_no_further_certificates() {
    let with = |options: &str| said(&format!("acl_file acl\nlistener 8883\n{TLS}{options}"));
    let report = with(&format!("{IDENTITY}disable_client_cert_date_checks true\n"));
    assert!(report.contains("--admit any") && report.contains("--publish='dt/{name}'"), "{report}");
    assert!(!report.contains("--reject-expired") && !report.contains("does not know"), "{report}");
    for (options, part) in [
        (
            "require_certificate true\nuse_subject_as_username true\n".to_owned(),
            "no rule allows publish `dt/{name}`",
        ),
        ("require_certificate true\n".to_owned(), "admitted no client"),
        ("require_certificate true\nallow_anonymous true\n".to_owned(), "would get that user's topics"),
    ] {
        let report = with(&options);
        assert!(report.contains(part) && !report.contains("authority add mosquitto"), "{report}");
        assert!(!report.contains("Trust the CA"), "{report}");
    }
}

/// Mosquitto 2.1 deprecates `password_file` and `acl_file`, and its plugins for the same files were rejected.
#[test]
fn the_file_plugins_are_read_like_the_older_options() {
    let with = |configuration: &str| {
        imported(&[("mosquitto.conf", configuration), ("passwd", PASSWORDS), ("acl", "pattern write dt/%u")])
    };
    let passwords = "/usr/lib/mosquitto_password_file.so\nplugin_opt_password_file passwd\n";
    let acl = "C:\\Program Files\\Mosquitto\\mosquitto_acl_file.dll\nplugin_opt_acl_file acl\n";
    let sqlite = "global_plugin /usr/lib/mosquitto_persist_sqlite.so\nplugin_opt_db_file sessions.db\n";
    let named = format!(
        "plugin_load users {passwords}plugin_load rules {acl}listener 1883\nplugin_use users\nplugin_use rules\n\
         listener 1884 127.0.0.1\nlistener_allow_anonymous true\n"
    );
    for configuration in [&format!("listener 1883\nglobal_plugin {passwords}plugin {acl}{sqlite}"), &named] {
        let (registry, report) = with(configuration).unwrap();
        assert_eq!(rules(&registry), ["label.import-source: dt/{id}; "], "{report}");
        assert!(registry.devices.len() == 2 && !report.contains("does not know"), "{report}");
    }
    assert!(with(&named).unwrap().1.contains("--anonymous-addresses 127.0.0.1:1884 "));
    for (configuration, part) in [
        ("plugin /mosquitto_acl_file.so\n".to_owned(), "needs plugin_opt_acl_file"),
        ("plugin_load auth /go-auth.so\n".to_owned(), "cannot be imported"),
        ("listener 1\nplugin_use users\n".to_owned(), "must name an earlier plugin_load"),
        (format!("password_file acl\nplugin {passwords}"), "two files of the same kind"),
        (format!("plugin {acl}plugin /mosquitto_dynamic_security.so\n"), "only before the file plugins"),
    ] {
        let error = with(&configuration).unwrap_err();
        assert!(error.contains(part), "{part}: {error}");
    }
}

/// Zigbee2MQTT lost its discovery messages, because only a limit in the configuration was mentioned.
#[test]
fn the_payload_limit_is_named_unless_mosquitto_had_a_lower_one() {
    let with = |option: &str| said(&format!("password_file passwd\n{option}\n"));
    assert!(with("message_size_limit 0").contains("`payload_bytes_max = 4194304`"));
    assert!(with("max_packet_size 1000000").contains("`payload_bytes_max = 1000000`"));
    assert!(!with("message_size_limit 1024").contains("Large messages"));
}

/// The anonymous dashboard of Mosquitto 2.1 became an anonymous MQTT port with access to all topics.
#[test]
fn a_listener_that_is_not_mqtt_opens_and_grants_nothing() {
    let mqtt = "per_listener_settings true\nlistener 1883\npassword_file passwd\nacl_file acl\n";
    for protocol in ["http_api", "mqttsn", "websockets2", ""] {
        for options in
            ["listener_allow_anonymous true\n", "password_file other\n", &format!("{TLS}{IDENTITY}")]
        {
            let report = said(&format!("{mqtt}listener 9883\n{options}protocol {protocol}\n"));
            assert_eq!(flags(&report), "--mqtts off --mqtt 0.0.0.0:1883", "{report}");
            assert!(section(&report, WARNINGS).contains("`0.0.0.0:9883` is left out"), "{report}");
            for part in ["### Anonymous", "authority add mosquitto", "/other`", "--tls-cert"] {
                assert!(!report.contains(part), "{part}: {report}");
            }
        }
    }
    let error = said("listener 1883\nlistener 9883\nprotocol http_api\nlistener_allow_anonymous true\n");
    assert!(error.contains("9883` is left out") && !error.contains("rookery "), "{error}");
}

/// The printed command served a new CA, which locked all TLS clients out.
#[test]
fn the_server_certificate_is_in_the_command_or_beside_it() {
    let configuration =
        "password_file passwd\nlistener 8883\ncertfile /not/here/my cert\nkeyfile /not/here/key\n";
    let report = said(configuration);
    assert_eq!(flags(&report), "--mqtts 0.0.0.0:8883");
    assert!(
        section(&report, "Listeners").contains("--tls-cert '/not/here/my cert' --tls-key /not/here/key"),
        "{report}"
    );
    let files = [("mosquitto.conf", configuration), ("passwd", PASSWORDS), ("my cert", ""), ("key", "")];
    let (_, report) = imported(&files).unwrap();
    assert!(flags(&report).contains("/my cert' --tls-key /") && !report.contains("/not/here"), "{report}");
}

/// The advice to create a device for each username cut those clients off from the broker namespace.
#[test]
fn any_username_is_accepted_only_without_users_and_origins_are_never_printed() {
    let open = "allow_anonymous true\nlistener 1883\nlistener 9001\nprotocol websockets\n";
    for files in ["", "acl_file acl\n", "password_file passwd\n"] {
        let report = said(&format!("{files}{open}"));
        assert_eq!(
            flags(&report),
            "--mqtts off --mqtt 0.0.0.0:1883,0.0.0.0:9001 --anonymous-addresses 0.0.0.0:1883"
        );
        assert_eq!(report.contains("--anonymous-any-username"), files.is_empty(), "{report}");
        assert_eq!(report.contains("password of the broker namespace"), files.is_empty(), "{report}");
        assert!(report.contains("anonymous_addresses") && report.contains("anonymous_origins"), "{report}");
        assert!(!report.contains("--anonymous-origins"), "{report}");
    }
}

/// With a listener on one of Rookery's default ports, the printed command did not start.
#[test]
fn the_other_listeners_of_the_node_move_to_free_ports() {
    for (listeners, moved, advice) in [
        (
            "8080\nlistener 8081 broker.lan",
            "8080 --ops 127.0.0.1:8082",
            "`rookery ready --ops 127.0.0.1:8082`",
        ),
        ("8443", "8443 --api 127.0.0.1:8444", "\n    export ROOKERY_ENDPOINT=127.0.0.1:8444\n"),
        ("8550", "8550 --peer 127.0.0.1:8551", "`--join`"),
    ] {
        for access in ["password_file passwd", "allow_anonymous true"] {
            let report = said(&format!("{access}\nlistener {listeners}\n"));
            assert!(flags(&report).starts_with(&format!("--mqtts off --mqtt 0.0.0.0:{moved}")), "{report}");
            assert!(report.contains(advice), "{report}");
        }
    }
}

/// No command was printed for an operator who accepts the reason why an address is left out.
#[test]
fn the_alternative_follows_the_safe_command_and_names_what_it_widens() {
    let users = "per_listener_settings true\nlistener 1\npassword_file passwd\n";
    let public = "listener 2\nallow_anonymous true\nacl_file acl\n";
    for (listeners, expected, parts) in [
        (
            format!("listener 8443\n{TLS}{IDENTITY}acl_file acl\nlistener 3\n"),
            "--mqtts 0.0.0.0:8443 --mqtt 0.0.0.0:1 --api 127.0.0.1:8444",
            &["accepts a password alone", "had another ACL", "--tls-cert server.crt"][..],
        ),
        (
            format!(
                "listener 2\n{TLS}require_certificate true\npassword_file passwd\nallow_anonymous true\n"
            ),
            "--mqtts 0.0.0.0:2 --mqtt 0.0.0.0:1",
            &["rejected, unless a device has their certificate"],
        ),
        (
            format!("listener 2\n{TLS}{IDENTITY}listener 3\n{TLS}{IDENTITY}cafile other.crt\n"),
            "--mqtts 0.0.0.0:2,0.0.0.0:3 --mqtt 0.0.0.0:1",
            &["`0.0.0.0:3`: no printed command trusts the CA"],
        ),
        (
            public.to_owned(),
            "--mqtts off --mqtt 0.0.0.0:1,0.0.0.0:2 --anonymous-addresses 0.0.0.0:2",
            &["had another ACL", "--devices id=anonymous --subscribe='news/#'\n"],
        ),
        (
            format!("allow_anonymous true\n{public}"),
            "--mqtts off --mqtt 0.0.0.0:1,0.0.0.0:2 --anonymous-addresses 0.0.0.0:1",
            &["`0.0.0.0:2`: anonymous clients are rejected"],
        ),
    ] {
        let report = said(&format!("{users}{listeners}"));
        assert_eq!(flags(&report).split(" --anonymous").next(), Some("--mqtts off --mqtt 0.0.0.0:1"));
        let alternative = section(&report, "Alternative with wider access");
        assert_eq!(flags(alternative), expected, "{report}");
        assert!(parts.iter().all(|part| alternative.contains(part)), "{report}");
    }
    let open = said("allow_anonymous true\nlistener 1883 ::\n");
    assert!(flags(&open) == "--mqtts off" && open.contains("--anonymous-addresses '[::]:1883'"), "{open}");
}

#[test]
fn a_new_registry_treats_expired_certificates_as_the_listener_did() {
    for (options, rejects) in [("", true), ("disable_client_cert_date_checks true\n", false)] {
        let configuration = format!("listener 8883\n{TLS}{IDENTITY}{options}");
        let settings = imported(&[("mosquitto.conf", configuration.as_str())]).unwrap().0.source.new_registry;
        assert_eq!(settings.reject_expired_certificates, Some(rejects));
        assert_eq!(settings.disconnect_expired_certificates, Some(false));
    }
}

/// A web server's certificate from the same CA became a device, and a `crlfile` left the CA untrusted.
#[test]
fn the_ca_is_strict_and_gets_the_crl() {
    let with = |options: &str, files: &[(&str, &str)]| {
        let configuration = format!("listener 8883\n{TLS}{IDENTITY}{options}");
        imported(&[&[("mosquitto.conf", configuration.as_str())], files].concat()).unwrap().1
    };
    let report = with("", &[]);
    assert!(report.contains("ca=mosquitto\n") && !report.contains("--crl-file"), "{report}");
    assert!(report.contains("name constraints") && !report.contains("--strict"), "{report}");
    let report = with("crlfile revoked.pem\n", &[("revoked.pem", "")]);
    assert!(report.contains("mosquitto --crl-file /") && report.contains("/revoked.pem\n"), "{report}");
    let report = with("crlfile /not/here.pem\n", &[]);
    assert!(
        report.contains("--crl-file crl.pem\n") && report.contains("first copy the `crlfile`"),
        "{report}"
    );
    let report = with("disable_client_cert_date_checks true\n", &[]);
    assert!(report.contains("an expired CA provisions no devices"), "{report}");

    let other =
        |crl: &str| with(&format!("crlfile a.pem\nlistener 8884\n{TLS}{IDENTITY}crlfile {crl}\n"), &[]);
    assert!(!other("a.pem").contains("is left out") && other("b.pem").contains("is left out"));
}

/// The command always named `ca.crt`, wherever the CA was.
#[test]
fn the_command_names_the_ca_file_unless_it_is_a_bundle() {
    let configuration = format!("listener 8883\ncafile /not/here/clients.pem\n{IDENTITY}");
    let certificate = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
    for (count, part) in [(1, "/clients.pem --admit any"), (2, "first save the one CA certificate")] {
        let (_, report) =
            imported(&[("mosquitto.conf", &configuration), ("clients.pem", &certificate.repeat(count))])
                .unwrap();
        assert!(report.contains(part), "{report}");
    }
}
