//! Timeouts of a connection: how long a client may keep it waiting, depending on its state.
//!
//! | state of the connection | timeout |
//! |---|---|
//! | new, or receiving the head of a request or the opening of HTTP/2 | `head` |
//! | idle between requests | `idle`, `idle_http2` |
//! | waiting for the node | none |
//! | its client reads nothing of an answer that is ready | `taking` |
//! | closing, while its client still sends a body that nobody reads | `farewell` |
//!
//! Has no timers and no I/O: it is told what happens and when, and returns the time by which something else must
//! happen.

use std::time::Duration;

use tokio::time::Instant;

/// First bytes that an HTTP/2 client sends.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Bytes of the HTTP/2 preface and of the header of the settings frame that must follow it.
const OPENING_BYTES: usize = PREFACE.len() + 9;

/// Timeouts by the state of the connection; `None` means no limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waits {
    pub(super) head: Duration,
    pub(super) idle: Option<Duration>,
    pub(super) idle_http2: Option<Duration>,
    pub(super) taking: Option<Duration>,
    pub(super) farewell: Duration,
}

/// State of one connection that decides which timeout applies.
#[derive(Debug)]
pub(super) struct Patience {
    waits: Waits,
    /// Number of bytes received, counted only up to [`OPENING_BYTES`].
    received: usize,
    /// Whether the bytes received so far can be HTTP/2.
    is_http2: bool,
    silence: Silence,
    since: Instant,
    /// Number of requests being worked on or answered.
    requests: usize,
    /// Number of answers with a piece that the client has not taken yet.
    offered: usize,
    round: Round,
    /// Time since which the socket accepts no more bytes; `None` while it does.
    blocked: Option<Instant>,
    /// Whether a body may still be arriving that nobody reads.
    body_left: bool,
}

/// A time in which the client has to take a piece of each answer that was ready at its beginning. Then the next begins.
///
/// So no answer is kept alive by the others of its connection, and yet none needs a timer of its own.
#[derive(Debug)]
struct Round {
    number: u64,
    began: Instant,
    /// Number of those answers of which nothing has been taken since.
    untaken: usize,
}

/// What [`Patience`] has to know of one answer.
#[derive(Debug, Default)]
pub(super) struct Offer {
    /// Number of its parts that are ready.
    parts: usize,
    /// Number of the round in which it became ready, or a piece of it was last taken.
    round: u64,
}

/// What a connection without requests waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    /// The rest of a request's head, or the first request.
    Head,
    /// The next request.
    Idle,
    /// The client to close its side of the connection.
    Farewell,
}

impl Patience {
    /// Creates the state of a new connection.
    pub(super) fn new(waits: Waits, now: Instant) -> Self {
        Self {
            waits,
            received: 0,
            is_http2: true,
            silence: Silence::Head,
            since: now,
            requests: 0,
            offered: 0,
            round: Round {
                number: 0,
                began: now,
                untaken: 0,
            },
            blocked: None,
            body_left: false,
        }
    }

