//! Declares what each command does to a cluster, and whether a protected context asks first.
//!
//! No match here has a wildcard arm, so a new command does not compile until it is classified.

use self::CommandEffect::{Asks, AsksItself, Changes, Local, Reads};
use crate::CliCommand;
use crate::arguments::admin::{OperationCommand, TokenCommand};
use crate::arguments::alarm::AlarmCommand;
use crate::arguments::authority::AuthorityCommand;
use crate::arguments::backup::BackupCommand;
use crate::arguments::broker::BrokerCommand;
use crate::arguments::cluster::{ClusterCommand, NodeCommand, SessionCommand, SpaceCommand};
use crate::arguments::credential::{AllCertificatesCommand, CertificateCommand, PasswordCommand};
use crate::arguments::device::DeviceCommand;
use crate::arguments::device_command::MailboxAction;
use crate::arguments::group::GroupCommand;
use crate::arguments::identity::{AuthenticatorCommand, IssuerCommand};
use crate::arguments::message::MessageCommand;
use crate::arguments::output::{DeadLetterCommand, OutputCommand};
use crate::arguments::queue::{PartitionCommand, QueuesCommand};
use crate::arguments::registry::{ExportCommand, RegistryCommand};
use crate::arguments::rollout::RolloutSubcommand;
use crate::arguments::rule::RuleCommand;
use crate::arguments::target::OwnerArguments;
use crate::arguments::twin::TwinCommand;
use crate::arguments::usage::QuotaCommand;

/// What a command does to the cluster at the endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CommandEffect {
    /// Works on local files, on the user's login, or as an ordinary MQTT client.
    Local,
    /// Changes nothing. Only such a command finds a name outside the default folder.
    Reads,
    /// Adds something or changes one thing. A protected context does not ask.
    Changes,
    /// Is far-reaching. A protected context asks before the command starts. The text continues "This command will".
    Asks(String),
    /// Can be far-reaching. The command measures its extent, and calls `CommandContext::approve`.
    AsksItself,
}

impl CommandEffect {
    pub(crate) fn is_change(&self) -> bool {
        !matches!(self, Local | Reads)
    }
}

impl CliCommand {
    pub(crate) fn effect(&self) -> CommandEffect {
        match self {
            Self::Serve(_)
            | Self::Demo(_)
            | Self::Doctor(_)
            | Self::Ready(_)
            | Self::Context(_)
            | Self::Login(_)
            | Self::Logout
            | Self::Import(_)
            | Self::Mqtt(_)
            | Self::Completion { .. }
            | Self::Backup(BackupCommand::Verify(_) | BackupCommand::Restore(_)) => Local,
            Self::Export(_)
            | Self::Audit(_)
            | Self::Status(_)
            | Self::Top(_)
            | Self::Refused(_)
            | Self::Usage(_)
            | Self::Trace(_)
            | Self::Alarm(AlarmCommand::List(_) | AlarmCommand::Mutes(_))
            | Self::Backup(BackupCommand::Create(_))
            | Self::Certificate(AllCertificatesCommand::List { .. })
            | Self::Operation(OperationCommand::Get { .. })
            | Self::Group(GroupCommand::List { .. } | GroupCommand::Show { .. })
            | Self::Space(SpaceCommand::List(_) | SpaceCommand::Routes { .. }) => Reads,
            Self::Apply(_)
            | Self::Alarm(
                AlarmCommand::Ack(_)
                | AlarmCommand::Clear(_)
                | AlarmCommand::Mute(_)
                | AlarmCommand::Unmute(_),
            ) => AsksItself,
            Self::Registry(command) => registry(command),
            Self::Device(command) => device(command),
            Self::Broker(command) => broker(command),
            Self::Twin(command) => twin(command),
            Self::Command(command) => mailbox(command),
            Self::Rollout(command) => rollout(command),
            Self::Output(command) => output(command),
            Self::Issuer(command) => issuer(command),
            Self::Authenticator(command) => authenticator(command),
            Self::Token(command) => token(command),
            Self::Cluster(command) => cluster(command),
            Self::Node(command) => node(command),
            Self::Session(command) => session(command),
            Self::Queue(command) => queue(command),
            Self::Partition(command) => partition(command),
            Self::Quota(command) => quota(command),
            Self::Message(command) => message(command),
        }
    }
}

