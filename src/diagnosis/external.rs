//! The problem and the advice for a rejected token or external password.

use rookery_engine::domain::connection_event::Refusal;

pub(super) fn in_english(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::TokenTooLarge => {
            ("the token is larger than 16 KiB", "Configure the issuer to put fewer claims in the token.")
        }
        Refusal::TokenMalformed => (
            "the token is malformed",
            "Send the complete JWT as the password. Some clients truncate long passwords.",
        ),
        Refusal::TokenAlgorithm => (
            "the token's algorithm (alg) is not supported or does not match its key",
            "Sign tokens with RS256/384/512, PS256/384/512, ES256/384 or EdDSA. HS256/384/512 need a shared_secret \
             of at least 32, 48 or 64 bytes.",
        ),
        Refusal::TokenUnknownKey => (
            "the token's key (kid) is not one of the issuer's keys",
            "Get a new token. After a key rotation, run `rookery issuer test`, or update the static keys.",
        ),
        Refusal::TokenSignature => (
            "the token's signature is invalid",
            "Check that the token comes from this issuer and is not truncated.",
        ),
        Refusal::TokenIssuer => (
            "the token's issuer (iss) is not trusted",
            "Add an issuer whose url equals iss exactly, including any trailing slash. For tokens without iss, add one \
             with a shared_secret and no url.",
        ),
        Refusal::TokenAudience => (
            "the token's audience (aud) matches no MQTT binding",
            "Run `rookery issuer test` with the token to compare the values.",
        ),
        Refusal::TokenAmbiguous => (
            "the token was issued for single sign-on (aud, azp)",
            "Request the token with another OAuth client than sso.client_id.",
        ),
        Refusal::TokenNoExpiry => ("the token has no expiry (exp)", "Issue tokens with a numeric exp claim."),
        Refusal::TokenExpired => {
            ("the token has expired", "Make the client get a new token before it reconnects.")
        }
        Refusal::TokenNotYetValid => {
            ("the token is not valid yet (nbf)", "Check the clocks of the issuer and the cluster.")
        }
        Refusal::TokenRequirement => (
            "the token lacks a claim that the binding requires",
            "Run `rookery issuer test` with the token to compare the values.",
        ),
        Refusal::TokenName => (
            "the token has no claim that names a device",
            "Set the binding's name_claim to a claim that the token has.",
        ),
        Refusal::IssuerUnavailable => (
            "the token's key is unknown, and the issuer's keys cannot be fetched now",
            "Run `rookery issuer test`. The client should retry automatically.",
        ),
        Refusal::AuthenticatorDenied => (
            "the authentication service denied the username or password",
            "Check the client's credentials in the service's database.",
        ),
        Refusal::AuthenticatorUnavailable => (
            "the authentication service failed or did not respond in time",
            "Run `rookery authenticator test`. The client should retry automatically.",
        ),
        Refusal::IdentityNotListed => (
            "only listed devices are admitted, and no device has this name",
            "Create a device with that name and no credentials, or set admit to any.",
        ),
        Refusal::IdentityNameTaken => (
            "the device has its own credentials or belongs to another identity",
            "If the client should use this device, set adopt: true in the binding or authenticator.",
        ),
        Refusal::IdentityBlocked => (
            "the device was deleted, and its name is blocked",
            "To allow the device again, run `rookery registry unblock` with its name.",
        ),
        Refusal::IdentityTopics => (
            "the topic list in the token or the authentication response is invalid or too long",
            "Run `rookery issuer test` or `rookery authenticator test` with the client's credentials to see the cause.",
        ),
        Refusal::IdentityLimit => (
            "the rate limit for new devices, or a quota of devices or labels, was reached",
            "The client should retry automatically. Otherwise raise per_minute or the quota, or remove labels.",
        ),
        _ => return None,
    })
}

