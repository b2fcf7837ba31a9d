//! The settings of each target type, and their validation.

use std::collections::BTreeMap;

use rookery_egress::error::{InvalidKey, require};
use rookery_egress::settings::connection::{ProxyKeys, TlsKeys, check_headers, check_url};
use rookery_egress::url::{HostPort, TargetUrl};
use rookery_engine::mqtt::characters::is_sendable;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use super::child::ChildKeys;
use super::oauth::OauthKeys;
use super::split::TARGETS;

/// Maximum number of Kafka brokers.
const ENTRIES_MAX: usize = 32;
/// Maximum length of a name in a target's settings.
const NAME_BYTES_MAX: usize = 256;

/// The placeholder that remains after a secret has been extracted.
type SecretMark = Option<IgnoredAny>;

/// Exactly one target.
#[derive(Debug, Clone)]
pub(crate) enum TargetKeys {
    Http(HttpKeys),
    Postgres(PostgresKeys),
    Influx(InfluxKeys),
    Kafka(KafkaKeys),
    Mqtt(MqttKeys),
    Child(ChildKeys),
    Republish(RepublishKeys),
    Alarm(AlarmKeys),
}

/// How records become the body of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum HttpBody {
    #[default]
    Single,
    Array,
    Lines,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum HttpMethod {
    Post,
    Put,
    Patch,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpKeys {
    /// Only the origin, if there is a `secret_url`.
    pub url: TargetUrl,
    #[serde(rename = "secret_url")]
    _secret_url: SecretMark,
    /// A value that is not a string is the placeholder for a secret.
    #[serde(default)]
    pub headers: BTreeMap<String, Json>,
    #[serde(rename = "signing_key")]
    _signing_key: SecretMark,
    #[serde(default)]
    pub body: HttpBody,
    pub method: Option<HttpMethod>,
    pub oauth: Option<Box<OauthKeys>>,
    pub proxy: Option<Box<ProxyKeys>>,
    #[serde(default)]
    pub tls: TlsKeys,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PostgresKeys {
    pub url: TargetUrl,
    pub table: String,
    /// The columns of the unique key by which rows are replaced.
    #[serde(default)]
    pub upsert: Vec<String>,
    #[serde(rename = "password")]
    _password: SecretMark,
    #[serde(default)]
    pub tls: TlsKeys,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct InfluxKeys {
    pub url: TargetUrl,
    #[serde(rename = "token")]
    _token: SecretMark,
    pub measurement: String,
    #[serde(default)]
    pub tags: Vec<String>,
    #[serde(default)]
    pub integers: Vec<String>,
    pub time: Option<String>,
    pub proxy: Option<Box<ProxyKeys>>,
    #[serde(default)]
    pub tls: TlsKeys,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) enum SaslMechanism {
    #[serde(rename = "plain")]
    Plain,
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KafkaCompression {
    None,
    Gzip,
    Snappy,
    Lz4,
}

/// Which time becomes a record's timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KafkaTimestamp {
    Received,
    Sent,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "kafka"), allow(dead_code))]
pub(crate) struct SaslKeys {
    pub mechanism: SaslMechanism,
    pub username: String,
    #[serde(rename = "password")]
    _password: IgnoredAny,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "kafka"), allow(dead_code))]
