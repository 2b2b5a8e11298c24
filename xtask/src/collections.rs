//! Measures a queue that is busy for ten minutes, and a set with a million members, on a local ring whose nodes remove
//! deleted members after a minute instead of a day.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::agreed::print_bar;
use crate::bench::{REDIS_OF_NODE_1, dev, empty, start, stop};
use crate::redis_bench::benchmark;
use crate::steps::{execute, now, output};

const NODES: u16 = 3;

/// Short ages, so that the run shows what otherwise takes days.
const SETTINGS: &str = "
reaping: {age: 60s, max_clock_skew: 5s, interval: 5s}
hints: {ttl: 10s}
limits: {default_request_timeout: 5s, max_request_timeout: 10s}
";

const MEMBERS: usize = 1_000_000;
const MEMBERS_AT_ONCE: usize = 5_000;

/// Longest time for the first count of the members.
const COUNTED_WITHIN: Duration = Duration::from_secs(60);

/// Commands of a measurement with one client.
const SAMPLES: usize = 3_000;

/// Time for which a node does not run, longer than hints are kept.
const AWAY: Duration = Duration::from_secs(20);

/// Longest time until the lost member is found.
const MENDED_WITHIN: Duration = Duration::from_secs(120);

const MINUTES: usize = 10;

/// Clients of the queue, and the time between two jobs of each: 1,000 jobs a second in all. Each waits for its answers,
/// so a few would not keep up that rate.
const WORKERS: usize = 100;
const JOB_EVERY: Duration = Duration::from_millis(100);

/// Fewest jobs a second that count as that rate.
const LEAST_JOBS: f64 = 990.0;

/// Runs all measurements on a new ring.
pub(crate) fn run(annulus: &Path) -> Result<()> {
    let data = empty("bench-collections")?;
    let mut ring = dev(annulus);
    ring.arg(&data)
        .env("ANNULUS_NODE_BIN", node(annulus, &data)?);
    let mut ring = start(&mut ring)?;
    let measured = measure(&data);
    stop(&mut ring)?;
    measured
}

/// Writes a program that starts a node with [`SETTINGS`]. Returns its path.
fn node(annulus: &Path, data: &Path) -> Result<PathBuf> {
    fs::create_dir_all(data)?;
    let (program, own) = (data.join("node"), annulus.with_file_name("annulus-node"));
    let script = format!(
        "#!/bin/sh\ncat >>\"$2\" <<'END'{SETTINGS}END\nexec '{}' \"$@\"\n",
        own.display()
    );
    fs::write(&program, script).context("write the node's start script")?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    Ok(program)
}

fn measure(data: &Path) -> Result<()> {
    // First, because the nodes take a quarter of an hour to remove a million deleted members, and the jobs' would wait.
    queue()?;
    let mut client = Client::connect()?;
    let began = now();
    for first in (0..MEMBERS).step_by(MEMBERS_AT_ONCE) {
        let members = (first..first + MEMBERS_AT_ONCE).map(|member| format!("member-{member}"));
        let command = ["SADD", "large"]
            .map(str::to_owned)
            .into_iter()
            .chain(members);
        client.ask(&command.collect::<Vec<_>>())?;
    }
    let count = first_count(&mut client)?;
    ensure!(count == format!(":{MEMBERS}"), "there are {count} members");
    println!(
        "{MEMBERS} members in {:.0} s",
        began.elapsed().as_secs_f64()
    );
    println!("{:44} {:>9} {:>9}", "", "measured", "bar");
    counts(&mut client)?;
    bytes_of_an_addition(&mut client)?;
    additions()?;
    lost_member(&mut client, data)
}

/// Counts the members for the first time. That reads them all, which may take longer than a request may: the nodes then
/// go on with the next one.
fn first_count(client: &mut Client) -> Result<String> {
    let began = now();
    let may_pass = |error: &str| error.contains("-TRYAGAIN") || error.contains("-CLUSTERDOWN");
    loop {
        match client.ask(&["SCARD", "large"]) {
            Err(error) if may_pass(&error.to_string()) && began.elapsed() < COUNTED_WITHIN => {}
            count => {
                println!("the first count took {:.1?}", began.elapsed());
                return count;
            }
        }
    }
}

