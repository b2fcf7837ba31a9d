//! The `rookery` command line. Except for `serve`, `demo` and `doctor`, commands are thin clients of the gRPC API or
//! the MQTT listener. They do not depend on node internals, and work against any node, local or remote.
//!
//! Reading order: [`arguments`] defines the commands, and [`commands`] implements them using the API [`client`].
//! [`resource`] resolves names by the rules in [`name_scope`], [`output`] prints results, [`error`] defines errors and
//! hints, [`mqtt`] is the MQTT client, and [`help`] formats the top-level help. [`contexts`] supplies saved connection
//! settings, [`completion`] serves shells, and [`effect`] says which commands change a cluster or need approval.
//!
//! [`fleet`] and [`import`] handle fleet files, using the parsers in [`tree`]. [`source`] tracks the
//! origin of imported resources. [`rollout_file`] reads rollouts. [`recover`] works directly on a data directory.
//! [`large_file`] checks that a fleet fits into memory, and [`hashing`] that concurrent password hashes do.
//!
//! Utilities: [`entity`], [`pairs`], [`period`], [`certificate`], [`secret`] and [`session_settings`] parse arguments.
//! [`confirm`] prompts for confirmation, [`next`] suggests follow-up commands, [`sealed`] encrypts backups,
//! [`kubernetes`] calls the Kubernetes API, and [`resource_keys`] converts the settings of outputs, issuers and
//! authenticators. [`generated_certificate`] creates client certificates. [`registry_settings`] lists the settings
//! that only registries have. [`new_file`] creates files atomically, and [`empty_selectors`] rejects empty flags.
//! [`short_tree`] parses frequent commands faster.
//!
//! Exit codes: 0 success; 1 failure; 2 usage error; 3 `apply --dry-run` found changes; 4 a backup lacks its queues.

pub mod arguments;
mod certificate;
pub mod client;
mod commands;
mod completion;
mod confirm;
mod contexts;
mod durable;
mod effect;
mod empty_selectors;
mod entity;
pub mod error;
mod fleet;
mod generated_certificate;
mod hashing;
mod help;
mod import;
pub mod kubernetes;
mod large_file;
pub mod mqtt;
mod name_scope;
mod new_file;
pub mod next;
pub mod output;
mod pairs;
mod period;
mod ready;
mod recover;
mod registry_settings;
mod resource;
mod resource_keys;
mod rollout_file;
mod sealed;
mod secret;
mod session_settings;
mod short_tree;
mod source;
mod tree;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Arg, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;
use futures::future::LocalBoxFuture;
use rookery_engine::store::Formats;

use self::arguments::ClientArguments;
use self::arguments::admin::{LoginArguments, OperationCommand, TokenCommand};
use self::arguments::alarm::AlarmCommand;
use self::arguments::audit::AuditArguments;
use self::arguments::backup::BackupCommand;
use self::arguments::broker::BrokerCommand;
use self::arguments::cluster::{ClusterCommand, NodeCommand, SessionCommand, SpaceCommand, TopArguments};
use self::arguments::context::ContextCommand;
use self::arguments::credential::AllCertificatesCommand;
use self::arguments::device::DeviceCommand;
use self::arguments::device_command::MailboxAction;
use self::arguments::fleet::{ApplyArguments, ExportArguments};
use self::arguments::group::GroupCommand;
use self::arguments::identity::{AuthenticatorCommand, IssuerCommand};
use self::arguments::import::ImportCommand;
use self::arguments::message::MessageCommand;
use self::arguments::mqtt::MqttCommand;
use self::arguments::output::{OutputCommand, PreviewArguments};
use self::arguments::presence::{RefusedArguments, StatusArguments};
use self::arguments::queue::{PartitionCommand, QueuesCommand};
use self::arguments::registry::RegistryCommand;
use self::arguments::rollout::RolloutSubcommand;
use self::arguments::server::{DemoArguments, ReadyArguments, ServeArguments};
use self::arguments::trace::TraceArguments;
use self::arguments::twin::TwinCommand;
use self::arguments::usage::{QuotaCommand, UsageArguments};
use self::client::Client;
pub use self::commands::recent::timeline as recent_timeline;
use self::commands::{CommandContext, backup, login};
use self::contexts::selection::{self, SettingSources};
use self::effect::CommandEffect;
use self::error::{CliError, Failure};

