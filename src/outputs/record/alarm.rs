//! Evaluates the conditions and fields of an alarm rule.

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::address::LIFECYCLE;
use rookery_engine::domain::alarm::{ALARM_FIELDS_BYTES_MAX, AlarmVerdict};
use rookery_engine::domain::lifecycle::LifecycleKind;
use smol_str::SmolStr;

use super::subject::{RenderedMessage, device_of};
use super::{Evaluation, OrMissingKey, OutputRecord, RenderError, invalid};
use crate::datum::{Datum, NotWritten};
use crate::definition::alarm::AlarmDefinition;
use crate::expression::Expression;

/// What the conditions of an alarm rule make of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AlarmReading {
    pub verdict: AlarmVerdict,
    /// The value of `raise`, which is `None` for null, or the key that it did not find.
    pub raise: Result<Option<bool>, SmolStr>,
}

impl RenderedMessage<'_> {
    /// Why alarm rules skip the message, if so. A preview may name a device that does not exist yet.
    pub(super) fn alarm_obstacle(&self, is_preview: bool) -> Option<&'static str> {
        let event = self.topic().strip_prefix(LIFECYCLE).and_then(|rest| rest.rsplit('/').next());
        match self.device() {
            _ if event == Some(LifecycleKind::Alarm.as_str()) => Some("alarm rules skip the event alarm"),
            Some(device) => device.alarm_obstacle(self.message.at, clock::now()),
            None if device_of(self.message).is_empty() => Some("its publisher is not a device"),
            None => (!is_preview).then_some("its device is deleted"),
        }
    }
}

impl Evaluation<'_> {
    /// The body of the record has the fields, if the verdict can use them.
    pub(super) fn add_alarm_record(
        &mut self,
        id: String,
        alarm: &AlarmDefinition,
    ) -> Result<(), RenderError> {
        let raise = self.condition("alarm.raise", &alarm.raise)?;
        let is_raised = raise.as_ref().ok().copied().flatten();
        // An error in `clear` must not suppress an alarm.
        let clear = alarm.clear.as_ref().filter(|_| is_raised != Some(true));
        let clear = clear.map(|clear| self.condition("alarm.clear", clear)).transpose()?;
        let verdict = AlarmVerdict::of(is_raised, clear.map(|value| value == Ok(Some(true))));
        let has_fields = matches!(verdict, AlarmVerdict::Raise | AlarmVerdict::Clear)
            && !self.definition.fields.is_empty();
        let body = if has_fields { self.alarm_fields().unwrap_or_default() } else { Bytes::new() };
        let alarm = Some(AlarmReading { verdict, raise });
        self.made.records.push(OutputRecord { id, body, alarm, ..OutputRecord::default() });
        Ok(())
    }

    fn condition(
        &mut self,
        key: &str,
        expression: &Expression,
    ) -> Result<OrMissingKey<Option<bool>>, RenderError> {
        Ok(match self.optional_value(key, expression)? {
            Ok(Datum::Bool(value)) => Ok(Some(value)),
            Ok(Datum::Null) => Ok(None),
            Ok(other) => {
                return Err(invalid(
                    key,
                    format_args!("must give true or false (got {})", other.type_name()),
                ));
            }
            Err(missing) => Err(missing),
        })
    }

    /// A field that fails is null. `None` if the object is too large.
    fn alarm_fields(&mut self) -> Option<Bytes> {
        let mut body = Vec::with_capacity(64);
        for (name, expression) in &self.definition.fields {
            body.push(if body.is_empty() { b'{' } else { b',' });
            serde_json::to_writer(&mut body, name).expect("a vector accepts any string");
            body.push(b':');
            let value = self.value(format_args!("fields.{name}"), expression).unwrap_or(Datum::Null);
            let start = body.len();
            match value.write_json(&mut body, ALARM_FIELDS_BYTES_MAX) {
                Ok(()) => {}
                Err(NotWritten::TooLong) => return None,
                Err(NotWritten::NotFinite) => {
                    body.truncate(start);
                    body.extend_from_slice(b"null");
                }
            }
        }
        body.push(b'}');
        (body.len() <= ALARM_FIELDS_BYTES_MAX).then(|| body.into())
    }
}
