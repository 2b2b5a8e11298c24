//! Keeps RocksDB's static objects alive until the test program has ended.
//!
//! Nobody waits for the threads of a replica that is only dropped, and the last of them closes the database. RocksDB
//! aborts the program if `exit` has destroyed its static mutexes by then.

use std::ffi::{c_int, c_void};

/// Takes the place of the C library's function that notes what is to be run at `exit`, and notes nothing.
#[expect(unsafe_code, reason = "a function of the C library is replaced")]
#[unsafe(no_mangle)]
extern "C" fn __cxa_atexit(_run: *mut c_void, _with: *mut c_void, _library: *mut c_void) -> c_int {
    0
}
