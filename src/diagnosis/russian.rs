//! The Russian explanations and advice of `device why`.

use rookery_engine::domain::connection_event::{End, MessageFault, Refusal, SubscriptionFault};
use rookery_engine::domain::timestamp::Timestamp;

use super::message::RefusedMessage;
use super::sessions::{CommandObstacle, PersistentSessionFacts, WaitingCommands};
use super::system_topics;
use super::words::{Words, minute, short};
use super::{ClientMatch, Finding, Permission, Rival, external, handshake, limits};

/// One timestamp in two grammatical forms: "at" and "since".
struct Moment {
    at: String,
    since: String,
}

impl Moment {
    fn new(at: Timestamp) -> Self {
        let (date, time) = minute(at);
        let date = date.split('-').rev().collect::<Vec<_>>().join(".");
        Self { at: format!("{date} в {time} UTC"), since: format!("с {date} {time} UTC") }
    }
}

pub(super) fn say(finding: &Finding) -> Words {
    match finding {
        Finding::RegistryDisabled { registry } => Words::new(
            format!("Реестр {registry} отключён, поэтому его устройства не могут подключиться."),
            "Включите реестр.",
        ),
        Finding::NoMajority { since, silent_nodes } => Words::new(
            format!(
                "Состояние устройства неизвестно: {} у этого сервера нет связи с большинством кластера, и он никого не \
                 обслуживает.",
                Moment::new(*since).since
            ),
            match silent_nodes.join(", ").as_str() {
                "" => "Причину покажет команда `rookery status`.".to_owned(),
                nodes => {
                    format!("Запустите серверы, которые не отвечают, или восстановите связь с ними: {nodes}.")
                }
            },
        ),
        Finding::SubscriptionRefused { since, filter, fault } => Words::new(
            format!(
                "Устройство на связи {}, но ничего не получает по фильтру {}: в этой подписке отказано.",
                Moment::new(*since).since,
                short(filter)
            ),
            subscription_advice(filter, *fault),
        ),
        Finding::DeviceDisabled => Words::new(
            "Устройство отключено, поэтому не может подключиться.",
            "Включите его командой `rookery device enable`.",
        ),
        Finding::ViaGateway => {
            Words::new("Устройство передаёт данные через шлюз и само не подключается.", "")
        }
        Finding::NoCredential => Words::new(
            "У устройства нет ни пароля, ни сертификата, поэтому войти оно не может.",
            "Добавьте пароль или сертификат и задайте его в самом устройстве.",
        ),
        Finding::Online { since, rival } => online(&Moment::new(*since), rival.as_ref()),
        Finding::Refused { at, refusal, subject, who } => refused(&Moment::new(*at), *refusal, subject, who),
        Finding::Ended { at, end, subject, node, permission } => {
            Words::new(ended(&Moment::new(*at), *end, &short(subject), node), advice(*end, *permission))
        }
        Finding::Unexplained { at, silent_nodes } => unexplained(&Moment::new(*at), &silent_nodes.join(", ")),
        Finding::BeforeLog { at, log_begins_at } => Words::new(
            format!(
                "Устройство не на связи {}, а журнал подключений хранит записи только {}.",
                Moment::new(*at).since,
                Moment::new(*log_begins_at).since
            ),
            "Проверьте его питание и сеть. Чтобы хранить историю дольше, отправляйте журналы серверов в свою систему.",
        ),
        Finding::NeverSeen { silent_nodes } if silent_nodes.is_empty() => Words::new(
            "Устройство ещё ни разу не подключалось.",
            "Проверьте, включено ли оно, есть ли у него сеть и верно ли в нём указаны адрес и порт сервера.",
        ),
        Finding::NeverSeen { silent_nodes } => Words::new(
            format!(
                "Ни один из ответивших серверов не видел этого устройства. Не отвечают: {}.",
                silent_nodes.join(", ")
            ),
            "Сначала проверьте эти серверы, потом спросите снова.",
        ),
    }
}

