//! The keys `log` and `refused_publish` of a registry or broker.

use rookery_proto::rookery::fleet::v1 as pb;

use super::{FleetFile, sessions};
use crate::tree::location::Path;
use crate::tree::node::Fields;

const LOG_KEYS: [&str; 4] = ["level", "off", "group", "folder"];
const LOG_LEVELS: [&str; 6] = ["trace", "debug", "info", "warn", "error", "fatal"];

impl FleetFile {
    pub(super) fn refused_publish(
        &mut self,
        fields: &mut Fields,
        path: &Path<'_>,
    ) -> Option<pb::RefusedPublish> {
        sessions::value(fields, "refused_publish", path, &mut self.errors, |text| {
            match text.to_ascii_lowercase().as_str() {
                "disconnect" => Ok(pb::RefusedPublish::Disconnect),
                "drop" => Ok(pb::RefusedPublish::Drop),
                _ => Err("must be disconnect or drop"),
            }
        })
    }

    pub(super) fn log(&mut self, fields: &mut Fields, path: &Path<'_>) -> Option<pb::LogOptions> {
        let path = Path::Key(path, "log");
        let mut fields = fields.take("log")?.into_fields(&LOG_KEYS, &path, &mut self.errors);
        let location = fields.location;
        let of_level = fields.locations(&["level"]).first().map_or(location, |(_, location)| *location);
        let level = self.text(&mut fields, "level", &path).map(|level| level.to_ascii_lowercase());
        let number = level.as_ref().and_then(|level| LOG_LEVELS.iter().position(|known| known == level));
        if level.is_some() && number.is_none() {
            self.errors.add(
                of_level,
                &Path::Key(&path, "level"),
                format!("must be one of {}", LOG_LEVELS.join(", ")),
            );
        }
        let disabled =
            fields.take("off").and_then(|node| node.into_flag(&Path::Key(&path, "off"), &mut self.errors));
        let group = self.text(&mut fields, "group", &path).map(pb::log_options::Destination::LogGroupId);
        let folder = self.text(&mut fields, "folder", &path).map(pb::log_options::Destination::FolderId);
        if group.is_some() && folder.is_some() {
            self.errors.add(location, &path, "may have only one of group, folder");
        }
        Some(pb::LogOptions {
            disabled: disabled.unwrap_or_default(),
            destination: group.or(folder),
            // The levels of the API begin with 1.
            min_level: number.and_then(|number| i32::try_from(number + 1).ok()).unwrap_or_default(),
        })
    }
}
