//! Commands that are sent to a node that can't tell the time.

use annulus_replica::clock::{Clock as _, SystemClock};

use super::client::{Redis, command};
use crate::cluster::until;
use crate::wrong_clocks::{dispute, start};

#[tokio::test(flavor = "multi_thread")]
async fn no_write_rests_on_what_a_wrong_clock_takes_for_over() {
    let (mut trio, _clocks) = start().await;
    let mut right = Redis::connect(trio.addresses(1).redis).await;
    let before = [
        ("set lock a ex 600", "OK"),
        ("set long a ex 7200", "OK"),
        ("set kept a", "OK"),
        ("sadd source a", "1"),
        ("expire source 600", "1"),
        ("sadd union b", "1"),
    ];
    right.talk(&before).await;
    dispute(&mut trio, 3_600_000).await;
    let mut wrong = Redis::connect(trio.addresses(0).redis).await;
    until(async || wrong.ask("set blind a").await == "OK").await;

    let mut answers = Vec::new();
    for line in [
        "persist lock",
        "getdel lock",
        "expire long 4000 gt",
        "sunionstore union source",
    ] {
        answers.push(wrong.ask(line).await);
    }
    let soon = (SystemClock.wall_ms() + 600_000).to_string();
    let script = "redis.call('get', KEYS[1]) return redis.call('pexpireat', KEYS[1], ARGV[1])";
    let eval = command(&["eval", script, "1", "kept", &soon]);
    wrong.write(eval).await;
    answers.push(wrong.read().await);
    let is_refused = |it: &String| it.starts_with("!LOADING ") && it.contains("no majority agrees");
    assert!(answers.iter().all(is_refused), "{answers:?}");

    // Reads go on, and so do writes that leave all decisions to an owner.
    let unharmed = [("get kept", "a"), ("smembers union", "[b]")];
    wrong.talk(&unharmed).await;
    let blind = [
        ("rpush list a", "1"),
        ("incr count", "1"),
        ("del lock", "1"),
    ];
    wrong.talk(&blind).await;
}