pub(super) fn kept_session(session: &PersistentSessionFacts) -> Words {
    let state = match (session.is_offline, session.expires_at) {
        (true, Some(end)) => format!("сохранена и истечёт {}", Moment::new(end).at),
        (true, None) => "сохранена до его возвращения".to_owned(),
        (false, _) => "подключена".to_owned(),
    };
    let its = format!("Сессия устройства «{}» {state}", short(&session.client_id));
    let Some(queue) = session.queue else {
        return Words::new(
            format!("{its}, но раздел с её очередью не отвечает."),
            "Какие узлы нужны очереди, покажет команда `rookery partition list`.",
        );
    };
    let waiting = format!("{its}; сообщений в очереди: {}", queue.waiting);
    match queue.dropped {
        None => Words::new(format!("{waiting}."), ""),
        Some((dropped, at)) => Words::new(
            format!("{waiting}, отброшено: {dropped}, последнее — {}.", Moment::new(at).at),
            "Причины покажет `rookery session show`. Если в очереди должно помещаться больше, увеличьте device_queue реестра.",
        ),
    }
}

pub(super) fn waiting_commands(WaitingCommands { count, obstacle }: &WaitingCommands) -> Words {
    match obstacle {
        CommandObstacle::Offline => Words::new(format!("Его ждут команды: {count}."), ""),
        CommandObstacle::Unacknowledged { device, command, attempts } => Words::new(
            format!("Команда {command} ни разу не подтверждена (попыток отправки: {attempts})."),
            format!(
                "Возможно, она перезагружает устройство. Отмените её: `rookery command cancel {device} {command}`. \
                 Отправляйте такие команды с --max-attempts 1."
            ),
        ),
        CommandObstacle::TooLarge(bytes) => Words::new(
            format!("Команды ждут (всего {count}): его клиент не принимает пакет с данными в {bytes} байт."),
            "Увеличьте Maximum Packet Size в его CONNECT или отмените эту команду.",
        ),
        CommandObstacle::Unsubscribed(topic) => Words::new(
            format!("Команды ждут (всего {count}), потому что у него нет подписки на {}.", short(topic)),
            "Подпишите его на $me/device/commands/# с QoS 1.",
        ),
    }
}

fn subscription_advice(filter: &str, fault: SubscriptionFault) -> &'static str {
    match fault {
        _ if system_topics::are_requested(filter) => system_topics::advice_in_russian(filter),
        SubscriptionFault::NotAllowed => {
            "Подпишите его на собственные топики, например $me/device/commands/#, или добавьте правило, которое \
             разрешит читать этот. После этого устройство должно подписаться заново."
        }
        SubscriptionFault::Malformed => {
            "Исправьте фильтр: он слишком длинный, или + либо # стоит не на месте."
        }
        SubscriptionFault::UnknownDevice => {
            "В реестре нет устройства с таким ID. Исправьте фильтр или создайте устройство."
        }
        SubscriptionFault::Limit => {
            "Достигнут лимит подписок сессии. Используйте + и # или увеличьте limits.subscriptions_max."
        }
        SubscriptionFault::GroupFull => "В общей подписке нет мест. Остановите часть её участников.",
        SubscriptionFault::SharedUnsupported => "Для общих подписок завершите обновление всех узлов.",
        SubscriptionFault::Unavailable => {
            "Сервер не смог сохранить подписку. Выполните `rookery status` и подпишитесь заново."
        }
    }
}

pub(super) fn displaced_session(client_id: &str, at: Timestamp) -> Words {
    Words::new(
        format!(
            "Сессия {} и её очередь удалены {}, чтобы освободить место для нового client ID.",
            short(client_id),
            Moment::new(at).at
        ),
        "Подключайтесь всегда с одним client ID или увеличьте sessions_per_device реестра.",
    )
}

pub(super) fn more_sessions(count: usize) -> Words {
    Words::new(format!("Других таких сессий: {count}."), "")
}

