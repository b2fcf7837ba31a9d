//! Resolves the names in flags such as `--overwrite=NAME`, and finds the names that the report recommends.

use std::collections::HashMap;

use rookery_proto::rookery::fleet::v1::fleet_object::Object as Message;

use super::read::Object;
use crate::arguments::fleet::ApplyArguments;
use crate::error::CliError;

/// The distinct names of an object: its ID, its name, its path such as `plant/pump-1`, and its title.
fn names_of(object: &Object) -> Vec<String> {
    let (id, name) = match object.message.unpack() {
        Message::Registry(it) => (it.id, it.name),
        Message::Device(it) => (it.id, it.name),
        Message::Broker(it) => (it.id, it.name),
        Message::Output(it) => (String::new(), it.name),
        _ => Default::default(),
    };
    let mut names = vec![id, name, path_of(&object.title).to_owned(), object.title.clone()];
    names.sort_unstable();
    names.dedup();
    names
}

/// A title without its kind.
pub(super) fn path_of(title: &str) -> &str {
    title.split_once(' ').map_or("", |(_, path)| path)
}

/// The positions of the objects that have each name.
fn find<'a>(objects: &[Object], names: impl Iterator<Item = &'a str>) -> HashMap<&'a str, Vec<usize>> {
    let mut found: HashMap<&str, Vec<usize>> = names.map(|name| (name, Vec::new())).collect();
    if !found.is_empty() {
        for (position, object) in objects.iter().enumerate() {
            for name in names_of(object) {
                found.get_mut(name.as_str()).into_iter().for_each(|it| it.push(position));
            }
        }
    }
    found
}

/// Marks the objects that flags name.
///
/// # Errors
/// If a name does not identify exactly one object, because a namesake may be a stolen device.
pub(super) fn mark(objects: &mut [Object], arguments: &ApplyArguments) -> Result<(), CliError> {
    let flags = [
        ("--restore-revoked", arguments.restore_revoked.as_deref().unwrap_or_default()),
        ("--overwrite", arguments.overwrite.as_deref().unwrap_or_default()),
        ("--new-passwords", arguments.new_passwords.as_slice()),
    ];
    let found = find(objects, flags.iter().flat_map(|(_, names)| *names).map(String::as_str));
    for (number, (flag, names)) in flags.into_iter().enumerate() {
        for name in names {
            let error = |rule: &str| CliError::Argument { flag, rule: rule.to_owned(), value: name.clone() };
            let it = match found[name.as_str()][..] {
                [position] => &mut objects[position].flags,
                [] => return Err(error("must name an object of the file")),
                _ => {
                    return Err(error(
                        "matches several objects of the file; use an ID, REGISTRY/NAME or 'KIND NAME'",
                    ));
                }
            };
            *[&mut it.restore_revoked, &mut it.overwrite, &mut it.new_passwords][number] = true;
        }
    }
    Ok(())
}

/// The value of a flag that names exactly the objects with these titles, quoted for a shell if necessary.
pub(super) fn flag_value(objects: &[Object], titles: &[&str]) -> String {
    let found = find(objects, titles.iter().map(|title| path_of(title)));
    let names =
        titles.iter().map(|title| if found[path_of(title)].len() > 1 { *title } else { path_of(title) });
    let value = names.collect::<Vec<_>>().join(",");
    if value.contains(' ') { format!("'{value}'") } else { value }
}
