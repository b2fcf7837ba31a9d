//! `rookery backup`: downloads and verifies backups, and restores one into a node's data directory.

use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_engine::domain::hex;
use rookery_engine::input::file::expand;
use rookery_engine::input::text;
use rookery_engine::store::backup::{self, BackupContent, BackupError};
use rookery_engine::store::{FileOwner, Formats, PacedWriter, Recovered, STORAGE_DIRECTORY};
use serde_json::json;
use zeroize::Zeroizing;

use super::{CommandContext, series};
use crate::arguments::Format;
use crate::arguments::backup::{CreateArguments, KeyArguments, RestoreArguments, VerifyArguments};
use crate::durable::sync_parent;
use crate::error::{CliError, using};
use crate::output::progress::ProgressLine;
use crate::output::value::Value;
use crate::output::{grouped, note, print_object};
use crate::sealed;

/// A shorter secret can be guessed.
const SECRET_BYTES_MIN: usize = 32;

const MIB: usize = 1 << 20;

const BACKUP: &str = "rookery.admin.v1.BackupService";

impl CommandContext {
    /// Writes a backup to the given file, or to a timestamped file in `--directory`.
    pub async fn create_backup(&mut self, arguments: &CreateArguments) -> Result<(), CliError> {
        let CreateArguments { file, directory, keep, .. } = arguments;
        match (file, directory) {
            (Some(file), _) => self.create_backup_file(file, arguments).await,
            (None, Some(directory)) => {
                let file = series::next_file(directory, clock::now());
                self.create_backup_file(&file, arguments).await?;
                note(&format!("the backup is {}", file.display()));
                keep.map_or(Ok(()), |keep| series::remove_oldest(directory, keep.into()))
            }
            (None, None) => Ok(()),
        }
    }

    /// Downloads a backup to a temporary file, and renames it once it is verified.
    async fn create_backup_file(&mut self, file: &Path, arguments: &CreateArguments) -> Result<(), CliError> {
        if file.exists() {
            let rule = "must name a file that does not exist".to_owned();
            return Err(CliError::Argument { flag: "FILE", rule, value: file.display().to_string() });
        }
        let secret = secret(&arguments.key)?;
        let unfinished = Unfinished::create(file, "unfinished")?;
        let mut chunks = self.client.watch(BACKUP, "Create", json!({ "queues": arguments.queues })).await?;
        let (progress, mut bytes) = (ProgressLine::new(), 0);
        let mut writer = unfinished.writer();
        while let Some(chunk) = chunks.next().await? {
            let data = data(&chunk)?;
            writer.write_all(&data).map_err(using(&unfinished.path))?;
            let before = bytes / MIB;
            bytes += data.len();
            if bytes / MIB > before {
                progress.set(&format!("{} MiB received", grouped(bytes / MIB)));
            }
        }
        if bytes >= MIB {
            progress.set(&format!("verifying {} MiB", grouped(bytes / MIB)));
        }
        unfinished.file.sync_all().map_err(using(&unfinished.path))?;
        let content = backup::verify_as_stream(&unfinished.path, self.formats);
        let content = content.map_err(|error| CliError::NotDone(error.to_string()))?;
        if arguments.queues && content.queues.is_none() {
            return Err(CliError::NotDone(
                "the node runs an older release that cannot back up queues".to_owned(),
            ));
        }
        let complete = match secret {
            Some(secret) => encrypted(&secret, &unfinished, file)?,
            None => unfinished,
        };
        // A backup in a node's directory belongs to the node's user, whichever user creates it.
        if let Some(data_dir) = file.parent().filter(|parent| parent.join(STORAGE_DIRECTORY).is_dir()) {
            let owner = FileOwner::of_node(data_dir, &data_dir.join(STORAGE_DIRECTORY));
            owner.and_then(|owner| owner.take(&complete.path)).map_err(using(&complete.path))?;
        }
        fs::rename(&complete.path, file).and_then(|()| sync_parent(file)).map_err(using(file))?;
        progress.clear();
        print(self.format, &content)
    }
}

/// Verifies a backup and prints a summary of its contents. Needs no server.
///
/// # Errors
/// [`CliError`], which names the rule that the file breaks.
pub fn verify(arguments: &VerifyArguments, formats: Formats, format: Format) -> Result<(), CliError> {
    let VerifyArguments { file, key } = arguments;
    let plain = Plain::of(file, key, file)?;
    print(format, &checked(plain.path(), formats)?)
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
    note(
        "if the backup has queues: sessions that have expired since are kept, but messages older than their queue's \
         age limit are dropped at the first start",
    );
    Ok(())
}

