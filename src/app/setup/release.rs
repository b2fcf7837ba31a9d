//! The version and data formats of this build.

use rookery_engine::store::{FORMATS, Release};

use crate::app::NodeStartError;
use crate::config::Config;

/// The release of this build.
pub fn release() -> Release {
    Release { version: env!("CARGO_PKG_VERSION").to_owned(), formats: FORMATS }
}

/// The release that the node announces to peers, with its formats capped at `cluster.hold_format`.
pub fn held(release: &Release, config: &Config) -> Result<Release, NodeStartError> {
    let Some(newest) = config.cluster.hold_format else { return Ok(release.clone()) };
    let formats = release.formats.up_to(newest);
    let formats = formats.ok_or(NodeStartError::HoldFormat { given: newest, formats: release.formats })?;
    Ok(Release { formats, ..release.clone() })
}
