//! Keeps RocksDB's static objects alive until the test program has ended.
//!
//! Nobody waits for the threads of a replica that is only dropped, and the last of them closes the database. RocksDB
//! aborts the program if `exit` has destroyed its static mutexes by then.

/// Replaces the C library's function that registers what is run at `exit` by one that registers nothing.
///
/// A macro, so that only the programs that ask for it get the symbol.
#[macro_export]
macro_rules! no_destructors {
    () => {
        #[expect(unsafe_code, reason = "a function of the C library is replaced")]
        #[unsafe(no_mangle)]
        extern "C" fn __cxa_atexit(
            _run: *mut std::ffi::c_void,
            _with: *mut std::ffi::c_void,
            _library: *mut std::ffi::c_void,
        ) -> std::ffi::c_int {
            0
        }
    };
}
