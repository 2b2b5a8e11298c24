//! Typed values: counters, sets, maps and lists that several clients can change concurrently.
//!
//! Invariant: a change that may have taken effect is retried only if making it twice leaves the same value.

use std::time::Duration;

use annulus_proto::kv::v1::{
    AddNumber, ChangeMembers, Collection, DeleteKey, MemberAnswer, MemberChange, MemberValue,
    PopElements, PushElements, ReadRequest, ReadResponse, Scalar, SetValue, Step, StepAnswer,
    UpdateRequest, member_change, scalar, step,
};
use annulus_proto::model::{Consistency, ErrorCode, Key, KeyspaceName};
use bytes::Bytes;

use crate::client::{Client, to_wire};
use crate::error::ClientError;

/// A string or a number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string of bytes.
    Text(Bytes),
    /// An integer that can be incremented.
    Number(i64),
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned().into())
    }
}

/// Options of all requests for typed values.
#[derive(Debug, Clone)]
pub struct TypesOptions {
    /// Keyspace; `types` by default.
    pub keyspace: KeyspaceName,
    /// Replicas that must answer a read, also one that a change depends on; the keyspace's default by default.
    pub read_consistency: Option<Consistency>,
    /// Replicas that must hold a change; the keyspace's default by default.
    pub write_consistency: Option<Consistency>,
    /// Timeout of a request, all attempts together; the client's timeout by default.
    pub timeout: Option<Duration>,
}

impl Default for TypesOptions {
    fn default() -> Self {
        Self {
            keyspace: KeyspaceName::types(),
            read_consistency: None,
            write_consistency: None,
            timeout: None,
        }
    }
}

/// The typed value of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Typed {
    /// A string or a number.
    One(Value),
    /// Some members of a collection.
    Members {
        /// Type of the collection: `set`, `map`, `list` or `sorted_set`.
        kind: String,
        /// Names and values of the members. Sets have empty values, lists have empty names.
        members: Vec<(Bytes, Value)>,
        /// Cursor of the next page. `None`: this was the last page.
        next: Option<Bytes>,
    },
}

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The beginning of the list.
    Left,
    /// The end of the list.
    Right,
}

/// Access to typed values: counters, sets, maps and lists. Cheap to clone.
///
/// If adding, pushing, popping or removing fails with the outcome `unknown`, the change may have taken effect, and was
/// not retried.
///
/// Setting, inserting and deleting are retried, so that they survive the end of a node. If the answer to the first
/// attempt was lost, the retry may replace what others have changed since, and its answer may count the first attempt's
/// changes as there before.
#[derive(Clone)]
pub struct Types {
    client: Client,
    options: TypesOptions,
}

impl Client {
    /// Returns access to typed values with these options.
    pub fn types(&self, mut options: TypesOptions) -> Types {
        // The stored name of the keyspace marks that its keys have slots: it finds the owners. Requests carry the
        // given name.
        options.keyspace = options.keyspace.stored(None, true);
        Types {
            client: self.clone(),
            options,
        }
    }
}

impl Types {
    /// Adds to a counter; an absent counter is 0. Returns the new number as the answering node knows it: concurrent
    /// additions on other nodes may be missing.
    pub async fn add(&self, key: &Key, by: i64) -> Result<i64, ClientError> {
        let change = step::Change::Add(AddNumber { by });
        let answer = self.change(key, change).await?;
        Ok(match value(answer.value) {
            Some(Value::Number(sum)) => sum,
            _ => by,
        })
    }

    /// Sets the key to a string or number, whatever it held before. It gets the keyspace's default time to live.
    pub async fn set(&self, key: &Key, value: impl Into<Value>) -> Result<(), ClientError> {
        let set = SetValue {
            value: Some(write(value.into())),
            ..SetValue::default()
        };
        self.change(key, step::Change::Set(set)).await.map(drop)
    }