fn restore_into(
    arguments: &RestoreArguments,
    aside: Option<&str>,
    formats: Formats,
) -> Result<Recovered, CliError> {
    let RestoreArguments { file, to, key, .. } = arguments;
    let newest = file.is_dir().then(|| series::newest(file)).transpose()?;
    let file = newest.as_ref().unwrap_or(file);
    if newest.is_some() {
        note(&format!("the newest backup is {}", file.display()));
    }
    let plain = Plain::of(file, key, &to.join("backup"))?;
    backup::restore(plain.path(), to, aside, formats).map_err(|error| {
        let way_out = match &error {
            BackupError::NotEmpty(_) => "; use --replace to move the existing data aside",
            _ => "",
        };
        CliError::NotDone(format!("{error}{way_out}"))
    })
}

fn checked(file: &Path, formats: Formats) -> Result<BackupContent, CliError> {
    backup::verify(file, formats).map_err(|error| CliError::NotDone(error.to_string()))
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

/// An unencrypted backup: the original file, or a temporary decrypted copy.
enum Plain<'file> {
    Itself(&'file Path),
    Decrypted(Unfinished),
}

impl<'file> Plain<'file> {
    /// Decrypts the file if it is encrypted, to a file beside `beside`.
    fn of(file: &'file Path, key: &KeyArguments, beside: &Path) -> Result<Self, CliError> {
        let mut input = File::open(file).map_err(CliError::reading(file))?;
        let mut magic = Vec::new();
        let read = (&mut input).take(sealed::MAGIC.len() as u64).read_to_end(&mut magic);
        read.map_err(CliError::reading(file))?;
        let refused = |rule: &str| CliError::Argument {
            flag: "--key-file",
            rule: rule.to_owned(),
            value: file.display().to_string(),
        };
        match (magic == sealed::MAGIC, secret(key)?) {
            (false, None) => Ok(Self::Itself(file)),
            (false, Some(_)) => Err(refused("must be omitted for a backup that is not encrypted")),
            (true, None) => Err(refused("must be given for a backup that is encrypted")),
            (true, Some(secret)) => {
                let mut refusal = None;
                for secret in spellings(&secret) {
                    input
                        .seek(SeekFrom::Start(sealed::MAGIC.len() as u64))
                        .map_err(CliError::reading(file))?;
                    let plain = Unfinished::create(beside, "decrypted")?;
                    match sealed::unseal(&secret, &mut BufReader::new(&input), &mut plain.writer()) {
                        Ok(()) => return Ok(Self::Decrypted(plain)),
                        Err(error) => refusal = refusal.or(Some(error)),
                    }
                }
                let reason = refusal.map(|error| error.to_string()).unwrap_or_default();
                Err(CliError::NotDone(format!("{} {reason}", file.display())))
            }
        }
    }

    fn path(&self) -> &Path {
        match self {
            Self::Itself(path) => path,
            Self::Decrypted(file) => &file.path,
        }
    }
}

/// Encrypts a complete backup to a second file.
fn encrypted(secret: &[u8], plain: &Unfinished, file: &Path) -> Result<Unfinished, CliError> {
    let sealed = Unfinished::create(file, "sealed")?;
    let mut input = BufReader::new(File::open(&plain.path).map_err(using(&plain.path))?);
    sealed::seal(secret, &mut input, &mut sealed.writer())
        .and_then(|()| sealed.file.sync_all())
        .map_err(using(&sealed.path))?;
    Ok(sealed)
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
fn secret(key: &KeyArguments) -> Result<Option<Zeroizing<Vec<u8>>>, CliError> {
    let Some(path) = &key.key_file else { return Ok(None) };
    let content = Zeroizing::new(fs::read(expand(path)).map_err(CliError::reading(path))?);
    let secret = Zeroizing::new(content.trim_ascii().to_vec());
    if secret.len() < SECRET_BYTES_MIN {
        let rule = format!("must name a file that holds {SECRET_BYTES_MIN} bytes or more");
        return Err(CliError::Argument { flag: "--key-file", rule, value: path.display().to_string() });
    }
    Ok(Some(secret))
}

/// A temporary file that is deleted on drop, unless it was renamed.
struct Unfinished {
    path: PathBuf,
    file: File,
}

impl Unfinished {
    /// Creates `FILE.SUFFIX` with mode 0600.
    fn create(file: &Path, suffix: &str) -> Result<Self, CliError> {
        let mut name = file.file_name().unwrap_or_default().to_owned();
        name.push(format!(".{suffix}"));
        let path = file.with_file_name(name);
        // Remove any file left by an interrupted command, or a symlink that would redirect the write.
        let _nothing_there = fs::remove_file(&path);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(using(&path))?;
        Ok(Self { path, file })
    }

    /// Syncs in pieces, because a node's log may be on the same disk.
    fn writer(&self) -> PacedWriter<&File> {
        PacedWriter::new(&self.file)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // Fails harmlessly if the file was renamed.
        let _ = fs::remove_file(&self.path);
    }
}