/// A self-hosted, clustered MQTT broker with a device registry and the Yandex IoT Core API
#[derive(Parser, Debug)]
#[command(name = "rookery", version, max_term_width = 100, after_help = FIRST_STEPS)]
pub struct Cli {
    /// Connection and output options.
    #[command(flatten)]
    pub client: ClientArguments,
    /// The command to run.
    #[command(subcommand)]
    pub command: CliCommand,
    #[arg(skip)]
    sources: SettingSources,
}

const FIRST_STEPS: &str = "\
First steps (run serve and subscribe in separate terminals):
  rookery serve --data-dir ./data
  export ROOKERY_DATA_DIR=\"$PWD/data\"    # where commands find the token and the CA
  rookery registry create plant-7 --id plant-7 --generate-password
  rookery device create pump-1 --id pump-1 --registry plant-7 --generate-password
  rookery mqtt subscribe -u plant-7 -t '$devices/+/events/#'
  rookery mqtt publish -u pump-1 -t '$me/device/events' -m 21.5
The last two commands prompt for the generated passwords.

For a guided tour, run: rookery demo";

/// The commands.
#[derive(Subcommand, Debug)]
pub enum CliCommand {
    Serve(Box<ServeArguments>),
    Demo(DemoArguments),
    /// Check the machine and configuration for problems; takes the flags of `serve`
    Doctor(Box<ServeArguments>),
    Ready(ReadyArguments),
    #[command(subcommand, visible_alias = "registries")]
    Registry(RegistryCommand),
    #[command(subcommand, visible_alias = "devices")]
    Device(DeviceCommand),
    #[command(subcommand, visible_alias = "brokers")]
    Broker(BrokerCommand),
    #[command(subcommand, visible_alias = "twins")]
    Twin(TwinCommand),
    #[command(subcommand, visible_alias = "commands")]
    Command(MailboxAction),
    #[command(subcommand, visible_alias = "rollouts")]
    Rollout(RolloutSubcommand),
    #[command(subcommand, visible_alias = "alarms")]
    Alarm(AlarmCommand),
    #[command(subcommand, visible_alias = "certificates")]
    Certificate(AllCertificatesCommand),
    Apply(ApplyArguments),
    Export(ExportArguments),
    #[command(subcommand, visible_alias = "outputs")]
    Output(OutputCommand),
    #[command(subcommand, visible_alias = "issuers")]
    Issuer(IssuerCommand),
    #[command(subcommand, visible_alias = "authenticators")]
    Authenticator(AuthenticatorCommand),
    #[command(subcommand, visible_alias = "operations")]
    Operation(OperationCommand),
    #[command(subcommand, visible_alias = "tokens")]
    Token(TokenCommand),
    #[command(subcommand, visible_alias = "contexts")]
    Context(ContextCommand),
    Login(LoginArguments),
    /// Revoke and delete the login saved by `rookery login`
    Logout,
    Audit(AuditArguments),
    #[command(subcommand)]
    Cluster(ClusterCommand),
    #[command(subcommand, visible_alias = "nodes")]
    Node(NodeCommand),
    /// Summarize devices, traffic and problems; exits with 1 if unhealthy
    Status(StatusArguments),
    Top(TopArguments),
    #[command(visible_alias = "rejected")]
    Refused(RefusedArguments),
    #[command(subcommand, visible_alias = "sessions")]
    Session(SessionCommand),
    #[command(subcommand, visible_aliases = ["groups", "shared-subscription"])]
    Group(GroupCommand),
    #[command(subcommand, visible_alias = "queues")]
    Queue(QueuesCommand),
    #[command(subcommand, visible_alias = "partitions")]
    Partition(PartitionCommand),
    #[command(subcommand, visible_alias = "spaces")]
    Space(SpaceCommand),
    Usage(UsageArguments),
    #[command(subcommand, visible_alias = "quotas")]
    Quota(QuotaCommand),
    #[command(subcommand, visible_alias = "backups")]
    Backup(BackupCommand),
    #[command(subcommand)]
    Import(ImportCommand),
    #[command(subcommand, visible_alias = "messages")]
    Message(MessageCommand),
    Trace(TraceArguments),
    #[command(subcommand)]
    Mqtt(MqttCommand),
    /// Generate a shell completion script
    #[command(after_help = "\
bash, in ~/.bashrc:                 source <(rookery completion bash)
zsh, in ~/.zshrc after compinit:    source <(rookery completion zsh)
fish:                               rookery completion fish > ~/.config/fish/completions/rookery.fish")]
    Completion {
        /// Shell to generate the script for
        shell: Shell,
        /// Print the names that complete this command line, instead of the script
        #[arg(last = true, hide = true)]
        words: Vec<String>,
    },
}

