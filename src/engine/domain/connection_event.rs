//! Machine-readable codes for connection events. The connection log stores each code with a human-readable message and
//! an optional *subject*, such as a topic.

/// Why a client was rejected, and how to fix it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Cause {
    pub problem: &'static str,
    pub remedy: &'static str,
    /// A stable, machine-readable code.
    pub code: &'static str,
}

/// An event in the connection log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConnectionEvent {
    /// A session began.
    Connected,
    /// A session ended.
    Ended(End),
    /// A client was rejected.
    Refused(Refusal),
    /// A message was rejected. The subject is its topic.
    MessageRefused(MessageFault),
    /// Topic filters were rejected. The subject is the first rejected filter.
    SubscriptionRefused(SubscriptionFault),
    /// A persistent session was deleted to make room for another. The subject is its client ID.
    SessionDisplaced,
}

const CONNECTED: &str = "connected";
const SESSION_DISPLACED: &str = "session-displaced";

impl ConnectionEvent {
    /// The stable code used on disk and between nodes.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Connected => CONNECTED,
            Self::SessionDisplaced => SESSION_DISPLACED,
            Self::SubscriptionRefused(fault) => fault.code(),
            Self::Ended(end) => end.code(),
            Self::Refused(refusal) => refusal.code(),
            Self::MessageRefused(fault) => fault.code(),
        }
    }

    /// Parses a code. Returns `None` for a code from a newer release.
    pub fn parse(code: &str) -> Option<Self> {
        if code == CONNECTED {
            return Some(Self::Connected);
        }
        if code == SESSION_DISPLACED {
            return Some(Self::SessionDisplaced);
        }
        if let Some(fault) = SubscriptionFault::parse(code) {
            return Some(Self::SubscriptionRefused(fault));
        }
        let ended = End::parse(code).map(Self::Ended);
        let refused = || Refusal::parse(code).map(Self::Refused);
        ended.or_else(refused).or_else(|| MessageFault::parse(code).map(Self::MessageRefused))
    }

    /// Extracts the event and subject from a connection log message. Records of early releases have no code.
    pub fn of_text(text: &str) -> Option<(Self, &str)> {
        if text.starts_with("connected, ") {
            return Some((Self::Connected, ""));
        }
        let ended = text.strip_prefix("disconnected: ").map(|why| (Self::Ended(End::Unnamed), why));
        ended.or_else(|| {
            let why = text.strip_prefix("authentication failed: ")?;
            Some((Self::Refused(Refusal::Unnamed), why.split(", address: ").next().unwrap_or(why)))
        })
    }
}

macro_rules! coded {
    ($(#[$about:meta])* $name:ident { $($(#[$case_about:meta])* $case:ident = $code:literal,)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum $name { $($(#[$case_about])* $case,)* }

        impl $name {
            /// All variants, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$case,)*];

            /// The variant's code, which must never change.
            pub const fn code(self) -> &'static str {
                match self { $(Self::$case => $code,)* }
            }

            /// The inverse of [`Self::code`].
            pub fn parse(code: &str) -> Option<Self> {
                match code { $($code => Some(Self::$case),)* _ => None }
            }
        }
    };
}

coded!(
    /// Why a session ended.
    End {
        /// The client sent DISCONNECT.
        Disconnected = "disconnected",
        /// The client closed its stream without DISCONNECT.
        StreamEnded = "stream-ended",
        /// The stream failed.
        ConnectionLost = "connection-lost",
        /// Nothing was received from the client for too long.
        KeepAliveTimeout = "keep-alive-timeout",
        /// The client published to a forbidden topic. The subject is the topic.
        PublishNotAllowed = "publish-not-allowed",
        /// A message was too large.
        MessageTooLarge = "message-too-large",
        /// The client violated the protocol. The subject describes the violation.
        ProtocolViolation = "protocol-violation",
        /// Another client has the same identity and client ID.
        TakenOver = "taken-over",
        /// The credential or the entity was removed, or the registry disabled.
        AccessWithdrawn = "access-withdrawn",
        /// The JWT of the connection expired.
        TokenExpired = "token-expired",
        /// The client certificate of the connection expired.
        CertificateExpired = "certificate-expired",
        /// A CRL has revoked the client certificate of the connection.
        CertificateRevoked = "certificate-revoked",
        /// The client did not read its messages fast enough.
        SlowSubscriber = "slow-subscriber",
        /// A message could not be stored. The subject is the reason.
        NotStored = "not-stored",
        /// The node is stopping or draining.
        NodeStopped = "node-stopped",
        /// The node lost contact with the cluster, or failed.
        NodeLost = "node-lost",
        /// An operator ended the session.
        Kicked = "kicked",
        /// The server has failed.
        ServerFailed = "server-failed",
        /// A reason without its own code. The subject describes it.
        Unnamed = "ended",
    }
);

