//! Shared subscriptions on one node: [`topics`] (what every group gets, and who may join), [`clean`] (groups of clean
//! sessions, served in turn) and [`queued`] (groups with a persistent member). [`steps`] is what these tests share.

mod clean;
mod queued;
mod steps;
mod topics;