impl Cli {
    /// Parses the command line. Prints and exits on a usage error, `--help` or `--version`.
    pub fn from_command_line() -> Self {
        let words: Vec<_> = std::env::args_os().collect();
        let (root, matches) = short_tree::parse(&words).unwrap_or_else(|| {
            let mut root = command();
            let matches = root.try_get_matches_from_mut(&words);
            (root, matches.unwrap_or_else(|error| help::with_hint(error).exit()))
        });
        if let Some(message) = empty_selectors::find(&root, &matches) {
            exit_with_usage_error(&message);
        }
        let mqtt = matches.subcommand().filter(|(name, _)| *name == "mqtt");
        let mqtt = mqtt.and_then(|(_, group)| group.subcommand()).map(|(_, inner)| inner);
        let mut cli = Self {
            sources: SettingSources::of(&matches, mqtt),
            ..Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
        };
        if let Err(error) = cli.apply_context() {
            exit_with_usage_error(&error.to_string());
        }
        if cli.uses_folder() && cli.client.folder_id.as_ref().is_some_and(|id| id.trim().is_empty()) {
            exit_with_usage_error(&empty_selectors::message("--folder-id or ROOKERY_FOLDER_ID"));
        }
        cli
    }

    /// An empty folder must not stop a node, its shutdown hook or its backups.
    fn uses_folder(&self) -> bool {
        match &self.command {
            CliCommand::Node(_) | CliCommand::Cluster(_) | CliCommand::Backup(_) => false,
            command => command.effect() != CommandEffect::Local,
        }
    }

    /// The data directory whose cluster the command must reach. A directory from a variable or a context binds only
    /// changes, and yields to `--endpoint`.
    fn binding_data_dir(&self, effect: &CommandEffect) -> Option<PathBuf> {
        let is_binding =
            self.sources.has_flag("data_dir") || (effect.is_change() && !self.sources.has_flag("endpoint"));
        self.client.data_dir.clone().filter(|_| is_binding && *effect != CommandEffect::Local)
    }

    /// Commands that need no server ignore contexts, so that a damaged context cannot stop them.
    fn apply_context(&mut self) -> Result<(), CliError> {
        let requested = match &self.command {
            CliCommand::Context(ContextCommand::Show { name }) => name.as_deref(),
            CliCommand::Serve(_)
            | CliCommand::Demo(_)
            | CliCommand::Doctor(_)
            | CliCommand::Ready(_)
            | CliCommand::Import(_)
            | CliCommand::Context(_)
            | CliCommand::Completion { .. }
            | CliCommand::Cluster(ClusterCommand::Recover(_))
            | CliCommand::Backup(BackupCommand::Verify(_) | BackupCommand::Restore(_)) => return Ok(()),
            _ => None,
        };
        if let Some(note) = selection::apply(&mut self.client, &self.sources, requested)? {
            output::remark(&note);
        }
        let connection = match &mut self.command {
            CliCommand::Mqtt(MqttCommand::Publish(arguments)) => &mut arguments.connection,
            CliCommand::Mqtt(MqttCommand::Subscribe(arguments)) => &mut arguments.connection,
            _ => return Ok(()),
        };
        if let Some(context) = self.client.active_context.as_ref().filter(|_| !self.sources.has_mqtt_flag()) {
            connection.server.clone_from(&context.mqtt_address);
        }
        Ok(())
    }
}

fn exit_with_usage_error(message: &str) -> ! {
    clap::Error::raw(ErrorKind::InvalidValue, format!("{message}\n")).exit()
}

/// Builds the clap command tree. The flags common to all client commands appear only in the top-level help.
pub fn command() -> clap::Command {
    with_common_flags(help::grouped(without_client_flags(Cli::command())))
}

fn with_common_flags(whole: clap::Command) -> clap::Command {
    let common: Vec<Arg> = whole.get_arguments().filter(|flag| flag.is_global_set()).cloned().collect();
    whole.mut_subcommands(|client| match client.get_name() {
        "serve" | "demo" => client,
        _ => {
            let own: Vec<_> = client.get_arguments().map(|own| own.get_id().clone()).collect();
            let hidden = common.iter().filter(|flag| !own.contains(flag.get_id()));
            let hidden: Vec<Arg> = hidden.map(|flag| flag.clone().hide(true)).collect();
            let speaks_to_server = !matches!(client.get_name(), "completion" | "ready");
            let client = client.args(hidden);
            if speaks_to_server { refer_to_common_flags(client) } else { client }
        }
    })
}

