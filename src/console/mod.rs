//! The console: the web page of the API, as files that are part of the program.
//!
//! Plain HTML, style sheets and modules of JavaScript, served as they are written; `app.js` is the beginning and
//! says in which order to read. The page uses the REST API and nothing else. It knows no token but the one that the
//! user types, which travels in a header: without cookies no other page can act for the signed-in user.

/// What the page may load and who may show it: nothing from elsewhere, no inline script or style, no embedding in
/// another page.
pub const CONTENT_SECURITY_POLICY: &str =
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A file of the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Asset {
    /// For the header `Content-Type`.
    pub content_type: &'static str,
    /// Its content.
    pub bytes: &'static [u8],
}

/// All files are below this path; the page itself is at `/`.
const FOLDER: &str = "/console/";

const PAGE: &str = "index.html";

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_bytes!($name))),*] };
}

/// All files, in the order of their names.
const FILES: &[(&str, &[u8])] = files! {
    "api.js"
    "app.js"
    "bytes.js"
    "caller.js"
    "csv.js"
    "dom.js"
    "format.js"
    "freshness.js"
    "health.js"
    "i18n.js"
    "i18n/alarms.en.json"
    "i18n/alarms.ru.json"
    "i18n/changes.en.json"
    "i18n/changes.ru.json"
    "i18n/csv.en.json"
    "i18n/csv.ru.json"
    "i18n/deeds.en.json"
    "i18n/deeds.ru.json"
    "i18n/editor.en.json"
    "i18n/editor.ru.json"
    "i18n/en.json"
    "i18n/fleet.en.json"
    "i18n/fleet.ru.json"
    "i18n/identity.en.json"
    "i18n/identity.ru.json"
    "i18n/navigation.en.json"
    "i18n/navigation.ru.json"
    "i18n/outputs.en.json"
    "i18n/outputs.ru.json"
    "i18n/recent.en.json"
    "i18n/recent.ru.json"
    "i18n/rollouts.en.json"
    "i18n/rollouts.ru.json"
    "i18n/ru.json"
    "i18n/trace.en.json"
    "i18n/trace.ru.json"
    "i18n/usage.en.json"
    "i18n/usage.ru.json"
    "icon.svg"
    "index.html"
    "json.js"
    "kinds.js"
    "pages/access.js"
    "pages/alarms.js"
    "pages/audit.js"
    "pages/certificates.js"
    "pages/cluster.js"
    "pages/device.js"
    "pages/devices.js"
    "pages/group.js"
    "pages/groups.js"
    "pages/identities.js"
    "pages/messages.js"
    "pages/output.js"
    "pages/output_editor.js"
    "pages/outputs.js"
    "pages/overview.js"
    "pages/refused.js"
    "pages/rollout.js"
    "pages/rollouts.js"
    "pages/routes.js"
    "pages/search.js"
    "pages/sessions.js"
    "pages/space.js"
    "pages/spaces.js"
    "pages/topics.js"
    "pages/trace.js"
    "pages/usage.js"
    "parts/action.js"
    "parts/advice.js"
    "parts/age.js"
    "parts/alarm_actions.js"
    "parts/alarm_inputs.js"
    "parts/alarm_preview.js"
    "parts/alarm_selection.js"
    "parts/alarms.js"
    "parts/authorities.js"
    "parts/banner.js"
    "parts/batch.js"
    "parts/batch_warnings.js"
    "parts/certificate.js"
    "parts/certificate_facts.js"
    "parts/chart.js"
    "parts/client_search.js"
    "parts/commands.js"
    "parts/consequences.js"
    "parts/copy.js"
    "parts/credentials.js"
    "parts/dead_letters.js"
    "parts/deleted.js"
    "parts/device_call.js"
    "parts/device_export.js"
    "parts/device_import.js"
    "parts/device_lookup.js"
    "parts/device_search.js"
    "parts/dialog.js"
    "parts/download.js"
    "parts/entity_actions.js"
    "parts/entity_lookup.js"
    "parts/feed.js"
    "parts/first_message.js"
    "parts/first_steps.js"
    "parts/folders.js"
    "parts/form.js"
    "parts/gateway_links.js"
    "parts/groups.js"
    "parts/history.js"
    "parts/icons.js"
    "parts/identity_form.js"
    "parts/last_values.js"
    "parts/live_tree.js"
    "parts/log.js"
    "parts/names.js"
    "parts/new_device.js"
    "parts/notice.js"
    "parts/notices.js"
    "parts/output_form.js"
    "parts/output_keys.js"
    "parts/output_sample.js"
    "parts/output_settings.js"
    "parts/output_trials.js"
    "parts/outputs.js"
    "parts/pager.js"
    "parts/pairs.js"
    "parts/partitions.js"
    "parts/password.js"
    "parts/password_file.js"
    "parts/payload.js"
    "parts/plot.js"
    "parts/poll.js"
    "parts/publish.js"
    "parts/queues.js"
    "parts/readings.js"
    "parts/rebalance.js"
    "parts/recent.js"
    "parts/remedies.js"
    "parts/revocations.js"
    "parts/rights.js"
    "parts/rollback.js"
    "parts/rollout_form.js"
    "parts/rollouts.js"
    "parts/rules.js"
    "parts/selection.js"
    "parts/server_authority.js"
    "parts/server_words.js"
    "parts/session_rows.js"
    "parts/session_settings.js"
    "parts/shell.js"
    "parts/silent_after.js"
    "parts/silent_label.js"
    "parts/stream.js"
    "parts/support_commands.js"
    "parts/table.js"
    "parts/topic_settings.js"
    "parts/traffic.js"
    "parts/twin.js"
    "parts/username.js"
    "parts/view_state.js"
    "parts/warning_row.js"
    "parts/warnings.js"
    "patterns.js"
    "press.js"
    "responsive.css"
    "router.js"
    "sign_in.js"
    "sso.js"
    "style.css"
    "tabs.js"
};