coded!(
    /// Why a topic filter was rejected.
    SubscriptionFault {
        /// The client may read nothing that the filter matches. Older releases log every fault with this code.
        NotAllowed = "subscription-refused",
        /// The filter is invalid or too long.
        Malformed = "subscription-malformed",
        /// The filter names a device that the registry does not have.
        UnknownDevice = "subscription-unknown-device",
        /// The session has too many subscriptions.
        Limit = "subscription-limit",
        /// The shared subscription has too many members.
        GroupFull = "subscription-group-full",
        /// Only in stored connection logs: the data format had no shared subscriptions yet.
        SharedUnsupported = "subscription-shared-unsupported",
        /// The change could not be written to the Raft log.
        Unavailable = "subscription-unavailable",
    }
);

impl SubscriptionFault {
    /// The text for logs and warnings.
    pub const fn text(self) -> &'static str {
        match self {
            Self::NotAllowed => "the client has no permission to read these topics",
            Self::Malformed => "the topic filter is malformed or too long",
            Self::UnknownDevice => "the registry has no device with this ID",
            Self::Limit => {
                "the session has too many subscriptions (limits.subscriptions_max, limits.backend_subscriptions_max)"
            }
            Self::GroupFull => "the shared subscription has too many members",
            Self::SharedUnsupported => "shared subscriptions are unavailable until all nodes are upgraded",
            Self::Unavailable => "the server could not store the subscription",
        }
    }
}

coded!(
    /// Why a message was rejected.
    MessageFault {
        /// The publisher may not use the topic.
        NotAllowed = "message-not-allowed",
        /// The topic contains a character that would make subscribers disconnect.
        BadTopic = "message-bad-topic",
        /// A property contains a character that would make subscribers disconnect.
        BadProperty = "message-bad-property",
        /// A resent message has a topic alias of an earlier connection instead of a topic.
        UnknownAlias = "message-unknown-alias",
        /// A resent message violates the protocol in another way.
        Malformed = "message-malformed",
        /// The message exceeds a quota or limit.
        OverQuota = "message-over-quota",
    }
);

