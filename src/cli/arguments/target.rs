//! How resources are named on the command line.

use clap::Args;

/// One way to name a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    /// By ID.
    Id(String),
    /// By name, within its folder or registry.
    Name(String),
    /// Either; within a folder, an ID takes precedence.
    Either(String),
}

impl Reference {
    /// The ID or name as it was given.
    pub fn text(&self) -> &str {
        match self {
            Self::Id(text) | Self::Name(text) | Self::Either(text) => text,
        }
    }
}

/// Whether a command finds a name outside the selected folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameSearch {
    /// Never. For commands that change something, or that scripts use to get the ID for a change.
    SelectedFolder,
    /// Only if the user has not selected a folder.
    UnlessSelected,
    /// Always, because the user passed `--all-folders`.
    AllFolders,
}

/// Names one resource: positionally, or by `--id` or `--name`.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// Name or ID
    #[arg(value_name = "NAME|ID", required_unless_present_any = ["id", "name"])]
    name_or_id: Option<String>,
    /// ID
    #[arg(long, conflicts_with_all = ["name_or_id", "name"])]
    id: Option<String>,
    /// Name
    #[arg(long, conflicts_with = "name_or_id")]
    name: Option<String>,
}

impl Target {
    pub fn reference(&self) -> Reference {
        let by_name = self.name.clone().map(Reference::Name);
        let positional = || Reference::Either(self.name_or_id.clone().unwrap_or_default());
        self.id.clone().map(Reference::Id).or(by_name).unwrap_or_else(positional)
    }
}

/// Names one resource or several.
#[derive(Args, Clone, Debug)]
pub struct Targets {
    /// Names or IDs
    #[arg(value_name = "NAME|ID", required_unless_present_any = ["id", "name"])]
    names_or_ids: Vec<String>,
    /// ID
    #[arg(long, conflicts_with_all = ["names_or_ids", "name"])]
    id: Option<String>,
    /// Name
    #[arg(long, conflicts_with = "names_or_ids")]
    name: Option<String>,
}

impl Targets {
    /// The resources, in the order given; never empty.
    pub fn references(&self) -> Vec<Reference> {
        let by_id = self.id.iter().cloned().map(Reference::Id);
        let by_name = self.name.iter().cloned().map(Reference::Name);
        let positional = self.names_or_ids.iter().cloned().map(Reference::Either);
        by_id.chain(by_name).chain(positional).collect()
    }
}

/// Arguments of `registry get`, `device get` and `broker get`.
#[derive(Args, Clone, Debug)]
pub struct GetResources {
    #[command(flatten)]
    pub targets: Targets,
    /// If the selected folder lacks a name, search all folders that the token may read
    #[arg(short = 'A', long)]
    pub all_folders: bool,
}

impl GetResources {
    /// Scripts change the resource that `get` returns, so a name must not find another team's resource by default.
    pub fn name_search(&self) -> NameSearch {
        if self.all_folders { NameSearch::AllFolders } else { NameSearch::SelectedFolder }
    }
}

/// Arguments that identify the owner of a certificate, password, rule or other child resource.
pub trait OwnerArguments: Args + Clone {
    fn reference(&self) -> Reference;
}

/// `--registry-id` or `--registry-name`, for commands whose positional argument names something in the registry.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct ParentRegistry {
    /// Registry ID
    #[arg(long)]
    registry_id: Option<String>,
    /// Registry name
    #[arg(long, visible_alias = "registry")]
    registry_name: Option<String>,
}

/// A registry: positional, or by `--registry-id` or `--registry-name`.
#[derive(Args, Clone, Debug)]
#[group(skip)]
pub struct RegistryOwner {
    /// Registry name or ID
    #[arg(required_unless_present_any = ["registry_id", "registry_name"])]
    registry: Option<String>,
    /// Registry ID
    #[arg(long, conflicts_with_all = ["registry", "registry_name"])]
    registry_id: Option<String>,
    /// Registry name
    #[arg(long, visible_alias = "registry", conflicts_with = "registry")]
    registry_name: Option<String>,
}

impl OwnerArguments for RegistryOwner {
    fn reference(&self) -> Reference {
        let by_flag = || one_of(self.registry_id.as_ref(), self.registry_name.as_ref());
        self.registry.clone().map_or_else(by_flag, Reference::Either)
    }
}

/// A device: positional, or by `--device-id` or `--device-name`.
#[derive(Args, Clone, Debug)]
#[group(skip)]
pub struct DeviceOwner {
    /// Device name or ID
    #[arg(required_unless_present_any = ["device_id", "device_name"])]
    device: Option<String>,
    /// Device ID
    #[arg(long, conflicts_with_all = ["device", "device_name"])]
    device_id: Option<String>,
    /// Device name
    #[arg(long, visible_alias = "device", conflicts_with = "device")]
    device_name: Option<String>,
}

impl OwnerArguments for DeviceOwner {
    fn reference(&self) -> Reference {
        let by_flag = || one_of(self.device_id.as_ref(), self.device_name.as_ref());
        self.device.clone().map_or_else(by_flag, Reference::Either)
    }
}

/// A broker: positional, or by `--broker-id` or `--broker-name`.
#[derive(Args, Clone, Debug)]
#[group(skip)]
pub struct BrokerOwner {
    /// Broker name or ID
    #[arg(required_unless_present_any = ["broker_id", "broker_name"])]
    broker: Option<String>,
    /// Broker ID
    #[arg(long, conflicts_with_all = ["broker", "broker_name"])]
    broker_id: Option<String>,
    /// Broker name
    #[arg(long, visible_alias = "broker", conflicts_with = "broker")]
    broker_name: Option<String>,
}

impl OwnerArguments for BrokerOwner {
    fn reference(&self) -> Reference {
        let by_flag = || one_of(self.broker_id.as_ref(), self.broker_name.as_ref());
        self.broker.clone().map_or_else(by_flag, Reference::Either)
    }
}

/// Builds a reference from an ID flag and a name flag, exactly one of which is set.
fn one_of(id: Option<&String>, name: Option<&String>) -> Reference {
    let by_name = || Reference::Name(name.cloned().unwrap_or_default());
    id.cloned().map_or_else(by_name, Reference::Id)
}

impl OwnerArguments for ParentRegistry {
    fn reference(&self) -> Reference {
        one_of(self.registry_id.as_ref(), self.registry_name.as_ref())
    }
}

/// An optional registry, given by flag.
#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
pub struct MaybeRegistry {
    /// Registry ID
    #[arg(long)]
    pub registry_id: Option<String>,
    /// Registry name
    #[arg(long, visible_alias = "registry")]
    pub registry_name: Option<String>,
}

impl MaybeRegistry {
    /// The registry, if one is given.
    pub fn reference(&self) -> Option<Reference> {
        let by_id = self.registry_id.clone().map(Reference::Id);
        by_id.or_else(|| self.registry_name.clone().map(Reference::Name))
    }
}

/// The registry to restrict a list to: positional, or by flag.
#[derive(Args, Clone, Debug)]
pub struct OptionalRegistry {
    /// Registry name or ID
    #[arg(conflicts_with_all = ["registry_id", "registry_name"])]
    registry: Option<String>,
    #[command(flatten)]
    flags: MaybeRegistry,
}

impl OptionalRegistry {
    /// The registry, if one is given.
    pub fn reference(&self) -> Option<Reference> {
        self.registry.clone().map(Reference::Either).or_else(|| self.flags.reference())
    }
}
