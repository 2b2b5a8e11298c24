//! Connects hyper's requests with the router, and reports their progress to the connection's timeouts (`patience`).

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use annulus_tls::Identity;
use axum::body::{Body, HttpBody};
use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use http::{Request, Response, Version};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::Service;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::calls::Calls;
use super::patience::{Offer, Patience};
use super::socket::SharedPatience;
use super::unread;
use crate::server::backlog::Backlog;
use crate::server::served::Served;
use annulus_edge::answer_bytes::{AnswerRoom, StreamRooms};
use annulus_edge::listener::places::Place;
use annulus_edge::request_bytes::STREAM;

/// Largest piece of an answer, in bytes, that is handed to HTTP/2 at a time: HTTP/2 buffers it until the client opens
/// its flow-control window.
const HTTP2_PIECE_BYTES: usize = 64 << 10;

/// Largest frame, in bytes, that may wait in a connection's buffers without its room: a stream itself takes as much.
const NEGLIGIBLE_BYTES: usize = 4 << 10;

/// Answers the requests of one connection. `caller` is the identity from the client's certificate, and `origin` its
/// address. Each is added to all requests as an extension, if it is given; `backlog` only to batch streams.
pub(super) struct Answering {
    pub(super) served: Served,
    pub(super) patience: SharedPatience,
    pub(super) backlog: Option<Backlog>,
    pub(super) caller: Option<Arc<Identity>>,
    pub(super) origin: Option<IpAddr>,
    /// The places for the calls of the port, and the address for which this connection takes them.
    pub(super) calls: (Arc<Calls>, Option<IpAddr>),
}

impl Service<Request<Incoming>> for Answering {
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Answer>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let working = Working::begin(self.patience.clone());
        let is_http2 = request.version() >= Version::HTTP_2;
        let (calls, from) = &self.calls;
        let place = if is_http2 { calls.take(*from) } else { None };
        if is_http2 && place.is_none() {
            let refusal = calls.refuse(request.headers());
            let refusal = refusal.map(|body| Answer::new(body, working, (None, None), None));
            return Box::pin(async move { Ok(refusal) });
        }
        let served = self.served.clone();
        let mut request = request.map(Body::new);
        if let Some(caller) = &self.caller {
            request.extensions_mut().insert(caller.clone());
        }
        if let Some(origin) = self.origin {
            request.extensions_mut().insert(origin);
        }
        if let Some(backlog) = &self.backlog
            && request.uri().path() == STREAM
        {
            request.extensions_mut().insert(backlog.clone());
        }
        Box::pin(async move {
            let (mut response, closes) = unread::answer(served, request).await;
            if closes {
                working.0.lock().leave_body();
            }
            let extensions = response.extensions_mut();
            let rooms = (extensions.remove(), extensions.remove());
            Ok(response.map(|body| Answer::new(body, working, rooms, place)))
        })
    }
}

/// A request that is being worked on or answered.
struct Working(SharedPatience);

impl Working {
    fn begin(patience: SharedPatience) -> Self {
        patience.lock().begin_request();
        Self(patience)
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.0.lock().end_request(Instant::now());
    }
}

/// Reports to the connection how far its client has taken one answer.
struct Progress {
    patience: SharedPatience,
    offer: Mutex<Offer>,
}

impl Progress {
    fn report(&self, event: fn(&mut Patience, &mut Offer, Instant)) {
        let mut patience = self.patience.lock();
        event(&mut patience, &mut self.offer.lock(), Instant::now());
    }
}

/// A frame of an answer that the connection has yet to write.
///
/// A body is dropped as soon as its last piece is in the connection's buffers, but that piece keeps all of the frame in
/// memory. So the room and the timeout stay with the pieces.
struct Unwritten {
    _rooms: Vec<AnswerRoom>,
    progress: Arc<Progress>,
}

impl Unwritten {
    fn begin(rooms: Vec<AnswerRoom>, progress: Arc<Progress>) -> Arc<Self> {
        progress.report(Patience::offer);
        Arc::new(Self {
            _rooms: rooms,
            progress,
        })
    }
}

