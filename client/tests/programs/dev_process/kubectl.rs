//! A fake `kubectl` that knows one Secret: that of a secure local ring's user, as the operator writes it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Arguments that it gets for `--from-secret shop/orders-app`.
const KNOWN: &str = "get secret --output=json --namespace=shop -- orders-app";

/// Installs the program in `dir`. Returns the search path with which it is found.
pub(crate) fn knows_user_of(ring: &Path, dir: &Path) -> OsString {
    let environment =
        fs::read_to_string(ring.join("client.env")).expect("a secure ring has a user");
    let variables = environment.lines().filter_map(|line| line.split_once('='));
    let encoded = variables.map(|(name, value)| {
        let value = match name {
            // A Secret contains the authority itself, not the path of a file.
            "ANNULUS_CA" => fs::read_to_string(ring.join("ca.crt")).expect("it has an authority"),
            _ => value.to_owned(),
        };
        (name, STANDARD.encode(value))
    });
    let data: BTreeMap<&str, String> = encoded.collect();
    let secret = serde_json::json!({ "data": data });
    let program = format!(
        "#!/bin/sh\n[ \"$*\" = '{KNOWN}' ] || {{ echo \"not found: $*\" >&2; exit 1; }}\necho '{secret}'\n"
    );
    let text = dir.join("kubectl.sh");
    fs::write(&text, program).expect("write the program");
    // Written by another process: a file that this process has open for writing can't be executed, and other tests may
    // inherit it.
    let installed = Command::new("install")
        .args(["-m", "0755"])
        .args([text, dir.join("kubectl")])
        .status();
    assert!(installed.expect("run install").success());
    let path = std::env::var_os("PATH").unwrap_or_default();
    let both = std::iter::once(dir.to_owned()).chain(std::env::split_paths(&path));
    std::env::join_paths(both).expect("it was split before")
}
