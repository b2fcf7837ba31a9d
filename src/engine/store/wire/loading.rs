//! Spreads the loading of a catalog over threads: the caller's thread decodes records, a second thread inserts them,
//! and further threads build the sections that no other record needs.

use std::io;
use std::panic::resume_unwind;
use std::sync::mpsc;
use std::thread;

use rookery_thresholds::Threshold;

use crate::domain::catalog::{Catalog, ImportError, LoadJob, Record};
use crate::domain::stamp::Stamp;

const BATCH_RECORDS: Threshold = Threshold::new(256, 2);
/// Decoding pauses while this many batches wait, which take about 14 MB in addition to their place in the catalog.
const BATCHES_MAX: usize = 256;

/// Builds a catalog from the records that `next_record` yields.
pub(super) fn load<E: From<io::Error> + From<ImportError>>(
    stamp: Stamp,
    mut next_record: impl FnMut() -> Result<Option<Record>, E>,
) -> Result<Catalog, E> {
    let (sender, batches) = mpsc::sync_channel::<Vec<Record>>(BATCHES_MAX);
    let insert = move || Catalog::from_records_with(stamp, &mut batches.into_iter().flatten(), on_own_thread);
    let inserting = new_thread().spawn(insert)?;
    let mut is_done = false;
    while !is_done {
        let mut batch = Vec::with_capacity(BATCH_RECORDS.get());
        while batch.len() < BATCH_RECORDS.get()
            && let Some(record) = next_record()?
        {
            batch.push(record);
        }
        is_done = batch.len() < BATCH_RECORDS.get();
        // The other thread stops at a contradiction.
        is_done |= sender.send(batch).is_err();
    }
    drop(sender);
    Ok(inserting.join().unwrap_or_else(|panic| resume_unwind(panic))?)
}

/// Begins a job on a new thread. If the system has none to spare, the job runs when its result is needed.
fn on_own_thread(job: LoadJob) -> LoadJob {
    let (sender, receiver) = mpsc::sync_channel::<LoadJob>(1);
    let run = move || receiver.recv().expect("a running thread gets its job")();
    let Ok(thread) = new_thread().spawn(run) else {
        return job;
    };
    sender.send(job).expect("the thread waits for its job");
    Box::new(|| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
}

fn new_thread() -> thread::Builder {
    thread::Builder::new().name("catalog-load".to_owned())
}