fn unexplained(moment: &Moment, silent_nodes: &str) -> Words {
    let Moment { at, since } = moment;
    match silent_nodes {
        "" => Words::new(
            format!("Устройство не на связи {since}, а причина нигде не записана."),
            "Проверьте его питание и сеть. Запись о причине могли отключить в настройках журнала реестра.",
        ),
        nodes => Words::new(
            format!(
                "Последний раз устройство было на связи {at}. Причину могут знать серверы, которые не отвечают: \
                 {nodes}."
            ),
            "Сначала проверьте серверы. Устройство должно подключиться само, в том числе к другому серверу.",
        ),
    }
}

fn online(moment: &Moment, rival: Option<&Rival>) -> Words {
    let is_online = format!("Устройство на связи {}.", moment.since);
    match rival {
        None => Words::new(is_online, ""),
        Some(Rival::TakesOver) => Words::new(
            "Устройство на связи, но два клиента с его логином и идентификатором клиента постоянно вытесняют друг \
             друга.",
            "Дайте каждому из них отдельный логин.",
        ),
        Some(Rival::Refused { refusal: why, address }) => {
            let problem = refusal(*why).map_or_else(String::new, |(problem, _)| format!(": {problem}"));
            let usual = "Если это другое устройство, дайте ему отдельный логин.";
            let remedy = limits::in_russian(*why).map_or(usual, |(_, remedy)| remedy);
            let advice = format!(
                "Другому клиенту с тем же логином (адрес {address}) сервер отказывает{problem}. {remedy}"
            );
            Words::new(is_online, advice)
        }
    }
}

fn refused(moment: &Moment, why: Refusal, subject: &str, who: &ClientMatch) -> Words {
    let (problem, remedy) = match refusal(why) {
        Some((problem, remedy)) => (problem.to_owned(), remedy),
        None => (short(subject), ""),
    };
    let at = &moment.at;
    let sentence = match who {
        ClientMatch::Identity => {
            format!("Устройство пыталось подключиться {at}, но получило отказ: {problem}.")
        }
        ClientMatch::Name(name) => {
            format!(
                "Клиент, который называет себя {name}, пытался подключиться {at}, но получил отказ: {problem}."
            )
        }
        ClientMatch::Address => format!(
            "Клиент с последнего адреса устройства ({subject}) пытался подключиться {at}, но получил отказ: {problem}."
        ),
    };
    Words::new(sentence, remedy)
}

pub(super) fn refused_message(message: &RefusedMessage) -> Words {
    let RefusedMessage { at, fault, topic, permission } = message;
    let (why, remedy) = match (fault, permission) {
        (MessageFault::NotAllowed, Permission::Given) => ("топик не был разрешён", "Теперь он разрешён."),
        (MessageFault::NotAllowed, _) => ("топик не разрешён", advice(End::PublishNotAllowed, *permission)),
        (MessageFault::BadTopic, _) => (
            "в топике есть управляющий или недопустимый символ",
            "Уберите его из топика: часто это конец строки в имени, прочитанном из файла.",
        ),
        (MessageFault::UnknownAlias, _) => (
            "оно отправлено повторно с псевдонимом топика MQTT 5 из прежнего соединения",
            "Так делают Paho для Java и некоторые другие библиотеки. Задайте limits.topic_aliases_max = 0, чтобы они \
             не использовали псевдонимы.",
        ),
        (MessageFault::Malformed, _) => (
            "оно нарушает протокол MQTT",
            "Нарушение указано в журнале подключений. Частая причина — подстановочный знак или конец строки в топике.",
        ),
        (MessageFault::BadProperty, _) => (
            "в одном из свойств есть управляющий или недопустимый символ",
            "Уберите его из свойства или перенесите этот текст в тело сообщения.",
        ),
        (MessageFault::OverQuota, _) => (
            "превышена квота или лимит",
            "Что именно, сказано в журнале устройства. Увеличьте значение или отправляйте меньше.",
        ),
    };
    let at = Moment::new(*at).at;
    Words::new(format!("Его сообщение в топик {} отклонено {at}: {why}.", short(topic)), remedy)
}

