//! Settings of registries and brokers.

use rookery_engine::domain::refused_publish::RefusedPublish;
use rookery_proto::rookery::fleet::v1 as pb;

use crate::api::validate::FieldViolation;

/// The choice in a request; `None` if it makes none.
///
/// # Errors
/// A violation of the field `refused_publish`.
pub fn refused_publish(value: i32) -> Result<Option<RefusedPublish>, FieldViolation> {
    match pb::RefusedPublish::try_from(value) {
        Ok(pb::RefusedPublish::Unspecified) => Ok(None),
        Ok(pb::RefusedPublish::Disconnect) => Ok(Some(RefusedPublish::Disconnect)),
        Ok(pb::RefusedPublish::Drop) => Ok(Some(RefusedPublish::Drop)),
        Err(_) => {
            Err(FieldViolation::new("refused_publish", format!("must be DISCONNECT or DROP (got {value})")))
        }
    }
}

/// The choice in an answer.
pub fn refused_publish_to_pb(refused_publish: RefusedPublish) -> i32 {
    match refused_publish {
        RefusedPublish::Disconnect => pb::RefusedPublish::Disconnect.into(),
        RefusedPublish::Drop => pb::RefusedPublish::Drop.into(),
    }
}