/// `serve` and `demo` are not clients: their help must not show the client's flags.
fn without_client_flags(whole: clap::Command) -> clap::Command {
    let hide = |subcommand: clap::Command| {
        let flags = CLIENT_FLAGS.into_iter().map(|(id, flag)| Arg::new(id).long(flag).hide(true));
        subcommand.args(flags)
    };
    whole.mut_subcommand("serve", hide).mut_subcommand("demo", hide)
}

/// Appends a pointer to the common flags to the help of a command and its subcommands.
fn refer_to_common_flags(command: clap::Command) -> clap::Command {
    const WHERE: &str = "Connection and output (--endpoint, --data-dir, --format ...): see rookery --help";
    let help = match command.get_after_help() {
        Some(help) => format!("{help}\n\n{WHERE}"),
        None => WHERE.to_owned(),
    };
    command.after_help(help).mut_subcommands(refer_to_common_flags)
}

/// The [`ClientArguments`] that do not apply to `serve` and `demo`, as clap ID and long name.
const CLIENT_FLAGS: [(&str, &str); 11] = [
    ("context", "context"),
    ("yes", "yes"),
    ("endpoint", "endpoint"),
    ("token_file", "token-file"),
    ("ca_file", "ca-file"),
    ("tls_name", "tls-name"),
    ("folder_id", "folder-id"),
    ("strict_folder", "strict-folder"),
    ("format", "format"),
    ("retry", "retry"),
    ("stale", "stale"),
];

/// Runs a client command. `formats` are the data formats supported in backups. The caller handles `Serve`, `Demo` and
/// `Doctor`, which do nothing here. The future is boxed so that the commands are compiled only in this package.
///
/// # Errors
/// [`Failure`], which also says what to try next.
pub fn run(cli: &Cli, formats: Formats) -> LocalBoxFuture<'_, Result<ExitCode, Failure>> {
    Box::pin(async move {
        let context = cli.client.active_context.as_ref().map(|context| context.name.clone());
        let outcome = async {
            if let CommandEffect::Asks(extent) = cli.command.effect() {
                session(cli, formats)?.approve(&extent).await?;
            }
            match &cli.command {
                CliCommand::Apply(arguments) => session(cli, formats)?.apply(arguments).await,
                CliCommand::Backup(BackupCommand::Create(arguments)) => {
                    session(cli, formats)?.create_backup(arguments).await
                }
                _ => perform(cli, formats).await.map(|()| ExitCode::SUCCESS),
            }
        };
        outcome.await.map_err(|error| Failure { error, context })
    })
}

