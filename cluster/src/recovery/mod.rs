//! Creates a new cluster offline, either from the files of a surviving node ([`recover`]), or from a [`backup`] and its
//! [`attachment`].

pub mod attachment;
pub mod backup;
pub mod recover;