pub(crate) struct KafkaKeys {
    brokers: Vec<String>,
    pub topic: String,
    /// The expression for the record key.
    pub key: Option<String>,
    pub compression: Option<KafkaCompression>,
    pub timestamp: Option<KafkaTimestamp>,
    pub sasl: Option<SaslKeys>,
    #[serde(default)]
    pub tls: TlsKeys,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MqttKeys {
    pub url: TargetUrl,
    pub client_id: Option<String>,
    pub username: Option<String>,
    password: SecretMark,
    #[serde(default)]
    pub prefix: String,
    #[serde(default)]
    pub receive: Vec<String>,
    /// See [`super::built_in_receive`].
    #[serde(default)]
    pub(super) receives_built_in: bool,
    #[serde(default)]
    pub tls: TlsKeys,
    /// Whether the bridge receives topics that it also sends. Only MQTT 5 keeps such messages from circling.
    #[serde(skip)]
    pub is_two_way: bool,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RepublishKeys {
    /// The expression for the topic.
    pub topic: String,
    /// The expression for the payload.
    pub payload: Option<String>,
    #[serde(default)]
    pub retain: bool,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AlarmKeys {
    pub raise: String,
    pub clear: Option<String>,
    #[serde(rename = "for")]
    pub pending_for: Option<String>,
    pub severity: Option<String>,
    pub key: Option<String>,
    pub time: Option<String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

impl TargetKeys {
    /// Checks that exactly one target is given, and validates it.
    pub fn one_of(given: impl IntoIterator<Item = Self>) -> Result<Self, InvalidKey> {
        let mut given = given.into_iter();
        let (Some(target), None) = (given.next(), given.next()) else {
            return Err(InvalidKey::new("target", format!("must be exactly one of {}", TARGETS.join(", "))));
        };
        target.check().map_err(|it| it.within(target.name()))?;
        Ok(target)
    }

    /// The name of the target's setting, such as `http`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Http(_) => "http",
            Self::Postgres(_) => "postgres",
            Self::Influx(_) => "influx",
            Self::Kafka(_) => "kafka",
            Self::Mqtt(_) => "mqtt",
            Self::Child(_) => "child",
            Self::Republish(_) => "republish",
            Self::Alarm(_) => "alarm",
        }
    }

    /// The setting whose expression gives a record's key, and that expression.
    pub fn key_expression(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::Kafka(kafka) => Some(("kafka.key", kafka.key.as_deref()?)),
            Self::Child(child) => Some(("child.name", &child.name)),
            Self::Republish(republish) => Some(("republish.topic", &republish.topic)),
            _ => None,
        }
    }

    fn url_and_tls(&self) -> (Option<&TargetUrl>, Option<&TlsKeys>) {
        match self {
            Self::Http(HttpKeys { url, tls, .. })
            | Self::Postgres(PostgresKeys { url, tls, .. })
            | Self::Influx(InfluxKeys { url, tls, .. })
            | Self::Mqtt(MqttKeys { url, tls, .. }) => (Some(url), Some(tls)),
            Self::Kafka(kafka) => (None, Some(&kafka.tls)),
            Self::Child(_) | Self::Republish(_) | Self::Alarm(_) => (None, None),
        }
    }

    /// The configured hosts and ports.
    pub fn addresses(&self) -> Vec<HostPort> {
        match self {
            Self::Kafka(kafka) => kafka.addresses().flatten().collect(),
            _ => self.url_and_tls().0.map(|url| url.address.clone()).into_iter().collect(),
        }
    }

    pub fn proxy(&self) -> Option<&ProxyKeys> {
        match self {
            Self::Http(HttpKeys { proxy, .. }) | Self::Influx(InfluxKeys { proxy, .. }) => proxy.as_deref(),
            _ => None,
        }
    }

    /// The TLS settings; `None` if the target does not use TLS.
    pub fn tls(&self) -> Option<&TlsKeys> {
        let (url, tls) = self.url_and_tls();
        let is_plain = match self {
            Self::Postgres(postgres) => {
                postgres.url.parameter("sslmode").is_some_and(|mode| mode == "disable")
            }
            _ => url.is_some_and(|url| matches!(url.scheme(), "http" | "mqtt")),
        };
        tls.filter(|tls| !is_plain && tls.is_wanted != Some(false))
    }

    fn check(&self) -> Result<(), InvalidKey> {
        self.proxy().map_or(Ok(()), ProxyKeys::check)?;
        match self {
            Self::Http(http) => {
                check_url(&http.url, ["https", "http"], &http.tls).and_then(|()| http.check())
            }
            Self::Influx(influx) => {
                check_url(&influx.url, ["https", "http"], &influx.tls).and_then(|()| influx.check())
            }
            Self::Mqtt(mqtt) => {
                check_url(&mqtt.url, ["mqtts", "mqtt"], &mqtt.tls).and_then(|()| mqtt.check())
            }
            Self::Postgres(postgres) => postgres.check(),
            Self::Kafka(kafka) => kafka.check(),
            Self::Child(child) => child.check(),
            Self::Republish(_) | Self::Alarm(_) => Ok(()),
        }
    }
}

fn check_name(key: &str, name: &str) -> Result<(), InvalidKey> {
    let is_fit = (1..=NAME_BYTES_MAX).contains(&name.len()) && is_sendable(name);
    require(is_fit, key, format_args!("must have 1 to {NAME_BYTES_MAX} bytes, and no control character"))
}

fn check_field(fields: &BTreeMap<String, String>, key: &str, name: &str) -> Result<(), InvalidKey> {
    require(fields.contains_key(name), key, format_args!("must name one of `fields` (got {name:?})"))
}

impl HttpKeys {
    fn check(&self) -> Result<(), InvalidKey> {
        self.oauth.iter().try_for_each(|oauth| oauth.check())?;
        let has_authorization = self.headers.keys().any(|name| name.eq_ignore_ascii_case("authorization"));
        require(
            self.oauth.is_none() || !has_authorization,
            "oauth",
            "cannot be combined with the header Authorization",
        )?;
        check_headers(&self.headers)
    }
}

impl PostgresKeys {
    fn check(&self) -> Result<(), InvalidKey> {
        let is_whole = self.url.user.is_some() && !self.url.path().is_empty();
        let form = "must be postgres://USER@HOST:PORT/DATABASE";
        require(matches!(self.url.scheme(), "postgres" | "postgresql") && is_whole, "url", form)?;
        self.url.parameters().try_for_each(|(name, value)| self.check_parameter(&name, &value))?;
        check_name("table", &self.table)?;
        let (schema, table) = self.table.split_once('.').unwrap_or(("public", &self.table));
        require(!schema.is_empty() && !table.is_empty(), "table", "must be TABLE or SCHEMA.TABLE")
    }

