//! Shared subscriptions on one node: [`topics`] (what every group gets, and who may join), [`clean`] (groups of clean
//! sessions, served in turn) and [`queued`] (groups with a persistent member), also on a [`full_disk`]. [`steps`] is
//! what these tests share.

mod clean;
mod full_disk;
mod queued;
mod steps;
mod topics;
