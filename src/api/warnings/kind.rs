//! The kinds of warnings, each with a summary and advice in every language.

use crate::diagnosis::language::Language;

/// One kind of warning.
#[derive(Debug)]
pub struct WarningKind {
    /// The stable name in the API.
    pub code: &'static str,
    /// The summary and the advice.
    english: [&'static str; 2],
    russian: [&'static str; 2],
}

/// Every kind, the most urgent first.
pub(super) const KINDS: &[&WarningKind] = &[
    &WarningKind::PUBLISHERS_REJECTED,
    &WarningKind::QUEUE_QUOTA_REACHED,
    &WarningKind::ISSUER_UNREACHABLE,
    &WarningKind::AUTHENTICATOR_UNREACHABLE,
    &WarningKind::ANONYMOUS_REJECTED,
    &WarningKind::MEMORY_PRESSURE,
    &WarningKind::LIMIT_REACHED,
    &WarningKind::AUTHORITY_REVOKED,
    &WarningKind::CERTIFICATES_EXPIRING,
    &WarningKind::CRL_EXPIRING,
    &WarningKind::AUTHORITY_EXPIRING,
    &WarningKind::QUOTA_NEARLY_FULL,
    &WarningKind::RENAME_REFUSED,
    &WarningKind::DUPLICATE_NODE_NAME,
    &WarningKind::QUOTAS_DIFFER,
    &WarningKind::DRAIN_RATE_TOO_LOW,
    &WarningKind::ANONYMOUS_ACCESS_DIFFERS,
    &WarningKind::CALLS_WITHOUT_KEY,
    &WarningKind::AUTHORITY_UNDECIDED,
    &WarningKind::AUTHORITY_LENIENT,
    &WarningKind::ALARM_RULE_PROBLEM,
    &WarningKind::ROLLOUT_PAUSED,
    &WarningKind::DEVICES_SILENT,
    &WarningKind::SILENCE_UNCHECKED,
    &WarningKind::SESSION_STALLED,
    &WarningKind::MESSAGES_DROPPED,
    &WarningKind::PUBLISH_OVER_QUOTA,
    &WarningKind::SESSION_LIMIT,
    &WarningKind::MAILBOX_FULL,
    &WarningKind::SUBSCRIPTION_REJECTED,
    &WarningKind::PUBLISHES_DROPPED,
    &WarningKind::MESSAGES_NOT_STORED,
    &WarningKind::DELIVERIES_DROPPED,
    &WarningKind::SPOOL_LAGGING,
    &WarningKind::CATALOG_BUSY,
    &WarningKind::PARTITIONS_BUSY,
    &WarningKind::WAITING_FOR_MEMORY,
    &WarningKind::LARGE_BACKLOG,
    &WarningKind::MEMORY_UNMEASURED,
];

impl WarningKind {
    /// A node cannot fetch the keys of a token issuer.
    pub const ISSUER_UNREACHABLE: Self = Self {
        code: "issuer_unreachable",
        english: [
            "Token issuer unreachable",
            "Check the issuer's URL and the network. Tokens signed with new keys are rejected.",
        ],
        russian: [
            "Издатель токенов недоступен",
            "Проверьте URL издателя и сеть. Токены, подписанные новыми ключами, отклоняются.",
        ],
    };

    /// A registry rejects expired certificates, and some of its devices have an expiring one.
    pub const CERTIFICATES_EXPIRING: Self = Self {
        code: "certificates_expiring",
        english: [
            "Expiring device certificates",
            "Run `rookery device find --where certificate_expiring`. Renew if certificate_expires_in_s is low; otherwise install the new certificate.",
        ],
        russian: [
            "Истекающие сертификаты устройств",
            "Выполните `rookery device find --where certificate_expiring`. Если certificate_expires_in_s мало, выпустите новый сертификат, иначе установите уже выпущенный.",
        ],
    };

    /// A CRL of a registry's CA is outdated, or its successor should have been stored by now.
    pub const CRL_EXPIRING: Self = Self {
        code: "crl_expiring",
        english: [
            "Expiring revocation list",
            "Store a current CRL with `rookery registry authority revoke`. With an outdated list, the CA provisions no certificates.",
        ],
        russian: [
            "Истекающий список отзыва",
            "Загрузите актуальный CRL командой `rookery registry authority revoke`. С устаревшим списком УЦ не регистрирует новые сертификаты.",
        ],
    };

    /// A stored CRL revokes a CA that is not locked out.
    pub const AUTHORITY_REVOKED: Self = Self {
        code: "authority_revoked",
        english: [
            "Revoked CA",
            "The CA provisions nothing, but its registered certificates still connect. If its key was stolen, run `rookery registry authority lock-out`. Otherwise remove the CA.",
        ],
        russian: [
            "Отозванный УЦ",
            "УЦ не регистрирует новые сертификаты, но уже зарегистрированные подключаются. Если его ключ украден, выполните `rookery registry authority lock-out`. Иначе удалите УЦ.",
        ],
    };

    /// Two CAs of a registry have the same subject, and nobody has said whether they are related.
    pub const AUTHORITY_UNDECIDED: Self = Self {
        code: "authority_undecided",
        english: [
            "CAs with the same subject",
            "Run `rookery registry authority link` with --continues or --unrelated. Until then, the CRLs of one CA do not cover the other.",
        ],
        russian: [
            "УЦ с одинаковым именем",
            "Выполните `rookery registry authority link` с --continues или --unrelated. До тех пор CRL одного УЦ не действуют на другой.",
        ],
    };

    /// The certificate of a strict CA expires soon or has expired.
    pub const AUTHORITY_EXPIRING: Self = Self {
        code: "authority_expiring",
        english: [
            "Expiring strict CA",
            "Add the renewed CA certificate, or remove the CA. An expired strict CA provisions no certificates.",
        ],
        russian: [
            "Истекающий строгий УЦ",
            "Добавьте обновлённый сертификат УЦ или удалите УЦ. Истёкший строгий УЦ не регистрирует новые сертификаты.",
        ],
    };

    /// A CA is not strict, by an operator's choice or because an upgrade had to leave it so.
    pub const AUTHORITY_LENIENT: Self = Self {
        code: "authority_lenient",
        english: [
            "CA without strict checks",
            "A server certificate from this CA can take over the device with its name. Once the CA is valid and your devices get client certificates, set `strict: true` on it in a fleet file.",
        ],
        russian: [
            "УЦ без строгих проверок",
            "Серверный сертификат этого УЦ может занять место устройства с тем же именем. Когда УЦ действителен и выдаёт устройствам клиентские сертификаты, задайте ему `strict: true` в файле парка.",
        ],
    };

    /// An HTTP authenticator does not answer a node.
    pub const AUTHENTICATOR_UNREACHABLE: Self = Self {
        code: "authenticator_unreachable",
        english: [
            "Authenticator unreachable",
            "Check the authentication service and the network. Its clients may be unable to connect.",
        ],
        russian: [
            "Сервис аутентификации недоступен",
            "Проверьте сервис и сеть. Его клиенты могут не подключиться.",
        ],
    };

    /// The credentials that a node gives anonymous clients do not work.
    pub const ANONYMOUS_REJECTED: Self = Self {
        code: "anonymous_rejected",
        english: [
            "Anonymous clients rejected",
            "Set security.anonymous_username and security.anonymous_password_file to an existing ID and its password.",
        ],
        russian: [
            "Анонимные клиенты отклоняются",
            "Укажите в security.anonymous_username и security.anonymous_password_file существующий идентификатор и \
             его пароль.",
        ],
    };

    /// A limit has recently rejected a client, disconnected it, or dropped its messages.
    pub const LIMIT_REACHED: Self = Self {
        code: "limit_reached",
        english: [
            "Clients that reached a limit",
            "Change the client, or raise the limit: a folder's quota with `rookery quota set`, or a node setting on all \
             nodes. `rookery refused` lists every case.",
        ],
        russian: [
            "Клиенты, достигшие лимита",
            "Измените клиента или увеличьте лимит: квоту каталога командой `rookery quota set`, а параметр узла — на \
             всех узлах. Все случаи покажет `rookery refused`.",
        ],
    };

    /// A node has more sessions than it can drain at the configured rate within its grace period.
    pub const DRAIN_RATE_TOO_LOW: Self = Self {
        code: "drain_rate_too_low",
        english: [
            "A stop would exceed the drain rate",
            "Raise node.drain_rate, or allow more time: node.grace_period_s with the supervisor's stop timeout, or the chart's \
             drain.terminationGracePeriodSeconds.",
        ],
        russian: [
            "При остановке скорость отключения клиентов будет превышена",
            "Увеличьте node.drain_rate или время остановки: node.grace_period_s вместе с тайм-аутом службы либо \
             drain.terminationGracePeriodSeconds в чарте.",
        ],
    };

    /// A node is near its memory limit.
    pub const MEMORY_PRESSURE: Self = Self {
        code: "memory_pressure",
        english: [
            "Memory nearly full",
            "Give the node more memory, or shrink the largest part of its memory (see `rookery usage`). \
             More nodes help only with connections.",
        ],
        russian: [
            "Память почти исчерпана",
            "Выделите узлу больше памяти или сократите самую большую её часть (см. `rookery usage`). \
             Новые узлы помогут только с подключениями.",
        ],
    };

    /// The queues of a registry or broker have their fair share of the disks. `rookery status` fails.
    pub const PUBLISHERS_REJECTED: Self = Self {
        code: "publishers_rejected",
        english: [
            "No disk space for queues",
            "Messages for queues are rejected. Find the backlogs with `rookery queue list`, and delete forgotten sessions with `rookery session delete`, or add disk space.",
        ],
        russian: [
            "Нет места на диске для очередей",
            "Сообщения для очередей отклоняются. Найдите большие очереди командой `rookery queue list` и удалите забытые сессии командой `rookery session delete` или добавьте места на диске.",
        ],
    };

    /// The queues of a folder have reached its quota.
    pub const QUEUE_QUOTA_REACHED: Self = Self {
        code: "queue_quota_reached",
        english: [
            "Queue quota reached",
            "Messages for queues are rejected. Find the backlogs with `rookery queue list`, and delete forgotten sessions with `rookery session delete`, or raise the quota.",
        ],
        russian: [
            "Квота очередей исчерпана",
            "Сообщения для очередей отклоняются. Найдите большие очереди командой `rookery queue list` и удалите забытые сессии командой `rookery session delete` или увеличьте квоту.",
        ],
    };

    /// Most of a quota is used.
    pub const QUOTA_NEARLY_FULL: Self = Self {
        code: "quota_nearly_full",
        english: [
            "Quota nearly full",
            "Find the largest users with `rookery usage`, then free space or raise the quota.",
        ],
        russian: [
            "Квота почти исчерпана",
            "Найдите крупнейших потребителей командой `rookery usage`, затем освободите место или увеличьте квоту.",
        ],
    };

    /// [`Self::QUOTA_NEARLY_FULL`] from 100% on. It has the same code, so that an alert does not end at the limit.
    const QUOTA_REACHED: Self = Self {
        code: Self::QUOTA_NEARLY_FULL.code,
        english: ["Quota reached or exceeded", Self::QUOTA_NEARLY_FULL.english[1]],
        russian: ["Квота исчерпана или превышена", Self::QUOTA_NEARLY_FULL.russian[1]],
    };

    /// A node is configured with another member's name.
    pub const RENAME_REFUSED: Self = Self {
        code: "rename_refused",
        english: [
            "Node rename refused",
            "Set a unique node.name and restart the node. To swap two names, use a third name in between.",
        ],
        russian: [
            "Переименование узла отклонено",
            "Задайте уникальное node.name и перезапустите узел. Чтобы обменять два имени, используйте третье.",
        ],
    };

    /// Members share a name, which earlier releases allowed. This is a notice.
    pub const DUPLICATE_NODE_NAME: Self = Self {
        code: "duplicate_node_name",
        english: [
            "Nodes with the same name",
            "Set a unique node.name on each of these nodes and restart it. Until then, select them by ID.",
        ],
        russian: [
            "Узлы с одинаковым именем",
            "Задайте каждому узлу уникальное node.name и перезапустите его. До этого выбирайте узлы по ID.",
        ],
    };

    /// A node's configuration has other quotas than the cluster. This is a notice.
    pub const QUOTAS_DIFFER: Self = Self {
        code: "quotas_differ",
        english: [
            "Configured quotas differ",
            "The cluster's value applies. Give all nodes the same [quotas] section, and restart those that you change.",
        ],
        russian: [
            "Настроенные квоты различаются",
            "Действует значение кластера. Задайте всем узлам одинаковый раздел [quotas] и перезапустите изменённые.",
        ],
    };

    /// A token calls devices without an idempotency key, while the cluster still accepts that. This is a notice.
    pub const CALLS_WITHOUT_KEY: Self = Self {
        code: "calls_without_key",
        english: [
            "Calls without an Idempotency-Key",
            "Make these callers send the header. Their calls will fail once the cluster writes data format 12.",
        ],
        russian: [
            "Вызовы без Idempotency-Key",
            "Добавьте заголовок в этих клиентах. С формата данных 12 их вызовы будут отклоняться.",
        ],
    };

    /// The nodes do not all admit the same anonymous clients. This is a notice.
    pub const ANONYMOUS_ACCESS_DIFFERS: Self = Self {
        code: "anonymous_access_differs",
        english: [
            "Anonymous access differs between nodes",
            "Unless this is intended, give all nodes the same security.anonymous_* settings, and restart those that you \
             change.",
        ],
        russian: [
            "Анонимный доступ на узлах различается",
            "Если так не задумано, задайте всем узлам одинаковые параметры security.anonymous_* и перезапустите \
             изменённые.",
        ],
    };

    /// An alarm rule may miss alarms. Some causes make this a notice.
    pub const ALARM_RULE_PROBLEM: Self = Self {
        code: "alarm_rule_problem",
        english: [
            "Alarm rules that may miss alarms",
            "Remove the named cause. Until then, a device may have a fault without an alarm. See `rookery output get`.",
        ],
        russian: [
            "Правила, которые могут пропускать тревоги",
            "Устраните названную причину. До тех пор неисправность устройства может не вызвать тревогу. См. `rookery output get`.",
        ],
    };

    /// A rollout has paused itself, because devices failed or a quota is reached.
    pub const ROLLOUT_PAUSED: Self = Self {
        code: "rollout_paused",
        english: [
            "Paused rollouts",
            "Inspect the failures with `rookery rollout devices`, or raise the quota. Then resume or cancel the rollout.",
        ],
        russian: [
            "Приостановленные развёртывания",
            "Изучите сбои командой `rookery rollout devices` или увеличьте квоту. Затем возобновите или отмените развёртывание.",
        ],
    };

    /// Many devices of a registry have stopped publishing.
    pub const DEVICES_SILENT: Self = Self {
        code: "devices_silent",
        english: [
            "Silent devices",
            "List them with `rookery device find --where silent`, and run `rookery device why` for one of them.",
        ],
        russian: [
            "Молчащие устройства",
            "Найдите их командой `rookery device find --where silent` и выполните `rookery device why` для одного.",
        ],
    };

    /// The cluster cannot confirm that it has recorded all reports, so it marks no device as silent.
    pub const SILENCE_UNCHECKED: Self = Self {
        code: "silence_unchecked",
        english: [
            "Silent devices are not being detected",
            "A node cannot record device activity. Look for a full disk or a failing node in `rookery cluster status`.",
        ],
        russian: [
            "Молчащие устройства не выявляются",
            "Узел не может записать активность устройств. Проверьте диски и узлы: `rookery cluster status`.",
        ],
    };

    /// A connected client does not acknowledge its messages.
    pub const SESSION_STALLED: Self = Self {
        code: "session_stalled",
        english: [
            "Stalled sessions",
            "Make the client acknowledge every message. `rookery queue peek` shows what a persistent session holds.",
        ],
        russian: [
            "Зависшие сессии",
            "Клиент должен подтверждать каждое сообщение. Очередь постоянной сессии покажет `rookery queue peek`.",
        ],
    };

    /// Messages were recently dropped.
    pub const MESSAGES_DROPPED: Self = Self {
        code: "messages_dropped",
        english: [
            "Dropped messages",
            "Reconnect or speed up the subscriber, raise the queue limit, or delete an abandoned session.",
        ],
        russian: [
            "Отброшенные сообщения",
            "Подключите или ускорьте подписчика, увеличьте лимит очереди либо удалите заброшенную сессию.",
        ],
    };

    /// A publish was recently rejected at a quota or limit.
    pub const PUBLISH_OVER_QUOTA: Self = Self {
        code: "publish_over_quota",
        english: [
            "Publishers over a quota",
            "Raise the quota, or free space; see `rookery usage`. `rookery device why` explains one device's case.",
        ],
        russian: [
            "Издатели превысили квоту",
            "Увеличьте квоту или освободите место; см. `rookery usage`. Подробности покажет `rookery device why`.",
        ],
    };

    /// A persistent session was recently deleted with its messages, because its username had too many sessions.
    pub const SESSION_LIMIT: Self = Self {
        code: "session_limit",
        english: [
            "Messages discarded at a session limit",
            "If many clients share the username, raise the quota or give each client its own device. Otherwise, make \
             the client keep its client ID.",
        ],
        russian: [
            "Сообщения удалены из-за лимита сессий",
            "Если под одним логином работает много клиентов, увеличьте квоту или создайте каждому своё устройство. \
             Иначе задайте клиенту постоянный идентификатор.",
        ],
    };

    /// A device's mailbox accepts no more commands.
    pub const MAILBOX_FULL: Self = Self {
        code: "mailbox_full",
        english: [
            "Full mailboxes",
            "New commands are rejected. Run `rookery device why`, or cancel commands that are no longer needed.",
        ],
        russian: [
            "Заполненные очереди команд",
            "Новые команды отклоняются. Выполните `rookery device why` или отмените ненужные команды.",
        ],
    };

    /// A client was refused a subscription.
    pub const SUBSCRIPTION_REJECTED: Self = Self {
        code: "subscription_rejected",
        english: [
            "Rejected subscriptions",
            "Check the filter, the topic rules and the limit. Then make the client subscribe again.",
        ],
        russian: [
            "Отклонённые подписки",
            "Проверьте фильтр, правила и лимит. Затем клиент должен подписаться заново.",
        ],
    };

    /// A device's forbidden messages are dropped without an error. This is a notice.
    pub const PUBLISHES_DROPPED: Self = Self {
        code: "publishes_dropped",
        english: [
            "Messages acknowledged and dropped",
            "Unless this is intended, add a topic rule or the label that a rule selects. Run `rookery device why`.",
        ],
        russian: [
            "Сообщения подтверждены и отброшены",
            "Если так не задумано, добавьте правило или метку, по которой оно выбирает устройства. Выполните \
             `rookery device why`.",
        ],
    };

    /// A retained message or state with QoS 0 was not stored. This is a notice.
    pub const MESSAGES_NOT_STORED: Self = Self {
        code: "messages_not_stored",
        english: [
            "QoS 0 messages not stored",
            "Their topics may keep an older value. Remove the cause, and publish the values again.",
        ],
        russian: [
            "Сообщения QoS 0 не сохранены",
            "В их топиках может остаться прежнее значение. Устраните причину и опубликуйте значения заново.",
        ],
    };

    /// QoS 0 messages did not fit into a subscriber's send buffer. This is a notice.
    pub const DELIVERIES_DROPPED: Self = Self {
        code: "deliveries_dropped",
        english: [
            "QoS 0 messages dropped for slow subscribers",
            "Speed up the subscriber, raise limits.outbox_bytes_max, or use QoS 1 with a persistent session.",
        ],
        russian: [
            "Сообщения QoS 0 не доставлены медленным подписчикам",
            "Ускорьте подписчика, увеличьте limits.outbox_bytes_max или используйте QoS 1 с постоянной сессией.",
        ],
    };

    /// Stored messages wait for the partitions to queue them. This is a notice.
    pub const SPOOL_LAGGING: Self = Self {
        code: "spool_lagging",
        english: [
            "Stored messages are queued late",
            "Look for a stopped partition with `rookery partition list`. Otherwise, make the largest user store fewer \
             messages, or delete its unused sessions.",
        ],
        russian: [
            "Сохранённые сообщения поздно попадают в очереди",
            "Проверьте, не остановлена ли партиция: `rookery partition list`. Иначе сократите поток сохраняемых \
             сообщений крупнейшего потребителя или удалите его ненужные сессии.",
        ],
    };

    /// A node spends most of its time applying the catalog's log. This is a notice, because an import does that too.
    pub const CATALOG_BUSY: Self = Self {
        code: "catalog_busy",
        english: [
            "Connects and stored messages are near the cluster's limit",
            "More nodes do not help. Spread the devices' wakes over time, publish readings to `events` instead of \
             `state`, or use faster cores.",
        ],
        russian: [
            "Подключения и сохраняемые сообщения близки к пределу кластера",
            "Новые узлы не помогут. Распределите пробуждения устройств по времени, публикуйте показания в `events` \
             вместо `state` или используйте более быстрые ядра.",
        ],
    };

    /// The thread of a node's partitions is busy most of the time. This is a notice.
    pub const PARTITIONS_BUSY: Self = Self {
        code: "partitions_busy",
        english: ["Queued messages are near a node's limit", "Add nodes, which then share the partitions."],
        russian: [
            "Поток сообщений в очереди близок к пределу узла",
            "Добавьте узлы: партиции распределятся между ними.",
        ],
    };

    /// A node has made a tenant's work wait for credit for some seconds. This is a notice.
    pub const WAITING_FOR_MEMORY: Self = Self {
        code: "waiting_for_memory",
        english: [
            "Messages wait for memory",
            "Nothing is lost. Speed up the subscribers with large backlogs, or give the node more memory.",
        ],
        russian: [
            "Сообщения ожидают памяти",
            "Ничего не теряется. Ускорьте подписчиков с большой очередью или выделите узлу больше памяти.",
        ],
    };

    /// A subscriber has one of the largest backlogs on a node where work waits for memory. This is a notice.
    pub const LARGE_BACKLOG: Self = Self {
        code: "large_backlog",
        english: [
            "Subscribers hold memory that others wait for",
            "Speed up or disconnect the subscriber. With QoS 1 and a persistent session, its backlog waits on disk.",
        ],
        russian: [
            "Подписчики занимают память, которую ждут другие",
            "Ускорьте или отключите подписчика. При QoS 1 и постоянной сессии его очередь хранится на диске.",
        ],
    };

    /// A node finds no figure for its memory use. This is a notice.
    pub const MEMORY_UNMEASURED: Self = Self {
        code: "memory_unmeasured",
        english: ["Memory is not measured", "Run the node on Linux, with a readable /proc."],
        russian: ["Память не измеряется", "Запустите узел в Linux с доступным для чтения /proc."],
    };

    /// The kind whose texts fit a case of this weight. The weight of a quota is its use in percent.
    pub(super) fn at_weight(&self, weight: u64) -> &Self {
        if self.code == Self::QUOTA_NEARLY_FULL.code && weight >= 100 { &Self::QUOTA_REACHED } else { self }
    }

    /// The summary and the advice.
    pub(super) fn texts(&self, language: Language) -> [&'static str; 2] {
        match language {
            Language::English => self.english,
            Language::Russian => self.russian,
        }
    }
}
