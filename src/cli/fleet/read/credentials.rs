//! Parses the certificates and passwords in a fleet file. Errors never quote values that may be secret.

use std::path::{Path as FilePath, PathBuf};

use pb::certificate::Certificate;
use rookery_engine::domain::credential::{Fingerprint, check_password};
use rookery_engine::domain::{hex, id};
use rookery_engine::input::{file, pem};
use rookery_engine::verify::certificate::parse_pinned;
use rookery_engine::verify::generate;
use rookery_engine::verify::stored::StoredHash;
use rookery_proto::rookery::fleet::v1 as pb;
use zeroize::Zeroizing;

use crate::tree::location::{FileErrors, Location, Path};
use crate::tree::node::{Fields, Node};

const CERTIFICATE_KEYS: [&str; 4] = ["file", "pem", "sha256", "fingerprint"];
const PASSWORD_KEYS: [&str; 4] = ["file", "env", "hash", "generate"];

/// A password that is read only if the dry run shows that the server lacks it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PasswordReference {
    /// The password ID.
    pub id: String,
    /// Position in the fleet file.
    pub location: Location,
    pub source: PasswordLocation,
}

/// The source of a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordLocation {
    /// A file that contains only the password.
    File(PathBuf),
    /// An environment variable.
    Variable(String),
    /// A new random password.
    Generate,
}

