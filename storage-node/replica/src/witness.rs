//! Events that code deep inside reports to a simulation, which checks its invariants with them.
//!
//! Invariant: without the feature `simulation` nothing is reported, and the compiler removes the calls. With it,
//! events go to the simulation that listens on the same thread.

#[cfg(not(feature = "simulation"))]
use annulus_causality::{Dot, RequestId};
#[cfg(not(feature = "simulation"))]
use tokio::time::Instant;

/// Reports that a state is merged now, and the deadline at which its sender gave up.
#[cfg(not(feature = "simulation"))]
pub const fn merged(_: Instant, _: Instant) {}

/// Reports that a client's request has become an event now.
#[cfg(not(feature = "simulation"))]
pub const fn minted(_: Option<RequestId>, _: Dot) {}

#[cfg(feature = "simulation")]
pub use listening::{Listening, MintedEvent, late_merges, listen, take_minted};
#[cfg(feature = "simulation")]
pub use listening::{merged, minted};

#[cfg(feature = "simulation")]
mod listening {
    use std::cell::{Cell, RefCell};

    use annulus_causality::{Dot, RequestId};
    use tokio::time::Instant;

    thread_local! {
        static LATE: Cell<u64> = const { Cell::new(0) };
        /// Reported events. `None`: nobody listens.
        static MINTED: RefCell<Option<Vec<MintedEvent>>> = const { RefCell::new(None) };
    }

    /// An event that a client's request became. A request can become more than one.
    #[derive(Debug, Clone, Copy)]
    pub struct MintedEvent {
        /// The request.
        pub request: RequestId,
        /// The event's identifier.
        pub dot: Dot,
        /// When the request became this event.
        pub at: Instant,
    }

    /// A running recording of events on this thread. It ends when this is dropped.
    #[derive(Debug)]
    pub struct Listening(());

    impl Drop for Listening {
        fn drop(&mut self) {
            LATE.set(0);
            MINTED.set(None);
        }
    }

    /// Starts to record events on this thread.
    #[must_use]
    pub fn listen() -> Listening {
        LATE.set(0);
        MINTED.set(Some(Vec::new()));
        Listening(())
    }

    /// Returns how many states were merged after their deadlines since the recording began.
    pub fn late_merges() -> u64 {
        LATE.get()
    }

    /// Takes the events that were reported since the recording began or since the last call.
    pub fn take_minted() -> Vec<MintedEvent> {
        let taken = MINTED.with_borrow_mut(|minted| minted.as_mut().map(std::mem::take));
        taken.unwrap_or_default()
    }

    pub fn merged(now: Instant, deadline: Instant) {
        if now >= deadline {
            LATE.set(LATE.get() + 1);
        }
    }

    pub fn minted(request: Option<RequestId>, dot: Dot) {
        let Some(request) = request else { return };
        MINTED.with_borrow_mut(|minted| {
            if let Some(minted) = minted {
                let at = Instant::now();
                minted.push(MintedEvent { request, dot, at });
            }
        });
    }
}