/// Measures how long it takes to count the members, after the first time.
fn counts(client: &mut Client) -> Result<()> {
    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let began = now();
        client.ask(&["SCARD", "large"])?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    times.sort_by(f64::total_cmp);
    let p99 = times[SAMPLES * 99 / 100];
    print_bar("p99 of SCARD, ms", p99, 5.0, p99 < 5.0);
    Ok(())
}

/// Measures what an addition sends to the other owners, by the kernel's count of all that passes the loopback device. That
/// includes the client's bytes and the answers, but not the heads of packets.
fn bytes_of_an_addition(client: &mut Client) -> Result<()> {
    /// Bytes of a packet's heads: IP, and TCP with time stamps.
    const HEADS: f64 = 52.0;
    let sent = || {
        let devices = fs::read_to_string("/proc/net/dev")?;
        let mut lines = devices.lines();
        let own = lines.find_map(|line| line.trim_start().strip_prefix("lo:"));
        let mut counts = own
            .context("there is no loopback device")?
            .split_whitespace();
        let mut next = || anyhow::Ok(counts.next().unwrap_or_default().parse::<f64>()?);
        let (bytes, packets) = (next()?, next()?);
        anyhow::Ok(bytes - packets * HEADS)
    };
    let before = sent()?;
    for member in 0..SAMPLES {
        client.ask(&["SADD", "large", &format!("another-{member}")])?;
    }
    let bytes = (sent()? - before) / f64::from(u32::try_from(SAMPLES)?);
    print_bar(
        "bytes sent for an added member",
        bytes,
        1024.0,
        bytes < 1024.0,
    );
    Ok(())
}

/// Compares additions to the set with writes of single keys, in turns.
fn additions() -> Result<()> {
    let p99 = |command: &[&str]| {
        let options = ["-c", "16", "-r", "1000000000"];
        let rows = benchmark(REDIS_OF_NODE_1, &[&options, command].concat())?;
        anyhow::Ok(rows.iter().map(|row| row.p99_ms).sum::<f64>())
    };
    let (mut adds, mut puts) = (0.0, 0.0);
    for _ in 0..3 {
        puts += p99(&["SET", "key:__rand_int__", "0123456789"])?;
        adds += p99(&["SADD", "large", "__rand_int__"])?;
    }
    let ratio = adds / puts;
    print_bar(
        "p99 of an added member, to that of a put",
        ratio,
        1.5,
        ratio <= 1.5,
    );
    Ok(())
}

/// Adds a member while one node is away for longer than hints are kept. Measures what the comparisons send until that node
/// has it, too.
fn lost_member(client: &mut Client, data: &Path) -> Result<()> {
    let pid = fs::read_to_string(data.join(format!("node-{NODES}/pid")))?;
    let signal = |name: &str| execute(Command::new("kill").args([name, pid.trim()]));
    let before = figures()?;
    signal("-STOP")?;
    let added = client.ask(&["SADD", "large", "lost"]);
    sleep(AWAY); // paced: so long hints are kept, and more
    signal("-CONT")?;
    ensure!(added? == ":1", "the member was not added");
    let began = now();
    loop {
        sleep(Duration::from_secs(1));
        let later = figures()?;
        if later.repaired > before.repaired {
            let bytes = later.compared_bytes - before.compared_bytes;
            println!("found after {:.0} s", began.elapsed().as_secs_f64());
            print_bar(
                "kB to mend a lost member",
                bytes / 1e3,
                300.0,
                bytes < 300e3,
            );
            return Ok(());
        }
        ensure!(
            began.elapsed() < MENDED_WITHIN,
            "the lost member was not found"
        );
    }
}

