//! Creates a new cluster offline, either from the files of a surviving node ([`recover`]), or from a [`backup`] and its
//! [`attachment`]. [`damage`] finds and replaces damaged files, and [`stopped`] tells whether a stopped node is still a
//! member.

pub mod attachment;
pub mod backup;
pub mod damage;
pub mod recover;
pub mod stopped;