coded!(
    /// Why a client was rejected. [`super::client_limit`] describes the limits, some of which affect connected clients.
    Refusal {
        /// The username exists, but the password is wrong.
        WrongPassword = "refused-wrong-password",
        /// No entity has this username.
        UnknownLogin = "refused-unknown-login",
        /// No entity has this certificate.
        UnknownCertificate = "refused-unknown-certificate",
        /// Neither a password nor a certificate was presented.
        NothingShown = "refused-nothing-shown",
        /// The client presented no credentials, and no entity has the username that is configured for such clients.
        AnonymousUnknownLogin = "refused-anonymous-unknown-login",
        /// The client presented no credentials, and the password that is configured for such clients is wrong.
        AnonymousWrongPassword = "refused-anonymous-wrong-password",
        /// A WebSocket client without credentials has an origin that `security.anonymous_origins` does not list.
        AnonymousOrigin = "refused-anonymous-origin",
        /// The credential was removed.
        CredentialRemoved = "refused-credential-removed",
        /// The registry is disabled.
        RegistryDisabled = "refused-registry-disabled",
        /// The device is disabled.
        DeviceDisabled = "refused-device-disabled",
        /// The CA admits only listed devices, and no device has the name in the certificate.
        NotListed = "refused-not-listed",
        /// The certificate names a device that has or had another credential.
        NameTaken = "refused-name-taken",
        /// The certificate names a deleted device.
        Blocked = "refused-blocked",
        /// A trusted CA signed the certificate, but the certificate has expired or is not valid yet.
        CertificateDates = "refused-certificate-dates",
        /// The certificate's signature algorithm is not supported.
        CertificateSignature = "refused-certificate-signature",
        /// A CRL has revoked the certificate or put it on hold, or its CA is locked out.
        CertificateRevoked = "refused-certificate-revoked",
        /// A strict CA signed the certificate, but not for a TLS client.
        CertificateUsage = "refused-certificate-usage",
        /// A strict CA signed the certificate, but the CA has expired or is not valid yet.
        AuthorityDates = "refused-authority-dates",
        /// A trusted CA signed the certificate, but a CRL revokes that CA.
        AuthorityRevoked = "refused-authority-revoked",
        /// A trusted CA signed the certificate, but the CA's CRL is outdated.
        CrlOutdated = "refused-crl-outdated",
        /// A different machine already has the name in the certificate.
        OtherMachine = "refused-other-machine",
        /// A trusted CA signed the certificate, but the certificate contains no valid device name.
        CertificateName = "refused-certificate-name",
        /// A trusted CA signed the certificate, but a quota or the CA's rate limit is reached.
        OnboardingLimit = "refused-onboarding-limit",
        /// The token is larger than 16 KiB.
        TokenTooLarge = "refused-token-too-large",
        /// The token is malformed.
        TokenMalformed = "refused-token-malformed",
        /// The token's algorithm (alg) is not supported or does not match its key.
        TokenAlgorithm = "refused-token-algorithm",
        /// The token's key (kid) is not one of the issuer's keys.
        TokenUnknownKey = "refused-token-unknown-key",
        /// The token's signature is invalid.
        TokenSignature = "refused-token-signature",
        /// The token's issuer (iss) is not trusted.
        TokenIssuer = "refused-token-issuer",
        /// The token's audience (aud) matches no MQTT binding.
        TokenAudience = "refused-token-audience",
        /// The token's audience (aud) matches several bindings.
        TokenAmbiguous = "refused-token-ambiguous",
        /// The token has no expiry (exp).
        TokenNoExpiry = "refused-token-no-expiry",
        /// The token has expired.
        TokenExpired = "refused-token-expired",
        /// The token is not valid yet (nbf).
        TokenNotYetValid = "refused-token-not-yet-valid",
        /// The token lacks a claim that the binding requires.
        TokenRequirement = "refused-token-requirement",
        /// The token has no claim that names a device.
        TokenName = "refused-token-name",
        /// The token's key is unknown, and the issuer's keys cannot be fetched.
        IssuerUnavailable = "refused-issuer-unavailable",
        /// The authentication service denied the username or password.
        AuthenticatorDenied = "refused-authenticator-denied",
        /// The authentication service failed or did not respond in time.
        AuthenticatorUnavailable = "refused-authenticator-unavailable",
        /// Only listed devices are admitted, and no device has this name.
        IdentityNotListed = "refused-identity-not-listed",
        /// The device has its own credentials or belongs to another identity.
        IdentityNameTaken = "refused-identity-name-taken",
        /// The device was deleted, and its name is blocked.
        IdentityBlocked = "refused-identity-blocked",
        /// The rate limit for new devices, or a quota of devices or labels, was reached.
        IdentityLimit = "refused-identity-limit",
        /// The topic list in the token or the authentication response is invalid or too long.
        IdentityTopics = "refused-identity-topics",
        /// A web page whose origin is not trusted presented a certificate only.
        ForeignPage = "refused-foreign-page",
        /// Clients with one identity and client ID take over from each other too often.
        TakeoversTooOften = "refused-takeovers-too-often",
        /// The server is at capacity, or has lost contact with the cluster.
        ServerUnavailable = "refused-server-unavailable",
        /// All persistent sessions that a device may have are connected, or a user has too many connections.
        DeviceSessionLimit = "refused-limit-device-sessions",
        /// All persistent sessions that a registry or broker identity may have are connected.
        BackendSessionLimit = "refused-limit-backend-sessions",
        /// The broker has as many clients as it may have.
        BrokerClientLimit = "refused-limit-broker-clients",
        /// The folder has reached its quota of connections.
        FolderConnectionLimit = "refused-limit-folder-connections",
        /// The folder has reached its quota of persistent sessions.
        FolderSessionLimit = "refused-limit-folder-sessions",
        /// The node's remaining connections are reserved for smaller users.
        ConnectionShareLimit = "refused-limit-connection-share",
        /// The node has as many connections as it may have.
        ConnectionLimit = "refused-limit-connections",
        /// A node is too low on memory for another session.
        MemoryLimit = "refused-limit-memory",
        /// The first packet is too large.
        ConnectSizeLimit = "refused-limit-connect-size",
        /// A connected client sent a payload that is too large.
        PayloadSizeLimit = "refused-limit-payload-size",
        /// A connected client sent properties that are too large.
        PropertiesSizeLimit = "refused-limit-properties-size",
        /// QoS 0 messages of a connected device were dropped at its rate limit.
        DeviceRateLimit = "refused-limit-device-rate",
        /// QoS 0 messages of a connected client were dropped at its broker's rate limit.
        BrokerRateLimit = "refused-limit-broker-rate",
        /// A connected client has too many subscriptions.
        SubscriptionLimit = "refused-limit-subscriptions",
        /// A client was disconnected because its undelivered messages filled their buffer.
        SlowSubscriberLimit = "refused-limit-slow-subscriber",
        /// A connected client published to one state or config topic too many.
        StoredTopicLimit = "refused-limit-stored-topics",
        /// A connected device retained a message on one topic too many.
        RetainedTopicLimit = "refused-limit-retained-topics",
        /// There was no room for a stored message of a connected client.
        StoredBytesLimit = "refused-limit-stored-bytes",
        /// A connected client published to a full mailbox.
        CommandLimit = "refused-limit-commands",
        /// There was no room for a command of a connected client.
        CommandBytesLimit = "refused-limit-command-bytes",
        /// A message of a connected client exceeded a folder quota, a fair share or a node's memory.
        SharedResourceLimit = "refused-limit-shared-resource",
        /// The MQTT version is not supported.
        OtherVersion = "refused-other-version",
        /// The client ID cannot be used.
        BadClientId = "refused-bad-client-id",
        /// The client sent plain text to a TLS port.
        NotEncrypted = "refused-not-encrypted",
        /// The client used TLS on a plain-text port.
        EncryptedOnPlainPort = "refused-encrypted-on-plain-port",
        /// The client does not trust the CA of the server's certificate.
        UntrustedAuthority = "refused-untrusted-authority",
        /// The client does not accept the server's certificate.
        BadServerCertificate = "refused-bad-server-certificate",
        /// The client supports only RSA server certificates, and the node has none.
        NeedsRsaCertificate = "refused-needs-rsa-certificate",
        /// The client offers neither TLS 1.3 nor TLS 1.2 with signature algorithms.
        OldTlsVersion = "refused-old-tls-version",
        /// The client offers no supported cipher suite, curve or signature algorithm.
        NoCommonCipherSuite = "refused-no-common-cipher-suite",
        /// The client did not finish the TLS handshake in time.
        HandshakeTimeout = "refused-handshake-timeout",
        /// A slow TLS handshake was closed to make room for newer connections.
        HandshakeEvicted = "refused-handshake-evicted",
        /// The client's certificate is malformed, too large or unsupported, or does not match its key.
        UnusableClientCertificate = "refused-unusable-client-certificate",
        /// The client aborted the TLS handshake.
        HandshakeAborted = "refused-handshake-aborted",
        /// The client sent an invalid TLS handshake message.
        InvalidHandshake = "refused-invalid-handshake",
        /// The WebSocket request is not valid for MQTT.
        BadWebSocket = "refused-bad-websocket",
        /// A PROXY header that is missing or not expected.
        ProxyHeader = "refused-proxy-header",
        /// A reason without its own code. The subject describes it.
        Unnamed = "refused",
    }
);

