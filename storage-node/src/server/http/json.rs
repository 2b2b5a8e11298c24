//! JSON answers that end with a newline, so that a terminal shows each on a line of its own.

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use serde::Serialize;

/// Makes an answer of a body.
pub(super) fn of(body: &impl Serialize) -> Response {
    answer(line(body))
}

/// Makes an answer of a text from [`line()`].
pub(super) fn answer(text: Vec<u8>) -> Response {
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}

/// Serializes a body as JSON that ends with a newline.
pub(super) fn line(body: &impl Serialize) -> Vec<u8> {
    let mut text = serde_json::to_vec(body).expect("bodies have names for keys, and become JSON");
    text.push(b'\n');
    // The buffer doubles whenever it grows, and is kept until the client has taken the answer.
    text.shrink_to_fit();
    text
}
