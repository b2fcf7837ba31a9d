//! The certificates and passwords of one registry, device or broker.

use std::sync::Arc;

use crate::domain::credential::{Certificate, Password};

/// The credentials of one entity, in the order in which they were added. The lists have no spare capacity, because
/// every device has them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Credentials {
    pub(in crate::domain::catalog) certificates: Box<[Arc<Certificate>]>,
    pub(in crate::domain::catalog) passwords: Box<[Password]>,
}

impl Credentials {
    pub(in crate::domain::catalog) fn is_empty(&self) -> bool {
        self.certificates.is_empty() && self.passwords.is_empty()
    }

    /// The position of the certificate that was used most recently.
    pub(super) fn certificate_in_use(&self) -> Option<usize> {
        let uses = self
            .certificates
            .iter()
            .enumerate()
            .filter_map(|(position, it)| Some((it.last_used_at?, position)));
        uses.max().map(|(_, position)| position)
    }

    pub(in crate::domain::catalog) fn add_certificate(&mut self, certificate: Arc<Certificate>) {
        push(&mut self.certificates, certificate);
    }

    pub(in crate::domain::catalog) fn remove_certificate(&mut self, position: usize) -> Arc<Certificate> {
        remove(&mut self.certificates, position)
    }

    pub(in crate::domain::catalog) fn add_password(&mut self, password: Password) {
        push(&mut self.passwords, password);
    }

    pub(in crate::domain::catalog) fn remove_password(&mut self, position: usize) -> Password {
        remove(&mut self.passwords, position)
    }
}

fn push<T>(list: &mut Box<[T]>, item: T) {
    let mut items = std::mem::take(list).into_vec();
    items.reserve_exact(1);
    items.push(item);
    *list = items.into();
}

fn remove<T>(list: &mut Box<[T]>, position: usize) -> T {
    let mut items = std::mem::take(list).into_vec();
    let removed = items.remove(position);
    *list = items.into();
    removed
}
