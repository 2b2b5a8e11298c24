//! Bugs that the simulation injects on purpose, to show that it would find them.
//!
//! Invariant: without the feature `simulation`, which only tests turn on, none is made, and the compiler removes the
//! code that depends on them.

/// One injected bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "simulation"),
    expect(unreachable_pub, reason = "only simulations name it")
)]
pub enum Mistake {
    /// A page is reused if the copies have the same number of keys.
    ReusedByCount,
    /// A partition is read from one owner that is not compared with others.
    CopyNotCompared,
    /// The manifest is written although objects may not have been.
    SealedWithoutObjects,
    /// Unused objects are removed while another backup is in progress.
    PurgedBesideBackup,
}

#[cfg(feature = "simulation")]
thread_local! {
    static MADE: std::cell::Cell<Option<Mistake>> = const { std::cell::Cell::new(None) };
}

impl Mistake {
    /// Injects a bug on this thread from now on; `None`: none.
    #[cfg(feature = "simulation")]
    pub fn make(mistake: Option<Self>) {
        MADE.set(mistake);
    }

    /// Returns whether this bug is being injected here.
    pub(crate) fn is_made(self) -> bool {
        #[cfg(feature = "simulation")]
        let made = MADE.get();
        #[cfg(not(feature = "simulation"))]
        let made = None;
        made == Some(self)
    }
}
