//! The files with which a command leaves an instruction for a node's next start, and how a start sets data aside.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rookery_cluster::{FileOwner, create_directory, sync_parent, unused_path};

use crate::store::STORAGE_DIRECTORY;

/// Collects a node's files while they are set aside, so that the next start can finish an interrupted move.
const MOVING: &str = "aside.unfinished";

/// A marker file in the data directory.
#[derive(Debug, Clone, Copy)]
pub(in crate::store) enum StartMarker {
    /// See [`super::departure`].
    Departed,
    /// See [`super::rejoin`].
    Rejoin,
    /// Replaces [`Self::Rejoin`] until the node has joined. Holds the path of the old data.
    Rejoining,
}

impl StartMarker {
    const ALL: [Self; 3] = [Self::Departed, Self::Rejoin, Self::Rejoining];

    fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(match self {
            Self::Departed => "departed",
            Self::Rejoin => "rejoin",
            Self::Rejoining => "rejoining",
        })
    }

    /// The name of the directories with the data that this marker sets aside, without their number.
    pub(in crate::store) fn aside_stem(self) -> &'static str {
        match self {
            Self::Departed => "departed",
            Self::Rejoin | Self::Rejoining => "aside",
        }
    }

    pub(in crate::store) fn exists(self, data_dir: &Path) -> io::Result<bool> {
        self.path(data_dir).try_exists()
    }

    pub(in crate::store) fn read(self, data_dir: &Path) -> io::Result<Option<String>> {
        match fs::read(self.path(data_dir)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(String::from_utf8_lossy(&bytes?).into_owned())),
        }
    }

    pub(in crate::store) fn write(self, data_dir: &Path, text: &str) -> io::Result<()> {
        let path = self.path(data_dir);
        let temporary = path.with_extension("new");
        remove_durably(&temporary)?;
        // `create_new` keeps root from following a symlink that the service's user has planted.
        let mut file = File::create_new(&temporary)?;
        file.write_all(text.as_bytes())?;
        FileOwner::of_node(data_dir, &data_dir.join(STORAGE_DIRECTORY))?.take(&temporary)?;
        file.sync_all()?;
        fs::rename(&temporary, &path)?;
        sync_parent(&path)
    }

    /// A marker that came back after a power loss would apply to the node's new data, so the removal is synced.
    pub(in crate::store) fn remove(self, data_dir: &Path) -> io::Result<()> {
        remove_durably(&self.path(data_dir))
    }

    /// Moves the node's files to a new directory inside the storage, which may be a mount point or a symlink. Returns
    /// `None` if there are no files. The caller must hold the storage's lock.
    pub(in crate::store) fn set_aside_within(self, storage: &Path) -> io::Result<Option<PathBuf>> {
        let moving = storage.join(MOVING);
        for entry in fs::read_dir(storage)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name();
            let text = name.to_string_lossy();
            let is_aside = Self::ALL.iter().any(|marker| text.starts_with(marker.aside_stem()));
            if !is_aside && text != "lock" && text != "lost+found" {
                create_directory(&moving)?;
                fs::rename(entry.path(), moving.join(&name))?;
            }
        }
        if !is_half_moved(storage)? {
            return Ok(None);
        }
        File::open(&moving)?.sync_all()?;
        sync_parent(&moving)?;
        let aside = unused_path(storage, self.aside_stem())?;
        fs::rename(&moving, &aside)?;
        sync_parent(&aside)?;
        Ok(Some(aside))
    }
}

/// Whether [`StartMarker::set_aside_within`] was interrupted.
pub(in crate::store) fn is_half_moved(storage: &Path) -> io::Result<bool> {
    storage.join(MOVING).try_exists()
}

fn remove_durably(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(file)),
    }
}

/// Removed markers, which can be put back.
#[must_use]
pub(in crate::store) struct RemovedMarkers {
    data_dir: PathBuf,
    texts: Vec<(StartMarker, String)>,
}

/// Removes all markers before a restore or recovery replaces the state to which they apply.
pub(in crate::store) fn lift(data_dir: &Path) -> io::Result<RemovedMarkers> {
    let mut texts = Vec::new();
    for marker in StartMarker::ALL {
        if let Some(text) = marker.read(data_dir)? {
            marker.remove(data_dir)?;
            texts.push((marker, text));
        }
    }
    Ok(RemovedMarkers { data_dir: data_dir.to_owned(), texts })
}

impl RemovedMarkers {
    /// Restores the markers after a failure that left the old state in place.
    pub(in crate::store) fn put_back(self) -> io::Result<()> {
        self.texts.iter().try_for_each(|(marker, text)| marker.write(&self.data_dir, text))
    }
}
