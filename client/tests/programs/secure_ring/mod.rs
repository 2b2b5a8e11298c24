//! Attacks on the processes of `annulus dev --secure`, from outside and over loopback only.
//!
//! | file | what |
//! |---|---|
//! | `application` | a program that knows nothing but its environment |
//! | `bad_clients` | clients that try to take a node's connections, memory or log |
//! | `bad_nodes` | a node's certificate in wrong hands, and a wrong process at a node's address |
//! | `certificates` | which protocols and certificates are accepted, and how a node gets a new one |
//! | `strangers` | what is open without any credential |
//! | `users` | the rights of a user, in each protocol |
//! | `variables` | the environment variables of the command |
//! | `ring`, `calls`, `openssl` | the means of these tests |
//!
//! Nodes run with their default limits. Times are printed, but only generous bounds are asserted, because other tests
//! share the machine. The long attacks are run by hand: `cargo test --workspace --test programs secure_ring --
//! --ignored --test-threads 1 --nocapture`. Needs the program `openssl`.

mod application;
mod bad_clients;
mod bad_nodes;
mod calls;
mod certificates;
mod openssl;
mod ring;
mod small_container;
mod strangers;
mod users;
mod variables;
