//! Explains errors that the sandbox of `deploy/systemd/rookery.service` causes. Such errors look like a failed disk or
//! wrong permissions, and do not occur in the operator's shell.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Each setting of the unit that hides directories, with those directories.
const HIDDEN: [(&str, &[&str]); 2] =
    [("ProtectHome", &["/home", "/root", "/run/user"]), ("PrivateTmp", &["/tmp", "/var/tmp"])];

const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// The sandbox of a process that runs as a systemd service.
pub struct Confinement {
    /// The directory that the unit always leaves writable.
    state_directory: PathBuf,
}

impl Confinement {
    /// `INVOCATION_ID` alone is not enough, because desktop terminals and CI runners inherit it too.
    pub fn detect() -> Option<Self> {
        std::env::var_os("INVOCATION_ID")?;
        let state_directory = std::env::split_paths(&std::env::var_os("STATE_DIRECTORY")?).next()?;
        Some(Self { state_directory })
    }

    /// The cause and remedy, if the sandbox can explain why the data directory is unusable.
    pub fn data_dir_advice(&self, path: &Path, error: &io::Error) -> Option<String> {
        let state = self.state_directory.display();
        if error.kind() == ErrorKind::ReadOnlyFilesystem && !path.starts_with(&self.state_directory) {
            return Some(format!(
                "the systemd unit makes everything outside {state} read-only (ProtectSystem), so mount the disk at \
                 {state}, or add the directory to ReadWritePaths= with `systemctl edit rookery`"
            ));
        }
        let cause = hidden(path, error)?;
        Some(format!("{cause}, so bind-mount the directory at {state} and set node.data_dir to that path"))
    }

    /// The cause and remedy, if the sandbox can explain why a port cannot be bound.
    pub fn port_advice(&self, port: u16, error: &io::Error) -> Option<String> {
        (error.kind() == ErrorKind::PermissionDenied && port < FIRST_UNPRIVILEGED_PORT).then(|| {
            format!(
                "the systemd unit cannot bind privileged ports, even with AmbientCapabilities (PrivateUsers), so set \
                 net.ipv4.ip_unprivileged_port_start = {port} in /etc/sysctl.d and run `sysctl --system`"
            )
        })
    }
}

/// Adds the cause and remedy to an error from reading a file that the sandbox hides.
pub(super) fn explain_read(path: &Path, error: io::Error) -> io::Error {
    match Confinement::detect().and_then(|_| hidden(path, &error)) {
        Some(cause) => {
            io::Error::new(error.kind(), format!("{error}; {cause}, so copy the file to /etc/rookery"))
        }
        None => error,
    }
}

fn hidden(path: &Path, error: &io::Error) -> Option<String> {
    if !matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound) {
        return None;
    }
    // A symlink into a hidden directory cannot be canonicalized.
    let target = path.ancestors().find_map(|ancestor| ancestor.read_link().ok());
    let is_inside = |directory: &str| {
        path.starts_with(directory) || target.as_ref().is_some_and(|target| target.starts_with(directory))
    };
    HIDDEN.iter().find_map(|(setting, directories)| {
        let directory = directories.iter().find(|directory| is_inside(directory))?;
        Some(format!("the systemd unit hides {directory} ({setting})"))
    })
}