async fn perform(cli: &Cli, formats: Formats) -> Result<(), CliError> {
    match &cli.command {
        CliCommand::Serve(_)
        | CliCommand::Demo(_)
        | CliCommand::Doctor(_)
        | CliCommand::Apply(_)
        | CliCommand::Backup(BackupCommand::Create(_)) => Ok(()),
        CliCommand::Export(arguments) => session(cli, formats)?.export_fleet(arguments).await,
        CliCommand::Ready(arguments) => ready::run(arguments).await,
        CliCommand::Import(command) => import::run(command, &cli.client),
        CliCommand::Completion { shell, words } if words.is_empty() => {
            output::write(&completion::script(*shell))
        }
        CliCommand::Completion { words, .. } => completion::print_names(words).await,
        CliCommand::Context(command) => commands::context::run(command, &cli.client, &cli.sources).await,
        CliCommand::Mqtt(MqttCommand::Publish(arguments)) => mqtt::publish::run(&cli.client, arguments).await,
        CliCommand::Mqtt(MqttCommand::Subscribe(arguments)) => {
            mqtt::subscribe::run(&cli.client, arguments).await
        }
        CliCommand::Registry(command) => {
            with_id_flags(session(cli, formats)?, async |context| context.registry(command).await).await
        }
        CliCommand::Device(command) => {
            with_id_flags(session(cli, formats)?, async |context| context.device(command).await).await
        }
        CliCommand::Broker(command) => {
            with_id_flags(session(cli, formats)?, async |context| context.broker(command).await).await
        }
        CliCommand::Twin(command) => session(cli, formats)?.twin(command).await,
        CliCommand::Command(command) => session(cli, formats)?.device_command(command).await,
        CliCommand::Rollout(command) => {
            with_id_flags(session(cli, formats)?, async |context| context.rollout(command).await).await
        }
        CliCommand::Alarm(command) => {
            with_id_flags(session(cli, formats)?, async |context| context.alarm(command).await).await
        }
        CliCommand::Certificate(command) => session(cli, formats)?.all_certificates(command).await,
        CliCommand::Trace(arguments) => session(cli, formats)?.trace(arguments).await,
        CliCommand::Message(command) => session(cli, formats)?.message(command).await,
        CliCommand::Operation(command) => session(cli, formats)?.operation(command).await,
        CliCommand::Token(command) => session(cli, formats)?.token(command).await,
        CliCommand::Login(arguments) => login::log_in(&cli.client, arguments).await,
        CliCommand::Logout => login::log_out(&cli.client).await,
        CliCommand::Audit(arguments) => session(cli, formats)?.audit(arguments).await,
        CliCommand::Cluster(ClusterCommand::Recover(arguments)) => recover::run(arguments),
        CliCommand::Backup(BackupCommand::Verify(arguments)) => {
            backup::verify(arguments, formats, &cli.client)
        }
        CliCommand::Backup(BackupCommand::Restore(arguments)) => backup::restore(arguments, formats),
        CliCommand::Cluster(ClusterCommand::Wait { timeout, allow_no_redundancy }) => {
            let limit = std::time::Duration::from_secs((*timeout).into());
            let (mut context, spent) =
                commands::wait::wait_for_files(&cli.client, limit, || session(cli, formats)).await?;
            context.wait_for_cluster(limit, spent, *allow_no_redundancy).await
        }
        CliCommand::Cluster(command) => session(cli, formats)?.cluster(command).await,
        CliCommand::Node(NodeCommand::Rejoin(confirmed)) => {
            recover::check_rejoin(&cli.client, || session(cli, formats).ok()).await?;
            recover::rejoin(cli.client.data_dir.as_deref(), *confirmed)
        }
        CliCommand::Node(command) => {
            let is_binding = cli.sources.has_flag("data_dir");
            session(cli, formats)?.node(command, cli.client.data_dir.as_deref(), is_binding).await
        }
        CliCommand::Status(arguments) => session(cli, formats)?.status(arguments).await,
        CliCommand::Top(arguments) => session(cli, formats)?.top(arguments).await,
        CliCommand::Refused(arguments) => session(cli, formats)?.refused(arguments).await,
        CliCommand::Session(command) => session(cli, formats)?.session(command).await,
        CliCommand::Group(command) => session(cli, formats)?.group(command).await,
        CliCommand::Issuer(command) => session(cli, formats)?.issuer(command).await,
        CliCommand::Authenticator(command) => session(cli, formats)?.authenticator(command).await,
        CliCommand::Output(OutputCommand::Preview(arguments @ PreviewArguments { file: Some(file), .. })) => {
            session(cli, formats)?.preview_file(arguments, file).await
        }
        CliCommand::Output(command) => {
            with_id_flags(session(cli, formats)?, async |context| context.output(command).await).await
        }
        CliCommand::Queue(command) => session(cli, formats)?.queue(command).await,
        CliCommand::Partition(command) => session(cli, formats)?.partition(command).await,
        CliCommand::Usage(arguments) => session(cli, formats)?.usage(arguments).await,
        CliCommand::Quota(command) => session(cli, formats)?.quota(command).await,
        CliCommand::Space(command) => session(cli, formats)?.space(command).await,
    }
}

/// Runs a command, and explains a failure caused by passing a name to a flag such as `--registry-id`.
async fn with_id_flags(
    mut context: CommandContext,
    command: impl AsyncFnOnce(&mut CommandContext) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let outcome = command(&mut context).await;
    resource::explain_name(&mut context.client, outcome).await
}

fn session(cli: &Cli, formats: Formats) -> Result<CommandContext, CliError> {
    let (arguments, format, effect) = (cli.client.clone(), cli.client.format, cli.command.effect());
    let mut client = Client::new(&arguments)?;
    client.guard.is_change = effect.is_change();
    client.guard.strictness = arguments.strict_folder.unwrap_or_default();
    client.guard.always_describes = arguments.is_protected() && !arguments.yes;
    client.unchecked_data_dir = cli.binding_data_dir(&effect);
    // The exempt commands are those that an operator needs to upgrade an old cluster.
    client.checks_format =
        effect.is_change() && !matches!(cli.command, CliCommand::Node(_) | CliCommand::Cluster(_));
    if effect == CommandEffect::Reads {
        client.name_search = self::arguments::target::NameSearch::UnlessSelected;
    }
    Ok(CommandContext { client, arguments, format, formats, effect })
}

#[cfg(test)]
mod manual_tests;
#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;
