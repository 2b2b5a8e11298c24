//! Requests under `/v1/types/…`: typed values. A client sends the change that it wants, and concurrent changes are
//! merged.
//!
//! | module | owns |
//! |---|---|
//! | `change` | bodies of changes |
//! | `shown` | answers |

mod change;
mod shown;

use annulus_proto::model::RequestError;
use annulus_replica::types::{Answer, ReadValue, Step, Update, Updated};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;

use super::{Call, body, counted, held, json};
use annulus_edge::client_edge::{not_found, page_limit, update_refused, usual_expiry};

pub(super) async fn get(call: Call) -> Result<Response, RequestError> {
    let read = ReadValue {
        deadline: call.deadline(),
        keyspace: call.keyspace.name.clone(),
        key: call.key,
        after: call.parameters.after,
        limit: page_limit(call.parameters.limit),
        backwards: false,
        read: call.parameters.read,
    };
    let found = call.edge.read_value(call.admitted, &call.keyspace, read);
    let (page, room) = found.await?.ok_or_else(|| not_found(Bytes::new()))?;
    // The JSON counts instead of the values: a control character takes six bytes in it.
    drop(room);
    counted(&call.edge, &shown::value(&page))
}

pub(super) async fn post(mut call: Call) -> Result<Response, RequestError> {
    let body = call.read_body().await?;
    let asked = change::parse(&call.key, &body, usual_expiry(&call.keyspace))?;
    let parts = call.edge.request_bytes().take(asked.parts_bytes());
    let _parts = parts.map_err(|parts| parts.refused)?;
    let edge = call.edge.clone();
    let answers = update(call, asked.steps).await?;
    let text = json::line(&shown::changed(asked.kind, &asked.wanted, &answers));
    let room = edge.room_up_to(text.len());
    Ok(room.into_iter().fold(json::answer(text), held))
}

pub(super) async fn delete(mut call: Call) -> Result<Response, RequestError> {
    let body = body::read_empty(std::mem::take(&mut call.body));
    let timeout = call.parameters.timeout;
    call.edge.receive(&mut call.admitted, timeout, body).await?;
    let step = Step::delete(call.key.clone());
    update(call, vec![step]).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Carries out the steps, and returns the answer to each.
async fn update(call: Call, steps: Vec<Step>) -> Result<Vec<Answer>, RequestError> {
    let update = Update {
        keyspace: call.keyspace.name.clone(),
        steps,
        read: call.parameters.read,
        write: call.parameters.write,
        short_pops: false,
        deadline: call.deadline(),
    };
    let (edge, keyspace) = (&call.edge, &call.keyspace);
    // The room is that of the popped bytes. An answer takes its own, because its JSON can be much longer.
    let (updated, _) = edge
        .update_with_room(call.admitted, keyspace, update, false)
        .await?;
    match updated {
        Updated::Done(answers) => Ok(answers),
        Updated::Refused { why, .. } => Err(update_refused(0, why)),
    }
}
