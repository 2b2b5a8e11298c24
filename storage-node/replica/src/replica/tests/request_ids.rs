//! Tests of the memory for request ids that their keys have forgotten.

use annulus_causality::{MintError, RECENT_REQUESTS_WINDOW_MS, RequestId};

use super::fixture::{Fixture, NOW_MS, request, write};
use crate::replica::{FirstTry, ReplicaError, Write};

impl Fixture {
    async fn put_as(&self, id: RequestId) -> Result<(), ReplicaError> {
        let named = Write {
            request_id: Some(id),
            ..write(&self.data("k"), "v")
        };
        self.replica.write(named).await?.durable.await
    }

    async fn first_try(&self, id: RequestId) -> FirstTry {
        self.replica.first_try(&self.data("k"), id).await.unwrap()
    }
}

#[tokio::test]
async fn an_id_is_remembered_for_ten_minutes_over_restarts_and_then_leaves_the_disk() {
    let fixture = Fixture::new().await;
    for sequence in 1..=9 {
        fixture.put_as(request(sequence)).await.unwrap();
    }
    let fixture = fixture.restart().await;
    assert_eq!(fixture.first_try(request(1)).await, FirstTry::Forgotten);
    assert_eq!(fixture.first_try(request(9)).await, FirstTry::At(NOW_MS));
    assert_eq!(fixture.first_try(request(10)).await, FirstTry::Unseen);
    let forgotten = ReplicaError::NotMinted(MintError::FirstTryForgotten);
    assert_eq!(fixture.put_as(request(1)).await, Err(forgotten));

    let later_ms = NOW_MS + 2 * RECENT_REQUESTS_WINDOW_MS;
    fixture.clock.set_wall_ms(later_ms);
    fixture.put_as(request(10)).await.unwrap();
    let fixture = fixture.restart().await;
    assert_eq!(fixture.first_try(request(1)).await, FirstTry::Unseen);
}

#[tokio::test]
async fn dated_ids_take_no_memory() {
    let fixture = Fixture::new().await;
    for sequence in 1..=9 {
        fixture.put_as(RequestId::dated(7, sequence)).await.unwrap();
    }
    let first = fixture.first_try(RequestId::dated(7, 1)).await;
    assert_eq!(first, FirstTry::Unseen);
}
