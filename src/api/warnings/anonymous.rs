//! The notice about nodes that differ in their anonymous access, as after an operator has missed one of them.

use rookery_proto::rookery::node::v1::NodeWarnings;

use super::kind::WarningKind;
use super::set::WarningSet;

/// Adds each node that admits anonymous clients, unless all nodes admit the same ones. Older releases do not report
/// their settings, and are not compared.
pub fn add_differences(notices: &mut WarningSet<'_>, responses: &[(String, NodeWarnings)]) {
    let nodes: Vec<_> = responses
        .iter()
        .filter_map(|(node, found)| Some((node, found.anonymous_access.as_deref()?)))
        .collect();
    for (node, access) in nodes.iter().filter(|(_, access)| !access.is_empty()) {
        if let Some((other, _)) = nodes.iter().find(|(_, other)| other != access) {
            let detail = format!("{node} {access}, unlike {other}");
            notices.add_for_node(&WarningKind::ANONYMOUS_ACCESS_DIFFERS, node, &detail);
        }
    }
}
