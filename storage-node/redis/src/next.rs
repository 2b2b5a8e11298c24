//! Turns a client's request into its next command, or refuses it.

use bytes::Bytes;

use super::arguments::Arguments;
use super::decode::{MAX_COMMAND_BYTES, Refusal, Request, weight};
use super::failure::Failure;
use super::session::Session;
use super::table::{self, Command};

/// A parsed command that may have to wait for others.
pub(super) struct Next {
    pub(super) command: &'static Command,
    pub(super) words: Arguments,
    /// Keys on which no other command of the connection may run meanwhile. Without any, the command runs alone.
    pub(super) keys: Vec<Bytes>,
    pub(super) bytes: usize,
}

impl Next {
    /// Finds a request's command, and checks that the session may send it. A refusal may end the session or its
    /// transaction.
    pub(super) fn checked(request: Request, session: &mut Session) -> Result<Self, Failure> {
        let words = match request {
            Request::Command(words) => Arguments::new(words),
            Request::Refused(Refusal::TooLarge) => {
                let message = format!("a command has more than {MAX_COMMAND_BYTES} bytes");
                return Err(Failure::new(&message));
            }
            Request::Refused(Refusal::NoRoom) => {
                let message = "TRYAGAIN too many bytes of requests are in flight";
                return Err(Failure::known(message));
            }
            Request::Refused(Refusal::NoLogin) => {
                let message = "NOAUTH log in first: until then, only small commands are read";
                return Err(Failure::known(message));
            }
        };
        if words.is(0, "POST") || words.is(0, "HOST:") {
            // A web page may make a browser send commands in the body of an HTTP request.
            session.is_over = true;
            return Err(Failure::known("ERR this is not an HTTP port"));
        }
        let command = table::find(&words[0]).ok_or_else(|| table::unknown(&words))?;
        if !command.takes(words.len()) {
            let failure = words.wrong_number();
            if command.name == "exec" && session.queue.is_open() {
                session.queue.clear(); // as in Redis: the client takes the transaction for ended
                return Err(failure.of_transaction());
            }
            return Err(failure);
        }
        if !command.is_for_all() && !session.queue.is_ended_by(command) {
            session.edge.know()?;
        }
        session.check_listening(command.name)?;
        let mut keys = command.keys(&words);
        session.door.cluster.check(&keys)?;
        if command.name == "watch" {
            keys.clear(); // it guards the reads behind it, also those of other keys
        }
        let bytes = weight(&words);
        Ok(Self {
            command,
            words,
            keys,
            bytes,
        })
    }
}
