//! The issuers and authenticators of a fleet file.

use std::path::Path as FilePath;

use rookery_proto::rookery::fleet::v1::fleet_object::Object as Message;

use super::keys::KeyReader;
use super::{FleetFile, Object};
use crate::resource_keys;
use crate::tree::location::Path;
use crate::tree::node::Fields;

impl FleetFile {
    /// Reads the top-level keys `issuers` and `authenticators`.
    pub(super) fn identities(&mut self, fields: &mut Fields, directory: &FilePath) {
        self.lists_issuers |= self.identity_list(fields, directory, "issuer", Message::Issuer);
        self.lists_authenticators |=
            self.identity_list(fields, directory, "authenticator", Message::Authenticator);
    }

    /// Returns whether the file has the list.
    fn identity_list<M: prost::Name + Default>(
        &mut self,
        fields: &mut Fields,
        directory: &FilePath,
        kind: &str,
        wrap: fn(M) -> Message,
    ) -> bool {
        let key = format!("{kind}s");
        let Some(list) = fields.take(&key) else { return false };
        let path = Path::Key(&Path::Root, &key);
        for (index, node) in list.into_list(&path, &mut self.errors).into_iter().enumerate() {
            let (location, path, known) = (node.location, Path::Index(&path, index), self.errors.count());
            let reader = KeyReader::new(directory, self.skips_secrets, &mut self.errors);
            let (json, keys) = reader.read::<M>(node, &path);
            let name = json["name"].as_str().unwrap_or_default().to_owned();
            if name.is_empty() {
                self.errors.add(location, &path, "needs a name");
            } else if let Some(first) =
                self.known.entry(kind.to_owned()).or_default().insert(name.as_str().into(), location)
            {
                let rule = format!("{name:?} is taken by {}", self.errors.show(first));
                self.errors.add(location, &Path::Key(&path, "name"), rule);
            }
            if self.errors.count() > known {
                continue;
            }
            match resource_keys::from_json(json) {
                Ok(message) => {
                    let object = Object::unlisted(location, format!("{kind} {name}"), wrap(message));
                    self.objects.push(Object { keys, ..object });
                }
                Err(error) => self.errors.add(location, &path, error),
            }
        }
        true
    }
}
