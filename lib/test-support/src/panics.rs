//! Detects panics in the node's own code, on any thread: in a release, each would end the process.

use std::panic;
use std::sync::{Mutex, Once};

static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Records panics from now on.
pub fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |information| {
            let place = information.location().map(ToString::to_string);
            // Panics of failing tests are not the node's.
            if let Some(place) = place.filter(|it| it.contains("src/") && !it.contains("test")) {
                PANICS.lock().unwrap().push(place);
            }
            print(information);
        }));
    });
}

/// Fails if there was a panic.
#[track_caller]
pub fn assert_none() {
    let panics = PANICS.lock().unwrap().clone();
    assert!(panics.is_empty(), "a node would have ended: {panics:?}");
}
