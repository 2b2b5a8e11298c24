//! Ports on loopback for the processes that tests start.
//!
//! Tests run in processes of their own, and a node's ports are unbound while it restarts. So a test claims a block of
//! ports until its process ends. All blocks lie below the ports that the system assigns by itself.

use std::net::SocketAddr;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};

use parking_lot::Mutex;
use tokio::net::TcpSocket;

/// Ports for single addresses, and the size of their blocks.
const SINGLE: Range<u16> = 2_000..9_000;
const BLOCK: u16 = 50;

/// Number of rings, of up to ten nodes each, that share no port.
const RINGS: u16 = 200;

/// Returns an address that no other test gets.
pub fn free_address() -> SocketAddr {
    static LEFT: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut left = LEFT.lock();
    loop {
        if let Some(port) = left.find(|port| is_free(*port)) {
            return loopback(port);
        }
        let first = SINGLE.step_by(BLOCK.into()).find(|first| claim(*first));
        let first = first.expect("no free ports");
        *left = first..first + BLOCK;
    }
}

/// Returns a base port for `annulus dev` that no other test gets, and for which the ports of all nodes are free.
pub fn free_base_port(nodes: u16) -> u16 {
    let mut bases = (0..RINGS).map(|ring| 10_000 + ring % 20 * 1_000 + ring / 20 * 10);
    let ports =
        |base| (1..=nodes).flat_map(move |node| (0..7).map(move |port| base + 100 * node + port));
    let base = bases.find(|base| claim(*base) && ports(*base).all(is_free));
    base.expect("no free ports")
}

/// Claims the block that begins at this port; `false` if it is taken. The claim is an abstract socket, which the kernel
/// releases however the process ends.
fn claim(first: u16) -> bool {
    let name = net::SocketAddr::from_abstract_name(format!("annulus-test-ports-{first}"));
    let claimed = UnixDatagram::bind_addr(&name.unwrap());
    claimed.map(std::mem::forget).is_ok()
}

/// Whether a node could listen at this port. The probe itself does not listen: a process that is started meanwhile
/// inherits it until it has loaded its program, and would keep the node out.
fn is_free(port: u16) -> bool {
    let probe = TcpSocket::new_v4().unwrap();
    probe.set_reuseaddr(true).unwrap();
    probe.bind(loopback(port)).is_ok()
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_free_although_a_process_is_started_while_it_is_tried() {
        let address = free_address();
        let starting = std::thread::spawn(|| {
            for _ in 0..200 {
                std::process::Command::new("true").status().unwrap();
            }
        });
        while !starting.is_finished() {
            assert!(is_free(address.port()), "{address} is held by a child");
        }
        let _listener = std::net::TcpListener::bind(address).unwrap();
        assert!(!is_free(address.port()));
        starting.join().unwrap();
    }

    #[test]
    fn no_ring_gets_the_ports_of_another() {
        assert_ne!(free_base_port(3), free_base_port(3));
    }
}
