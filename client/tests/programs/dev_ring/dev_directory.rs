//! Tests that a local ring has its directory to itself, and leaves the files of others alone.

use crate::dev_process::{DevRing, dev_command};
use annulus_test_support::ports::free_base_port;

/// A ring that went on would write its own placement over that of the next ring in this directory.
#[test]
fn a_ring_ends_when_its_directory_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(&dir.path().join("ring"), 1, &[]);
    std::fs::rename(&ring.dir, dir.path().join("trash")).unwrap();
    assert_eq!(ring.wait(), 1);
}

#[test]
fn a_ring_replaces_no_files_of_others() {
    for file in ["ca.key", "ca.crt", "lock"] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(file), "mine").unwrap();
        let mut command = dev_command(dir.path(), free_base_port(1), 1, &["--secure"]);
        let refused = command
            .env("ANNULUS_NODE_BIN", "/bin/false")
            .output()
            .unwrap();
        assert_eq!(std::fs::read(dir.path().join(file)).unwrap(), b"mine");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(said.contains("give another --data-dir"), "{file}: {said}");
    }
}

#[test]
fn a_directory_belongs_to_one_ring_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let second = dev_command(dir.path(), free_base_port(3), 3, &[])
        .output()
        .unwrap();
    assert_eq!(second.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&second.stderr).contains("in use"),
        "{second:?}"
    );
    assert_eq!(ring.stop(), 0);

    let smaller = dev_command(dir.path(), free_base_port(3), 2, &[])
        .output()
        .unwrap();
    assert_eq!(smaller.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&smaller.stderr).contains("a ring of 3 nodes"),
        "{smaller:?}"
    );
}
