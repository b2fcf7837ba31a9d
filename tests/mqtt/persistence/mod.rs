//! Persistent sessions on one node: [`lifetime`] (when they begin, go on and end), [`delivery`] (what their queues
//! send), [`exactly_once`], [`stored`], [`rights`], [`wills`], [`limits`], [`full_disk`], and [`restart`].
//! [`steps`] is what these tests share.

mod delivery;
mod exactly_once;
pub mod full_disk;
mod lifetime;
mod limits;
mod restart;
mod rights;
pub mod steps;
mod stored;
mod wills;