    /// Returns the time by which something else must happen; `None` while the node is working.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let silent = match self.silence {
            Silence::Farewell => Some(self.waits.farewell),
            _ if self.requests > 0 => None,
            Silence::Head => Some(self.waits.head),
            Silence::Idle if self.is_http2 => self.waits.idle_http2,
            Silence::Idle => self.waits.idle,
        };
        let silent = silent.map(|wait| self.since + wait);
        let taking = self.untaken_since().zip(self.waits.taking);
        let taking = taking.map(|(at, wait)| at + wait);
        [silent, taking].into_iter().flatten().min()
    }

    /// Returns since when the client has taken nothing of an answer that is ready; `None`: there is none.
    pub(super) fn untaken_since(&self) -> Option<Instant> {
        let offered = (self.offered > 0).then_some(self.round.began);
        [offered, self.blocked].into_iter().flatten().min()
    }

    /// Records that bytes arrived.
    pub(super) fn receive(&mut self, bytes: &[u8], now: Instant) {
        if self.is_http2 {
            let expected = PREFACE.get(self.received..).unwrap_or_default();
            let compared = expected.len().min(bytes.len());
            self.is_http2 = expected[..compared] == bytes[..compared];
        }
        let opened = self.received >= OPENING_BYTES;
        self.received = OPENING_BYTES.min(self.received + bytes.len());
        if self.requests > 0 || self.silence == Silence::Farewell {
            return;
        }
        if !self.is_http2 {
            if self.silence == Silence::Idle {
                self.wait_for(Silence::Head, now);
            }
        } else if !opened && self.received == OPENING_BYTES {
            self.wait_for(Silence::Idle, now);
        }
    }

    /// Records that a request's head is complete.
    pub(super) fn begin_request(&mut self) {
        self.requests += 1;
    }

    /// Records that a request's answer was taken, or that the request was given up.
    pub(super) fn end_request(&mut self, now: Instant) {
        self.requests -= 1;
        if self.requests == 0 && self.silence != Silence::Farewell {
            self.wait_for(Silence::Idle, now);
        }
    }

    /// Records that a further part of an answer is ready for the client.
    pub(super) fn offer(&mut self, answer: &mut Offer, now: Instant) {
        answer.parts += 1;
        if answer.parts == 1 {
            self.offered += 1;
            answer.round = self.round.number;
            self.go_on(now);
        }
    }

    /// Records that the client took a piece of an answer that is ready.
    pub(super) fn take(&mut self, answer: &mut Offer, now: Instant) {
        let last = std::mem::replace(&mut answer.round, self.round.number);
        self.round.untaken -= usize::from(last != self.round.number);
        self.go_on(now);
    }

    /// Records that a part of an answer was taken or given up.
    pub(super) fn withdraw(&mut self, answer: &mut Offer, now: Instant) {
        answer.parts -= 1;
        self.offered -= usize::from(answer.parts == 0);
        self.take(answer, now);
    }

    /// Begins the next round if this one waits for no answer.
    fn go_on(&mut self, now: Instant) {
        if self.round.untaken == 0 {
            self.round = Round {
                number: self.round.number + 1,
                began: now,
                untaken: self.offered,
            };
        }
    }

    /// Records since when the socket accepts no more bytes; `None` if it does accept them.
    pub(super) fn block(&mut self, since: Option<Instant>) {
        self.blocked = since;
    }

    /// Records that a request was answered before its body was read to the end.
    pub(super) fn leave_body(&mut self) {
        self.body_left = true;
    }

    /// Records that the node has sent everything. Returns whether the client may still be sending: this must then be
    /// read, or the operating system would discard the node's last answer.
    pub(super) fn end(&mut self, now: Instant) -> bool {
        let in_a_head = self.received > 0 && self.requests == 0 && self.silence == Silence::Head;
        let still_sends = self.body_left || (in_a_head && !self.is_http2);
        if still_sends {
            self.wait_for(Silence::Farewell, now);
        }
        still_sends
    }

    fn wait_for(&mut self, silence: Silence, now: Instant) {
        self.silence = silence;
        self.since = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAITS: Waits = Waits {
        head: Duration::from_secs(10),
        idle: Some(Duration::from_secs(90)),
        idle_http2: Some(Duration::from_secs(300)),
        taking: Some(Duration::from_secs(30)),
        farewell: Duration::from_secs(5),
    };

    struct Setting {
        patience: Patience,
        start: Instant,
    }

    impl Setting {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        fn new() -> Self {
            let start = std::time::Instant::now().into();
            let patience = Patience::new(WAITS, start);
            Self { patience, start }
        }

        fn at(&self, second: u64) -> Instant {
            self.start + Duration::from_secs(second)
        }

        fn receive(&mut self, bytes: &[u8], second: u64) {
            self.patience.receive(bytes, self.at(second));
        }

        /// Returns the deadline in seconds from the start of the test.
        fn deadline(&self) -> Option<u64> {
            let deadline = self.patience.deadline()?;
            Some((deadline - self.start).as_secs())
        }
    }

    #[test]
    fn a_head_has_seconds_however_slowly_it_comes() {
        let mut setting = Setting::new();
        assert_eq!(setting.deadline(), Some(10));
        for (second, byte) in (1..).zip(b"GET / HTTP/1.1") {
            setting.receive(&[*byte], second);
            assert_eq!(setting.deadline(), Some(10));
        }
    }

    #[test]
    fn between_requests_there_is_more_time_than_within_a_head() {
        let mut setting = Setting::new();
        setting.receive(b"GET / HTTP/1.1\r\n\r\n", 1);
        setting.patience.begin_request();
        assert_eq!(setting.deadline(), None, "it is the node's turn");
        setting.patience.end_request(setting.at(20));
        assert_eq!(setting.deadline(), Some(110));
        setting.receive(b"G", 50);
        setting.receive(b"E", 55);
        assert_eq!(setting.deadline(), Some(60));
    }

    #[test]
    fn http2_is_open_once_its_settings_begin() {
        let mut setting = Setting::new();
        setting.receive(b"PRI * HTTP/2.0", 1);
        setting.receive(b"\r\n\r\nSM\r\n\r\n", 2);
        assert_eq!(setting.deadline(), Some(10));
        setting.receive(&[0; 9], 3);
        assert_eq!(setting.deadline(), Some(303));
        setting.receive(b"a ping", 200);
        assert_eq!(setting.deadline(), Some(303), "pings are no requests");
    }

    #[test]
    fn answers_that_nobody_takes_have_an_end() {
        let mut setting = Setting::new();
        setting.receive(b"GET / HTTP/1.1\r\n\r\n", 0);
        setting.patience.begin_request();
        let answer = &mut Offer::default();
        setting.patience.offer(answer, setting.at(1));
        assert_eq!(setting.deadline(), Some(31));
        setting.patience.take(answer, setting.at(20));
        assert_eq!(setting.deadline(), Some(50));
        setting.patience.block(Some(setting.at(10)));
        assert_eq!(setting.deadline(), Some(40));
        setting.patience.block(None);
        setting.patience.withdraw(answer, setting.at(25));
        assert_eq!(setting.deadline(), None);
    }

    #[test]
    fn each_answer_of_a_connection_has_to_be_taken() {
        let mut setting = Setting::new();
        setting.patience.begin_request();
        let [first, second] = &mut [Offer::default(), Offer::default()];
        setting.patience.offer(first, setting.at(0));
        setting.patience.offer(second, setting.at(1));
        for at in [20, 40] {
            setting.patience.take(second, setting.at(at));
            setting.patience.take(first, setting.at(at));
            assert_eq!(setting.deadline(), Some(at + 30));
        }
        setting.patience.take(first, setting.at(60));
        setting.patience.withdraw(first, setting.at(65));
        assert_eq!(setting.deadline(), Some(70), "the second one waits");
        setting.patience.withdraw(second, setting.at(66));
        assert_eq!(setting.deadline(), None);
    }

    #[test]
    fn who_may_still_be_sending_is_given_a_farewell() {
        let mut idle = Setting::new();
        idle.receive(b"GET / HTTP/1.1\r\n\r\n", 0);
        idle.patience.begin_request();
        idle.patience.end_request(idle.at(1));
        assert!(!idle.patience.end(idle.at(2)));

        let mut in_a_body = Setting::new();
        in_a_body.receive(b"PUT / HTTP/1.1\r\n", 0);
        in_a_body.patience.begin_request();
        in_a_body.patience.leave_body();
        in_a_body.patience.end_request(in_a_body.at(1));
        assert!(in_a_body.patience.end(in_a_body.at(2)));
        assert_eq!(in_a_body.deadline(), Some(7));

        let mut in_a_head = Setting::new();
        in_a_head.receive(b"GET / HTTP/9.9\r\n", 0);
        assert!(in_a_head.patience.end(in_a_head.at(1)));
    }
}
