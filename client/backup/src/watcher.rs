//! Reports the progress of long work.

/// Receives the progress of making or reading a backup. By default it ignores it.
pub trait Watcher {
    /// Starts to count anew, for this number of partitions. `done`: the verb for a finished one, such as `copied`.
    fn begin(&self, _done: &'static str, _partitions: usize) {}

    /// Adds to the number of transferred bytes.
    fn passed(&self, _bytes: usize) {}

    /// Counts one more finished partition.
    fn partition_done(&self) {}

    /// Tells one line, such as what the work waits for.
    fn say(&self, _line: &str) {}
}

/// Nobody watches.
impl Watcher for () {}