    /// Adds members to a set. Returns how many were new, as far as the answering node knows.
    pub async fn insert<M: Into<Bytes>>(
        &self,
        key: &Key,
        members: impl IntoIterator<Item = M>,
    ) -> Result<usize, ClientError> {
        let empty = || Some(member_change::To::Put(write("".into())));
        let changes = members.into_iter().map(|name| member(name, empty()));
        let answers = self.members(key, Collection::Set, changes.collect());
        let is_new = |answer: &&MemberAnswer| !answer.existed;
        Ok(answers.await?.iter().filter(is_new).count())
    }

    /// Sets fields of a map. Returns how many were new, as far as the answering node knows.
    pub async fn set_fields<F: Into<Bytes>, V: Into<Value>>(
        &self,
        key: &Key,
        fields: impl IntoIterator<Item = (F, V)>,
    ) -> Result<usize, ClientError> {
        let changes = fields.into_iter().map(|(name, value)| {
            let value = write(value.into());
            member(name, Some(member_change::To::Put(value)))
        });
        let answers = self.members(key, Collection::Map, changes.collect());
        let is_new = |answer: &&MemberAnswer| !answer.existed;
        Ok(answers.await?.iter().filter(is_new).count())
    }

    /// Adds to a number in a field of a map, as [`Self::add`] does.
    pub async fn add_to_field(
        &self,
        key: &Key,
        field: impl Into<Bytes>,
        by: i64,
    ) -> Result<i64, ClientError> {
        let change = member(field, Some(member_change::To::Add(by)));
        let answers = self.members(key, Collection::Map, vec![change]).await?;
        let sum = answers.into_iter().next().and_then(|sum| value(sum.value));
        Ok(match sum {
            Some(Value::Number(sum)) => sum,
            _ => by,
        })
    }

    /// Removes members of a set. Returns how many existed.
    pub async fn remove<M: Into<Bytes>>(
        &self,
        key: &Key,
        members: impl IntoIterator<Item = M>,
    ) -> Result<usize, ClientError> {
        let gone = members.into_iter().map(|name| member(name, None));
        self.take(key, Collection::Set, gone.collect()).await
    }

    /// Removes fields of a map. Returns how many existed.
    pub async fn remove_fields<F: Into<Bytes>>(
        &self,
        key: &Key,
        fields: impl IntoIterator<Item = F>,
    ) -> Result<usize, ClientError> {
        let gone = fields.into_iter().map(|name| member(name, None));
        self.take(key, Collection::Map, gone.collect()).await
    }

    /// Adds elements to one end of a list, one after the other.
    pub async fn push<E: Into<Bytes>>(
        &self,
        key: &Key,
        end: End,
        elements: impl IntoIterator<Item = E>,
    ) -> Result<(), ClientError> {
        let push = PushElements {
            left: end == End::Left,
            values: elements.into_iter().map(Into::into).collect(),
        };
        self.change(key, step::Change::Push(push)).await.map(drop)
    }

    /// Removes up to `most` elements from one end of a list and returns them. One call removes about 3 MiB at most, so
    /// there may be more elements even if it returns fewer than `most`.
    pub async fn pop(&self, key: &Key, end: End, most: u32) -> Result<Vec<Bytes>, ClientError> {
        let left = end == End::Left;
        let pop = step::Change::Pop(PopElements { left, most });
        let taken = self.change(key, pop).await?.members.into_iter();
        let taken = taken.filter_map(|taken| match value(taken.value)? {
            Value::Text(element) => Some(element),
            Value::Number(element) => Some(element.to_string().into()),
        });
        Ok(taken.collect())
    }

    /// Deletes a key with all its members. Returns whether it existed.
    pub async fn delete(&self, key: &Key) -> Result<bool, ClientError> {
        let change = step::Change::Delete(DeleteKey {});
        Ok(self.change(key, change).await?.existed)
    }

