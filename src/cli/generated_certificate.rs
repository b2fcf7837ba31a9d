//! `--generate-certificate`: creates a key and a self-signed client certificate on the user's machine.
//!
//! The files are written before the certificate is registered, so a registered certificate always has its key.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};
use tonic::Code;
use zeroize::Zeroizing;

use crate::error::CliError;
use crate::new_file::{NewFile, PRIVATE_MODE};
use crate::output::note;

/// A certificate whose files are written, and that still has to be registered.
pub struct GeneratedCertificate {
    /// The certificate, without its key.
    pub pem: String,
    certificate_file: PathBuf,
    key_file: PathBuf,
}

impl GeneratedCertificate {
    /// Writes `NAME.key` and `NAME.pem` to `directory`, which is created if needed.
    ///
    /// # Errors
    /// If either file exists or cannot be written, or `name` is not a file name.
    pub fn create(directory: &Path, name: &str) -> Result<Self, CliError> {
        if name.is_empty() || name.contains('/') {
            return Err(CliError::Argument {
                flag: "--generate-certificate",
                rule: "needs a name or ID that can be used as a file name".to_owned(),
                value: name.to_owned(),
            });
        }
        let (pem, key) = self_signed(name)
            .map_err(|error| CliError::NotDone(format!("cannot generate a certificate: {error}")))?;
        fs::create_dir_all(directory).map_err(|error| CliError::File {
            action: "create",
            path: directory.to_owned(),
            error,
        })?;
        let [certificate_file, key_file] =
            ["pem", "key"].map(|extension| directory.join(format!("{name}.{extension}")));
        write_new(&key_file, &key, PRIVATE_MODE)?;
        write_new(&certificate_file, &pem, 0o644).inspect_err(|_| remove(&key_file))?;
        Ok(Self { pem, certificate_file, key_file })
    }

    /// Handles the outcome of the registration. After a definite rejection, removes the files so that the command can
    /// be repeated.
    pub fn finish(self, error: Option<&CliError>) {
        let files = format!("{} and {}", self.certificate_file.display(), self.key_file.display());
        match error {
            None => note(&format!("wrote {files}")),
            Some(error) if is_rejection(error) => {
                remove(&self.certificate_file);
                remove(&self.key_file);
            }
            Some(_) => note(&format!("note: kept {files}, because the certificate may have been registered")),
        }
    }
}

/// A P-256 certificate and its key, as PEM. rcgen's default validity, 1975 to 4096, suits devices with a wrong clock.
fn self_signed(name: &str) -> Result<(String, Zeroizing<String>), rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    Ok((params.self_signed(&key)?.pem(), Zeroizing::new(key.serialize_pem())))
}

/// Whether the error proves that the server changed nothing.
fn is_rejection(error: &CliError) -> bool {
    const REJECTIONS: [Code; 7] = [
        Code::InvalidArgument,
        Code::NotFound,
        Code::AlreadyExists,
        Code::PermissionDenied,
        Code::ResourceExhausted,
        Code::FailedPrecondition,
        Code::Unauthenticated,
    ];
    matches!(error, CliError::Refused { code, .. } if REJECTIONS.contains(code))
}

fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    let failed = |error| CliError::File { action: "create", path: path.to_owned(), error };
    let new = NewFile::create(path, mode).map_err(failed)?;
    new.file().write_all(text.as_bytes()).map_err(failed)?;
    new.finish().map_err(failed)
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        note(&format!("note: cannot remove {}: {error}", path.display()));
    }
}
