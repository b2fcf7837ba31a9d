//! The problem and the advice for a failed TLS handshake.

use rookery_engine::domain::connection_event::Refusal;

pub(super) fn in_english(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::NotEncrypted => (
            "the client connected to a TLS port without TLS",
            "Enable TLS in the client, or open a plain MQTT port (listen.mqtt).",
        ),
        Refusal::EncryptedOnPlainPort => (
            "the client used TLS on a plain MQTT port",
            "Connect to the TLS port (listen.mqtts, usually 8883).",
        ),
        Refusal::UntrustedAuthority => (
            "the client does not trust the server's certificate",
            "Install the CA certificate on the client: pki/ca.pem in the data directory, unless tls_cert is set.",
        ),
        Refusal::BadServerCertificate => (
            "the client does not accept the server's certificate",
            "Check the client's clock, and that the certificate covers the host name or address that the client \
             uses (security.tls_names).",
        ),
        Refusal::NeedsRsaCertificate => (
            "the client needs an RSA server certificate",
            "Add one with security.tls_rsa_cert and security.tls_rsa_key.",
        ),
        Refusal::OldTlsVersion => (
            "the client offers neither TLS 1.3 nor TLS 1.2 with signature algorithms",
            "Enable TLS 1.2 in the client, update its firmware, or use a TLS-terminating proxy.",
        ),
        Refusal::NoCommonCipherSuite => (
            "the client offers no supported cipher suite, curve or signature algorithm",
            "Enable ECDHE with P-256, AES-GCM and SHA-256 in the client, or use a TLS-terminating proxy.",
        ),
        Refusal::HandshakeTimeout => (
            "the client did not finish the TLS handshake in time",
            "Check the device's signal and MTU, or raise limits.handshake_timeout_s.",
        ),
        Refusal::HandshakeEvicted => (
            "a slow TLS handshake was closed to make room for newer connections",
            "Raise limits.handshakes_max, limits.connections_max or the limit of open files.",
        ),
        Refusal::UnusableClientCertificate => (
            "the client's certificate is malformed, too large or unsupported, or does not match its key",
            "Give the client a P-256 or RSA-2048 certificate with the matching key.",
        ),
        Refusal::HandshakeAborted => (
            "the client aborted the TLS handshake",
            "Check the client's CA certificate, server name, clock, TLS buffer size and connect timeout.",
        ),
        Refusal::InvalidHandshake => (
            "the client sent an invalid TLS handshake message",
            "Check the client's TLS error. The node logs details at the debug level.",
        ),
        _ => return None,
    })
}

pub(super) fn in_russian(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::NotEncrypted => (
            "соединение не зашифровано, а этот порт принимает только TLS",
            "Включите в устройстве TLS или откройте порт без шифрования (listen.mqtt).",
        ),
        Refusal::EncryptedOnPlainPort => (
            "соединение зашифровано, а этот порт работает без TLS",
            "Укажите в устройстве порт для TLS (listen.mqtts, обычно 8883).",
        ),
        Refusal::UntrustedAuthority => (
            "клиент не доверяет сертификату сервера",
            "Добавьте в устройство сертификат удостоверяющего центра: pki/ca.pem в каталоге данных, если не задан tls_cert.",
        ),
        Refusal::BadServerCertificate => (
            "клиент не принимает сертификат сервера",
            "Проверьте часы устройства и то, есть ли в сертификате имя или адрес, по которому оно подключается \
             (security.tls_names).",
        ),
        Refusal::NeedsRsaCertificate => (
            "клиенту нужен сертификат сервера с ключом RSA",
            "Укажите его в security.tls_rsa_cert и security.tls_rsa_key.",
        ),
        Refusal::OldTlsVersion => (
            "клиент не предлагает ни TLS 1.3, ни TLS 1.2 с алгоритмами подписи",
            "Включите в устройстве TLS 1.2, обновите прошивку или используйте прокси с терминацией TLS.",
        ),
        Refusal::NoCommonCipherSuite => (
            "клиент не предлагает поддерживаемый набор шифров, кривую или алгоритм подписи",
            "Включите в устройстве ECDHE с P-256, AES-GCM и SHA-256 или используйте прокси с терминацией TLS.",
        ),
        Refusal::HandshakeTimeout => (
            "клиент не завершил рукопожатие TLS вовремя",
            "Проверьте сигнал и MTU устройства или увеличьте limits.handshake_timeout_s.",
        ),
        Refusal::HandshakeEvicted => (
            "медленное рукопожатие TLS прервано, чтобы принять новые подключения",
            "Увеличьте limits.handshakes_max, limits.connections_max или лимит открытых файлов.",
        ),
        Refusal::UnusableClientCertificate => (
            "сертификат клиента повреждён, слишком велик, не поддерживается или не соответствует ключу",
            "Установите в устройство сертификат P-256 или RSA-2048 с соответствующим ключом.",
        ),
        Refusal::HandshakeAborted => (
            "клиент прервал рукопожатие TLS",
            "Проверьте в устройстве корневой сертификат, имя сервера, часы, буфер TLS и тайм-аут подключения.",
        ),
        Refusal::InvalidHandshake => (
            "клиент отправил некорректное сообщение рукопожатия TLS",
            "Проверьте ошибку TLS в устройстве. Узел записывает подробности в журнал на уровне debug.",
        ),
        _ => return None,
    })
}
