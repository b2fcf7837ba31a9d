//! Encodes and decodes the type of a device. The type `device` takes no bytes, so older formats are unchanged.

use rookery_proto::rookery::storage::v1 as pb;

use super::WireError;
use crate::domain::device_type::DeviceType;

pub(super) fn device_type_to_wire(device_type: DeviceType) -> i32 {
    i32::from(match device_type {
        DeviceType::Device => pb::DeviceType::Device,
        DeviceType::User => pb::DeviceType::User,
        DeviceType::Service => pb::DeviceType::Service,
    })
}

pub(super) fn device_type_from_wire(number: i32) -> Result<DeviceType, WireError> {
    match pb::DeviceType::try_from(number) {
        Ok(pb::DeviceType::Device) => Ok(DeviceType::Device),
        Ok(pb::DeviceType::User) => Ok(DeviceType::User),
        Ok(pb::DeviceType::Service) => Ok(DeviceType::Service),
        Err(_) => Err(WireError::Malformed { field: "device type" }),
    }
}