/// Describes how a session ended.
fn ended(moment: &Moment, end: End, subject: &str, node: &str) -> String {
    let Moment { at, since } = moment;
    let cut_off = |why: &str| format!("Сервер отключил устройство {at}: {why}.");
    match end {
        End::Disconnected => {
            format!("Устройство само завершило соединение {at} и с тех пор не подключалось.")
        }
        End::StreamEnded => {
            format!("Устройство без предупреждения закрыло соединение {at} и с тех пор не подключалось.")
        }
        End::ConnectionLost => format!("Сетевое соединение с устройством оборвалось {at}."),
        End::KeepAliveTimeout => {
            format!("Устройство не подаёт признаков жизни {since}: возможно, села батарея или пропала сеть.")
        }
        End::PublishNotAllowed => {
            cut_off(&format!("оно отправило сообщение в топик {subject}, который ему не разрешён"))
        }
        End::MessageTooLarge => cut_off("сообщение было слишком большим"),
        End::ProtocolViolation => cut_off(&format!("оно нарушило правила MQTT ({subject})")),
        End::TakenOver => format!(
            "Другой клиент с тем же логином и идентификатором клиента вытеснил устройство {at}, а потом отключился \
             и сам."
        ),
        End::AccessWithdrawn => cut_off("его пароль или сертификат удалили либо реестр на время отключили"),
        End::SlowSubscriber => cut_off("оно не забирало предназначенные ему сообщения"),
        End::NotStored => cut_off(&format!("его сообщение не удалось сохранить ({subject})")),
        End::NodeStopped => format!(
            "Сервер {node} завершил соединение с устройством {at}, как делает перед остановкой, и с тех пор \
             устройство не подключалось."
        ),
        End::NodeLost => format!(
            "Сервер {node} отказал, когда устройство было к нему подключено; на связи его нет {since}."
        ),
        End::CertificateExpired => cut_off("истёк срок действия его сертификата"),
        End::CertificateRevoked => cut_off("УЦ отозвал его сертификат"),
        End::TokenExpired => format!("Устройство отключено {at}: истёк срок действия его токена."),
        End::Kicked => {
            format!("Администратор завершил соединение устройства {at}, и с тех пор оно не подключалось.")
        }
        End::ServerFailed => {
            format!("Сервер завершил соединение с устройством {at} из-за собственного сбоя.")
        }
        End::Unnamed => format!("Соединение с устройством завершилось {at}. Запись сервера: {subject}."),
    }
}

/// The advice for a session that ended for this reason.
fn advice(end: End, permission: Permission) -> &'static str {
    match end {
        End::Disconnected => {
            "Так бывает, когда устройство засыпает или его выключают. Если оно должно быть на связи, проверьте, \
             работает ли его программа."
        }
        End::StreamEnded => "Проверьте, есть ли у него питание и работает ли его программа.",
        End::ConnectionLost | End::KeepAliveTimeout => "Проверьте питание и сеть устройства.",
        End::PublishNotAllowed => match permission {
            Permission::Explained => "",
            Permission::Never => {
                "Никакое правило не откроет устройству этот топик. Выберите доступный каждому, например \
                 $me/device/events."
            }
            Permission::ByRule => {
                "Разрешите топик правилом или выберите доступный каждому устройству, например $me/device/events."
            }
            Permission::Given => {
                "Теперь этот топик разрешён. Перезапустите устройство, если оно не подключится само."
            }
        },
        End::MessageTooLarge => "Отправляйте меньше данных за раз или увеличьте limits.payload_bytes_max.",
        End::ProtocolViolation => "Обновите в нём библиотеку MQTT или сообщите производителю.",
        End::TakenOver => "Дайте каждому клиенту отдельный логин.",
        End::AccessWithdrawn => {
            "Задайте в устройстве действующий пароль или сертификат. Если оно входит через издателя токенов или \
             аутентификатор, проверьте, не менялись ли их настройки."
        }
        End::SlowSubscriber => {
            "Проверьте сеть и то, подтверждает ли устройство сообщения, или отправляйте их реже."
        }
        End::NotStored => "Проверьте состояние сервера: возможно, заполнен диск или исчерпана квота.",
        End::CertificateExpired | End::CertificateRevoked => "Выдайте устройству новый сертификат.",
        End::TokenExpired => "Клиент должен получать новый токен перед повторным подключением.",
        End::NodeStopped | End::NodeLost | End::Kicked => {
            "Проверьте, повторяет ли устройство попытки само и ведёт ли указанный в нём адрес к работающему серверу."
        }
        End::ServerFailed => "Подробности в журнале сервера. Устройство должно подключиться само.",
        End::Unnamed => "Проверьте, есть ли у устройства питание и сеть и повторяет ли оно попытки само.",
    }
}