impl Drop for Unwritten {
    fn drop(&mut self) {
        self.progress.report(Patience::withdraw);
    }
}

/// Bytes of an answer, which report when they are written.
#[derive(Default)]
pub(super) struct Piece {
    bytes: Bytes,
    frame: Option<Arc<Unwritten>>,
    /// Place of the call, which HTTP/2 keeps open until its last piece is written.
    place: Option<Arc<Place>>,
}

impl Piece {
    fn split_to(&mut self, bytes: usize) -> Self {
        Self {
            bytes: self.bytes.split_to(bytes),
            frame: self.frame.clone(),
            place: self.place.clone(),
        }
    }
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, bytes: usize) {
        self.bytes.advance(bytes);
        if let Some(frame) = &self.frame {
            frame.progress.report(Patience::take);
        }
    }
}

/// The memory that is reserved for an answer: for all of it, or for each frame of a stream.
type Rooms = (Option<AnswerRoom>, Option<StreamRooms>);

/// The part of an answer's body that its client has not read yet.
pub(super) struct Answer {
    body: Body,
    /// Rest of the last frame, which is sent in pieces.
    rest: Piece,
    /// Place of the call if it is one of HTTP/2, whose frames are sent in pieces.
    place: Option<Arc<Place>>,
    is_offered: bool,
    progress: Arc<Progress>,
    _working: Working,
    rooms: Rooms,
}

impl Answer {
    fn new(body: Body, working: Working, rooms: Rooms, place: Option<Place>) -> Self {
        let is_offered = !body.is_end_stream();
        let progress = Arc::new(Progress {
            patience: working.0.clone(),
            offer: Mutex::default(),
        });
        if is_offered {
            progress.report(Patience::offer);
        }
        Self {
            body,
            rest: Piece::default(),
            place: place.map(Arc::new),
            is_offered,
            progress,
            _working: working,
            rooms,
        }
    }

    /// Ties the reserved memory to the bytes of a frame.
    fn hold(&self, bytes: Bytes) -> Piece {
        let (of_all, of_stream) = &self.rooms;
        let mut rooms = of_stream.as_ref().map_or_default(StreamRooms::take);
        let frame = (bytes.len() > NEGLIGIBLE_BYTES).then(|| {
            rooms.extend(of_all.clone());
            Unwritten::begin(rooms, self.progress.clone())
        });
        let place = self.place.clone();
        Piece {
            bytes,
            frame,
            place,
        }
    }

    fn note(&mut self, is_offered: bool) {
        match (self.is_offered, is_offered) {
            (true, true) => self.progress.report(Patience::take),
            (false, true) => self.progress.report(Patience::offer),
            (true, false) => self.progress.report(Patience::withdraw),
            (false, false) => {}
        }
        self.is_offered = is_offered;
    }
}

impl HttpBody for Answer {
    type Data = Piece;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Piece>, axum::Error>>> {
        let this = self.get_mut();
        if this.rest.bytes.is_empty() {
            let frame = Pin::new(&mut this.body).poll_frame(context);
            this.note(matches!(frame, Poll::Ready(Some(_))));
            match ready!(frame) {
                Some(Ok(frame)) => match frame.map_data(|data| this.hold(data)).into_data() {
                    Ok(data) => this.rest = data,
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        } else {
            this.note(true);
        }
        let piece = if this.place.is_some() && this.rest.remaining() > HTTP2_PIECE_BYTES {
            this.rest.split_to(HTTP2_PIECE_BYTES)
        } else {
            std::mem::take(&mut this.rest)
        };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.bytes.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (rest, body) = (self.rest.remaining() as u64, self.body.size_hint());
        let mut hint = SizeHint::new();
        hint.set_lower(body.lower() + rest);
        if let Some(upper) = body.upper() {
            hint.set_upper(upper + rest);
        }
        hint
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.note(false);
    }
}
