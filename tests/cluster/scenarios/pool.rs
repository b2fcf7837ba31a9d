//! How many clusters run at once. A test takes a place for as long as it runs, and may leave its cluster there for the
//! next one.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Places, each with what its last user has left.
pub struct Pool<T> {
    size: usize,
    free: Mutex<Vec<Option<T>>>,
    returned: Condvar,
}

/// Places that are taken. They are given back when this is dropped, also by a test that fails.
pub struct Turn<'a, T> {
    pool: &'a Pool<T>,
    places: Vec<Option<T>>,
}

impl<T> Pool<T> {
    pub fn new(size: usize) -> Self {
        assert!(size > 0, "a pool needs a place");
        Self { size, free: Mutex::new((0..size).map(|_| None).collect()), returned: Condvar::new() }
    }

    /// Waits for one place.
    pub fn take_one(&self) -> Turn<'_, T> {
        self.take(1)
    }

    /// Waits until all places are free at once. Others may pass meanwhile, so no place stands empty for it.
    pub fn take_all(&self) -> Turn<'_, T> {
        self.take(self.size)
    }

    fn take(&self, count: usize) -> Turn<'_, T> {
        let waited = self.returned.wait_while(self.lock(), |free| free.len() < count);
        let mut free = waited.unwrap_or_else(PoisonError::into_inner);
        // Those with something in them are taken first.
        free.sort_by_key(Option::is_none);
        Turn { pool: self, places: free.drain(..count).collect() }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<T>>> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Turn<'_, T> {
    /// What was left in the place, and will be.
    pub fn kept(&mut self) -> &mut Option<T> {
        &mut self.places[0]
    }
}

impl<T> Drop for Turn<'_, T> {
    fn drop(&mut self) {
        self.pool.lock().append(&mut self.places);
        self.pool.returned.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        thread,
    };

    use super::*;

    #[test]
    fn what_is_left_in_a_place_is_used_again() {
        let pool = Pool::new(3);
        *pool.take_one().kept() = Some("cluster");
        assert_eq!(*pool.take_all().kept(), Some("cluster"));
        let mut first = pool.take_one();
        assert_eq!((*first.kept(), *pool.take_one().kept()), (Some("cluster"), None));
    }

    #[test]
    fn no_more_places_are_taken_than_there_are() {
        let (pool, taken) = (Pool::<()>::new(3), AtomicUsize::new(0));
        let use_places = |is_alone: bool| {
            let (_turn, count) = if is_alone { (pool.take_all(), 3) } else { (pool.take_one(), 1) };
            assert!(taken.fetch_add(count, Ordering::SeqCst) + count <= 3);
            thread::yield_now();
            taken.fetch_sub(count, Ordering::SeqCst);
        };
        thread::scope(|scope| {
            for number in 0..8 {
                scope.spawn(move || (0..20).for_each(|_| use_places(number < 2)));
            }
        });
    }
}
