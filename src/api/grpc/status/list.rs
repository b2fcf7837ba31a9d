//! Filters, sorts and paginates devices for `ListDevices`.

use std::sync::Arc;
use std::time::Instant;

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
use super::scan::{COUNTED_MAX, Scan};
use super::time_limit::{ScanTimeLimit, UntilDeadline};
use crate::api::call_audit::CallAudit;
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
    /// Records a search that reads payloads.
    pub audit: CallAudit,
    /// A snapshot of the catalog.
    pub catalog: Catalog,
    /// Whether the node is not serving, in which case presence is unknown.
    pub is_stale: bool,
    pub time_limit: ScanTimeLimit,
}

/// How a page is found. The first strategy that fits the request is the cheapest.
enum Strategy {
    /// Continues a search that is too large for one call, without another attempt to scan all devices.
    Continued,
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
        let mut search = self.search()?;
        if self.is_stale && search.is_online.take() == Some(true) {
            return Ok(pb::ListDeviceSummariesResponse::default());
        }
        let start = self.start()?;
        let start = start.as_ref();
        let scan_directory = |directory: Arc<DeviceDirectory>| {
            let all = DeviceSearch { size: usize::MAX - 1, ..search.clone() };
            self.scan_all(&directory.search(&all, &self.catalog).devices, &search, start)
        };
        match self.strategy(start) {
            Strategy::Continued if self.is_count() => self.count_one_page(&search, start),
            Strategy::Continued => self.scan_one_page(&search, start, true),
            Strategy::NamedDevices => {
                let mut named = search.among(&self.request.ids, &self.catalog);
                named.sort_by(|one, other| (&one.name, &one.id).cmp(&(&other.name, &other.id)));
                self.scan_all(&named, &search, start)
            }
            Strategy::OnePage => self.scan_one_page(&search, start, false),
            Strategy::DirectoryPage => {
                Ok(self.response(&directory().search(&self.remaining(&search, start), &self.catalog)))
            }
            Strategy::RecentlyOffline => match self.catalog.recently_offline(&search) {
                Some(found) => Ok(self.response(&found)),
                None => scan_directory(directory()),
            },
            Strategy::FullScan => scan_directory(directory()),
        }
    }

    fn order(&self) -> DeviceOrder {
        DeviceOrder::of(&self.request)
    }

    fn is_count(&self) -> bool {
        !self.request.count_by.is_empty()
    }

    /// The end of the previous page.
    fn start(&self) -> Result<Option<DeviceCursor>, ApiError> {
        let start =
            decode_token(&self.request.page_token, |fields| DeviceCursor::parse(fields, self.order()));
        match self.order().by {
            Order::Latest => Ok(start.ok().flatten().filter(|it| it.is_too_large)),
            _ => Ok(start?),
        }
    }

    /// The search without the earlier pages, if the catalog's order is the requested one.
    fn remaining(&self, search: &DeviceSearch, start: Option<&DeviceCursor>) -> DeviceSearch {
        let after = start.filter(|_| self.order().by == Order::Unspecified).map(DeviceCursor::position);
        DeviceSearch { after, ..search.clone() }
    }

    fn strategy(&self, start: Option<&DeviceCursor>) -> Strategy {
        let (request, order) = (&self.request, self.order().by);
        let follows_index = order == Order::Unspecified && !self.is_count();
        let has_total = start.is_some_and(|it| it.totals.total.is_some());
        if start.is_some_and(|it| it.is_too_large) {
            Strategy::Continued
        } else if !request.ids.is_empty() {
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

    /// Without expressions, a scan is fast at any size.
    fn until<I: Iterator<Item: Copy>>(&self, deadline: Instant, devices: I) -> UntilDeadline<I> {
        UntilDeadline::new(devices, self.has_expressions().then_some(deadline))
    }

    /// The candidates after `start`, in the requested order. `search` is the [remaining](Self::remaining) search.
    fn in_order<'a>(
        &'a self,
        search: &'a DeviceSearch,
        start: Option<&DeviceCursor>,
    ) -> Box<dyn Iterator<Item = &'a Arc<Device>> + 'a> {
        let (catalog, ids) = (&self.catalog, &self.request.ids);
        let unsorted: Vec<_> = match self.order().by {
            _ if !ids.is_empty() => {
                search.among(ids, catalog).iter().filter_map(|it| catalog.device(it.id.as_str())).collect()
            }
            Order::Unspecified => return Box::new(catalog.matching_devices(search)),
            _ => catalog.matching_devices(search).collect(),
        };
        Box::new(self.order().sorted(catalog, unsorted, start.map(|it| it.last.clone())))
    }

    /// Reads from the cursor on, until the page is full or the time is up.
    fn scan_one_page(
        &self,
        search: &DeviceSearch,
        start: Option<&DeviceCursor>,
        is_too_large: bool,
    ) -> Result<pb::ListDeviceSummariesResponse, Status> {
        let (catalog, mut scan) = (&self.catalog, self.scan()?);
        let earlier = start.map(|it| it.totals.clone()).unwrap_or_default();
        // Recover the first error's message. The ID comes from the caller, who must be allowed to search that device.
        if let Some(failed) = catalog.device(&earlier.failed_device)
            && catalog.registry(failed.registry_id.as_str()).is_some_and(|it| search.covers(it))
        {
            scan.matches(failed);
        }
        scan.errors.count = earlier.errors;
        let remaining = self.remaining(search, start);
        let mut candidates = self.until(self.time_limit.for_page(), self.in_order(&remaining, start));
        let page = scan.take(&mut candidates, search.size);
        let errors_of_page = scan.errors.clone();
        let has_next_match = page.len() == search.size
            && self.order().by != Order::Latest
            && !scan.take(&mut candidates, 1).is_empty();
        if has_next_match {
            // The next page scans the devices after this page again.
            scan.errors = errors_of_page;
        }
        if earlier.total.is_some() {
            scan.errors.count = earlier.errors;
        }
        let last = if has_next_match { page.last().copied() } else { candidates.cut_after() };
        Ok(pb::ListDeviceSummariesResponse {
            next_page_token: self.token_after(last, totals(earlier.total, &scan), is_too_large),
            devices: self.summaries(page),
            total: earlier.total.unwrap_or_default(),
            total_unknown: is_too_large && earlier.total.is_none(),
            ..scan.into_response()
        })
    }

    /// Counts from the cursor on, until the time is up. Ends before it would have to omit a value, so that the caller
    /// can add up the pages.
    fn count_one_page(
        &self,
        search: &DeviceSearch,
        start: Option<&DeviceCursor>,
    ) -> Result<pb::ListDeviceSummariesResponse, Status> {
        let (remaining, mut scan, mut total) = (self.remaining(search, start), self.scan()?, 0);
        let mut candidates = self.until(self.time_limit.for_page(), self.in_order(&remaining, start));
        while let Some(device) = candidates.next() {
            total += u64::from(scan.matches(device));
            if scan.values_counted() == COUNTED_MAX {
                candidates.stop();
            }
        }
        Ok(self.counts(scan, total, candidates.cut_after()))
    }

    fn counts(
        &self,
        scan: Scan<'_>,
        total: u64,
        cut_after: Option<&Arc<Device>>,
    ) -> pb::ListDeviceSummariesResponse {
        let next_page_token = self.token_after(cut_after, SearchTotals::default(), true);
        pb::ListDeviceSummariesResponse { total, next_page_token, ..scan.into_response() }
    }

    /// Evaluates and counts all candidates, which are in the default order, and selects a page in any order. If that
    /// takes too long, returns the first page of a continued search.
    fn scan_all(
        &self,
        candidates: &[Arc<Device>],
        search: &DeviceSearch,
        start: Option<&DeviceCursor>,
    ) -> Result<pb::ListDeviceSummariesResponse, Status> {
        let (order, size, mut scan) = (self.order(), search.size, self.scan()?);
        let mut candidates = self.until(self.time_limit.for_all(), candidates.iter());
        let found = scan.take(&mut candidates, usize::MAX);
        let (total, cut_after) = (found.len() as u64, candidates.cut_after());
        if self.is_count() {
            return match cut_after {
                Some(_) if scan.values_counted() > COUNTED_MAX => self.count_one_page(search, None),
                _ => Ok(self.counts(scan, total, cut_after)),
            };
        }
        if cut_after.is_some() {
            return self.scan_one_page(search, start, true);
        }
        let mut page = order.first(&self.catalog, &found, start.map(|it| &it.last), size + 1);
        let has_more = page.len() > size && order.by != Order::Latest;
        page.truncate(size);
        let last = page.last().copied().filter(|_| has_more);
        Ok(pb::ListDeviceSummariesResponse {
            next_page_token: self.token_after(last, totals(Some(total), &scan), false),
            devices: self.summaries(page),
            total,
            ..scan.into_response()
        })
    }

    /// Empty if there is no `last` device.
    fn token_after(&self, last: Option<&Arc<Device>>, totals: SearchTotals, is_too_large: bool) -> String {
        let Some(last) = last else { return String::new() };
        let order = self.order();
        DeviceCursor { last: order.values(&self.catalog, last), totals, is_too_large }.encode(order)
    }

    fn response(&self, found: &FoundDevices) -> pb::ListDeviceSummariesResponse {
        let totals = SearchTotals { total: Some(found.total as u64), ..SearchTotals::default() };
        pb::ListDeviceSummariesResponse {
            devices: self.summaries(&found.devices),
            next_page_token: self.token_after(found.next.as_ref().and(found.devices.last()), totals, false),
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
        scan.check(&self.reader, &self.request.registry_id, &self.audit)?;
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