    /// Reads a string or number, or one page of a collection's members. `None` if the key does not exist. Start with
    /// `None`, continue with `next`.
    pub async fn read(
        &self,
        key: &Key,
        after: Option<&Bytes>,
    ) -> Result<Option<Typed>, ClientError> {
        let options = &self.options;
        let request = ReadRequest {
            keyspace: options.keyspace.to_string(),
            key: key.to_bytes(),
            read_consistency: to_wire(options.read_consistency),
            after: after.cloned().unwrap_or_default(),
            ..ReadRequest::default()
        };
        let read = self
            .client
            .send(&options.keyspace, key, &request, options.timeout);
        match read.await {
            Ok(found) => Ok(Some(typed(found))),
            Err(error) if error.code == ErrorCode::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn take(
        &self,
        key: &Key,
        collection: Collection,
        gone: Vec<MemberChange>,
    ) -> Result<usize, ClientError> {
        let answers = self.members(key, collection, gone).await?;
        Ok(answers.iter().filter(|answer| answer.existed).count())
    }

    async fn members(
        &self,
        key: &Key,
        collection: Collection,
        changes: Vec<MemberChange>,
    ) -> Result<Vec<MemberAnswer>, ClientError> {
        let change = step::Change::Members(ChangeMembers {
            collection: collection.into(),
            changes,
        });
        Ok(self.change(key, change).await?.members)
    }

    async fn change(&self, key: &Key, change: step::Change) -> Result<StepAnswer, ClientError> {
        let options = &self.options;
        let step = Step {
            key: key.to_bytes(),
            change: Some(change),
            ..Step::default()
        };
        let request = UpdateRequest {
            keyspace: options.keyspace.to_string(),
            steps: vec![step],
            read_consistency: to_wire(options.read_consistency),
            write_consistency: to_wire(options.write_consistency),
        };
        let made = self
            .client
            .send(&options.keyspace, key, &request, options.timeout);
        let answer = made.await?.answers.into_iter().next();
        answer.ok_or_else(|| ClientError::invalid("the node's answer says nothing"))
    }
}

/// Returns whether an update leaves the same value if it is made twice.
pub(crate) fn may_repeat(request: &UpdateRequest) -> bool {
    request.steps.iter().all(|step| match &step.change {
        Some(step::Change::Set(set)) => set.condition == 0,
        Some(step::Change::Members(members)) => members.changes.iter().all(|change| {
            change.condition == 0 && matches!(change.to, Some(member_change::To::Put(_)))
        }),
        Some(step::Change::Expire(_) | step::Change::Delete(_)) => true,
        _ => false,
    })
}

fn member(name: impl Into<Bytes>, to: Option<member_change::To>) -> MemberChange {
    MemberChange {
        name: name.into(),
        to,
        ..MemberChange::default()
    }
}

fn write(value: Value) -> Scalar {
    let value = match value {
        Value::Text(text) => scalar::Value::Text(text),
        Value::Number(number) => scalar::Value::Number(number),
    };
    Scalar { value: Some(value) }
}

fn value(scalar: Option<Scalar>) -> Option<Value> {
    Some(match scalar?.value? {
        scalar::Value::Text(text) => Value::Text(text),
        scalar::Value::Number(number) => Value::Number(number),
    })
}

fn typed(found: ReadResponse) -> Typed {
    if let Some(one) = value(found.value) {
        return Typed::One(one);
    }
    let members = found.members.into_iter().map(|member: MemberValue| {
        let value = value(member.value);
        (member.name, value.unwrap_or_else(|| "".into()))
    });
    Typed::Members {
        kind: found.r#type,
        members: members.collect(),
        next: Some(found.next).filter(|next| !next.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_does_no_harm_twice_may_be_repeated() {
        let request = |change| UpdateRequest {
            steps: vec![Step {
                change: Some(change),
                ..Step::default()
            }],
            ..UpdateRequest::default()
        };
        let members = |to| {
            let changes = vec![member("m", to)];
            step::Change::Members(ChangeMembers {
                changes,
                ..ChangeMembers::default()
            })
        };
        let put = Some(member_change::To::Put(write("v".into())));
        for (change, expected) in [
            (step::Change::Set(SetValue::default()), true),
            (step::Change::Add(AddNumber { by: 1 }), false),
            (members(put), true),
            (members(Some(member_change::To::Add(1))), false),
            (members(None), false),
            (step::Change::Pop(PopElements::default()), false),
            (step::Change::Delete(DeleteKey {}), true),
        ] {
            let text = format!("{change:?}");
            assert_eq!(may_repeat(&request(change)), expected, "{text}");
        }
    }
}
