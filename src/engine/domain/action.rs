//! What a client can do with a topic.

/// The action to authorize on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    Publish,
    Subscribe,
}

impl Action {
    pub const ALL: [Self; 2] = [Self::Publish, Self::Subscribe];

    /// The name of the rule's list for this action.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
        }
    }
}
