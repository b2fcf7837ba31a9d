//! The names in the OpenAPI document from which generators derive classes and methods.
//!
//! A name depends only on its own method, so adding a method never renames another.

use prost_reflect::ServiceDescriptor;

use super::routes::{ROUTES, RestRoute};

/// The service's name without its package and suffix, such as `Command`.
pub fn tag(service: &ServiceDescriptor) -> &str {
    service.name().trim_suffix("Service")
}

/// The tag and the method, such as `commandCall`. An additional binding adds the last field of its path that the first
/// binding lacks, as in `commandCallByDeviceName`.
pub fn operation_id(route: &RestRoute) -> String {
    let service = route.method.parent_service();
    let mut id = format!("{}{}", tag(service), route.method.name());
    id[..1].make_ascii_lowercase();
    let first = ROUTES.iter().find(|it| it.method == route.method && it.number == 0).unwrap_or(route);
    if let Some(field) = route.fields().filter(|field| first.fields().all(|it| it != *field)).last() {
        let (initial, rest) = field.json_name().split_at(1);
        id += &format!("By{}{rest}", initial.to_ascii_uppercase());
    }
    id
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    /// Generated methods had names such as `rookery_devices_v1_command_service_call2`.
    #[test]
    fn names_are_short_and_unique() {
        let (mut ids, mut services) = (BTreeSet::new(), BTreeMap::new());
        for route in ROUTES.iter() {
            let (id, service) = (operation_id(route), route.method.parent_service());
            assert!(id.len() <= 40 && id.bytes().all(|byte| byte.is_ascii_alphabetic()), "{id}");
            assert!(ids.insert(id.clone()), "two operations are named {id}");
            let owner = services.entry(tag(service).to_owned()).or_insert_with(|| service.clone());
            assert_eq!(owner.full_name(), service.full_name(), "two services have one tag");
        }
        for id in [
            "commandCall",
            "commandCallByDeviceName",
            "outputListBySpaceId",
            "deviceCreate",
            "iamTokenCreate",
        ] {
            assert!(ids.contains(id), "{id}");
        }
    }
}
