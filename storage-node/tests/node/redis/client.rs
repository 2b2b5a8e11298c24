//! A minimal Redis client: it sends commands as arrays, and returns answers as text that tests can compare.

use std::net::SocketAddr;

use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_tls::{Dialer, Target};
use futures::future::BoxFuture;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::cluster::SOON;

/// A connection, encrypted or not.
trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire for T {}

pub(super) struct Redis(BufReader<Box<dyn Wire>>);

impl Redis {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let wire: Box<dyn Wire> = Box::new(TcpStream::connect(address).await.unwrap());
        Self(BufReader::new(wire))
    }

    /// Connects over TLS to a node whose certificate is signed by this authority.
    pub(super) async fn connect_encrypted(authority: &str, address: SocketAddr) -> Self {
        Self::connect_by(&Dialer::trusting(authority.as_bytes()).unwrap(), address).await
    }

    pub(super) async fn connect_by(dialer: &Dialer, address: SocketAddr) -> Self {
        let target = Target {
            address: address.to_string(),
            host: None,
            identity: None,
        };
        let wire: Box<dyn Wire> = Box::new(dialer.dial(&target).await.unwrap());
        Self(BufReader::new(wire))
    }

    pub(super) async fn write(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.write_all(bytes.as_ref()).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// Tells the server that nothing more is sent. To the server, that looks like a client that has left.
    pub(super) async fn end_writing(&mut self) {
        self.0.shutdown().await.unwrap();
    }

    /// Sends a command and returns its answer. Words are separated by spaces.
    pub(super) async fn ask(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        self.write(command(&words)).await;
        self.read().await
    }

    /// Asks like [`Self::ask`] until the command is carried out: on a busy key, some are refused without effect.
    pub(super) async fn at_last(&mut self, line: &str) -> String {
        loop {
            let said = self.ask(line).await;
            if !said.starts_with("!TRYAGAIN ") {
                return said;
            }
        }
    }

    /// Sends commands, and checks that each gets the expected answer.
    pub(super) async fn talk(&mut self, rows: &[(&str, &str)]) {
        self.talk_since(SystemClock.now(), rows).await;
    }

    /// Talks like [`Self::talk`], about times to live that may have been set as early as `began`.
    pub(super) async fn talk_since(&mut self, began: Instant, rows: &[(&str, &str)]) {
        for (line, expected) in rows {
            let answer = self.ask(line).await;
            if line.starts_with("ttl ")
                && let (Ok(left), Ok(given)) = (answer.parse::<f64>(), expected.parse::<f64>())
                && given > 0.0
            {
                // A time to live runs down meanwhile.
                let least = (given - began.elapsed().as_secs_f64()).round();
                assert!((least..=given).contains(&left), "{line}: {left}");
            } else {
                assert_eq!(answer, *expected, "{line}");
            }
        }
    }

    /// Returns the next answer as text: `nil`, `[a b]` for lists and sets, `{a b}` for maps, and errors with `!` in
    /// front.
    pub(super) async fn read(&mut self) -> String {
        let answer = timeout(SOON, self.read_one());
        answer.await.expect("an answer comes")
    }

    /// Returns whether the server has closed the connection and no answer is left.
    pub(super) async fn is_closed(&mut self) -> bool {
        let mut rest = Vec::new();
        let ended = timeout(SOON, self.0.read_to_end(&mut rest)).await;
        // A reset counts as closed, too.
        ended.is_ok() && rest.is_empty()
    }

    /// Sends a command and returns its answer; `None` if the node has closed the connection.
    pub(super) async fn ask_unless_closed(&mut self, line: &str) -> Option<String> {
        let sent = self.0.write_all(format!("{line}\r\n").as_bytes()).await;
        let is_open = sent.is_ok() && self.0.fill_buf().await.is_ok_and(|it| !it.is_empty());
        if is_open {
            Some(self.read().await)
        } else {
            None
        }
    }

    /// Returns the next line as the protocol has it, without its end.
    pub(super) async fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).await.unwrap();
        line.strip_suffix("\r\n").expect("a whole line").to_owned()
    }

    fn read_one(&mut self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let line = self.read_line().await;
            let (sign, text) = line.split_at(1);
            match sign {
                "_" => "nil".to_owned(),
                "-" => format!("!{text}"),
                "$" | "=" | "*" | "~" | "%" | ">" => self.read_many(sign, text).await,
                _ => text.to_owned(),
            }
        })
    }

    async fn read_many(&mut self, sign: &str, length: &str) -> String {
        let Ok(length) = length.parse::<usize>() else {
            return "nil".to_owned();
        };
        if let "$" | "=" = sign {
            let mut bytes = vec![0; length + 2];
            self.0.read_exact(&mut bytes).await.unwrap();
            bytes.truncate(length);
            return String::from_utf8(bytes).unwrap();
        }
        let is_map = sign == "%";
        let count = if is_map { 2 * length } else { length };
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(self.read_one().await);
        }
        let items = items.join(" ");
        if is_map {
            format!("{{{items}}}")
        } else {
            format!("[{items}]")
        }
    }
}

/// Encodes a command.
pub(super) fn command(words: &[&str]) -> String {
    let words_as_bytes = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!(
        "*{}\r\n{}",
        words.len(),
        words_as_bytes.collect::<Vec<_>>().concat()
    )
}

/// Returns the items of a list in sorted order.
pub(super) fn sorted(list: &str) -> Vec<&str> {
    let list = list.trim_start_matches('[').trim_end_matches(']');
    let mut items: Vec<&str> = list.split(' ').filter(|item| !item.is_empty()).collect();
    items.sort_unstable();
    items
}
