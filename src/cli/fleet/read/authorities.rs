//! Parses a registry's `authorities` key: the CAs for just-in-time provisioning.

use std::collections::HashSet;
use std::path::Path as FilePath;

use rookery_engine::domain::amount;
use rookery_engine::domain::device_naming::{NameField, check_pattern};
use rookery_engine::domain::name::check_name;
use rookery_engine::input::{file, pem};
use rookery_engine::verify::authority::{NoAuthority, digests};
use rookery_engine::verify::certificate::parse_pem;
use rookery_proto::rookery::fleet::v1 as pb;
use zeroize::Zeroizing;

use super::FleetFile;
use super::credentials::one_of;
use super::sessions::value;
use crate::arguments::authority::ADMIT;
use crate::tree::location::{FileErrors, Path};
use crate::tree::node::{Content, Fields, Node};

const AUTHORITY_KEYS: [&str; 11] = [
    "name",
    "certificate",
    "admit",
    "labels",
    "per_minute",
    "name_from",
    "name_pattern",
    "renew_registered",
    "strict",
    "continues",
    "unrelated",
];
const CERTIFICATE_KEYS: [&str; 2] = ["file", "pem"];

impl FleetFile {
    /// Parses a registry's CAs. `None` if the key is absent or has errors, because a partial list would delete CAs.
    pub(super) fn authorities(
        &mut self,
        registry: &mut Fields,
        directory: &FilePath,
        path: &Path<'_>,
    ) -> Option<pb::AuthorityList> {
        let path = Path::Key(path, "authorities");
        if let Some(location) = registry.without_value("authorities") {
            let remark = "has no value, so the CAs are unchanged; `authorities: []` removes them";
            self.errors.note(location, &path, remark);
        }
        let (known, mut names) = (self.errors.count(), HashSet::new());
        let nodes = registry.take("authorities")?.into_list(&path, &mut self.errors).into_iter().enumerate();
        let authorities = nodes
            .map(|(index, node)| self.authority(node, directory, &Path::Index(&path, index), &mut names))
            .collect();
        (self.errors.count() == known).then_some(pb::AuthorityList { authorities })
    }

    /// Parses one CA. Invalid fields are reported and left at their defaults.
    fn authority(
        &mut self,
        node: Node,
        directory: &FilePath,
        path: &Path<'_>,
        names: &mut HashSet<String>,
    ) -> pb::authority_list::Entry {
        let errors = &mut self.errors;
        let mut fields = node.into_fields(&AUTHORITY_KEYS, path, errors);
        let given = fields.locations(&AUTHORITY_KEYS);
        for key in ["name", "certificate"] {
            if given.iter().all(|(known, _)| *known != key) || fields.without_value(key).is_some() {
                errors.add(fields.location, path, format!("needs a {key}"));
            }
        }
        let name = value(&mut fields, "name", path, errors, |name| match check_name(name) {
            Err(error) => Err(error.to_string()),
            Ok(()) if name.is_empty() => Err("must not be empty".to_owned()),
            Ok(()) if !names.insert(name.to_owned()) => Err(format!("{name:?} is taken by another CA")),
            Ok(()) => Ok(name.to_owned()),
        });
        let certificate = fields.take("certificate");
        let certificate = certificate
            .and_then(|node| authority_pem(node, directory, &Path::Key(path, "certificate"), errors));
        let admit = value(&mut fields, "admit", path, errors, |text| {
            ADMIT.into_iter().find(|known| known.eq_ignore_ascii_case(text)).ok_or("must be listed or any")
        });
        let per_minute = value(&mut fields, "per_minute", path, errors, |text| {
            let number = amount::parse(text, &[], 1).and_then(|it| u32::try_from(it).ok());
            number.filter(|number| *number > 0).ok_or("must be a positive integer")
        });
        let name_from = value(&mut fields, "name_from", path, errors, NameField::parse);
        let name_pattern = value(&mut fields, "name_pattern", path, errors, |text| {
            check_pattern(text).map(|()| text.to_owned())
        });
        let continues =
            value(&mut fields, "continues", path, errors, |name| check_name(name).map(|()| name.to_owned()));
        let unrelated = self.flag(&mut fields, "unrelated", path);
        let renew_registered = self.flag(&mut fields, "renew_registered", path);
        let strict = self.flag(&mut fields, "strict", path);
        let labels = fields.take("labels").map(|node| self.labels(node, &Path::Key(path, "labels")));
        pb::authority_list::Entry {
            name: name.unwrap_or_default(),
            certificate: certificate.unwrap_or_default(),
            admit: admit.unwrap_or_default().to_owned(),
            labels: labels.unwrap_or_default().pairs,
            per_minute: per_minute.unwrap_or_default(),
            name_from: name_from.unwrap_or_default().unless_default().to_owned(),
            name_pattern: name_pattern.unwrap_or_default(),
            renew_registered,
            strict,
            continues: continues.unwrap_or_default(),
            unrelated: unrelated.unwrap_or_default(),
        }
    }
}

/// Reads a CA certificate given as PEM text, `{pem: …}` or `{file: …}`.
fn authority_pem(
    node: Node,
    directory: &FilePath,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Option<String> {
    let (key, node) = match node.content {
        Content::Map(_) => {
            one_of(&mut node.into_fields(&CERTIFICATE_KEYS, path, errors), CERTIFICATE_KEYS, path, errors)?
        }
        _ => ("pem", node),
    };
    let location = node.location;
    let text = Zeroizing::new(node.into_text(path, errors)?);
    let pem = match key {
        "file" => {
            let file = directory.join(text.as_str());
            let text = file::certificates(&file).map_err(|error| error.to_string());
            text.and_then(|text| checked(&text)).map_err(|error| format!("{}: {error}", file.display()))
        }
        _ if !text.contains("-----") => Err("must be PEM text, or {file: PATH}".to_owned()),
        _ => checked(&text),
    };
    pem.map_err(|rule| errors.add(location, path, rule)).ok()
}

/// Extracts exactly one CA certificate. Other content, such as the CA's key, is never sent to the server.
fn checked(text: &str) -> Result<String, String> {
    let found = pem::certificates(text).map_err(|error| error.to_string())?;
    if found.ders.len() > 1 {
        return Err("must be one certificate: the CA that directly issues the device certificates".to_owned());
    }
    let (_, text) = parse_pem(&found.text).map_err(|error| error.to_string())?;
    match digests(&text) {
        Ok(_) => Ok(text.into_owned()),
        Err(NoAuthority::NoCa) => {
            Err("must be the certificate of a CA (basic constraints CA:TRUE)".to_owned())
        }
        Err(other) => Err(other.to_string()),
    }
}
