//! `rookery backup`: downloads and verifies backups, and restores one into a node's data directory.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Seek as _, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_engine::domain::amount::{rounded_bytes, time_text};
use rookery_engine::domain::hex;
use rookery_engine::input::file::expand;
use rookery_engine::input::text;
use rookery_engine::store::directory::backup::{
    self, BackupContent, BackupError, BackupOrigin, BackupSource, RestoreOptions, RestoredContent,
};
use rookery_engine::store::{FileOwner, Formats, PacedWriter, Recovered, STORAGE_DIRECTORY};
use rookery_proto::rookery::admin::v1::Usage;
use serde_json::json;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::backup_room::{BackupRoom, admit_copy, admit_decryption, is_on_node_disk};
use super::usage::USAGE;
use super::{CommandContext, series};
use crate::arguments::backup::{CreateArguments, KeyArguments, RestoreArguments, VerifyArguments};
use crate::arguments::{ClientArguments, Format};
use crate::durable::parent_of;
use crate::error::{CliError, using};
use crate::new_file::{NewFile, PRIVATE_MODE, can_read_back};
use crate::output::progress::ProgressLine;
use crate::output::value::Value;
use crate::output::{grouped, note, print_object};
use crate::sealed::{self, SealedBackup, SealedReader};

/// A shorter secret can be guessed.
const SECRET_BYTES_MIN: usize = 32;

const MIB: usize = 1 << 20;

const BACKUP: &str = "rookery.admin.v1.BackupService";

/// The exit code if a backup was written without the queues that it should have. Repeating it at once will not help.
const WITHOUT_QUEUES: u8 = 4;

/// A backup works without a quorum, but its record does not.
const RECORD_WAIT: Duration = Duration::from_secs(10);

/// The content of `--key-file`.
type KeySecret = Zeroizing<Vec<u8>>;

impl CommandContext {
    /// Writes a backup to the given file, or to a timestamped file in `--directory`.
    pub async fn create_backup(&mut self, arguments: &CreateArguments) -> Result<ExitCode, CliError> {
        let CreateArguments { file, directory, keep, .. } = arguments;
        // Read only once, because the key file may be a pipe.
        let secret = secret(&arguments.key)?;
        let secret = secret.as_ref();
        let scheduled = directory.as_ref().map(|directory| series::next_file(directory, clock::now()));
        let Some(file) = file.as_ref().or(scheduled.as_ref()) else { return Ok(ExitCode::SUCCESS) };
        if file.exists() {
            let rule = "must name a file that does not exist".to_owned();
            return Err(CliError::Argument { flag: "FILE", rule, value: file.display().to_string() });
        }
        let mut has_begun = false;
        let creating = self.create_backup_file(file, arguments.queues, secret, &mut has_begun);
        let created = match arguments.queues_timeout.filter(|_| arguments.queues) {
            Some(seconds) => {
                timeout(Duration::from_secs(seconds.into()), creating).await.unwrap_or_else(|_| {
                    has_begun = true;
                    let limit = time_text(seconds);
                    Err(CliError::NotDone(format!("they took longer than --queues-timeout {limit}")))
                })
            }
            None => creating.await,
        };
        let omission = match created {
            Ok(()) => None,
            // The catalog is worth more than the queues, so it is saved whatever has stopped them.
            Err(reason) if arguments.queues && has_begun && !file.exists() => {
                self.create_backup_file(file, false, secret, &mut has_begun).await?;
                Some(reason)
            }
            Err(error) => return Err(error),
        };
        if let Some(directory) = directory {
            note(&format!("the backup is {}", file.display()));
            self.record_backup(omission.is_some()).await;
            if let Some(keep) = *keep {
                series::remove_oldest((directory, file), keep.into(), omission.is_some(), |it| {
                    origin(it, secret)
                })?;
            }
        }
        let Some(reason) = omission else { return Ok(ExitCode::SUCCESS) };
        note(&format!(
            "error: the backup has everything but the sessions and queues: {reason}\n\
             hint: to omit them on purpose, pass --queues=false"
        ));
        Ok(ExitCode::from(WITHOUT_QUEUES))
    }