    /// Accepts the libpq parameters that cloud consoles put into their URLs.
    fn check_parameter(&self, name: &str, value: &str) -> Result<(), InvalidKey> {
        let one_of = |allowed: &[&str]| {
            require(
                allowed.contains(&value),
                "url",
                format_args!("{name} must be one of {}", allowed.join(", ")),
            )
        };
        match name {
            "sslmode" => {
                one_of(&["disable", "allow", "prefer", "require", "verify-ca", "verify-full"])?;
                let agrees = matches!(value, "allow" | "prefer")
                    || self.tls.is_wanted.is_none_or(|is_wanted| is_wanted == (value != "disable"));
                require(agrees, "tls", format_args!("contradicts sslmode={value} in the URL"))
            }
            "channel_binding" => one_of(&["disable", "prefer", "require"]),
            "target_session_attrs" => one_of(&["any", "read-write", "primary"]),
            "sslrootcert" if value == "system" => Ok(()),
            "sslrootcert" | "sslcert" | "sslkey" => Err(InvalidKey::new(
                "url",
                format!("{name} names a file: use tls.ca, tls.certificate and tls.key"),
            )),
            "application_name" | "options" | "connect_timeout" | "pgbouncer" => Ok(()),
            _ => Err(InvalidKey::new("url", format!("has the unsupported parameter {name:?}"))),
        }
    }

    pub(super) fn check_fields(&self, fields: &BTreeMap<String, String>) -> Result<(), InvalidKey> {
        self.upsert.iter().try_for_each(|name| check_field(fields, "postgres.upsert", name))?;
        let has_value = fields.keys().any(|name| !self.upsert.contains(name));
        require(has_value, "postgres.upsert", "must leave at least one of `fields` to update")
    }
}

impl InfluxKeys {
    fn check(&self) -> Result<(), InvalidKey> {
        require(
            self.url.parameter("p").is_none(),
            "url",
            "must have no password: `token` takes USER:PASSWORD",
        )?;
        let is_exact =
            self.url.parameter("precision").is_none_or(|it| ["n", "ns", "nanosecond"].contains(&it.as_str()));
        require(is_exact, "url", "must have no precision but ns: times are written in nanoseconds")?;
        require(
            !self.url.path().is_empty(),
            "url",
            "must be the whole write URL, such as http://HOST:8086/write?db=NAME",
        )?;
        check_name("measurement", &self.measurement)?;
        require(
            !self.measurement.starts_with('#') && !self.measurement.contains('\\'),
            "measurement",
            "must not begin with # or have a backslash",
        )
    }

