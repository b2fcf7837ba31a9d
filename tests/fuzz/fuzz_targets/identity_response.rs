//! Any bytes as a discovery document and as the response of an authentication service: nothing panics, an HTTPS issuer
//! has only HTTPS endpoints, and an allowed device has a valid name, valid labels and a valid topic list.

#![cfg_attr(not(test), no_main)]

use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::IdentityEndpoint;
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::name::check_name;
use rookery_engine::domain::rule::Action;
use rookery_engine::domain::topic_list::TopicSources;
use rookery_engine::mqtt::topic::validate_topic_filter;
use rookery_identity::{ProviderAnswer, parse_answer, parse_discovery};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    let endpoint = IdentityEndpoint { url: "https://issuer.invalid".into(), ..IdentityEndpoint::default() };
    if let Ok(found) = parse_discovery(&endpoint, input) {
        let optional =
            [found.authorization_endpoint, found.token_endpoint, found.device_authorization_endpoint];
        for url in optional.into_iter().flatten().chain([found.jwks_uri]) {
            assert!(url.to_ascii_lowercase().starts_with("https://"), "{url}");
        }
    }
    if let Ok(Some(device)) = parse_answer(&ProviderAnswer { status: 200, body: input.to_vec() }, "meter") {
        assert_eq!(check_name(&device.name), Ok(()));
        let labels = device.labels.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
        assert_eq!(Labels::parse(labels).err(), None);
    }
    let sources =
        TopicSources { publish: vec!["acl.pub".into()], subscribe: vec!["acl.sub".into(), "subs".into()] };
    if let Ok(supplied) = sources.read(&Claims(serde_json::from_slice(input).unwrap_or_default())) {
        for filter in Action::ALL.into_iter().flat_map(|action| supplied.list.filters(action)) {
            assert!(validate_topic_filter(filter).is_ok() && !filter.starts_with('$'), "{filter:?}");
        }
    }
}
