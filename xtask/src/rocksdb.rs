//! Provides the prebuilt RocksDB that development and tests link: the shared library from RocksDB's own Java package,
//! which has the whole C API. Compiling it takes a quarter of an hour on two cores; downloading it takes ten seconds.
//!
//! Releases are compiled from source: `cargo build --release` without [`environment`] does that. If the package is not
//! available, development builds do the same, once per profile.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, bail};

use crate::cache::cache;
use crate::tools;

/// Version of RocksDB for which `librocksdb-sys` has bindings; `cargo xtask tidy` compares it with `Cargo.lock`.
pub(crate) const VERSION: &str = "11.8.1";

/// Maven goal that downloads and unpacks the package, from the repository that this machine's Maven uses.
const UNPACK: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:unpack";

/// Time for which Maven waits for data, in milliseconds. Its default is half an hour.
const SILENCE_MS: u32 = 15_000;

/// Number of attempts to download the package before RocksDB is compiled instead.
const TRIES: u32 = 4;

const LIBRARY: &str = "librocksdb.so";

/// Environment variable in which `librocksdb-sys` looks for a prebuilt library.
pub(crate) const LIB_DIR: &str = "ROCKSDB_LIB_DIR";

/// The library for one processor architecture, as the package names it, with its SHA-256.
struct Build {
    arch: &'static str,
    file: &'static str,
    sha256: &'static str,
}

const BUILDS: [Build; 2] = [
    Build {
        arch: "x86_64",
        file: "librocksdbjni-linux64.so",
        sha256: "265c656af5c6502cb8d71db1a74858509f706cc47f1a5b6f603c736d11ce677d",
    },
    Build {
        arch: "aarch64",
        file: "librocksdbjni-linux-aarch64.so",
        sha256: "7b2d0808c6afae32db39f11cb61cbefffcf460895b1c64ee6193ba02d6bdd23a",
    },
];

/// Downloads the library unless the cache has it. Failure is not an error: RocksDB is then compiled, which is slower.
pub(crate) fn provide() {
    if env::var_os(LIB_DIR).is_some() || found().is_some() {
        return;
    }
    if let Err(error) = fetch() {
        eprintln!(
            "no prebuilt RocksDB ({error:#}): it is compiled instead, which takes a quarter of an hour once"
        );
    }
}

/// Returns the environment variable that makes cargo link the library; `None` if there is no library.
pub(crate) fn environment() -> Option<(&'static str, PathBuf)> {
    match env::var_os(LIB_DIR) {
        Some(_) => None, // it is there already
        None => found().map(|folder| (LIB_DIR, folder)),
    }
}

/// Prints [`environment`] in the syntax of a shell.
pub(crate) fn print_environment() {
    if let Some((name, value)) = environment() {
        println!("export {name}='{}'", value.display());
    }
}

fn found() -> Option<PathBuf> {
    let folder = folder().ok()?;
    folder.join(LIBRARY).exists().then_some(folder)
}

fn folder() -> Result<PathBuf> {
    let name = format!("rocksdb/{VERSION}-{}", env::consts::ARCH);
    Ok(cache()?.join(name))
}

fn fetch() -> Result<()> {
    let arch = env::consts::ARCH;
    let build = BUILDS.iter().find(|build| build.arch == arch);
    let build = build.with_context(|| format!("there is none for {arch}"))?;
    tools::in_path("mvn").context("Maven, which fetches it, is not installed")?;
    let folder = folder()?;
    let unpacked = folder.join("unpacked");
    println!("fetching RocksDB {VERSION}");
    unpack_patiently(build, &unpacked)?;
    let library = unpacked.join(build.file);
    check(&library, build.sha256)?;
    // Renamed into place, so that an interrupted download is never taken for the library.
    fs::rename(&library, folder.join(LIBRARY)).context("keep the library")?;
    fs::remove_dir_all(&unpacked).context("remove the rest of the package")
}

/// Downloads and unpacks the library. A download that stalls is started again.
fn unpack_patiently(build: &Build, into: &Path) -> Result<()> {
    let mut tries = 1;
    loop {
        match unpack(build, into) {
            Err(error) if tries < TRIES => eprintln!("{error:#}; trying again"),
            ended => return ended,
        }
        tries += 1;
    }
}

fn unpack(build: &Build, into: &Path) -> Result<()> {
    fs::create_dir_all(into).with_context(|| format!("make {}", into.display()))?;
    // Started in this directory, because Maven writes files to its working directory.
    let maven = Command::new("mvn")
        .current_dir(into)
        .args(["--quiet", "--batch-mode", "-Dstyle.color=never", UNPACK])
        .arg(format!(
            "-Dartifact=org.rocksdb:rocksdbjni:{VERSION}:jar:linux64"
        ))
        .arg(format!("-Dmdep.unpack.includes={}", build.file))
        .arg("-DoutputDirectory=.")
        .arg(format!(
            "-Daether.transport.http.requestTimeout={SILENCE_MS}"
        ))
        .status()
        .context("start Maven (`mvn`)")?;
    if !maven.success() {
        bail!("Maven ended with {maven}");
    }
    Ok(())
}

fn check(library: &Path, expected: &str) -> Result<()> {
    let sum = Command::new("sha256sum").arg(library).output();
    let sum = sum.context("start sha256sum")?.stdout;
    let sum = String::from_utf8_lossy(&sum);
    if sum.split_whitespace().next() != Some(expected) {
        bail!(
            "{} has the checksum {}, expected {expected}",
            library.display(),
            sum.trim()
        );
    }
    Ok(())
}
