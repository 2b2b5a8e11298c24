//! Tools that the checks need and that a machine may lack. They are installed from their registries in a fixed version,
//! and kept in the cache.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use anyhow::{Context, Result};

use crate::cache::cache;
use crate::steps::{cargo, execute};

const BUF: &str = "1.76.0";
const CARGO_CYCLONEDX: &str = "0.5.10";
const CARGO_DENY: &str = "0.22.3";
/// The release of cargo-nextest that is compiled; conda-forge may have an earlier one.
const NEXTEST: &str = "0.9.155";
const AXE: &str = "4.14.2";
const IOREDIS: &str = "6.2.0";
const REDIS_PY: &str = "8.2.1";

/// Shell script that extracts the program `$0` from Debian's package `prometheus`. It is renamed at the end, so that an
/// interrupted download is never mistaken for the program.
const TAKE_FROM_PROMETHEUS: &str = "apt-get download -qq prometheus
dpkg-deb --fsys-tarfile prometheus_*.deb | tar --extract --to-stdout ./usr/bin/$0 > unfinished
chmod +x unfinished
mv unfinished $0
rm prometheus_*.deb";

/// Returns the path of buf, the linter for protobuf files. npm has it prebuilt; without npm it is compiled, which takes
/// minutes.
pub(crate) fn buf() -> Result<PathBuf> {
    let folder = folder_of("buf", BUF)?;
    let (fetched, built) = (folder.join("node_modules/.bin/buf"), folder.join("buf"));
    if built.exists() {
        return Ok(built);
    }
    if fetched.exists() {
        return Ok(fetched);
    }
    if fetch_by_npm(&format!("@bufbuild/buf@{BUF}"), &folder)? {
        return Ok(fetched);
    }
    println!("building buf {BUF}");
    execute(
        Command::new("go")
            .arg("install")
            .arg(format!("github.com/bufbuild/buf/cmd/buf@v{BUF}"))
            .env("GOBIN", &folder)
            .env("CGO_ENABLED", "0"),
    )?;
    Ok(built)
}

/// Returns the path of axe, which checks the accessibility of pages in a browser. `None` if there is no npm to install
/// it.
pub(crate) fn axe() -> Result<Option<PathBuf>> {
    let library = from_npm("axe-core", AXE)?;
    Ok(library.map(|library| library.join("axe.min.js")))
}

/// Returns the path of ioredis, a Redis client for Node.js. `None` if there is no npm to install it.
pub(crate) fn ioredis() -> Result<Option<PathBuf>> {
    from_npm("ioredis", IOREDIS)
}

/// Returns the folder with redis-py, a Redis client for Python. `None` if there is no pip to install it.
pub(crate) fn redis_py() -> Result<Option<PathBuf>> {
    let folder = folder_of("redis-py", REDIS_PY)?;
    if folder.join("redis").exists() {
        return Ok(Some(folder));
    }
    let pip = || {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip"]);
        pip
    };
    let probed = pip().arg("--version").output();
    if !probed.is_ok_and(|probed| probed.status.success()) {
        return Ok(None);
    }
    println!("fetching redis-py {REDIS_PY}");
    execute(
        pip()
            .args(["install", "--quiet", "--disable-pip-version-check"])
            .args(["--root-user-action", "ignore", "--target"])
            .arg(&folder)
            .arg(format!("redis=={REDIS_PY}")),
    )?;
    Ok(Some(folder))
}

/// Returns the folder of an npm package, which is fetched once. `None` if there is no npm to install it.
fn from_npm(name: &str, version: &str) -> Result<Option<PathBuf>> {
    let folder = folder_of(name, version)?;
    let library = folder.join("node_modules").join(name);
    let is_there = library.exists() || fetch_by_npm(&format!("{name}@{version}"), &folder)?;
    Ok(is_there.then_some(library))
}

/// Installs an npm package into a folder. Returns `false` if there is no npm.
fn fetch_by_npm(package: &str, folder: &Path) -> Result<bool> {
    if Command::new("npm").arg("--version").output().is_err() {
        return Ok(false);
    }
    println!("fetching {package}");
    execute(
        Command::new("npm")
            .args(["install", "--ignore-scripts", "--no-audit", "--no-fund"])
            .arg(package)
            .arg("--prefix")
            .arg(folder),
    )?;
    Ok(true)
}

/// Returns the path of cargo-nextest: the one in `PATH`, or conda-forge's if micromamba is there. Otherwise it is compiled,
/// which takes minutes.
pub(crate) fn nextest() -> Result<PathBuf> {
    const NAME: &str = "cargo-nextest";
    if let Some(installed) = in_path(NAME) {
        return Ok(installed);
    }
    let folder = folder_of(NAME, "conda-forge")?;
    let fetched = folder.join("bin").join(NAME);
    if !fetched.exists()
        && let Some(micromamba) = in_path("micromamba")
    {
        let mut fetch = Command::new(micromamba);
        fetch.args([
            "create",
            "--quiet",
            "--yes",
            "--channel",
            "conda-forge",
            "--prefix",
        ]);
        if let Err(error) = execute(fetch.arg(&folder).arg(NAME).stdout(io::stderr())) {
            eprintln!("{error:#}; {NAME} is compiled instead");
        }
    }
    if fetched.exists() {
        return Ok(fetched);
    }
    from_crates(NAME, NEXTEST)
}

/// Returns where `PATH` has a program.
pub(crate) fn in_path(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path)
        .map(|folder| folder.join(name))
        .find(|program| program.is_file())
}

/// Returns the path of cargo-deny, which checks licences, banned crates, import directions and advisories.
pub(crate) fn cargo_deny() -> Result<PathBuf> {
    from_crates("cargo-deny", CARGO_DENY)
}

/// Returns the path of cargo-cyclonedx, which writes bills of materials.
pub(crate) fn cargo_cyclonedx() -> Result<PathBuf> {
    from_crates("cargo-cyclonedx", CARGO_CYCLONEDX)
}

/// Returns the path of a program from crates.io, which is compiled once.
fn from_crates(name: &str, version: &str) -> Result<PathBuf> {
    let folder = folder_of(name, version)?;
    let program = folder.join("bin").join(name);
    if !program.exists() {
        eprintln!("building {name} {version}");
        execute(
            cargo(&[
                "install",
                "--locked",
                "--debug",
                "--version",
                version,
                name,
                "--root",
            ])
            .arg(&folder)
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .env_remove("CARGO_TARGET_DIR"),
        )?;
    }
    Ok(program)
}

/// Returns the path of promtool, which tests Prometheus' rules.
pub(crate) fn promtool() -> Result<PathBuf> {
    from_prometheus("promtool")
}

/// Returns the path of Prometheus.
pub(crate) fn prometheus() -> Result<PathBuf> {
    from_prometheus("prometheus")
}

/// Returns the path of a program from Debian's package `prometheus`. Only the program is extracted, because the package
/// would start a server.
fn from_prometheus(name: &str) -> Result<PathBuf> {
    let folder = folder_of(name, "debian")?;
    let program = folder.join(name);
    if !program.exists() {
        println!("fetching {name}");
        fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
        execute(
            Command::new("bash")
                .args(["-euo", "pipefail", "-c", TAKE_FROM_PROMETHEUS, name])
                .current_dir(&folder),
        )
        .with_context(|| {
            format!("get {name} from Debian's package `prometheus` (try `apt-get update`)")
        })?;
    }
    Ok(program)
}

fn folder_of(tool: &str, version: &str) -> Result<PathBuf> {
    Ok(cache()?.join("tools").join(format!("{tool}-{version}")))
}
