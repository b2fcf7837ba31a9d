//! A member of a group that needs time for each message, and acknowledges it when it is done.

use std::collections::VecDeque;

/// A message that a worker has taken.
#[derive(Debug, PartialEq, Eq)]
pub struct Task {
    /// Absent with QoS 0.
    pub packet_identifier: Option<u16>,
    /// As it came.
    pub payload: Vec<u8>,
}

/// Works on one message at a time. Its time is only counted, so it costs the generator no CPU.
#[derive(Debug)]
pub struct Worker {
    task_ns: u64,
    /// Each with the time at which it will be done. The generator's window bounds them.
    tasks: VecDeque<(u64, Task)>,
}

impl Worker {
    /// Creates a worker that takes `task_ns` per message.
    pub fn new(task_ns: u64) -> Self {
        Self { task_ns, tasks: VecDeque::new() }
    }

    /// Takes a message, behind those that it has.
    pub fn take(&mut self, task: Task, now_ns: u64) {
        let begins_ns = self.tasks.back().map_or(now_ns, |(done_ns, _)| now_ns.max(*done_ns));
        self.tasks.push_back((begins_ns + self.task_ns, task));
    }

    /// When the next message will be done.
    pub fn next_done_ns(&self) -> Option<u64> {
        self.tasks.front().map(|(done_ns, _)| *done_ns)
    }

    /// The next message, if it is done.
    pub fn finish(&mut self, now_ns: u64) -> Option<Task> {
        self.tasks.pop_front_if(|(done_ns, _)| *done_ns <= now_ns).map(|(_, task)| task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_done_one_after_the_other_and_idle_time_is_not_saved_up() {
        let task = |number| Task { packet_identifier: Some(number), payload: Vec::new() };
        let mut worker = Worker::new(10);
        worker.take(task(1), 100);
        worker.take(task(2), 105);
        assert_eq!((worker.finish(109), worker.next_done_ns()), (None, Some(110)));
        assert_eq!((worker.finish(115), worker.finish(115)), (Some(task(1)), None));
        assert_eq!(worker.finish(120), Some(task(2)));
        worker.take(task(3), 500);
        assert_eq!(worker.next_done_ns(), Some(510));
    }
}
