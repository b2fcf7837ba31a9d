//! `rookery device messages`, and the last messages in `device why`.

use rookery_engine::domain::plain_text;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::messages::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::message::MESSAGES;
use crate::arguments::Format;
use crate::arguments::target::Target;
use crate::error::CliError;
use crate::mqtt::properties::object;
use crate::output::table::seconds;
use crate::output::value::Value;
use crate::output::{counted, note, print_object, write};
use crate::resource::{DEVICE, entries, typed};

/// The catalog's time of the last report can be this much later than the report.
const REPORT_LAG_S: u64 = 60;

impl CommandContext {
    pub(super) async fn recent_messages(&mut self, target: &Target) -> Result<(), CliError> {
        let id = DEVICE.id_of(&mut self.client, &target.reference()).await?;
        let answer = self.client.call(MESSAGES, "ListRecent", json!({ "device_id": id })).await?;
        if self.format != Format::Text {
            let spelling = self.format.spelling();
            let messages = entries(&answer, "messages").into_iter().map(|message| object(&message, spelling));
            let mut shown = Value::facts(&answer, spelling)?;
            shown.replace("messages", Value::List(messages.collect::<Result<_, _>>()?));
            return print_object(self.format, &shown);
        }
        let response: pb::ListRecentResponse = typed(&answer)?;
        write(&timeline(&response))?;
        if response.messages.is_empty() {
            note("the device has no recent messages");
        }
        if let Some(text) = missing_report(&response) {
            note(&text);
        }
        Ok(())
    }
}

fn time(at: Option<prost_types::Timestamp>) -> Timestamp {
    let at = at.unwrap_or_default();
    let nanoseconds = u64::try_from(at.nanos).unwrap_or_default();
    Timestamp::from_nanoseconds(nanoseconds).plus_seconds(u64::try_from(at.seconds).unwrap_or_default())
}

fn line(at: Timestamp, node: &str, text: &str) -> String {
    format!("{}\n", plain_text::one_line(&format!("{} UTC  {node}  {text}", seconds(&at.rfc3339()))))
}

/// The messages in their order, with each gap before the first message that follows it.
pub fn timeline(response: &pb::ListRecentResponse) -> String {
    let (mut gaps, mut out) = (response.gaps.iter().peekable(), String::new());
    let gap_line =
        |gap: &pb::RecentGap| line(time(gap.until), &gap.node, &format!("gap  {}", explanation(gap)));
    for message in &response.messages {
        while let Some(gap) = gaps.next_if(|gap| time(gap.until) < time(message.at)) {
            out += &gap_line(gap);
        }
        out += &line(
            time(message.at),
            &message.node,
            &format!("{:<3}  {}", message.direction, summary(message)),
        );
    }
    out.extend(gaps.map(gap_line));
    out
}

/// The lines of `device why` about the last message in each direction.
pub(super) fn last_messages(
    last_in: Option<&pb::RecentMessage>,
    last_out: Option<&pb::RecentMessage>,
) -> String {
    let labeled = [("from", last_in), ("to", last_out)].into_iter().filter_map(|(word, message)| {
        let message = message?;
        Some(line(
            time(message.at),
            &message.node,
            &format!("last message {word} the device: {}", summary(message)),
        ))
    });
    labeled.collect()
}

fn summary(message: &pb::RecentMessage) -> String {
    if message.topic.is_empty() && message.payload_bytes == 0 && message.qos == 0 {
        return format!("an earlier message was rejected: {}", message.rejection);
    }
    let mut details = vec![format!("QoS {}", message.qos)];
    details.extend(message.retain.then(|| "retained".to_owned()));
    details.extend((!message.via.is_empty()).then(|| format!("via {}", message.via)));
    let rejection = if message.rejection.is_empty() { "" } else { " -> rejected: " };
    format!("{} {} ({}){rejection}{}", message.topic, payload(message), details.join(", "), message.rejection)
}