/// Passes jobs through one list, and prints each minute how many tombstones there are, and how long pops take.
fn queue() -> Result<()> {
    let is_over = AtomicBool::new(false);
    println!(
        "\n{:>6} {:>9} {:>11} {:>7} {:>7}",
        "minute", "jobs", "tombstones", "p50 ms", "p99 ms"
    );
    scope(|scope| {
        let (times, popped) = std::sync::mpsc::channel();
        for _ in 0..WORKERS {
            let (times, is_over) = (times.clone(), &is_over);
            scope.spawn(move || {
                let worked = work(is_over, &times);
                if let Err(error) = worked {
                    eprintln!("a worker of the queue ended: {error:#}");
                }
            });
        }
        let (began, mut jobs) = (now(), 0);
        for minute in 1..=MINUTES {
            sleep(Duration::from_secs(60)); // paced: a row is about a minute
            let mut times: Vec<f64> = popped.try_iter().collect();
            jobs += u32::try_from(times.len())?;
            times.sort_by(f64::total_cmp);
            let at = |permille: usize| times.get(times.len() * permille / 1000).copied();
            let [p50, p99] = [500, 990].map(|permille| at(permille).unwrap_or(f64::NAN));
            let tombstones = figures()?.tombstones;
            println!(
                "{minute:6} {:9} {tombstones:11.0} {:7.2} {:7.2}",
                times.len(),
                p50,
                p99
            );
        }
        is_over.store(true, Ordering::Relaxed);
        let rate = f64::from(jobs) / began.elapsed().as_secs_f64();
        print_bar("jobs a second", rate, LEAST_JOBS, rate >= LEAST_JOBS);
        Ok(())
    })
}

/// Pushes a job and pops one, again and again. Sends the times of the pops, in milliseconds.
fn work(is_over: &AtomicBool, times: &std::sync::mpsc::Sender<f64>) -> Result<()> {
    let mut client = Client::connect()?;
    let mut next = now();
    while !is_over.load(Ordering::Relaxed) {
        client.ask(&["RPUSH", "queue", "a job"])?;
        let began = now();
        client.ask(&["LPOP", "queue"])?;
        let _ = times.send(began.elapsed().as_secs_f64() * 1e3); // the measurement has ended
        next += JOB_EVERY;
        sleep(next.saturating_duration_since(now())); // paced: jobs come at a steady rate
    }
    Ok(())
}

/// Sums of all nodes' metrics.
struct Figures {
    tombstones: f64,
    repaired: f64,
    compared_bytes: f64,
}

fn figures() -> Result<Figures> {
    let mut all = String::new();
    for node in 1..=NODES {
        let url = format!("http://127.0.0.1:{}/metrics", 9603 + 100 * node);
        all += &output(Command::new("curl").args(["--fail", "--silent", &url]))?;
    }
    let sum = |name: &str| {
        let named = all.lines().filter_map(|line| line.strip_prefix(name));
        let values = named.filter(|rest| rest.starts_with([' ', '{']));
        values
            .filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    };
    Ok(Figures {
        tombstones: sum("annulus_node_tombstones"),
        repaired: sum("annulus_node_anti_entropy_repaired_keys_total"),
        compared_bytes: sum("annulus_node_anti_entropy_bytes_total"),
    })
}

/// A connection of a Redis client.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect() -> Result<Self> {
        let stream = TcpStream::connect(format!("127.0.0.1:{REDIS_OF_NODE_1}"))
            .context("connect to the ring")?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends a command and returns the first line of its answer. An error fails.
    fn ask(&mut self, words: &[impl AsRef<str>]) -> Result<String> {
        let mut request = format!("*{}\r\n", words.len());
        for word in words.iter().map(AsRef::as_ref) {
            request.extend([format!("${}\r\n", word.len()), format!("{word}\r\n")]);
        }
        self.0.get_mut().write_all(request.as_bytes())?;
        let answer = self.line()?;
        ensure!(!answer.starts_with('-'), "{}: {answer}", words[0].as_ref());
        if answer.starts_with('$') && answer != "$-1" {
            self.line()?;
        }
        Ok(answer)
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }
}