fn registry(command: &RegistryCommand) -> CommandEffect {
    use RegistryCommand as C;
    match command {
        C::Get(_)
        | C::List(_)
        | C::Why(_)
        | C::Logs(_)
        | C::ListDeviceTopicAliases { .. }
        | C::Rule(RuleCommand::List { .. })
        | C::Authority(AuthorityCommand::List { .. })
        | C::YdsExport(ExportCommand::List { .. }) => Reads,
        C::Create(_)
        | C::Enable(_)
        | C::AddLabels(_)
        | C::RemoveLabels(_)
        | C::Unblock { .. }
        | C::Rule(RuleCommand::Add(_))
        | C::Authority(AuthorityCommand::Add(_))
        | C::YdsExport(ExportCommand::Add { .. }) => Changes,
        C::YdsExport(ExportCommand::Delete { ds_export_id, owner, .. }) => Asks(format!(
            "delete the export {ds_export_id:?} of registry {:?}, so that no more messages reach its stream",
            owner.reference().text()
        )),
        C::Update(_)
        | C::Delete(_)
        | C::Disable(_)
        | C::Rule(RuleCommand::Remove(_))
        | C::Authority(
            AuthorityCommand::Revoke(_)
            | AuthorityCommand::Link(_)
            | AuthorityCommand::LockOut(_)
            | AuthorityCommand::ClearRevocations { .. }
            | AuthorityCommand::Remove { .. },
        ) => AsksItself,
        C::Certificate(command) => certificate(command, AsksItself),
        C::Password(command) => password(command, AsksItself),
    }
}

fn device(command: &DeviceCommand) -> CommandEffect {
    use DeviceCommand as C;
    match command {
        C::Get(_) | C::List { .. } | C::Why(_) | C::Messages(_) | C::Find(_) | C::Logs(_) | C::Rights(_) => {
            Reads
        }
        C::Create(_)
        | C::Update(_)
        | C::AddLabels(_)
        | C::RemoveLabels(_)
        | C::AddTopicAliases(_)
        | C::RemoveTopicAliases(_) => Changes,
        C::Delete(_) | C::Disable(_) | C::Enable(_) => AsksItself,
        C::Certificate(command) => certificate(command, Changes),
        C::Password(command) => password(command, Changes),
    }
}

fn broker(command: &BrokerCommand) -> CommandEffect {
    use BrokerCommand as C;
    match command {
        C::Get(_) | C::List(_) | C::Why(_) | C::Logs(_) => Reads,
        C::Create(_) | C::AddLabels(_) | C::RemoveLabels(_) => Changes,
        C::Update(_) | C::Delete(_) => AsksItself,
        C::Certificate(command) => certificate(command, AsksItself),
        C::Password(command) => password(command, AsksItself),
    }
}

fn certificate(command: &CertificateCommand<impl OwnerArguments>, deletion: CommandEffect) -> CommandEffect {
    match command {
        CertificateCommand::List { .. } => Reads,
        CertificateCommand::Add { .. } => Changes,
        CertificateCommand::Delete { .. } => deletion,
    }
}

fn password(command: &PasswordCommand<impl OwnerArguments>, deletion: CommandEffect) -> CommandEffect {
    match command {
        PasswordCommand::List { .. } => Reads,
        PasswordCommand::Add { .. } => Changes,
        PasswordCommand::Delete { .. } => deletion,
    }
}

fn twin(command: &TwinCommand) -> CommandEffect {
    match command {
        TwinCommand::Get(_) => Reads,
        TwinCommand::Set(_) | TwinCommand::Resend(_) => AsksItself,
    }
}

fn mailbox(command: &MailboxAction) -> CommandEffect {
    match command {
        MailboxAction::Get { .. } | MailboxAction::List { .. } => Reads,
        MailboxAction::Call(_) | MailboxAction::Cancel(_) => Changes,
        MailboxAction::Send(_) => AsksItself,
    }
}

