//! Adds to the recording which events nodes created for each write, which only a simulation can know. So the checker
//! need not guess what became of a request whose answer was lost.

use std::collections::HashMap;

use annulus_checker::{Event, Record, RequestName};
use annulus_node::simulation::take_minted;
use tokio::time::Instant;

/// Adds the events to the operations of a run that started at `began` and has ended. Writes without a request id are
/// left out.
pub(crate) fn add_to(records: &mut [Record], began: Instant) {
    let mut events: HashMap<RequestName, Vec<Event>> = HashMap::new();
    for minted in take_minted() {
        let since = minted.at.saturating_duration_since(began).as_micros();
        let event = Event {
            dot: minted.dot,
            at_us: u64::try_from(since).expect("a simulation ends some day"),
        };
        let request = RequestName::from(minted.request);
        events.entry(request).or_default().push(event);
    }
    for record in records {
        if let Record::Operation(operation) = record
            && let Some(request) = operation.request
        {
            operation.events = Some(events.remove(&request).unwrap_or_default());
        }
    }
}
