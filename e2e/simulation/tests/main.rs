//! Whole clusters in one thread, under faults that a seed decides. `docs/development/simulation.md` explains how to run a
//! seed, read a failure and write a scenario.
//!
//! | module | owns |
//! |---|---|
//! | [`simulation`] | the first layer: the node's parts over a network of requests |
//! | [`turmoil`] | the second layer: whole nodes over TCP |
//! | [`asking`], [`session`] | the requests of clients |
//! | [`recording`], [`judgement`] | the history in the checker's form, and its verdict |
//! | [`invariants`], [`copies`], [`broken`] | rules that hold at every moment, or at the end; a violation |
//! | [`outside`] | environment and real time |

#![warn(clippy::iter_over_hash_type)]

mod asking;
mod broken;
mod copies;
mod invariants;
mod judgement;
mod outside;
mod recording;
mod session;
mod simulation;
mod turmoil;