pub(super) fn refusal(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::WrongPassword => {
            ("неверный пароль", "Задайте в устройстве правильный пароль или добавьте новый.")
        }
        Refusal::UnknownLogin => (
            "такого логина нет",
            "Логин — это идентификатор (id) устройства, а не его имя. Исправьте его в настройках устройства.",
        ),
        Refusal::UnknownCertificate => (
            "сертификат не зарегистрирован",
            "Добавьте этот сертификат устройству или задайте в нём тот, что уже зарегистрирован. Для автоматической \
             регистрации нужен УЦ, который сам выдал сертификат: промежуточный, а не корневой.",
        ),
        Refusal::NothingShown => (
            "не предъявлены ни пароль, ни сертификат",
            "Задайте в устройстве логин (его id) и пароль либо сертификат с ключом.",
        ),
        Refusal::AnonymousUnknownLogin => (
            "логин анонимных клиентов не найден",
            "Укажите в security.anonymous_username идентификатор существующего брокера, устройства или реестра.",
        ),
        Refusal::AnonymousOrigin => (
            "анонимным клиентам с этим источником (Origin) вход запрещён",
            "Если вы доверяете странице, добавьте её схему, хост и порт в security.anonymous_origins.",
        ),
        Refusal::AnonymousWrongPassword => (
            "пароль анонимных клиентов неверен или удалён",
            "Запишите в security.anonymous_password_file действующий пароль для security.anonymous_username.",
        ),
        Refusal::CredentialRemoved => {
            ("пароль или сертификат удалён", "Задайте в устройстве действующий пароль или сертификат.")
        }
        Refusal::RegistryDisabled => (
            "реестр был отключён",
            "Включите реестр. Если он уже включён, устройство должно подключиться само.",
        ),
        Refusal::ForeignPage => (
            "веб-странице нужен пароль",
            "Войдите с паролем или укажите источник страницы в listen.websocket_origins.",
        ),
        Refusal::TakeoversTooOften => (
            "два клиента с одним логином и идентификатором клиента постоянно вытесняют друг друга",
            "Дайте каждому из них отдельный логин.",
        ),
        Refusal::ServerUnavailable => (
            "сервер был перегружен или выведен из работы",
            "Устройство должно повторить попытку само. Проверьте состояние сервера.",
        ),
        Refusal::OtherVersion => (
            "сервер не поддерживает такую версию MQTT",
            "Выберите в клиенте версию протокола 5 или 3.1.1 (иногда её обозначают цифрой 4).",
        ),
        Refusal::BadClientId => (
            "идентификатор клиента слишком длинный или пуст без флага clean session",
            "Задайте идентификатор длиной от 1 до 256 байт.",
        ),
        Refusal::BadWebSocket => (
            "нарушены правила MQTT поверх WebSocket",
            "Подключайтесь с подпротоколом mqtt и отправляйте двоичные кадры.",
        ),
        Refusal::ProxyHeader => (
            "сервер и балансировщик по-разному настроены на заголовок PROXY",
            "Сверьте listen.proxies с настройками балансировщика.",
        ),
        _ => {
            return refused_provisioning(refusal)
                .or_else(|| external::in_russian(refusal))
                .or_else(|| handshake::in_russian(refusal))
                .or_else(|| limits::in_russian(refusal));
        }
    })
}

