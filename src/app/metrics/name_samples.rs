//! Info metrics that map IDs to names. Other series carry only the ID, so a rename does not interrupt them.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::observe::metrics::{Family, SampleValue};

/// One series for each output, and for at most `spaces_max` registries and brokers.
pub fn families(catalog: &Catalog, spaces_max: usize) -> [Family; 3] {
    let series = |label: &'static str, id: &str, name: &str| {
        (vec![(label, id.to_owned()), ("name", name_or_id(name, id))], SampleValue::Gauge(1))
    };
    let registries = catalog.all_registries().take(spaces_max);
    let brokers = catalog.all_brokers().take(spaces_max.saturating_sub(catalog.counts().0));
    let outputs = catalog.outputs().map(|output| {
        let (mut labels, value) = series("output", &output.id.to_string(), &output.name);
        labels.push(("owner", name_or_id(catalog.name_of(&output.space.owner()), output.space.as_str())));
        (labels, value)
    });
    [
        Family {
            name: "rookery_registry_info",
            help: "Always 1; gives the `name` of a `registry`",
            values: registries.map(|it| series("registry", it.id.as_str(), &it.attributes.name)).collect(),
        },
        Family {
            name: "rookery_broker_info",
            help: "Always 1; gives the `name` of a `broker`",
            values: brokers.map(|it| series("broker", it.id.as_str(), &it.attributes.name)).collect(),
        },
        Family {
            name: "rookery_output_info",
            help: "Always 1; gives the `name` of an `output`, and of its registry or broker as `owner`",
            values: outputs.collect(),
        },
    ]
}

pub(super) fn name_or_id(name: &str, id: &str) -> String {
    if name.is_empty() { id } else { name }.to_owned()
}
