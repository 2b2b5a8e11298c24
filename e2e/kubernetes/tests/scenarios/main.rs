//! All scenarios, one module each. They are one program because linking takes longer than compiling them;
//! `make test-all` runs each in its own process.

mod backs_up;
mod bad_manifests;
mod changes_over;
mod copied_disks;
mod examples;
mod guards_itself;
mod knows_its_users;
mod machines_drained;
mod made_anew;
mod moves_survive_deaths;
mod namespace_restored;
mod namespaces_end;
mod operator_upgraded;
mod own_certificate;
mod replaces_a_lost_disk;
mod rolls_out;
mod scales_under_load;
mod serves_reads_and_writes;
mod survives_a_zone;
mod survives_pod_deletion;
mod there_and_back;
mod two_sites;

use std::{fs, io, path::Path};

/// A file without a module would never be compiled, and so never fail.
#[test]
fn every_file_is_a_module() -> io::Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let declared = include_str!("main.rs").contains(&format!("\nmod {name};\n"));
        assert!(declared || name == "main", "main.rs lacks `mod {name};`");
    }
    Ok(())
}