/// The file at a path of a request, if there is one.
pub fn find(path: &str) -> Option<Asset> {
    let name = if path == "/" { PAGE } else { path.strip_prefix(FOLDER)? };
    let place = FILES.binary_search_by_key(&name, |(name, _)| name).ok()?;
    Some(Asset { content_type: content_type(name), bytes: FILES[place].1 })
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, ending)| ending) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn names(folder: &Path, found: &mut Vec<String>, root: &Path) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                names(&path, found, root);
            } else if path.extension().is_some_and(|ending| ending != "rs") {
                found.push(path.strip_prefix(root).unwrap().to_str().unwrap().replace('\\', "/"));
            }
        }
    }

    #[test]
    fn every_file_is_there_in_order() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/console");
        let mut found = Vec::new();
        names(&root, &mut found, &root);
        found.sort();
        assert_eq!(FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>(), found);
    }

    #[test]
    fn the_page_asks_for_all_modules_at_once() {
        let page = str::from_utf8(find("/").unwrap().bytes).unwrap();
        let is_script = |name: &&str| name.ends_with(".js");
        let mut named: Vec<_> = page.split(['"']).filter_map(|part| part.strip_prefix(FOLDER)).collect();
        named.retain(is_script);
        named.sort_unstable();
        assert_eq!(named, FILES.iter().map(|(name, _)| *name).filter(is_script).collect::<Vec<_>>());
    }

    #[test]
    fn paths_lead_to_files() {
        assert_eq!(find("/").unwrap(), find("/console/index.html").unwrap());
        assert_eq!(find("/console/app.js").unwrap().content_type, "text/javascript; charset=utf-8");
        assert_eq!(find("/console/parts/table.js").unwrap().content_type, "text/javascript; charset=utf-8");
        for path in
            ["", "/console", "/console/", "/console/mod.rs", "/console/../mod.rs", "/index.html", "//"]
        {
            assert_eq!(find(path), None, "{path}");
        }
    }
}