    /// Tells the cluster about a scheduled backup. The file is good even if that fails.
    async fn record_backup(&mut self, is_incomplete: bool) {
        let recording = self.client.call(BACKUP, "Record", json!({ "is_incomplete": is_incomplete }));
        let reason = match timeout(RECORD_WAIT, recording).await {
            // The previous release keeps no record.
            Ok(Ok(_) | Err(CliError::Refused { code: tonic::Code::Unimplemented, .. })) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => "the cluster has not answered in time".to_owned(),
        };
        note(&format!(
            "warning: the backup is stored, but `status` and the metrics may not show it: {reason}"
        ));
    }

    /// Downloads a backup, which gets its name once it is verified. Sets `has_begun` from the point on at which the
    /// queues can be the cause of an error.
    async fn create_backup_file(
        &mut self,
        file: &Path,
        with_queues: bool,
        secret: Option<&KeySecret>,
        has_begun: &mut bool,
    ) -> Result<(), CliError> {
        let target = NewFile::create(file, PRIVATE_MODE).map_err(using(file))?;
        let directory = parent_of(file);
        let needs_scratch = secret.is_some() || !can_read_back(directory).map_err(using(file))?;
        let scratch = needs_scratch.then(|| scratch_file(directory)).transpose()?;
        let plaintext = scratch.as_ref().unwrap_or(target.file());
        let room =
            BackupRoom::measure(plaintext, scratch.as_ref().map(|_| target.file())).map_err(using(file))?;
        // On any other disk, the catalog may take all the space that is left.
        let is_guarded = with_queues || is_on_node_disk(directory, &self.arguments);
        if with_queues {
            // Without an estimate, the checks during the download still protect the disk.
            let usage = self.client.call_once::<Usage>(USAGE, "Get").await.unwrap_or_default();
            let queue_bytes = usage.used.and_then(|used| used.queue_bytes).unwrap_or(0);
            room.admit(queue_bytes).inspect_err(|_| *has_begun = true)?;
        }
        let mut chunks = self.client.watch(BACKUP, "Create", json!({ "queues": with_queues })).await?;
        *has_begun = true;
        let (progress, mut bytes) = (ProgressLine::new(), 0);
        // Syncs in pieces, because a node's log may be on the same disk.
        let mut writer = PacedWriter::new(plaintext);
        while let Some(chunk) = chunks.next().await? {
            let data = data(&chunk)?;
            writer.write_all(&data).map_err(using(file))?;
            let before = bytes / MIB;
            bytes += data.len();
            if bytes / MIB > before {
                if is_guarded {
                    room.check(bytes as u64)?;
                }
                progress.set(&format!("{} MiB received", grouped(bytes / MIB)));
            }
        }
        if bytes >= MIB {
            progress.set(&format!("verifying {} MiB", grouped(bytes / MIB)));
        }
        let content = backup::verify_as_stream(BackupSource::plain(plaintext, file), self.formats);
        let content = content.map_err(|error| CliError::NotDone(error.to_string()))?;
        if with_queues && content.queues.is_none() {
            return Err(CliError::NotDone("the backup lacks the queues".to_owned()));
        }
        if let Some(scratch) = &scratch {
            copy_or_seal(scratch, secret, target.file()).map_err(using(file))?;
        }
        target.finish().map_err(using(file))?;
        // A backup in a node's directory belongs to the node's user, whichever user creates it.
        if let Some(data_dir) = file.parent().filter(|parent| parent.join(STORAGE_DIRECTORY).is_dir()) {
            let owner = FileOwner::of_node(data_dir, &data_dir.join(STORAGE_DIRECTORY));
            owner.and_then(|owner| owner.take(file)).map_err(using(file))?;
        }
        progress.clear();
        print(self.format, &content)
    }
}

