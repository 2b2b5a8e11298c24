//! The record of one operation: what a client asked for, and what it was told.
//!
//! One logical request is one operation, however often it was tried: retries with the same request id are its
//! [`Attempt`]s. Times are microseconds of the recorder's clock, the only one in a recording. An attempt begins before
//! anything is sent and ends after its answer has arrived.
//!
//! Unknown facts are left out (`None`), never guessed: rules judge only what is certain.

use std::fmt;

use annulus_causality::{Dot, RequestId, VersionVector};
use serde::{Deserialize, Serialize};

use crate::causality_text;

/// Number of an operation in its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OperationId(pub u64);

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// Name of a written value. Each put of a history writes a unique value, so a value identifies its put.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ValueId(pub String);

impl ValueId {
    /// Names a value by its bytes: the text itself, or `0x` and hexadecimal digits if it is not UTF-8.
    pub fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self(text.to_owned()),
            Err(_) => Self(bytes.iter().fold("0x".to_owned(), |mut hex, byte| {
                use fmt::Write as _;
                let _ = write!(hex, "{byte:02x}"); // writing to a String can't fail
                hex
            })),
        }
    }
}

impl From<&str> for ValueId {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Display for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Name of a key together with its keyspace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyName {
    /// The keyspace.
    pub keyspace: String,
    /// The key.
    pub key: String,
}

impl KeyName {
    /// Creates the name of a key in a keyspace.
    pub fn new(keyspace: impl Into<String>, key: impl Into<String>) -> Self {
        Self {
            keyspace: keyspace.into(),
            key: key.into(),
        }
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.keyspace, self.key)
    }
}

/// Conflict policy of a keyspace: what becomes of concurrent writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Policy {
    /// All concurrent values are kept, and readers see all of them.
    Siblings,
    /// The value with the largest stamp wins.
    Lww,
}

/// Numbers of replicas of an operation, resolved (2 instead of `quorum`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Consistency {
    /// N: number of owners of the key.
    pub n: u8,
    /// R: number of answers that a read waits for; also for the read inside a delete without context.
    pub r: u8,
    /// W: number of acknowledgements that a write waits for. For a get: the keyspace's W, for which its read repair
    /// waits. 0: a sloppy write, which other nodes hold for owners that were down. No read must see it, yet it must not
    /// be lost.
    pub w: u8,
}

impl Consistency {
    /// Quorum of three replicas: N = 3, R = W = 2.
    pub const QUORUM: Self = Self { n: 3, r: 2, w: 2 };

    /// Returns whether a read with this R asks more than half of the owners.
    pub fn reads_most(self) -> bool {
        u16::from(self.r) > u16::from(self.n) / 2
    }

    /// Returns whether a read with this R overlaps with every write with that W.
    pub fn reads_every(self, write: Self) -> bool {
        u16::from(self.r) + u16::from(write.w) > u16::from(self.n.max(write.n))
    }
}

/// Request id that a client gives to a logical write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestName {
    /// Random id of the client.
    pub client: u64,
    /// Number of the request within the client.
    pub sequence: u64,
}

impl From<RequestId> for RequestName {
    fn from(id: RequestId) -> Self {
        Self {
            client: id.client,
            sequence: id.sequence,
        }
    }
}

/// One operation with all its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation {
    /// Number of the operation, unique in its history.
    pub id: OperationId,
    /// Number of the client.
    pub client: u64,
    /// Number of the sequence of operations that it belongs to: each begins after the previous one has ended.
    pub session: u64,
    /// Keyspace and key.
    pub key: KeyName,
    /// The keyspace's conflict policy.
    pub policy: Policy,
    /// The request.
    pub kind: Kind,
    /// Numbers of replicas with which it ran.
    pub consistency: Consistency,
    /// Request id of a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RequestName>,
    /// All attempts, sorted by time: at least one, more if the client retried.
    pub attempts: Vec<Attempt>,
    /// All events that nodes made of a write, if the recorder sees inside the nodes, as in a simulation. Empty: the
    /// write has changed nothing and never will. `None`: not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<Vec<Event>>,
}

/// Event that a node made of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// Dot that names the event.
    #[serde(with = "causality_text::dot")]
    pub dot: Dot,
    /// Time of the event, in microseconds of the recorder's clock.
    pub at_us: u64,
}

/// Kind of a request, with its parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Kind {
    /// Writes a value.
    Put {
        /// The value.
        value: ValueId,
        /// Causal context that the client sent; none (or an empty clock) for a blind write.
        #[serde(
            default,
            with = "causality_text::clock::option",
            skip_serializing_if = "Option::is_none"
        )]
        context: Option<VersionVector>,
        /// Time to live in microseconds, including the keyspace's default; none: it does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl_us: Option<u64>,
    },
    /// Deletes the values that the context covers.
    Delete {
        /// Causal context that the client sent; none (or an empty clock): the values that a read with R answers shows.
        #[serde(
            default,
            with = "causality_text::clock::option",
            skip_serializing_if = "Option::is_none"
        )]
        context: Option<VersionVector>,
    },
    /// Reads the key.
    Get {
        /// Causal context that the answer must include.
        #[serde(
            default,
            with = "causality_text::clock::option",
            skip_serializing_if = "Option::is_none"
        )]
        min_context: Option<VersionVector>,
    },
}