/// A text payload, or else the size. The size also follows a text that is truncated.
fn payload(message: &pb::RecentMessage) -> String {
    let size = counted(message.payload_bytes.into(), "byte");
    let is_whole = message.payload.len() == message.payload_bytes as usize;
    match std::str::from_utf8(&message.payload) {
        Ok("") => format!("<{size}>"),
        Ok(text) if is_whole => text.to_owned(),
        Err(error) if is_whole || error.error_len().is_some() => format!("<{size} of binary data>"),
        _ => {
            format!("{}... <{size}>", message.payload.utf8_chunks().next().map_or("", |chunk| chunk.valid()))
        }
    }
}

fn explanation(gap: &pb::RecentGap) -> String {
    let direction = match gap.direction.as_str() {
        "in" => " from the device",
        "out" => " to the device",
        _ => "",
    };
    let why = match gap.cause.as_str() {
        "rate" => {
            return format!(
                "skipped {}{direction}, because of a flood",
                counted(gap.count.into(), "message")
            );
        }
        "memory" => "the node had no room for them (limits.recent_messages_bytes_max)",
        "restart" => "the node crashed, or was restored",
        "unreachable" => "the node is not responding",
        "off" => "the registry kept none, or erased them",
        other => other,
    };
    format!("earlier messages{direction} may be missing: {why}")
}

/// A node that was removed from the cluster leaves no gap.
fn missing_report(response: &pb::ListRecentResponse) -> Option<String> {
    let reported_at = time(Some(response.last_report_time?));
    let received = response.messages.iter().filter(|message| message.direction == "in");
    let listed_at = received.map(|message| time(message.at)).max().unwrap_or_default();
    (reported_at > listed_at.plus_seconds(REPORT_LAG_S)).then(|| {
        format!(
            "note: the device last published at {} UTC, but that message is not listed",
            seconds(&reported_at.rfc3339())
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Option<prost_types::Timestamp> {
        Some(prost_types::Timestamp { seconds, nanos: 0 })
    }

    fn message(
        seconds: i64,
        direction: &str,
        payload: &'static [u8],
        payload_bytes: u32,
    ) -> pb::RecentMessage {
        let (node, direction, topic) = ("n1".to_owned(), direction.to_owned(), "t".to_owned());
        pb::RecentMessage {
            at: at(seconds),
            node,
            direction,
            topic,
            payload: payload.into(),
            payload_bytes,
            ..Default::default()
        }
    }

    #[test]
    fn gaps_are_in_their_places_and_payloads_are_escaped() {
        let gap = |seconds, cause: &str, count| pb::RecentGap {
            until: at(seconds),
            node: "n2".to_owned(),
            cause: cause.to_owned(),
            count,
            direction: String::new(),
        };
        let mut response = pb::ListRecentResponse {
            messages: vec![
                message(1, "in", b"a\n\x1b", 3),
                message(3, "out", b"", 4),
                message(4, "in", b"\xff\0", 2),
                pb::RecentMessage { rejection: "too large".to_owned(), ..message(5, "in", b"ab\xc3", 2000) },
            ],
            gaps: vec![gap(2, "rate", 7), gap(6, "unreachable", 0)],
            last_report_time: at(65),
        };
        let expected = [
            "01 UTC  n1  in   t a\\n\\u{1b} (QoS 0)",
            "02 UTC  n2  gap  skipped 7 messages, because of a flood",
            "03 UTC  n1  out  t <4 bytes> (QoS 0)",
            "04 UTC  n1  in   t <2 bytes of binary data> (QoS 0)",
            "05 UTC  n1  in   t ab... <2000 bytes> (QoS 0) -> rejected: too large",
            "06 UTC  n2  gap  earlier messages may be missing: the node is not responding",
        ];
        assert_eq!(timeline(&response), expected.map(|line| format!("1970-01-01 00:00:{line}\n")).concat());
        assert_eq!(missing_report(&response), None);
        response.last_report_time = at(66);
        assert!(missing_report(&response).is_some_and(|text| text.contains("00:01:06")));
    }
}
