//! The members of a shared subscription, for tests that cannot know which of them gets a message.

use std::{fmt::Display, future::poll_fn, mem, task::Poll};

use crate::{
    client::Client,
    packet::{self, Message},
};

/// The next message that any member gets, with the index of that member.
pub async fn receive_any(members: &mut [Client]) -> (usize, Message) {
    // Send the PUBACK afterwards: a future that is cancelled while it sends one would lose its message.
    let habits: Vec<_> = members.iter_mut().map(|member| mem::take(&mut member.acknowledges)).collect();
    let mut waits: Vec<_> = members.iter_mut().map(|member| Box::pin(member.receive())).collect();
    let (index, message) = poll_fn(|context| {
        for (index, wait) in waits.iter_mut().enumerate() {
            if let Poll::Ready(message) = wait.as_mut().poll(context) {
                return Poll::Ready((index, message));
            }
        }
        Poll::Pending
    })
    .await;
    drop(waits);
    members.iter_mut().zip(habits).for_each(|(member, habit)| member.acknowledges = habit);
    if message.quality > 0 && members[index].acknowledges {
        members[index].send(&packet::puback(message.packet_identifier)).await;
    }
    (index, message)
}

/// Asserts that the members together receive exactly these payloads, in any order. Returns the messages.
pub async fn expect_shared(
    members: &mut [Client],
    texts: impl IntoIterator<Item = impl Display>,
) -> Vec<Message> {
    let mut expected: Vec<_> = texts.into_iter().map(|text| text.to_string()).collect();
    let mut messages = Vec::new();
    while messages.len() < expected.len() {
        messages.push(receive_any(members).await.1);
    }
    let mut found: Vec<_> = messages.iter().map(Message::text).collect();
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
    for member in members {
        member.expect_nothing().await;
    }
    messages
}
