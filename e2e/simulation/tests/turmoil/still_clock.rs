//! Stops the system's clock for threads that simulate.
//!
//! h2 forgets a reset stream after some seconds, and hyper adds dates to answers. Both read the system's clock, whose
//! time does not depend on the seed. When a program defines its own `clock_gettime`, the linker uses it instead of
//! libc's, so all libraries call this one.

use std::cell::Cell;

use nix::libc::{SYS_clock_gettime, c_int, clockid_t, syscall, timespec};

/// Time that the stopped clock shows, in seconds.
const SHOWS: i64 = 1 << 30;

thread_local! {
    static STANDS_STILL: Cell<bool> = const { Cell::new(false) };
}

/// Guard: the clock is stopped on this thread until this is dropped.
pub(crate) struct Still(());

impl Still {
    pub(crate) fn begin() -> Self {
        STANDS_STILL.set(true);
        Self(())
    }
}

impl Drop for Still {
    fn drop(&mut self) {
        STANDS_STILL.set(false);
    }
}

/// Replaces libc's function of the same name.
#[expect(
    unsafe_code,
    reason = "libraries ask by this name, and the kernel is handed their pointer"
)]
#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: clockid_t, shown: *mut timespec) -> c_int {
    if STANDS_STILL.get() {
        let still = timespec {
            tv_sec: SHOWS,
            tv_nsec: 0,
        };
        // SAFETY: as for libc's function, callers pass a valid pointer for the time.
        unsafe { shown.write(still) };
        return 0;
    }
    // SAFETY: the kernel checks both arguments.
    let answer = unsafe { syscall(SYS_clock_gettime, clock, shown) };
    c_int::try_from(answer).expect("0 or -1")
}

#[test]
fn time_stands_still_for_who_asks_for_it() {
    use std::time::{Duration, SystemTime, UNIX_EPOCH};
    #[expect(
        clippy::disallowed_methods,
        reason = "the system's clock is what is tested"
    )]
    let shown = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let seconds = u64::try_from(SHOWS).unwrap();
    {
        let _still = Still::begin();
        assert_eq!(shown(), Duration::from_secs(seconds));
    }
    assert!(shown().as_secs() > seconds);
}