fn refused_provisioning(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::DeviceDisabled => {
            ("устройство было отключено", "Включите его. Если оно уже включено, оно должно вернуться само.")
        }
        Refusal::NotListed => (
            "его центр сертификации допускает только устройства из списка, а такого имени там нет",
            "Создайте устройство с именем из сертификата, без пароля и сертификата, или удалите УЦ и добавьте его \
             заново с допуском всех устройств.",
        ),
        Refusal::NameTaken => (
            "у устройства с именем из его сертификата есть или были другие учётные данные",
            "Если вы знаете, у кого этот сертификат, добавьте его командой `rookery device certificate add`. \
             Автоматически принимается только сертификат, который начинается позже текущего, и только если текущий \
             был принят через УЦ или у его УЦ включён renew_registered.",
        ),
        Refusal::Blocked => (
            "устройство с именем из его сертификата было удалено",
            "Если ему можно вернуться, выполните `rookery registry unblock` с этим именем и выдайте новый сертификат.",
        ),
        Refusal::CertificateDates => (
            "срок его сертификата истёк или ещё не начался",
            "Выдайте ему новый сертификат или проверьте часы сервера и центра сертификации.",
        ),
        Refusal::CertificateName => (
            "в его сертификате нет имени, которое подходит устройству",
            "Задайте у центра name_from (по умолчанию CN) и name_pattern так, чтобы получалось одно имя не длиннее \
             50 латинских букв, цифр и знаков . _ : @ -",
        ),
        Refusal::CertificateSignature => (
            "алгоритм подписи его сертификата не поддерживается при автоматической регистрации",
            "Добавьте сертификат вручную или подпишите его с SHA-256, SHA-384 или SHA-512. RSA-PSS с солью, \
             длина которой не равна длине хеша, не проверяется.",
        ),
        Refusal::CertificateRevoked => (
            "УЦ отозвал сертификат или приостановил его действие, либо сам УЦ заблокирован",
            "Выпустите новый сертификат. Чтобы снять приостановку, отмените её в УЦ и загрузите новый CRL командой \
             `rookery registry authority revoke`. Чтобы снять блокировку УЦ, добавьте его снова, если он удалён, и \
             выполните `rookery registry authority lock-out --undo`.",
        ),
        Refusal::CertificateUsage => (
            "УЦ строгий, а сертификат не предназначен для клиента TLS",
            "Выпустите сертификат с назначениями clientAuth и digitalSignature и без неизвестных критических \
             расширений. Если вы знаете владельца этого сертификата, добавьте его командой `rookery device \
             certificate add`.",
        ),
        Refusal::AuthorityDates => (
            "УЦ строгий, а его собственный сертификат истёк или ещё не действует",
            "Замените сертификат УЦ обновлённым или проверьте часы сервера. Зарегистрированные сертификаты \
             продолжают работать.",
        ),
        Refusal::AuthorityRevoked => (
            "сохранённый список отзыва отзывает сам УЦ, поэтому УЦ не регистрирует новые сертификаты",
            "Выпустите сертификат в другом УЦ. Если ключ УЦ украден, глобальный администратор может отклонить и уже \
             зарегистрированные сертификаты командой `rookery registry authority lock-out`.",
        ),
        Refusal::CrlOutdated => (
            "список отзыва УЦ устарел, поэтому УЦ не регистрирует новые сертификаты",
            "Загрузите актуальный CRL командой `rookery registry authority revoke`. После этого устройство должно \
             подключиться само. Если УЦ больше не публикует списки, глобальный администратор может добавить \
             --no-deadline.",
        ),
        Refusal::OtherMachine => (
            "имя из его сертификата уже занято устройством с другим серийным номером или SAN",
            "Укажите в name_from центра уникальное поле, например serial_number. Если оборудование заменили, \
             добавьте этот сертификат устройству.",
        ),
        Refusal::OnboardingLimit => (
            "его центр сертификации подключает слишком много устройств сразу, или исчерпана квота",
            "Оно должно повторить попытку само. Иначе увеличьте per_minute центра или квоту.",
        ),
        _ => return None,
    })
}
