//! Loads a [run](super::runs) of stored messages. They are packed as they arrive and checked afterwards, because the
//! whole run would take several times the memory of the table.

use std::iter::Peekable;
use std::sync::Arc;

use super::runs::{ImportError, Run};
use crate::domain::catalog::clients::space_messages::SpaceMessages;
use crate::domain::catalog::record::Record;
use crate::domain::catalog::state::Catalog;
use crate::domain::principal::SpaceId;

/// Each item has consecutive records of one space with ascending topics, and the position of the first. A snapshot has
/// one item for each space.
type MessageRun = Run<(SpaceId, SpaceMessages)>;

pub(super) fn take_messages(
    records: &mut Peekable<impl Iterator<Item = (u64, Record)>>,
) -> Option<MessageRun> {
    let (mut run, mut last_topic) = (MessageRun::new(), None);
    while let Some((position, Record::Message { space, message })) = records.peek() {
        let is_ascending =
            last_topic.replace(Arc::clone(&message.topic)).is_some_and(|it| it < message.topic);
        if let Some((_, (last_space, messages))) = run.last_mut()
            && last_space == space
            && is_ascending
        {
            messages.insert(message);
        } else {
            let mut messages = SpaceMessages::default();
            messages.insert(message);
            run.push((*position, (space.clone(), messages)));
        }
        records.next();
    }
    (!run.is_empty()).then_some(run)
}

impl Catalog {
    /// Messages arrive in the order of their topics, which is nearly that of their devices.
    pub(super) fn load_messages(&mut self, run: MessageRun) -> Result<(), ImportError> {
        for (first_position, (space, messages)) in run {
            for (position, message) in (first_position..).zip(messages.messages()) {
                self.check_restored_message(&space, &message).map_err(ImportError::at(position))?;
            }
            self.change_messages(&space, |table| table.load(&space, &messages));
        }
        Ok(())
    }
}