pub(super) fn in_russian(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::TokenTooLarge => {
            ("токен больше 16 КиБ", "Настройте издателя так, чтобы в токене было меньше утверждений.")
        }
        Refusal::TokenMalformed => (
            "неверный формат токена",
            "Передайте JWT целиком в качестве пароля. Некоторые клиенты обрезают длинные пароли.",
        ),
        Refusal::TokenAlgorithm => (
            "алгоритм токена (alg) не поддерживается или не соответствует ключу",
            "Подписывайте токены алгоритмом RS256/384/512, PS256/384/512, ES256/384 или EdDSA. Для HS256/384/512 \
             нужен shared_secret не короче 32, 48 или 64 байт.",
        ),
        Refusal::TokenUnknownKey => (
            "ключа токена (kid) нет среди ключей издателя",
            "Получите новый токен. После смены ключей выполните `rookery issuer test` или обновите статические ключи.",
        ),
        Refusal::TokenSignature => {
            ("подпись токена неверна", "Проверьте, что токен выдан этим издателем и не обрезан.")
        }
        Refusal::TokenIssuer => (
            "издатель токена (iss) не входит в число доверенных",
            "Добавьте издателя, у которого url в точности равен iss, включая косую черту в конце. Для токенов без \
             iss добавьте издателя с shared_secret и без url.",
        ),
        Refusal::TokenAudience => (
            "аудитория токена (aud) не соответствует ни одной привязке MQTT",
            "Сравните значения, передав токен команде `rookery issuer test`.",
        ),
        Refusal::TokenAmbiguous => (
            "токен выдан для единого входа (aud, azp)",
            "Запросите токен через клиент OAuth, отличный от sso.client_id.",
        ),
        Refusal::TokenNoExpiry => {
            ("у токена нет срока действия (exp)", "Выдавайте токены с числовым утверждением exp.")
        }
        Refusal::TokenExpired => {
            ("срок действия токена истёк", "Клиент должен получать новый токен перед повторным подключением.")
        }
        Refusal::TokenNotYetValid => ("токен ещё не действует (nbf)", "Проверьте часы издателя и кластера."),
        Refusal::TokenRequirement => (
            "в токене нет утверждения, которого требует привязка",
            "Сравните значения, передав токен команде `rookery issuer test`.",
        ),
        Refusal::TokenName => (
            "в токене нет утверждения с именем устройства",
            "Укажите в name_claim привязки утверждение, которое есть в токене.",
        ),
        Refusal::IssuerUnavailable => (
            "ключ токена неизвестен, а получить ключи издателя пока не удаётся",
            "Выполните `rookery issuer test`. Клиент должен повторить попытку сам.",
        ),
        Refusal::AuthenticatorDenied => (
            "сервис аутентификации отклонил имя пользователя или пароль",
            "Проверьте учётные данные клиента в базе данных сервиса.",
        ),
        Refusal::AuthenticatorUnavailable => (
            "сервис аутентификации вернул ошибку или не ответил вовремя",
            "Выполните `rookery authenticator test`. Клиент должен повторить попытку сам.",
        ),
        Refusal::IdentityNotListed => (
            "допускаются только заранее созданные устройства, а устройства с таким именем нет",
            "Создайте устройство с этим именем без учётных данных или задайте admit: any.",
        ),
        Refusal::IdentityNameTaken => (
            "у устройства есть свои учётные данные, или оно принадлежит другому субъекту",
            "Если клиент должен использовать это устройство, задайте adopt: true в привязке или аутентификаторе.",
        ),
        Refusal::IdentityBlocked => (
            "устройство удалено, и его имя заблокировано",
            "Чтобы снова допустить устройство, выполните `rookery registry unblock` с его именем.",
        ),
        Refusal::IdentityTopics => (
            "список топиков в токене или в ответе сервиса аутентификации неверен или слишком длинный",
            "Причину покажет `rookery issuer test` или `rookery authenticator test` с учётными данными клиента.",
        ),
        Refusal::IdentityLimit => (
            "достигнут предел частоты создания устройств либо квота устройств или меток",
            "Клиент должен повторить попытку сам. Иначе увеличьте per_minute или квоту либо удалите метки.",
        ),
        _ => return None,
    })
}
