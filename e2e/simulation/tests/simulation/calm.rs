//! Checks after a phase of faults (storm) that every key accepts writes again, through any member. A cluster that
//! refuses all writes would break no other rule.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{RequestId, VersionVector};
use annulus_node::simulation::{SimNode, Terms};
use annulus_proto::model::{Key, KeyspaceName};
use tokio::time::sleep;

use crate::asking::What;
use crate::broken::Broken;
use crate::recording::{Answer, Asked, Tried};
use crate::session::conclude;
use crate::simulation::workload::{Arena, ask};

/// Number of this client; no client of a storm has it.
const CLIENT: u64 = 1_000;

/// Distance between the sequence numbers of two storms, more than there are requests after one.
const REQUESTS: u64 = 1_000_000;

/// Number of attempts of a request, each through the next member.
const TRIES: usize = 3;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// Client that writes after one storm.
struct Writer<'a> {
    arena: &'a Arena,
    members: Vec<Arc<SimNode>>,
    sequence: u64,
}

/// Writes every key. Deleted keys are deleted again, so that reaping remains possible.
pub(crate) async fn write_all(arena: &Arena, storm: u64) -> Result<(), Broken> {
    let mut writer = Writer {
        arena,
        members: arena.cluster.members(),
        sequence: storm * REQUESTS,
    };
    for (space, key) in arena.all_keys() {
        writer.write((&space, &key)).await?;
    }
    Ok(())
}

impl Writer<'_> {
    async fn write(&mut self, about: (&KeyspaceName, &Key)) -> Result<(), Broken> {
        let read = self.ask(about, What::Get, VersionVector::new()).await?;
        let Answer::Found(seen) = read else {
            return Ok(());
        };
        let value = format!("calm{}", self.sequence);
        let put = What::Put(value, None);
        let written = self.ask(about, put, seen.context).await?;
        if let Answer::Done(done) = written
            && seen.values.is_empty()
        {
            self.ask(about, What::Delete, done.clock).await?;
        }
        Ok(())
    }

    /// Sends a request until it succeeds. Fails if it does not, because there are no more faults.
    async fn ask(
        &mut self,
        (space, key): (&KeyspaceName, &Key),
        what: What,
        context: VersionVector,
    ) -> Result<Answer, Broken> {
        self.sequence += 1;
        let request_id = RequestId {
            client: CLIENT + 1,
            sequence: self.sequence,
        };
        let asked = Asked {
            client: CLIENT,
            keyspace: space.clone(),
            key: key.clone(),
            terms: Terms {
                context,
                request_id: (what != What::Get).then_some(request_id),
                timeout: Duration::from_secs(2),
                ..Terms::default()
            },
            what,
            replicas: self.arena.most_copies,
        };
        let mut tried: Vec<Tried> = Vec::new();
        let has_failed =
            |tried: &[Tried]| tried.last().is_none_or(|last| !last.answer.is_success());
        while tried.len() < TRIES && has_failed(&tried) {
            if !tried.is_empty() {
                sleep(PAUSE).await;
            }
            let turn = usize::try_from(self.sequence).expect("a few requests") + tried.len();
            let invoked_at_us = self.arena.now_us();
            let answer = ask(&self.members[turn % self.members.len()], &asked).await;
            tried.push(Tried {
                invoked_at_us,
                completed_at_us: self.arena.now_us(),
                answer,
            });
        }
        let last = tried.last().map(|last| last.answer.clone());
        let answers: Vec<_> = tried.iter().map(|tried| tried.answer.to_string()).collect();
        conclude(&self.arena.invariants, &self.arena.recording, &asked, tried);
        last.filter(Answer::is_success).ok_or_else(|| {
            let what = format!(
                "{} {space}/{key}: {}",
                asked.what.name(),
                answers.join(", ")
            );
            Broken::new("L4 every key takes writes", what).of_key(space, key)
        })
    }
}
