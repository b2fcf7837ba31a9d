//! Creates a new cluster offline, either from the files of a surviving node ([`recover`]), or from a [`backup`] and its
//! [`attachment`]. [`damage`] finds and replaces damaged files, and [`stopped`] tells whether a stopped node is still a
//! member. [`lineage`] tells which backups belong to a cluster or its predecessors.

pub mod attachment;
pub mod backup;
pub mod damage;
pub mod lineage;
pub mod recover;
pub mod stopped;
