//! Fuzzes the message chunks that nodes forward to each other: decoding never panics, and accepted chunks round-trip.

#![cfg_attr(not(test), no_main)]

use rookery_engine::actors::forward::wire::{ChunkFrame, ChunkReader, ChunkWriter, VERSION};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::mqtt::properties::Properties;
use rookery_engine::mqtt::qos::QoS;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    let mut chunk = vec![VERSION];
    chunk.extend_from_slice(input);
    let _ = read(input);
    let Some(topics_and_messages) = read(&chunk) else { return };
    let mut writer = ChunkWriter::default();
    let (topics, messages) = &topics_and_messages;
    for (number, (space, topic)) in topics.iter().enumerate() {
        assert!(writer.has_room_for_topic());
        assert_eq!(usize::from(writer.topic(space, topic)), number);
    }
    for (topic, qos, properties, payload) in messages {
        writer.message(*topic, *qos, Properties::from_checked(properties), payload);
    }
    if !writer.is_empty() {
        assert_eq!(read(&writer.take()), Some(topics_and_messages));
    }
}

type Topics = Vec<(SpaceId, String)>;
type Messages = Vec<(u16, QoS, Vec<u8>, Vec<u8>)>;

fn read(chunk: &[u8]) -> Option<(Topics, Messages)> {
    let (mut space, mut topics, mut messages) = (None, Topics::new(), Messages::new());
    for frame in ChunkReader::new(chunk).ok()? {
        match frame.ok()? {
            ChunkFrame::Space(id) => space = Some(id),
            ChunkFrame::Topic(topic) => {
                topics.push((space.clone().expect("its space came before"), topic.to_owned()))
            }
            ChunkFrame::Message { topic, qos, properties, payload } => {
                assert!(usize::from(topic) < topics.len());
                messages.push((topic, qos, properties.to_vec(), payload.to_vec()));
            }
            ChunkFrame::LastAttached(_) | ChunkFrame::Congestion => {}
            ChunkFrame::Tag(tag) => {
                let mut writer = ChunkWriter::default();
                writer.tag(&tag);
                assert_eq!(
                    ChunkReader::new(&writer.take()).expect("a version").next(),
                    Some(Ok(ChunkFrame::Tag(tag)))
                );
            }
            ChunkFrame::Assigned(frame) => frame.read(|assigned, member| {
                let mut writer = ChunkWriter::default();
                writer.assign_to_member(assigned, member);
                let chunk = writer.take();
                let Some(Ok(ChunkFrame::Assigned(again))) =
                    ChunkReader::new(&chunk).expect("a version").next()
                else {
                    panic!("what was written is not read");
                };
                again.read(|again, to| {
                    assert_eq!(format!("{again:?} {to:?}"), format!("{assigned:?} {member:?}"))
                });
            }),
        }
    }
    Some((topics, messages))
}
