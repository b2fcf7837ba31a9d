//! Makes a new cluster out of files while no node runs: of what a lost cluster has left ([`recover`]), or of a
//! [`backup`] with its [`attachment`].

pub mod attachment;
pub mod backup;
pub mod recover;
