//! Contexts: the connection settings of a cluster, saved under a name.
//!
//! A context supplies all connection settings or none. Settings from flags, variables and local data directories are
//! never mixed in, so a token cannot reach another context's cluster.
//!
//! Reading order: [`store`] keeps contexts on disk, and [`selection`] decides which context a command uses.

pub(crate) mod selection;
pub(crate) mod store;