impl PasswordLocation {
    /// Reads the value and strips trailing newlines. Errors never include the value.
    pub fn read(&self) -> Result<Zeroizing<String>, String> {
        let text = match self {
            Self::Generate => generate::password(),
            Self::File(path) => {
                file::text(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?
            }
            Self::Variable(name) => match std::env::var(name) {
                Ok(text) => Zeroizing::new(text),
                Err(std::env::VarError::NotPresent) => return Err(format!("the variable {name} is not set")),
                Err(std::env::VarError::NotUnicode(_)) => {
                    return Err(format!("the variable {name} is not valid UTF-8"));
                }
            },
        };
        // A shell profile with Windows line endings appends a carriage return to each value, too.
        Ok(Zeroizing::new(text.trim_end_matches(['\r', '\n']).to_owned()))
    }
}

impl PasswordReference {
    /// Reads the password and checks it against the password policy. Errors never include the value.
    pub fn obtain(&self) -> Result<Zeroizing<String>, String> {
        let text = self.source.read()?;
        if text.contains(['\r', '\n']) {
            return Err("must be one line".to_owned());
        }
        check_password(&text).map_err(|error| error.to_string())?;
        Ok(text)
    }
}

/// Parses a `certificates` list, reporting and skipping invalid entries.
pub(super) fn certificates(
    node: Node,
    directory: &FilePath,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Vec<pb::Certificate> {
    let nodes = node.into_list(path, errors).into_iter().enumerate();
    let certificates = nodes.map(|(index, node)| {
        let path = Path::Index(path, index);
        certificate(node.into_fields(&CERTIFICATE_KEYS, &path, errors), directory, &path, errors)
    });
    certificates.collect::<Vec<_>>().into_iter().flatten().collect()
}

fn certificate(
    mut fields: Fields,
    directory: &FilePath,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Option<pb::Certificate> {
    let fingerprint = match fields.take("fingerprint") {
        Some(node) => {
            let (location, path) = (node.location, Path::Key(path, "fingerprint"));
            let parsed = Fingerprint::parse(&node.into_text(&path, errors)?);
            Some((location, parsed.map_err(|error| errors.add(location, &path, error)).ok()?))
        }
        None => None,
    };
    let (key, node) = one_of(&mut fields, ["file", "pem", "sha256"], path, errors)?;
    let (location, path) = (node.location, Path::Key(path, key));
    let text = Zeroizing::new(node.into_text(&path, errors)?);
    if key == "sha256" {
        let digits: String = text.chars().filter(|digit| *digit != ':').collect();
        let Some(digest) = hex::decode_any(&digits).filter(|bytes| bytes.len() == 32) else {
            errors.add_value(location, &path, "must be 64 hex digits", &text);
            return None;
        };
        let fingerprint = fingerprint.map(|(_, fingerprint)| fingerprint.to_string()).unwrap_or_default();
        return Some(pb::Certificate { certificate: Some(Certificate::Sha256(digest.into())), fingerprint });
    }
    let source =
        if key == "file" { format!("{}: ", directory.join(text.as_str()).display()) } else { String::new() };
    let text = match key {
        "file" => {
            let file = directory.join(text.as_str());
            let read = file::certificates(&file);
            read.map_err(|error| errors.add(location, &path, format!("{}: {error}", file.display()))).ok()?
        }
        _ => text,
    };
    // Other content, such as a private key, is never sent to the server.
    let found = pem::certificates(&text)
        .map_err(|error| errors.add(location, &path, format!("{source}{error}")))
        .ok()?;
    let (parsed, text) = parse_pinned(&found.text, fingerprint.as_ref().map(|(_, given)| given))
        .map_err(|error| errors.add(location, &path, format!("{source}{error}")))
        .ok()?;
    let real = Fingerprint::from_sha1(&parsed.sha1);
    if let Some((location, _)) = fingerprint.filter(|(_, given)| *given != real) {
        errors.add(location, &path, format!("the certificate has the fingerprint {real}"));
        return None;
    }
    let certificate = Some(Certificate::Pem(text.into_owned()));
    Some(pb::Certificate { certificate, fingerprint: String::new() })
}

/// Parses a `passwords` map. Returns the API messages, and references to the passwords that have no hash yet.
pub(super) fn passwords(
    node: Node,
    directory: &FilePath,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> (Vec<pb::Password>, Vec<PasswordReference>) {
    let (mut known, mut sources) = (Vec::new(), Vec::new());
    for (key, node) in node.into_entries(path, errors) {
        let path = Path::Key(path, &key.text);
        if let Err(error) = id::check(&key.text) {
            errors.add(key.location, &path, format!("the name of a password {error}"));
            continue;
        }
        if !matches!(node.content, crate::tree::node::Content::Map(_)) {
            errors.add(
                node.location,
                &path,
                "must be one of {file: …}, {env: …}, {hash: …}, {generate: true}",
            );
            continue;
        }
        let mut fields = node.into_fields(&PASSWORD_KEYS, &path, errors);
        let Some((word, node)) = one_of(&mut fields, PASSWORD_KEYS, &path, errors) else { continue };
        let (location, path) = (node.location, Path::Key(&path, word));
        let mut password = pb::Password { id: key.text.clone(), hash: String::new() };
        let source = match word {
            "generate" => match node.into_flag(&path, errors) {
                Some(true) => PasswordLocation::Generate,
                Some(false) => {
                    errors.add(location, &path, "must be true");
                    continue;
                }
                None => continue,
            },
            _ => {
                let Some(text) = node.into_text(&path, errors) else { continue };
                match word {
                    "file" => PasswordLocation::File(directory.join(text)),
                    "env" => PasswordLocation::Variable(text),
                    _ => {
                        if let Err(error) = StoredHash::parse(&text) {
                            errors.add(location, &path, error);
                            continue;
                        }
                        password.hash = text;
                        known.push(password);
                        continue;
                    }
                }
            }
        };
        known.push(password);
        sources.push(PasswordReference { id: key.text, location, source });
    }
    (known, sources)
}

/// Takes exactly one of `keys`. Reports an error if none or several are present.
pub(super) fn one_of<const N: usize>(
    fields: &mut Fields,
    keys: [&'static str; N],
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Option<(&'static str, Node)> {
    let mut found = keys.into_iter().filter_map(|key| Some((key, fields.take(key)?)));
    let first = found.next();
    match (first, found.next()) {
        (Some(first), None) => Some(first),
        (None, _) => {
            errors.add(fields.location, path, format!("needs one of {}", keys.join(", ")));
            None
        }
        (_, Some((_, node))) => {
            errors.add(node.location, path, format!("may have only one of {}", keys.join(", ")));
            None
        }
    }
}