fn rollout(command: &RolloutSubcommand) -> CommandEffect {
    use RolloutSubcommand as C;
    match command {
        C::List(_) | C::Get { .. } | C::Devices { .. } => Reads,
        C::Pause(_) => Changes,
        C::Start { .. } | C::Resume { .. } | C::Cancel(_) | C::Rollback { .. } => AsksItself,
    }
}

fn output(command: &OutputCommand) -> CommandEffect {
    use OutputCommand as C;
    match command {
        C::List(_) | C::Get(_) | C::Preview(_) | C::Test(_) | C::Dead(DeadLetterCommand::List { .. }) => {
            Reads
        }
        C::Create { .. } | C::Pause(_) | C::Skip(_) | C::Dead(DeadLetterCommand::Retry(_)) => Changes,
        C::Resume { .. } | C::Delete { .. } | C::Dead(DeadLetterCommand::Delete { .. }) => AsksItself,
    }
}

fn issuer(command: &IssuerCommand) -> CommandEffect {
    match command {
        IssuerCommand::List | IssuerCommand::Get { .. } | IssuerCommand::Test { .. } => Reads,
        IssuerCommand::Create { .. } => Changes,
        IssuerCommand::Delete { .. } => AsksItself,
    }
}

fn authenticator(command: &AuthenticatorCommand) -> CommandEffect {
    use AuthenticatorCommand as C;
    match command {
        C::List | C::Get { .. } | C::Test { .. } => Reads,
        C::Create { .. } => Changes,
        C::Delete { .. } => AsksItself,
    }
}

fn token(command: &TokenCommand) -> CommandEffect {
    match command {
        TokenCommand::List(_) => Reads,
        TokenCommand::Create { .. } | TokenCommand::AddKey { .. } | TokenCommand::Revoke { .. } => Changes,
    }
}

fn cluster(command: &ClusterCommand) -> CommandEffect {
    use ClusterCommand as C;
    match command {
        C::Recover(_) => Local,
        C::Status | C::Wait { .. } | C::Members | C::Events => Reads,
        C::Promote(_) | C::TransferLeader { .. } | C::SetLease { .. } => Changes,
        C::Remove { .. } | C::Rebalance { .. } => AsksItself,
    }
}

fn node(command: &NodeCommand) -> CommandEffect {
    use NodeCommand as C;
    match command {
        C::Rejoin(_) => Local,
        C::Status(_) => Reads,
        C::Undrain(_) | C::Snapshot(_) | C::LogLevel { .. } => Changes,
        C::Drain { .. } | C::Evacuate(_) | C::Leave { .. } => AsksItself,
    }
}

fn session(command: &SessionCommand) -> CommandEffect {
    match command {
        SessionCommand::List { .. } | SessionCommand::Show { .. } => Reads,
        SessionCommand::Kick { .. } | SessionCommand::Delete { .. } => AsksItself,
    }
}

fn queue(command: &QueuesCommand) -> CommandEffect {
    match command {
        QueuesCommand::List { .. } | QueuesCommand::Peek { .. } => Reads,
        QueuesCommand::Remove { .. } => Changes,
        QueuesCommand::Purge { .. } => AsksItself,
    }
}

fn partition(command: &PartitionCommand) -> CommandEffect {
    match command {
        PartitionCommand::List { .. } => Reads,
        PartitionCommand::AcknowledgeLoss | PartitionCommand::Verify { .. } => Changes,
        PartitionCommand::Recover { .. } => AsksItself,
    }
}

fn quota(command: &QuotaCommand) -> CommandEffect {
    match command {
        QuotaCommand::List => Reads,
        QuotaCommand::Clear { .. } => Changes,
        QuotaCommand::Set { folder, .. } => {
            Asks(format!("set quotas that limit every registry and broker in folder {folder:?}"))
        }
    }
}

fn message(command: &MessageCommand) -> CommandEffect {
    match command {
        MessageCommand::List { .. } | MessageCommand::Follow(_) => Reads,
        MessageCommand::Publish(_) => Changes,
        MessageCommand::Delete { .. } => AsksItself,
    }
}
