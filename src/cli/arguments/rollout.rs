//! `rookery rollout`, and `--where` for commands that can change many devices.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::target::{ParentRegistry, Reference};
use super::text::TextArguments;
use crate::period;

/// Change many devices in waves, and pause if they fail
#[derive(Subcommand, Clone, Debug)]
pub enum RolloutSubcommand {
    /// Start the rollout that a file describes. Repeating this with the same file returns the existing rollout
    #[command(after_help = "Example file:\n  \
        name: firmware-2-1\n  \
        registry: plant-7\n  \
        where: device.labels.role == \"pump\" && part(\"firmware\").state.version != \"2.1\"\n  \
        part: firmware\n  \
        config: {version: \"2.1\", url: \"https://files.example.com/2.1.bin\"}\n  \
        done_when: part(\"firmware\").state.version == \"2.1\"\n  \
        waves: [5, pause, 10%, 100%]")]
    Start {
        /// Rollout file in YAML or JSON; `-` reads standard input
        #[arg(short, long, value_name = "PATH")]
        file: PathBuf,
        #[command(flatten)]
        text: TextArguments,
        /// Validate the file, show its change and count the pending devices, but start nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// List a registry's rollouts, newest first
    List(ParentRegistry),
    /// Show a rollout's state and how many devices have each status
    #[command(visible_aliases = ["describe", "show"])]
    Get {
        #[command(flatten)]
        rollout: NamedRollout,
        /// Wait up to this long, such as 1h, for the rollout to stop running. Exits with 0 only if it is done without
        /// failures, `where` had no errors, and no device was left without a part of the patch
        #[arg(long = "wait", value_name = "TIME", value_parser = period::any)]
        wait_s: Option<u32>,
    },
    /// List the devices of a rollout with their status, except pending devices
    Devices {
        #[command(flatten)]
        rollout: NamedRollout,
        /// List only devices with this status
        #[arg(long, value_parser = ["started", "watching", "succeeded", "failed", "skipped"])]
        status: Option<String>,
        /// Maximum number of devices to list [default: all]
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        limit: Option<u32>,
    },
    /// Stop starting devices. Devices that have already started are still evaluated. A bulk command stays unsent
    Pause(NamedRollout),
    /// Continue a paused rollout, or approve its next wave with --wave
    Resume {
        #[command(flatten)]
        rollout: NamedRollout,
        /// Continue even though too many devices have failed, and count failures from zero again
        #[arg(long)]
        accept_failures: bool,
        /// Continue a rollout that was paused because the cluster was restored from a backup
        #[arg(long)]
        restored: bool,
        /// Approve this wave. Repeating the command does not approve the next one
        #[arg(long, conflicts_with_all = ["accept_failures", "restored"], value_parser = clap::value_parser!(u32).range(1..))]
        wave: Option<u32>,
    },
    /// End a rollout and cancel its pending commands. Stored configs remain
    Cancel(NamedRollout),
    /// Cancel a rollout with its retries and continuations, and give each changed device its previous values
    #[command(
        after_help = "A device is skipped if a later change has replaced any of the rollout's values. The \
        command fails if such a device keeps the other values."
    )]
    Rollback {
        #[command(flatten)]
        rollout: NamedRollout,
        /// A JSON merge patch to send to all changed devices, instead of their previous values
        #[arg(long, value_name = "JSON", value_parser = NonEmptyStringValueParser::new())]
        config: Option<String>,
        /// Show the affected rollouts and the values to restore, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// Identifies an existing rollout.
#[derive(Args, Clone, Debug)]
pub struct NamedRollout {
    /// Rollout name
    pub name: String,
    #[command(flatten)]
    pub registry: ParentRegistry,
}

/// Selects devices by a search, instead of naming one.
#[derive(Args, Clone, Debug)]
pub struct BulkTarget {
    /// Instead of one device, change all devices of a registry that match this search expression now
    #[arg(id = "where", long, value_name = "EXPRESSION", requires = "bulk_registry",
          value_parser = NonEmptyStringValueParser::new())]
    selector: Option<String>,
    /// Registry ID, for --where
    #[arg(long, group = "bulk_registry", requires = "where")]
    registry_id: Option<String>,
    /// Registry name, for --where
    #[arg(long, visible_alias = "registry", group = "bulk_registry", requires = "where")]
    registry_name: Option<String>,
    /// With --where, show the change and count the matching devices, but change nothing
    #[arg(long, requires = "where")]
    pub dry_run: bool,
}

impl BulkTarget {
    /// The registry and the expression, if `--where` is given.
    pub fn selection(&self) -> Option<(Reference, &str)> {
        let by_id = self.registry_id.clone().map(Reference::Id);
        by_id.or_else(|| self.registry_name.clone().map(Reference::Name)).zip(self.selector.as_deref())
    }

    /// Checks what clap does not: it waives `requires` if another argument conflicts with `--where`.
    ///
    /// # Errors
    /// A usage error for `--dry-run` without `--where`, which would otherwise change a device.
    pub fn check(&self) -> Result<(), clap::Error> {
        if self.dry_run && self.selection().is_none() {
            let rule = "--dry-run needs --where\n";
            return Err(clap::Error::raw(clap::error::ErrorKind::MissingRequiredArgument, rule));
        }
        Ok(())
    }
}