/// Verifies a backup and prints a summary of its contents. Needs no server.
///
/// # Errors
/// [`CliError`], which names the rule that the file breaks.
pub fn verify(
    arguments: &VerifyArguments,
    formats: Formats,
    client: &ClientArguments,
) -> Result<(), CliError> {
    let VerifyArguments { file, key } = arguments;
    let is_guarded = is_on_node_disk(parent_of(file), client);
    let admit = |scratch: &File, bytes| if is_guarded { admit_copy(scratch, bytes) } else { Ok(()) };
    let opened = OpenBackup::new(file, secret(key)?.as_ref(), parent_of(file), admit)?;
    let content = backup::verify(opened.source(file), formats);
    print(client.format, &content.map_err(|error| CliError::NotDone(error.to_string()))?)
}

/// Restores a backup into a node's data directory. Needs no server.
///
/// # Errors
/// [`CliError`]; nothing was changed.
pub fn restore(arguments: &RestoreArguments, formats: Formats) -> Result<(), CliError> {
    let to = &arguments.to;
    let is_new = !to.exists();
    let made = FileOwner::of(to).and_then(|owner| owner.make_directory(to));
    made.map_err(using(to))?;
    let aside =
        arguments.replace.then(|| format!("{STORAGE_DIRECTORY}.replaced-{}", series::stamp(clock::now())));
    let restored = restore_into(arguments, aside.as_deref(), formats).inspect_err(|_refused| {
        if is_new {
            // Only an empty directory is removed; anything left in it shows why.
            let _in_use = fs::remove_dir(to);
        }
    })?;
    note(&format!(
        "the directory now holds a single-node cluster: cluster {}, node {}, log index {}",
        restored.cluster_id, restored.node_id, restored.last_log_index
    ));
    let storage = fs::canonicalize(to.join(STORAGE_DIRECTORY)).map_err(using(to))?;
    if let Some(aside) = aside.map(|name| storage.with_file_name(name)).filter(|aside| aside.exists()) {
        note(&format!(
            "the previous data was moved to {}: delete it once you have verified the restore",
            aside.display()
        ));
    }
    note(
        "start a node with this data directory, then the other nodes with empty data directories and --join",
    );
    Ok(())
}

fn restore_into(
    arguments: &RestoreArguments,
    aside: Option<&str>,
    formats: Formats,
) -> Result<Recovered, CliError> {
    let RestoreArguments { file, to, key, .. } = arguments;
    let secret = secret(key)?;
    let newest = file.is_dir().then(|| series::newest(file, |it| origin(it, secret.as_ref()))).transpose()?;
    let file = newest.as_ref().unwrap_or(file);
    if newest.is_some() {
        note(&format!("the newest backup is {}", file.display()));
    }
    let admit = |scratch: &File, bytes| {
        admit_decryption(scratch, bytes).map_err(|reason| no_room(&BackupError::NoRoom { reason }, arguments))
    };
    let opened = OpenBackup::new(file, secret.as_ref(), to, admit)?;
    let options = RestoreOptions {
        aside,
        pauses_outputs: arguments.pause_outputs,
        discards_messages: !arguments.queues,
    };
    let (restored, content) =
        backup::restore(opened.source(file), to, options, formats).map_err(|error| match error {
            BackupError::NotEmpty(_) => {
                CliError::NotDone(format!("{error}; use --replace to move the existing data aside"))
            }
            BackupError::NoRoom { .. } => no_room(&error, arguments),
            _ => CliError::NotDone(error.to_string()),
        })?;
    let (registries, devices, brokers) = content.counts;
    note(&format!("restored registries: {registries}, devices: {devices}, brokers: {brokers}"));
    if !content.has_queues {
        note("the backup has no sessions or queued messages, so clients must subscribe again");
    }
    if arguments.pause_outputs {
        note_paused_outputs(&content);
    }
    if content.has_queues && content.missing_bytes > 0 {
        note(&format!(
            "warning: free at least {} more on this disk before you start the node, or it may reject new messages \
             and drop the oldest queued ones",
            rounded_bytes(content.missing_bytes)
        ));
    }
    Ok(restored)
}

