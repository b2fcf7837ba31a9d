//! `rookery status`, `rookery device why`, `rookery device find` and `rookery refused`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use rookery_engine::domain::device_type::DeviceType;

use super::LimitArgument;
use super::target::{MaybeRegistry, Target};

/// Options of `rookery status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArguments {
    /// Also exit with 1 if there are warnings, or if some could not be collected
    #[arg(long)]
    pub strict: bool,
    /// List only the warnings about clients and quotas, with everyone affected. A viewer role in one folder is enough
    #[arg(long)]
    pub warnings: bool,
}

/// The device to diagnose.
#[derive(Args, Clone, Debug)]
pub struct WhyArguments {
    #[command(flatten)]
    pub target: Target,
    /// Language of the explanation
    #[arg(long, value_enum, default_value_t = SentenceLanguage::En)]
    pub language: SentenceLanguage,
}

/// Languages of the `device why` explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SentenceLanguage {
    /// English
    En,
    /// Russian
    Ru,
}

impl SentenceLanguage {
    /// The language tag for the API.
    pub const fn tag(self) -> &'static str {
        match self {
            Self::En => "en",
            Self::Ru => "ru",
        }
    }
}

/// Which devices to find.
#[derive(Args, Clone, Debug)]
pub struct FindDevices {
    /// Part of a name, ID or label, or a whole label as KEY=VALUE; case-insensitive
    #[arg(value_name = "TEXT", required_unless_present_any = ["online", "offline", "device_type", "condition", "count_by"])]
    pub text: Option<String>,
    /// Only online devices
    #[arg(long, conflicts_with = "offline")]
    pub online: bool,
    /// Only offline devices
    #[arg(long)]
    pub offline: bool,
    /// Only this type: device, user or service
    #[arg(long = "type", value_name = "TYPE")]
    pub device_type: Option<DeviceType>,
    /// Filter by a CEL expression over device.id, device.name, device.type, device.labels, online, offline_s,
    /// last_report_s, silent, alarms, disabled, certificate_expiring and certificate_expires_in_s.
    /// Readers can also use config, state and in_sync, directly or on part("NAME"), and rollout("NAME")
    #[arg(long = "where", value_name = "EXPRESSION", value_parser = NonEmptyStringValueParser::new())]
    pub condition: Option<String>,
    /// Count the devices by the value of this expression instead of listing them
    #[arg(long, value_name = "EXPRESSION", value_parser = NonEmptyStringValueParser::new())]
    pub count_by: Option<String>,
    #[command(flatten)]
    pub registry: MaybeRegistry,
    #[command(flatten)]
    pub limit: LimitArgument,
}

/// List recently rejected connections and clients that reached a limit, and how to fix them
#[derive(Args, Clone, Debug)]
#[command(after_help = "Create a device from an unknown certificate:\n  \
    rookery refused FINGERPRINT | rookery device create pump-1 --registry-name plant-7 --certificate-file -")]
pub struct RefusedArguments {
    /// Print the certificate with this fingerprint instead
    pub fingerprint: Option<String>,
    /// Maximum number of clients to list
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
}