/// One attempt of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attempt {
    /// Start of the attempt, in microseconds of the recorder's clock.
    pub invoked_at_us: u64,
    /// Time at which the answer arrived; none if there was no answer before the recording ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at_us: Option<u64>,
    /// Result of the attempt.
    pub outcome: Outcome,
}

/// Result of an attempt, as the client was told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Outcome {
    /// A put was acknowledged.
    Written(Written),
    /// A delete was acknowledged.
    Deleted(Deleted),
    /// A get was answered; without values if the key is absent.
    Found(Found),
    /// The attempt had no effect and never will.
    Rejected,
    /// The attempt may have had an effect, may still have one, or never will. Also used if there was no answer.
    Unknown,
}

/// The answer to a put.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Written {
    /// Causal context in the answer.
    #[serde(
        default,
        with = "causality_text::clock::option",
        skip_serializing_if = "Option::is_none"
    )]
    pub context: Option<VersionVector>,
    /// Dot of the write, as found by [`minted_dot`].
    #[serde(
        default,
        with = "causality_text::dot::option",
        skip_serializing_if = "Option::is_none"
    )]
    pub dot: Option<Dot>,
    /// Version of the value, in last-writer-wins keyspaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}

/// The answer to a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deleted {
    /// Whether there was anything to delete, if the answer says so. If not, nothing was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// Causal context in the answer.
    #[serde(
        default,
        with = "causality_text::clock::option",
        skip_serializing_if = "Option::is_none"
    )]
    pub context: Option<VersionVector>,
    /// Dot of the tombstone, as found by [`minted_dot`].
    #[serde(
        default,
        with = "causality_text::dot::option",
        skip_serializing_if = "Option::is_none"
    )]
    pub dot: Option<Dot>,
}

/// The answer to a get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Found {
    /// Values in the order of the answer.
    #[serde(default)]
    pub values: Vec<Shown>,
    /// Causal context in the answer.
    #[serde(
        default,
        with = "causality_text::clock::option",
        skip_serializing_if = "Option::is_none"
    )]
    pub context: Option<VersionVector>,
    /// Version of the value, in last-writer-wins keyspaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}

/// One value in the answer to a get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shown {
    /// The value.
    pub value: ValueId,
    /// Dot of the value: the only entry of the sibling's own context.
    #[serde(
        default,
        with = "causality_text::dot::option",
        skip_serializing_if = "Option::is_none"
    )]
    pub dot: Option<Dot>,
}

/// Returns the dot of a write: the only entry that is higher in the returned context than in the sent one. `None` if
/// not exactly one is higher (such as for a retry that was answered from memory). With nothing sent, this is the dot of
/// a single sibling's context.
pub fn minted_dot(sent: Option<&VersionVector>, returned: &VersionVector) -> Option<Dot> {
    let sent_of = |actor| sent.map_or(0, |sent| sent.get(actor));
    let mut higher = returned
        .iter()
        .filter(|&(actor, counter)| counter > sent_of(actor));
    match (higher.next(), higher.next()) {
        (Some((actor, counter)), None) => Some(actor.dot(counter)),
        _ => None,
    }
}

impl Written {
    /// Creates the answer to a put that was sent with the context `sent`.
    pub fn new(sent: Option<&VersionVector>, context: VersionVector, version: Option<u64>) -> Self {
        Self {
            dot: minted_dot(sent, &context),
            context: Some(context),
            version,
        }
    }
}

impl Deleted {
    /// Creates the answer to a delete that was sent with the context `sent`. If it found nothing, there is no dot.
    pub fn new(sent: Option<&VersionVector>, context: VersionVector, existed: bool) -> Self {
        let dot = minted_dot(sent, &context).filter(|_| existed);
        Self {
            existed: Some(existed),
            dot,
            context: Some(context),
        }
    }
}

impl Found {
    /// Creates the answer to a get, from each value with its own context, and the context of all.
    pub fn new<'v>(
        values: impl IntoIterator<Item = (&'v [u8], VersionVector)>,
        context: VersionVector,
        version: Option<u64>,
    ) -> Self {
        let values = values.into_iter().map(|(value, own)| Shown {
            value: ValueId::of(value),
            dot: minted_dot(None, &own),
        });
        Self {
            values: values.collect(),
            context: Some(context),
            version,
        }
    }
}

/// Result of an operation, all attempts together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// Some attempt succeeded.
    Ok,
    /// All attempts were rejected.
    Rejected,
    /// No attempt succeeded, and at least one may have had an effect.
    Unknown,
}