/// Adds the ways out to the error of a restore that does not fit.
fn no_room(error: &BackupError, arguments: &RestoreArguments) -> CliError {
    let mut text =
        format!("{error}; nothing was changed. Do one of these:\n  free some space, or enlarge the disk");
    let storage = arguments.to.join(STORAGE_DIRECTORY);
    if storage.exists() {
        text += &format!("\n  move the existing data in {} to another disk, or delete it", storage.display());
    }
    text += "\n  restore to another disk or machine, with --to";
    if arguments.queues {
        text +=
            "\n  discard the queued messages, with --queues=false (in the Helm chart: restore.queues=false)";
    }
    CliError::NotDone(text)
}

fn note_paused_outputs(content: &RestoredContent) {
    if content.active_outputs.is_empty() {
        return;
    }
    note("these outputs are paused until you run `rookery output resume --all`:");
    content.active_outputs.iter().for_each(|output| note(&format!("  {output}")));
}

/// Reads where a backup comes from, without decrypting all of it.
fn origin(path: &Path, secret: Option<&KeySecret>) -> io::Result<BackupOrigin> {
    let mut file = File::open(path)?;
    if !is_sealed(&mut file)? {
        return BackupOrigin::read(&mut file);
    }
    let [secret, other] = spellings(secret.ok_or_else(|| io::Error::other("it is encrypted"))?);
    let read = |secret: &[u8]| BackupOrigin::read(&mut SealedReader::new(secret, &file)?);
    read(&secret).or_else(|_| read(&other))
}

fn is_sealed(file: &mut File) -> io::Result<bool> {
    let mut magic = Vec::new();
    file.take(sealed::MAGIC.len() as u64).read_to_end(&mut magic)?;
    Ok(magic == sealed::MAGIC)
}

fn print(format: Format, content: &BackupContent) -> Result<(), CliError> {
    let number = |number: usize| Value::Number((number as u64).into());
    let hash = hex::encode(&content.hash);
    let fields = [
        ("cluster_id", Value::Text(content.facts.cluster_id.clone())),
        ("log_index", Value::Number(content.facts.log_index.into())),
        ("bytes", Value::Number(content.facts.bytes.into())),
        ("registries", number(content.registries)),
        ("devices", number(content.devices)),
        ("brokers", number(content.brokers)),
        ("stored_messages", Value::Number(content.stored_messages.into())),
        ("content_hash", Value::Text(hash)),
    ];
    let queues =
        content.queues.map(|(sessions, messages)| [("sessions", sessions), ("queued_messages", messages)]);
    let queues = queues.into_iter().flatten().map(|(name, count)| (name, Value::Number(count.into())));
    let fields = fields.into_iter().chain(queues).map(|(name, value)| (name.to_owned(), value));
    print_object(format, &Value::Object(fields.collect()))
}

fn data(chunk: &DynamicMessage) -> Result<Vec<u8>, CliError> {
    let field = chunk.get_field_by_name("data");
    let bytes = field.as_ref().and_then(|value| value.as_bytes());
    bytes.map(|bytes| bytes.to_vec()).ok_or_else(|| CliError::Answer("a chunk without data".to_owned()))
}

/// An unnamed file for plaintext, which disappears however the process ends. The system's temporary directory is often
/// small or read-only, so the file is there only if `directory` cannot store it or read it back.
fn scratch_file(directory: &Path) -> Result<File, CliError> {
    let directory = match can_read_back(directory).unwrap_or(false) {
        true => directory.to_owned(),
        false => std::env::temp_dir(),
    };
    tempfile::tempfile_in(&directory).map_err(using(&directory))
}