    pub(super) fn check_fields(&self, fields: &BTreeMap<String, String>) -> Result<(), InvalidKey> {
        let known = |key: &str, name: &str| check_field(fields, key, name);
        self.tags.iter().try_for_each(|tag| known("influx.tags", tag))?;
        self.time.iter().try_for_each(|time| known("influx.time", time))?;
        require(
            !fields.keys().any(|name| name.contains('\\')),
            "fields",
            "a name must have no backslash for InfluxDB",
        )?;
        let is_time = |name: &String| self.time.as_ref() == Some(name);
        require(
            fields.keys().all(|name| name != "time" || is_time(name)),
            "fields.time",
            "is reserved by InfluxDB, unless `influx.time` names it",
        )?;
        for name in &self.integers {
            known("influx.integers", name)?;
            let is_value = !self.tags.contains(name) && !is_time(name);
            require(
                is_value,
                "influx.integers",
                format_args!("must not name a tag or the time (got {name:?})"),
            )?;
        }
        let has_value = fields.keys().any(|name| !self.tags.contains(name) && !is_time(name));
        require(has_value, "fields", "must have one that is neither a tag nor the time")
    }
}

impl KafkaKeys {
    fn addresses(&self) -> impl Iterator<Item = Option<HostPort>> {
        self.brokers.iter().map(|broker| {
            let url = TargetUrl::try_from(format!("kafka://{broker}")).ok()?;
            (url.authority() == broker).then_some(url.address)
        })
    }

    fn check(&self) -> Result<(), InvalidKey> {
        require(cfg!(feature = "kafka"), "brokers", "this program was built without the feature `kafka`")?;
        let are_fit =
            (1..=ENTRIES_MAX).contains(&self.brokers.len()) && self.addresses().all(|it| it.is_some());
        require(
            are_fit,
            "brokers",
            format_args!("must be a list of 1 to {ENTRIES_MAX} HOST:PORT addresses"),
        )?;
        self.sasl.iter().try_for_each(|sasl| check_name("sasl.username", &sasl.username))?;
        check_name("topic", &self.topic)
    }
}

/// Splits a filter of `receive` into `$share/GROUP/`, which is empty for an ordinary filter, and the topic filter.
pub(crate) fn split_shared(filter: &str) -> (&str, &str) {
    let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    filter.split_at(shared.map_or(0, |(_, topic_filter)| filter.len() - topic_filter.len()))
}

pub(crate) fn is_shared(filter: &str) -> bool {
    !split_shared(filter).0.is_empty()
}

impl MqttKeys {
    fn check(&self) -> Result<(), InvalidKey> {
        require(self.url.path().is_empty() && !self.url.has_query(), "url", "must end after the port")?;
        self.client_id.iter().try_for_each(|it| check_name("client_id", it))?;
        self.username.iter().try_for_each(|it| check_name("username", it))?;
        require(
            self.password.is_none() || self.username.is_some(),
            "username",
            "must be given with a password",
        )?;
        if !self.prefix.is_empty() {
            check_name("prefix", &self.prefix)?;
        }
        require(!self.prefix.contains(['+', '#']), "prefix", "must have no wildcard")?;
        let is_level = self.prefix.is_empty() || self.prefix.ends_with('/');
        let begins_wild = self.receive.iter().any(|filter| filter.starts_with(['+', '#']));
        require(
            is_level || !begins_wild,
            "prefix",
            "must end with / if a filter of `receive` begins with a wildcard",
        )
    }
}