impl Refusal {
    /// Whether the rejection concerns a client certificate, or the CA that signed it.
    pub fn is_about_certificate(self) -> bool {
        matches!(
            self,
            Self::UnknownCertificate
                | Self::CredentialRemoved
                | Self::NotListed
                | Self::NameTaken
                | Self::Blocked
                | Self::CertificateDates
                | Self::CertificateSignature
                | Self::CertificateRevoked
                | Self::CertificateUsage
                | Self::AuthorityDates
                | Self::AuthorityRevoked
                | Self::CrlOutdated
                | Self::OtherMachine
                | Self::CertificateName
                | Self::OnboardingLimit
        )
    }

    /// Whether the refusal concerns a JWT or an authentication service.
    pub fn is_external(self) -> bool {
        matches!(self.code().split('-').nth(1), Some("token" | "issuer" | "authenticator" | "identity"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_round_trips_through_its_code() {
        let ends = End::ALL.iter().map(|end| ConnectionEvent::Ended(*end));
        let refusals = Refusal::ALL.iter().map(|refusal| ConnectionEvent::Refused(*refusal));
        for event in ends.chain(refusals).chain([ConnectionEvent::Connected]) {
            assert_eq!(ConnectionEvent::parse(event.code()), Some(event));
        }
        assert_eq!(ConnectionEvent::parse("from-a-newer-release"), None);
    }

    #[test]
    fn texts_of_older_releases_tell_the_kind_and_the_reason() {
        let read = ConnectionEvent::of_text;
        assert_eq!(
            read("disconnected: keepalive timeout"),
            Some((ConnectionEvent::Ended(End::Unnamed), "keepalive timeout"))
        );
        assert_eq!(
            read("authentication failed: wrong login or password, address: \"127.0.0.1:5\""),
            Some((ConnectionEvent::Refused(Refusal::Unnamed), "wrong login or password"))
        );
        assert_eq!(
            read("connected, login: \"d\", address: \"127.0.0.1:5\", clientID: \"\"").map(|it| it.0),
            Some(ConnectionEvent::Connected)
        );
        assert_eq!(read("3 stored messages left out: the queue is full"), None);
    }
}