/// Writes a complete backup to `target`, encrypted if there is a secret.
fn copy_or_seal(mut plaintext: &File, secret: Option<&KeySecret>, target: &File) -> io::Result<()> {
    plaintext.rewind()?;
    let (mut reader, mut writer) = (BufReader::new(plaintext), PacedWriter::new(target));
    match secret {
        Some(secret) => sealed::seal(secret, &mut reader, &mut writer),
        None => io::copy(&mut reader, &mut writer).map(drop),
    }
}

/// A backup that is open for reading.
struct OpenBackup {
    /// The backup itself or, if it is encrypted, a [`scratch_file`] with its snapshot.
    file: File,
    /// Decrypts the queues as they are read, because a copy could take as much disk space as the restored data.
    sealed: Option<SealedBackup>,
}

impl OpenBackup {
    /// `admit` gets the size of the plaintext before it is written to `directory`.
    fn new(
        path: &Path,
        secret: Option<&KeySecret>,
        directory: &Path,
        admit: impl Fn(&File, u64) -> Result<(), CliError>,
    ) -> Result<Self, CliError> {
        let mut input = File::open(path).map_err(CliError::reading(path))?;
        let is_sealed = is_sealed(&mut input).map_err(CliError::reading(path))?;
        let refused = |rule: &str| CliError::Argument {
            flag: "--key-file",
            rule: rule.to_owned(),
            value: path.display().to_string(),
        };
        let [secret, other] = match (is_sealed, secret) {
            (false, None) => return Ok(Self { file: input, sealed: None }),
            (false, Some(_)) => return Err(refused("must be omitted for a backup that is not encrypted")),
            (true, None) => return Err(refused("must be given for a backup that is encrypted")),
            (true, Some(secret)) => spellings(secret),
        };
        let unreadable = |error: io::Error| CliError::NotDone(format!("{} {error}", path.display()));
        let open = |secret: &[u8]| SealedBackup::open(secret, input.try_clone()?);
        let sealed = open(&secret).or_else(|_| open(&other)).map_err(unreadable)?;
        let snapshot_bytes = backup::snapshot_bytes(&sealed).map_err(unreadable)?;
        let file = scratch_file(directory)?;
        admit(&file, snapshot_bytes)?;
        sealed.copy_start(snapshot_bytes, &mut PacedWriter::new(&file)).map_err(unreadable)?;
        Ok(Self { file, sealed: Some(sealed) })
    }

    fn source<'a>(&'a self, path: &'a Path) -> BackupSource<'a> {
        match &self.sealed {
            Some(whole) => BackupSource { file: &self.file, whole, path },
            None => BackupSource::plain(&self.file, path),
        }
    }
}

/// The secret as it is in the file, and with the byte-order mark added or removed: an editor may have changed that
/// since the backup was made.
fn spellings(secret: &[u8]) -> [Zeroizing<Vec<u8>>; 2] {
    let other = match secret.strip_prefix(text::UTF_8_MARK) {
        Some(rest) => rest.to_vec(),
        None => [text::UTF_8_MARK, secret].concat(),
    };
    [Zeroizing::new(secret.to_vec()), Zeroizing::new(other)]
}

/// Reads the key file and trims surrounding whitespace.
fn secret(key: &KeyArguments) -> Result<Option<KeySecret>, CliError> {
    let Some(path) = &key.key_file else { return Ok(None) };
    let content = Zeroizing::new(fs::read(expand(path)).map_err(CliError::reading(path))?);
    let secret = Zeroizing::new(content.trim_ascii().to_vec());
    if secret.len() < SECRET_BYTES_MIN {
        let rule = format!("must name a file that holds {SECRET_BYTES_MIN} bytes or more");
        return Err(CliError::Argument { flag: "--key-file", rule, value: path.display().to_string() });
    }
    Ok(Some(secret))
}
