//! `cargo xtask redis-tests`: runs Redis's own tests against a local ring. `docs/api/redis.md` has the results, and
//! explains why some tests fail.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::bench;
use crate::cache::cache;
use crate::optimized;
use crate::steps::execute;

/// Redis version that the nodes report.
const VERSION: &str = "7.0.15";

/// Address of the source in Debian's archive, and its SHA-256.
const SOURCE: &str = "http://deb.debian.org/debian/pool/main/r/redis/redis_7.0.15.orig.tar.gz";
const SHA256: &str = "4b1dc4ee6d622a09fff9c6777191209750fb5e5a725ef78ea012d6eef4c22982";

/// Shell script that extracts the tests from the archive at `$0` with checksum `$1` into a folder named `$2`.
const FETCH: &str = "curl --fail --silent --show-error --location --output source.tar.gz \"$0\"
echo \"$1  source.tar.gz\" | sha256sum --check --quiet
rm -rf unfinished
mkdir unfinished
tar --extract --file source.tar.gz --directory unfinished --strip-components 1 --wildcards '*/runtest' '*/tests'
mkdir -p unfinished/tests/tmp
mv unfinished \"$2\"
rm source.tar.gz";

/// Test files for features that Annulus has, with their numbers of tests.
const FILES: [(&str, usize); 14] = [
    ("type/string", 72),
    ("type/incr", 23),
    ("type/hash", 72),
    ("type/set", 94),
    ("type/list", 219),
    ("type/zset", 270),
    ("keyspace", 42),
    ("expire", 56),
    ("scan", 17),
    ("protocol", 19),
    ("quit", 3),
    ("multi", 32),
    ("pubsub", 29),
    ("scripting", 104),
];

/// Tags of tests to leave out: those that need Redis's own tools, files or replicas, or take very long.
const TAGS: &str = "-slow -needs:debug -needs:repl -needs:save -needs:config-maxmemory -needs:config-resetstat -needs:reset \
                    -needs:pfdebug";

/// Tests that would wait for ever, because Annulus need not serve the client first that has waited longest.
const SKIPPED: &str = "/multiple blocked clients";

/// What the tests say after the last one of a file.
const FINISHED: &str = "The End";

/// Time after which a test file that hangs is given up, in seconds.
const PATIENCE: &str = "1200";

/// Builds and starts a ring, runs the files one after the other, and prints a table with the failed tests. Fails
/// if a file ends early.
pub(crate) fn run() -> Result<()> {
    let tests = fetch()?;
    execute(&mut optimized::build())?;
    let annulus = optimized::program("annulus");
    let mut ring = bench::start(bench::dev(&annulus).arg(bench::empty("redis-tests")?))?;
    let done = run_all(&tests);
    bench::stop(&mut ring)?;
    done
}

fn run_all(tests: &Path) -> Result<()> {
    let (mut passed, mut all, mut unfinished) = (0, 0, Vec::new());
    println!("| file | passed | of |\n|---|---|---|");
    for (file, of) in FILES {
        let said = run_file(tests, file)?;
        let own = named(&said, "ok").count();
        println!("| {file} | {own} | {of} |");
        for failed in named(&said, "err") {
            eprintln!("{file}: {failed}");
        }
        (passed, all) = (passed + own, all + of);
        if !said.contains(FINISHED) {
            unfinished.push(file);
        }
    }
    println!("| **sum** | **{passed}** | **{all}** |");
    ensure!(
        unfinished.is_empty(),
        "these files ended early: {unfinished:?}"
    );
    Ok(())
}

/// Runs a test file and returns its output.
fn run_file(tests: &Path, file: &str) -> Result<String> {
    let unit = format!("unit/{file}");
    let mut command = Command::new("timeout");
    command
        .args([
            PATIENCE,
            "./runtest",
            "--host",
            "127.0.0.1",
            "--port",
            bench::REDIS_OF_NODE_1,
        ])
        .args([
            "--singledb",
            "--ignore-encoding",
            "--ignore-digest",
            "--no-latency",
        ])
        .args(["--durable", "--skiptest", SKIPPED, "--single", &unit])
        .args(["--tags", TAGS])
        .env("TERM", "dumb") // otherwise verdicts may be coloured
        .current_dir(tests);
    // The exit status is ignored, because some tests are expected to fail.
    let output = command.output().context("start Redis's tests")?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the names of the tests with this verdict.
fn named<'said>(said: &'said str, verdict: &str) -> impl Iterator<Item = &'said str> {
    let mark = format!("[{verdict}]: ");
    said.lines()
        .filter_map(move |line| line.strip_prefix(mark.as_str()))
}

/// Returns the folder of the tests in the cache; downloads them if necessary. They need `tclsh`, from Debian's package
/// `tcl`.
fn fetch() -> Result<PathBuf> {
    let tools = cache()?.join("tools");
    let name = format!("redis-tests-{VERSION}");
    let tests = tools.join(&name);
    if !tests.exists() {
        println!("fetching Redis's tests {VERSION}");
        std::fs::create_dir_all(&tools).with_context(|| format!("make {}", tools.display()))?;
        let mut fetch = Command::new("bash");
        fetch.args(["-euo", "pipefail", "-c", FETCH, SOURCE, SHA256, &name]);
        execute(fetch.current_dir(&tools))?;
    }
    leave_out_functions(&tests)?;
    Ok(tests)
}

/// Changes the tests of scripts: they run each script with `EVAL` and also as a function, which Annulus does not have.
fn leave_out_functions(tests: &Path) -> Result<()> {
    let file = tests.join("tests/unit/scripting.tcl");
    let text = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
    let scripts = text.replace("foreach is_eval {0 1}", "foreach is_eval {1}");
    fs::write(&file, scripts).with_context(|| format!("write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_are_found_at_the_beginning_of_lines() {
        let said = "[ok]: SET (1 ms)\n[err]: GET in a.tcl\nok\nhe said [ok]: no\n";
        assert_eq!(named(said, "ok").collect::<Vec<_>>(), ["SET (1 ms)"]);
        assert_eq!(named(said, "err").collect::<Vec<_>>(), ["GET in a.tcl"]);
    }
}
