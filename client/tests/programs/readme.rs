//! Runs the commands of the README and of the tour, exactly as they are written there, against a local ring.

use std::path::Path;
use std::process::Command;

use crate::dev_process::DevRing;
use annulus_test_support::ports::free_base_port;

/// Returns the tour's shell commands, with the ports of the ring under test. Commands that would watch for ever run
/// only once.
fn tour(base_port: u16) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let pages = ["README.md", "docs/api/tour.md"];
    let readme = pages
        .map(|page| std::fs::read_to_string(root.join(page)).unwrap())
        .concat();
    let blocks = readme.split("\n```sh\n").skip(1);
    let mut lines: String = blocks
        .map(|block| block.split("\n```").next().unwrap().to_owned() + "\n")
        .collect();
    for port in (100..500).step_by(100).flat_map(|node| node..node + 5) {
        lines = lines.replace(
            &format!("127.0.0.1:{}", 9600 + port),
            &format!("127.0.0.1:{}", base_port + port),
        );
    }
    lines.replace(" --watch", "")
}

#[test]
fn the_readme_s_tour_works_as_written() {
    let home = tempfile::tempdir().unwrap();
    let base_port = free_base_port(4);
    let data = home.path().join(".local/state/annulus/dev");
    std::fs::create_dir_all(&data).unwrap();
    let ring = DevRing::start_at(&data, base_port, 3, &[]);
    let programs = Path::new(env!("CARGO_BIN_EXE_annulus")).parent().unwrap();
    let path = std::env::var("PATH").unwrap();
    let output = Command::new("bash")
        .args([
            "-euxo",
            "pipefail",
            "-c",
            &format!("exec 2>&1\n{}", tour(base_port)),
        ])
        .current_dir(home.path())
        .env("HOME", home.path())
        .env_remove("XDG_STATE_HOME")
        .env("PATH", format!("{}:{path}", programs.display()))
        .env("ANNULUS_ENDPOINT", ring.endpoint(1))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}\n{said}", output.status);
    // The output must contain what the README tells readers to expect, in the same order.
    let mut rest = &*said;
    for expected in [
        "hello",
        "milk",
        "eggs",
        "milk and eggs",
        "Ann",
        "still here",
        "node-2",
    ] {
        let at = rest
            .find(&format!("\n{expected}"))
            .or_else(|| rest.find(expected));
        let at = at.unwrap_or_else(|| panic!("`{expected}` is missing in\n{said}"));
        rest = &rest[at + expected.len()..];
    }
}
