//! Filters, sorts and paginates devices for `ListDevices`.

use std::sync::Arc;

use rookery_engine::domain::catalog::{
    Catalog, Device, DeviceDirectory, DeviceSearch, FoundDevices, PageRequest,
};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::token::ApiToken;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::list_device_summaries_request::{Order, Presence};
use smol_str::SmolStr;
use tonic::Status;

use super::cursor::{DeviceCursor, SearchTotals};
use super::order::DeviceOrder;
use super::scan::Scan;
use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::page_token::decode_token;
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

/// How a page is found. The first strategy that fits the request is the cheapest.
enum Strategy {
    /// Looks up only the devices in `ids`.
    NamedDevices,
    /// Reads the catalog's sorted index until the page is full. Needs the default order, and a total that is already
    /// known or not wanted.
    OnePage,
    /// Takes the page and the total from the search directory. Needs the default order, and no expressions.
    DirectoryPage,
    /// Reads the catalog's index of the devices that went offline last. Scans if that index cannot fill the page.
    RecentlyOffline,
    /// Evaluates, counts and sorts every device that the search directory finds.
    FullScan,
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
        let order = DeviceOrder::of(request);
        let token = if order.by == Order::Latest { "" } else { &request.page_token };
        let start =
            decode_token(token, |fields| DeviceCursor::parse(fields, order)).map_err(ApiError::from)?;
        let start = start.as_ref();
        let remaining = DeviceSearch { after: start.map(DeviceCursor::position), ..search.clone() };
        let scan_directory = |directory: Arc<DeviceDirectory>| {
            let all = DeviceSearch { size: usize::MAX - 1, ..search.clone() };
            self.scan_all(directory.search(&all, &self.catalog).devices, start, search.size)
        };
        match self.strategy(start) {
            Strategy::NamedDevices => {
                self.scan_all(search.among(&request.ids, &self.catalog), start, search.size)
            }
            Strategy::OnePage => {
                self.scan_one_page(&remaining, &start.map(|it| it.totals.clone()).unwrap_or_default())
            }
            Strategy::DirectoryPage => Ok(self.response(&directory().search(&remaining, &self.catalog))),
            Strategy::RecentlyOffline => match self.catalog.recently_offline(&search) {
                Some(found) => Ok(self.response(&found)),
                None => scan_directory(directory()),
            },
            Strategy::FullScan => scan_directory(directory()),
        }
    }

    fn strategy(&self, start: Option<&DeviceCursor>) -> Strategy {
        let (request, order) = (&self.request, DeviceOrder::of(&self.request).by);
        let follows_index = order == Order::Unspecified && request.count_by.is_empty();
        let has_total = start.is_some_and(|it| it.totals.total.is_some());
        if !request.ids.is_empty() {
            Strategy::NamedDevices
        } else if follows_index && (has_total || request.skip_total) {
            Strategy::OnePage
        } else if follows_index && !self.has_expressions() {
            Strategy::DirectoryPage
        } else if order == Order::Latest && !self.has_expressions() {
            Strategy::RecentlyOffline
        } else {
            Strategy::FullScan
        }
    }

    /// Reads in the default order from the cursor on, until the page is full.
    fn scan_one_page(
        &self,
        search: &DeviceSearch,
        earlier: &SearchTotals,
    ) -> Result<pb::ListDeviceSummariesResponse, Status> {
        let (catalog, mut scan) = (&self.catalog, self.scan()?);
        // Recover the first error's message. The ID comes from the caller, who must be allowed to search that device.
        if let Some(failed) = catalog.device(&earlier.failed_device)
            && catalog.registry(failed.registry_id.as_str()).is_some_and(|it| search.covers(it))
        {
            scan.matches(failed)?;
        }
        scan.errors.count = earlier.errors;
        let mut candidates = catalog.matching_devices(search);
        let page = scan.take(&mut candidates, search.size)?;
        let errors_of_page = scan.errors.clone();
        let has_more = !scan.take(&mut candidates, 1)?.is_empty();
        if has_more {
            // The next page scans the devices after this page again.
            scan.errors = errors_of_page;
        }
        if earlier.total.is_some() {
            scan.errors.count = earlier.errors;
        }
        let last = page.last().filter(|_| has_more);
        Ok(pb::ListDeviceSummariesResponse {
            next_page_token: last
                .map(|it| self.token_after(it, totals(earlier.total, &scan)))
                .unwrap_or_default(),
            devices: self.summaries(page),
            total: earlier.total.unwrap_or_default(),
            ..scan.into_response()
        })
    }

    /// Evaluates and counts all candidates, and selects a page in any order.
    fn scan_all(
        &self,
        candidates: Vec<Arc<Device>>,
        start: Option<&DeviceCursor>,
        size: usize,
    ) -> Result<pb::ListDeviceSummariesResponse, Status> {
        let (order, mut scan) = (DeviceOrder::of(&self.request), self.scan()?);
        let found = scan.take(&mut candidates.into_iter(), usize::MAX)?;
        let total = found.len() as u64;
        if !self.request.count_by.is_empty() {
            return Ok(pb::ListDeviceSummariesResponse { total, ..scan.into_response() });
        }
        let (after, count) = (start.map(|it| &it.last), size + 1);
        let mut sorted = order.first(&self.catalog, &found, after, count).into_iter();
        let page: Vec<_> = sorted.by_ref().take(size).collect();
        let next = sorted
            .next()
            .and(page.last())
            .filter(|_| order.by != Order::Latest)
            .map(|last| self.token_after(last, totals(Some(total), &scan)));
        Ok(pb::ListDeviceSummariesResponse {
            devices: self.summaries(page),
            next_page_token: next.unwrap_or_default(),
            total,
            ..scan.into_response()
        })
    }

    fn token_after(&self, last: &Device, totals: SearchTotals) -> String {
        let order = DeviceOrder::of(&self.request);
        DeviceCursor { last: order.values(&self.catalog, last), totals }.encode(order)
    }

    fn response(&self, found: &FoundDevices) -> pb::ListDeviceSummariesResponse {
        let totals = SearchTotals { total: Some(found.total as u64), ..SearchTotals::default() };
        let next = found.next.as_ref().and(found.devices.last()).map(|last| self.token_after(last, totals));
        pb::ListDeviceSummariesResponse {
            devices: self.summaries(&found.devices),
            next_page_token: next.unwrap_or_default(),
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
            skips_short_id_matches: self.request.skip_short_id_matches,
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

    fn registry_name(&self, device: &Device) -> &str {
        self.catalog.registry(device.registry_id.as_str()).map_or("", |registry| &registry.attributes.name)
    }

    fn summaries<'a>(&self, devices: impl IntoIterator<Item = &'a Arc<Device>>) -> Vec<pb::DeviceSummary> {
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
                via_gateway: self.catalog.reports_via_gateway(device),
                last_report_time: last_report.map(convert::timestamp),
                silent_after_s: self.catalog.silence_threshold_s(device),
                r#type: device.device_type.to_string(),
                description: device.description.to_string(),
                topic_aliases: convert::attributes::topic_aliases_to_pb(&device.topic_aliases),
            }
        };
        devices.into_iter().map(summary).collect()
    }
}

fn totals(total: Option<u64>, scan: &Scan<'_>) -> SearchTotals {
    SearchTotals { total, errors: scan.errors.count, failed_device: scan.errors.first_device.clone() }
}
