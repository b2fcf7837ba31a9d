//! Filters, sorts and paginates devices for `ListDevices`.

use std::cmp::Reverse;
use std::sync::Arc;

use rookery_engine::domain::catalog::{
    Catalog, Device, DeviceDirectory, DevicePosition, DeviceSearch, FoundDevices, PageRequest,
};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::token::ApiToken;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::list_device_summaries_request::{Order, Presence};
use smol_str::SmolStr;
use tonic::Status;

use super::scan::Scan;
use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::offset::Offset;
use crate::api::validate::FieldViolation;

/// Maximum number of devices per page.
const PAGE_SIZE_MAX: usize = 1000;

/// One call of `ListDevices`.
pub struct DeviceListing {
    pub request: pb::ListDeviceSummariesRequest,
    /// The caller's token, which determines the visible folders.
    pub reader: Arc<ApiToken>,
    /// A snapshot of the catalog.
    pub catalog: Catalog,
    /// Whether the node is not serving, in which case presence is unknown.
    pub is_stale: bool,
}

impl DeviceListing {
    /// Whether the request has CEL expressions, which need a [`Scan`].
    pub fn has_expressions(&self) -> bool {
        !self.request.r#where.is_empty() || !self.request.count_by.is_empty()
    }

    /// Builds the response. May visit every device.
    pub fn answer(
        &self,
        directory: impl FnOnce() -> Arc<DeviceDirectory>,
    ) -> Result<pb::ListDeviceSummariesResponse, Status> {
        let (request, mut search) = (&self.request, self.search()?);
        if self.is_stale && search.is_online.take() == Some(true) {
            return Ok(pb::ListDeviceSummariesResponse::default());
        }
        if request.order() == Order::Unspecified && !self.has_expressions() {
            let after =
                Some(&*request.page_token).filter(|token| !token.is_empty()).map(DevicePosition::decode);
            let found = directory().search(
                &DeviceSearch { after: after.transpose().map_err(ApiError::from)?, ..search },
                &self.catalog,
            );
            return Ok(self.response(found));
        }
        if request.order() == Order::Latest
            && !self.has_expressions()
            && let Some(found) = self.catalog.recently_offline(&search)
        {
            return Ok(self.response(found));
        }
        let is_paged = request.order() != Order::Latest;
        let offset =
            Offset::decode(if is_paged { &request.page_token } else { "" }).map_err(ApiError::from)?;
        let mut devices = directory()
            .search(&DeviceSearch { size: usize::MAX - 1, ..search.clone() }, &self.catalog)
            .devices;
        let mut answer =
            if self.has_expressions() { self.scan()?.run(&mut devices)? } else { Default::default() };
        answer.total = devices.len() as u64;
        if request.count_by.is_empty() {
            self.sort(&mut devices);
            let (page, next) = offset.page(&devices, search.size);
            (answer.devices, answer.next_page_token) =
                (self.summaries(page), if is_paged { next } else { String::new() });
        }
        Ok(answer)
    }

    fn response(&self, found: FoundDevices) -> pb::ListDeviceSummariesResponse {
        pb::ListDeviceSummariesResponse {
            devices: self.summaries(&found.devices),
            next_page_token: found.next.map(|next| next.encode()).unwrap_or_default(),
            total: found.total as u64,
            ..Default::default()
        }
    }

    fn search(&self) -> Result<DeviceSearch, ApiError> {
        let registry = match self.request.registry_id.as_str() {
            "" => None,
            id => Some(self.catalog.require_registry(id)?.id.clone()),
        };
        Ok(DeviceSearch {
            registry,
            text: SmolStr::new(&self.request.search),
            device_type: DeviceType::parse_optional(&self.request.r#type)
                .map_err(|error| FieldViolation::new("type", error))?,
            is_online: match self.request.presence() {
                Presence::Unspecified => None,
                Presence::Online => Some(true),
                Presence::Offline => Some(false),
            },
            size: PageRequest::parse(self.request.page_size, PAGE_SIZE_MAX, "")?.size,
            after: None,
            reader: Some(Arc::clone(&self.reader)),
        })
    }

    fn scan(&self) -> Result<Scan<'_>, Status> {
        let scan = Scan::new(&self.request, &self.catalog)?;
        scan.check(&self.reader, &self.request.registry_id)?;
        if self.is_stale && scan.reads_presence() {
            return Err(Status::unavailable(
                "this node is not serving, so online status and last reports are unknown",
            ));
        }
        Ok(scan)
    }

    /// Sorts by the requested order. The input is sorted by name and ID, and the stable sort uses that to break ties.
    fn sort(&self, devices: &mut [Arc<Device>]) {
        let catalog = &self.catalog;
        match self.request.order() {
            Order::Unspecified => return,
            Order::Latest => {
                return devices.sort_by_cached_key(|it| {
                    Reverse(catalog.online_since(it).or_else(|| catalog.offline_since(it)))
                });
            }
            Order::Natural => devices.sort_by_cached_key(|it| natural(&it.name)),
            Order::Registry => devices.sort_by_cached_key(|it| {
                (natural(self.registry_name(it)), it.registry_id.clone(), natural(&it.name))
            }),
            Order::Presence => devices
                .sort_by_cached_key(|it| Reverse((catalog.online_since(it), catalog.offline_since(it)))),
        }
        if self.request.descending {
            devices.reverse();
        }
    }

    fn registry_name(&self, device: &Device) -> &str {
        self.catalog.registry(device.registry_id.as_str()).map_or("", |registry| &registry.attributes.name)
    }

    fn summaries(&self, devices: &[Arc<Device>]) -> Vec<pb::DeviceSummary> {
        let summary = |device: &Arc<Device>| {
            let online_since = self.catalog.online_since(device);
            let since = online_since.or_else(|| self.catalog.offline_since(device));
            let last_report = self.catalog.monitoring(&device.id).and_then(|it| it.last_pub_activity_time);
            pb::DeviceSummary {
                id: device.id.to_string(),
                name: device.name.to_string(),
                registry_id: device.registry_id.to_string(),
                registry_name: self.registry_name(device).to_owned(),
                labels: convert::attributes::labels_to_pb(&device.labels),
                online: online_since.is_some() && !self.is_stale,
                since: since.filter(|_| !self.is_stale).map(convert::timestamp),
                presence_unknown: self.is_stale,
                disabled: device.is_disabled,
                silent: self.catalog.is_silent(&device.id),
                last_report_time: last_report.map(convert::timestamp),
                silent_after_s: self.catalog.silence_threshold_s(device),
                r#type: device.device_type.to_string(),
                description: device.description.to_string(),
            }
        };
        devices.iter().map(summary).collect()
    }
}

/// A case-insensitive key for natural sort order. Each number is prefixed with its length, so 2 sorts before 10.
fn natural(name: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(name.len() + 4);
    for run in name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        if run[0].is_ascii_digit() {
            let digits = &run[run.iter().take_while(|digit| **digit == b'0').count()..];
            key.extend([b'0', u8::try_from(digits.len()).unwrap_or(u8::MAX)].iter().chain(digits));
        } else {
            key.extend(run.iter().map(u8::to_ascii_lowercase));
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_in_natural_order() {
        let names = ["", "7", "meter", "meter-0", "Meter-2", "meter-003", "meter-10", "meter-10a", "pump-1"];
        assert!(names.is_sorted_by(|one, other| natural(one) < natural(other)));
    }
}
