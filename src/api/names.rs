//! Names that users write where an ID is expected, such as `$devices/pump-1/events`.
//!
//! The API resolves such a name. MQTT never does, because a rename must not redirect a client's messages; the
//! diagnosis gives the ID instead. Only the topic's own registry is searched.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::{Principal, SpaceId};

/// What the second level of a built-in topic holds, if not an ID.
enum NotAnId<'a> {
    Name { name: &'a str, id: &'a str },
    UnknownDevice(&'a str),
}

fn inspect<'a>(catalog: &'a Catalog, space: &SpaceId, topic: &'a str) -> Option<NotAnId<'a>> {
    let registry = catalog.registry(space.as_str())?;
    let mut levels = topic.split('/');
    let root = levels.next()?;
    let name = levels.next().filter(|level| !matches!(*level, "" | "+" | "#"))?;
    match root {
        "$registries" if name != registry.id.as_str() && name == registry.attributes.name.as_str() => {
            Some(NotAnId::Name { name, id: registry.id.as_str() })
        }
        "$devices" | "$lifecycle" => match catalog.resolve_device(&registry.id, name) {
            Some(device) if device.id.as_str() == name => None,
            Some(device) => Some(NotAnId::Name { name, id: device.id.as_str() }),
            None => Some(NotAnId::UnknownDevice(name)),
        },
        _ => None,
    }
}

/// The topic or filter with the ID in place of a name. A device resolves only its own name.
pub fn resolve_topic(catalog: &Catalog, user: &Principal, topic: &str) -> String {
    match inspect(catalog, &user.space(), topic) {
        Some(NotAnId::Name { name, id })
            if user.device().is_none() || user.id() == id || catalog.type_of(user).is_application() =>
        {
            topic.replacen(&format!("/{name}"), &format!("/{id}"), 1)
        }
        _ => topic.to_owned(),
    }
}

/// Applies [`resolve_topic`] to each filter.
pub fn resolve_filters(catalog: &Catalog, user: &Principal, filters: &mut [String]) {
    for filter in filters {
        *filter = resolve_topic(catalog, user, filter);
    }
}

/// The name that a topic or filter has in place of an ID, and that ID.
pub fn topic_hint(catalog: &Catalog, space: &SpaceId, topic: &str) -> Option<(String, String)> {
    match inspect(catalog, space, topic)? {
        NotAnId::Name { name, id } => Some((name.to_owned(), id.to_owned())),
        NotAnId::UnknownDevice(_) => None,
    }
}

/// A warning for each filter that matches no device. This is not an error, since the device may be created later.
pub fn filter_warnings(catalog: &Catalog, space: &SpaceId, filters: &[String]) -> Vec<String> {
    let warning = |filter: &String| {
        Some(match inspect(catalog, space, filter)? {
            NotAnId::Name { name, id } => {
                format!("{filter:?} matches nothing: {name} is a name; its ID is {id}")
            }
            NotAnId::UnknownDevice(id) => {
                format!("{filter:?} matches nothing yet: the registry has no device with the ID {id:?}")
            }
        })
    };
    filters.iter().filter_map(warning).collect()
}

/// The ID of the registry, device or broker with this name, if exactly one has the name.
pub fn id_of_name<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a str> {
    let devices = catalog.all_registries().filter_map(|registry| catalog.device_by_name(&registry.id, name));
    let registries = catalog.all_registries().filter(|registry| registry.attributes.name == name);
    let brokers = catalog.all_brokers().filter(|broker| broker.attributes.name == name);
    let mut ids = devices
        .map(|device| device.id.as_str())
        .chain(registries.map(|registry| registry.id.as_str()))
        .chain(brokers.map(|broker| broker.id.as_str()));
    let id = ids.next()?;
    (!name.is_empty() && id != name && ids.next().is_none()).then_some(id)
}