impl Outcome {
    /// Returns the dot in an acknowledgement. A delete that found nothing has none.
    pub fn dot(&self) -> Option<Dot> {
        match self {
            Self::Written(written) => written.dot,
            Self::Deleted(deleted) => deleted.dot.filter(|_| deleted.existed != Some(false)),
            Self::Found(_) | Self::Rejected | Self::Unknown => None,
        }
    }
}

impl Attempt {
    /// Returns whether the attempt succeeded.
    pub fn is_ok(&self) -> bool {
        !matches!(self.outcome, Outcome::Rejected | Outcome::Unknown)
    }
}

impl Operation {
    /// Returns the start of the first attempt.
    pub fn invoked_at_us(&self) -> u64 {
        self.attempts
            .iter()
            .map(|attempt| attempt.invoked_at_us)
            .min()
            .unwrap_or_default()
    }

    /// Returns the start of the last attempt.
    pub fn last_invoked_at_us(&self) -> u64 {
        self.attempts
            .iter()
            .map(|attempt| attempt.invoked_at_us)
            .max()
            .unwrap_or_default()
    }

    /// Returns the time at which the first success was known; `None` if no attempt succeeded.
    pub fn acknowledged_at_us(&self) -> Option<u64> {
        let answered = self.attempts.iter().filter(|attempt| attempt.is_ok());
        answered.filter_map(|attempt| attempt.completed_at_us).min()
    }

    /// Returns the result of all attempts together.
    pub fn verdict(&self) -> Verdict {
        let may_be = |outcome: &Outcome| *outcome != Outcome::Rejected;
        if self.attempts.iter().any(Attempt::is_ok) {
            Verdict::Ok
        } else if self.attempts.iter().any(|a| may_be(&a.outcome)) {
            Verdict::Unknown
        } else {
            Verdict::Rejected
        }
    }

    /// Returns the value that a put writes.
    pub fn value(&self) -> Option<&ValueId> {
        match &self.kind {
            Kind::Put { value, .. } => Some(value),
            _ => None,
        }
    }

    /// Returns the context that a write was sent with; `None` for a blind one.
    pub fn sent_context(&self) -> Option<&VersionVector> {
        match &self.kind {
            Kind::Put { context, .. } | Kind::Delete { context } => {
                context.as_ref().filter(|context| !context.is_empty())
            }
            Kind::Get { .. } => None,
        }
    }

    /// Returns whether the operation is a put or a delete.
    pub fn is_write(&self) -> bool {
        !matches!(self.kind, Kind::Get { .. })
    }

    /// Returns the dots in the acknowledgements.
    pub fn acknowledged_dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.attempts
            .iter()
            .filter_map(|attempt| attempt.outcome.dot())
    }

    /// Returns the version in the acknowledgements; the lowest, if retries got different ones.
    pub fn version(&self) -> Option<u64> {
        let named = self.attempts.iter().filter_map(|a| match &a.outcome {
            Outcome::Written(written) => written.version,
            _ => None,
        });
        named.min()
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            id, key, client, ..
        } = self;
        write!(f, "{id} client {client}: ")?;
        match &self.kind {
            Kind::Put { value, .. } => write!(f, "put {key} = {value}")?,
            Kind::Delete { .. } => write!(f, "delete {key}")?,
            Kind::Get { .. } => write!(f, "get {key}")?,
        }
        if let Some(context) = self.sent_context() {
            write!(f, " over {}", ClockText(context))?;
        }
        for attempt in &self.attempts {
            write!(f, " [{}..", attempt.invoked_at_us)?;
            if let Some(completed) = attempt.completed_at_us {
                write!(f, "{completed}")?;
            }
            write!(f, "us] {}", attempt.outcome)?;
        }
        Ok(())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let context = match self {
            Self::Rejected => return f.write_str("rejected"),
            Self::Unknown => return f.write_str("unknown"),
            Self::Written(Written { context, dot, .. })
            | Self::Deleted(Deleted { context, dot, .. }) => {
                f.write_str("ok")?;
                if let Some(dot) = dot {
                    write!(f, " dot {dot}")?;
                }
                context
            }
            Self::Found(Found {
                values, context, ..
            }) => {
                f.write_str("found {")?;
                for (at, shown) in values.iter().enumerate() {
                    write!(f, "{}{}", if at > 0 { ", " } else { "" }, shown.value)?;
                    if let Some(dot) = shown.dot {
                        write!(f, " ({dot})")?;
                    }
                }
                f.write_str("}")?;
                context
            }
        };
        match context {
            Some(context) => write!(f, " context {}", ClockText(context)),
            None => Ok(()),
        }
    }
}

/// Formatter that shows a clock to people.
pub(crate) struct ClockText<'a>(pub(crate) &'a VersionVector);

impl fmt::Display for ClockText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (at, (actor, counter)) in self.0.iter().enumerate() {
            write!(f, "{}{actor}:{counter}", if at > 0 { ", " } else { "" })?;
        }
        f.write_str("}")
    }
}
