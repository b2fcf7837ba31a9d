//! `Debug` for messages that carry secrets. It prints only the type name, so that logs and errors leak nothing. The
//! list must match `MESSAGES_WITH_SECRETS` in `proto/generate`.

use std::fmt;

use crate::rookery::admin::v1 as admin;
use crate::rookery::cluster::v1 as cluster;
use crate::rookery::devices::v1 as device_management;
use crate::rookery::fleet::v1 as fleet;
use crate::rookery::identity::v1 as identity;
use crate::rookery::node::v1 as node;
use crate::rookery::outputs::v1 as outputs;
use crate::rookery::storage::v1 as storage;
use crate::yandex::cloud::iam::v1 as iam;
use crate::yandex::cloud::iot::broker::v1 as broker;
use crate::yandex::cloud::iot::devices::v1 as devices;

macro_rules! redact {
    ($($message:path),* $(,)?) => {$(
        impl fmt::Debug for $message {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.debug_struct(stringify!($message)).finish_non_exhaustive()
            }
        }
    )*};
}

redact!(
    devices::CreateDeviceRequest,
    devices::AddDevicePasswordRequest,
    devices::CreateRegistryRequest,
    devices::AddRegistryPasswordRequest,
    broker::CreateBrokerRequest,
    broker::AddBrokerPasswordRequest,
    iam::CreateIamTokenRequest,
    iam::CreateIamTokenResponse,
    admin::BrowserLogin,
    admin::CliLogin,
    admin::CreateTokenResponse,
    admin::FinishBrowserLoginRequest,
    admin::FinishCliLoginRequest,
    admin::LoginResult,
    cluster::JoinResponse,
    device_management::CsvDevice,
    device_management::ParseCsvRequest,
    fleet::Password,
    identity::Authenticator,
    identity::Issuer,
    identity::TestAuthenticatorRequest,
    identity::TestIssuerRequest,
    node::SecretKeys,
    node::Trust,
    outputs::Output,
    storage::ApiToken,
    storage::Issuer,
    storage::NewPassword,
    storage::Password,
);
