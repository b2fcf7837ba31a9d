//! The content of the page tokens of `ListDevices`.

use rookery_engine::domain::catalog::DevicePosition;
use rookery_proto::rookery::fleet::v1::list_device_summaries_request::Order;
use smol_str::SmolStr;

use super::order::{DeviceOrder, SortValues};
use crate::api::page_token::keyed_token;

/// What a search has counted. Tokens of the default order carry this, so that later pages need not count again.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SearchTotals {
    /// The number of matching devices. If they were not counted, `errors` covers only the pages so far.
    pub total: Option<u64>,
    pub errors: u64,
    /// The ID of the device with the first error. The message itself is too long for a token, and may quote a twin.
    pub failed_device: SmolStr,
}

/// The end of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceCursor {
    pub last: SortValues,
    pub totals: SearchTotals,
    /// Whether a scan of all devices has run out of time, so that later pages do not try it again.
    pub is_too_large: bool,
}

impl DeviceCursor {
    pub fn encode(&self, order: DeviceOrder) -> String {
        let (kind, Self { last, totals, .. }) = (token_kind(order, self.is_too_large), self);
        let SortValues { name, id, .. } = last;
        match order.by {
            Order::Unspecified => {
                let total = totals.total.map(|it| it.to_string()).unwrap_or_default();
                keyed_token(&[&kind, name, id, &total, &totals.errors, &totals.failed_device])
            }
            Order::Natural => keyed_token(&[&kind, name, id]),
            Order::Registry => keyed_token(&[&kind, name, id, &last.registry_name, &last.registry_id]),
            Order::Latest | Order::Presence => {
                keyed_token(&[&kind, name, id, &last.is_online, &last.since_ns])
            }
        }
    }

    /// `None` if the fields are not those of a token of this order.
    pub fn parse(fields: &[&str], order: DeviceOrder) -> Option<Self> {
        let [kind, name, id, ref rest @ ..] = *fields else { return None };
        let is_too_large = [false, true].into_iter().find(|it| kind == token_kind(order, *it))?;
        let (mut last, mut totals) = (
            SortValues { name: name.into(), id: id.into(), ..SortValues::default() },
            SearchTotals::default(),
        );
        match (order.by, rest) {
            (Order::Natural, []) => {}
            (Order::Unspecified, &[total, errors, failed_device]) => {
                let total = if total.is_empty() { None } else { Some(total.parse().ok()?) };
                totals =
                    SearchTotals { total, errors: errors.parse().ok()?, failed_device: failed_device.into() };
            }
            (Order::Registry, &[name, id]) => {
                (last.registry_name, last.registry_id) = (name.into(), id.into())
            }
            (Order::Latest | Order::Presence, &[is_online, since_ns]) => {
                (last.is_online, last.since_ns) = (is_online.parse().ok()?, since_ns.parse().ok()?);
            }
            _ => return None,
        }
        Some(Self { last, totals, is_too_large })
    }

    /// The position in the default order.
    pub fn position(&self) -> DevicePosition {
        DevicePosition { name: self.last.name.clone(), id: self.last.id.clone() }
    }
}

fn token_kind(order: DeviceOrder, is_too_large: bool) -> String {
    let kind = format!("{}{}", if order.is_descending { 'd' } else { 'a' }, i32::from(order.by));
    if is_too_large { kind.to_ascii_uppercase() } else { kind }
}

#[cfg(test)]
mod tests {
    use super::super::order::abbreviated;
    use super::*;
    use crate::api::page_token::decode_token;

    #[test]
    fn the_longest_tokens_fit_into_a_request_and_belong_to_one_order() {
        let [name, id, registry_name, registry_id, failed_device] =
            ["a", "b", "c", "d", "e"].map(|letter| SmolStr::new(letter.repeat(50)));
        let registry_id = abbreviated(&registry_id);
        let cursor = DeviceCursor {
            last: SortValues { name, id, registry_name, registry_id, is_online: true, since_ns: u64::MAX },
            totals: SearchTotals { total: Some(u64::MAX), errors: u64::MAX, failed_device },
            is_too_large: true,
        };
        for by in [Order::Unspecified, Order::Natural, Order::Registry, Order::Presence] {
            let order = DeviceOrder { by, is_descending: false };
            let token = cursor.encode(order);
            let decode = |order| decode_token(&token, |fields| DeviceCursor::parse(fields, order));
            assert!(token.len() <= 200, "{token}");
            assert_eq!(decode(order).unwrap().unwrap().encode(order), token);
            assert!(decode(DeviceOrder { by, is_descending: true }).is_err());
        }
    }
}
