//! Persistent sessions on one node: [`lifetime`] (when they begin, go on and end), [`delivery`] (what their queues
//! send), [`stored`], [`rights`], [`wills`], [`limits`], and [`restart`]. [`steps`] is what these tests share.

mod delivery;
mod lifetime;
mod limits;
mod restart;
mod rights;
mod steps;
mod stored;
mod wills;
