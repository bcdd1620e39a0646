//! Compares an acquire and release through the agent's HTTP API with Redis's `SET NX` lock.
//!
//! Both clients use one blocking socket and no library. The cases alternate in short batches, so
//! that background load affects them equally.
//!
//! ```text
//! cargo xtask bench http
//! ```

use std::process::Command;
use std::time::{Duration, Instant};

use rm_bench::line_socket::{LineSocket, Measured, start_redis};
use rm_bench::stats::median_duration;
use rm_bench::table::{print_header, row};
use rm_test_support::built::artifact;
use rm_test_support::process::Listening;

const BATCHES: usize = 100;
const PAIRS_PER_BATCH: usize = 100;

/// Deletes a key if it still belongs to the caller.
const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

fn rmd(flags: &[&str]) -> Result<Listening, String> {
    Listening::start(
        Command::new(artifact("rmd"))
            .args(["--json", "--log", "off"])
            .args(flags),
    )
}

fn main() -> Measured<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().display().to_string();
    let server = rmd(&[
        "--listen",
        "127.0.0.1:0",
        "--data-dir",
        &format!("{path}/data"),
    ])?;
    let socket = format!("unix:{path}/agent.sock");
    let agent = rmd(&[
        "--agent",
        "--listen",
        &socket,
        "--creditor",
        &server.address,
        "--lock-api",
        "127.0.0.1:0",
    ])?;
    let event = agent.lines.next().ok_or("the agent has no lock API")?;
    let address = event
        .split('"')
        .find(|it| it.starts_with("127."))
        .ok_or("no address")?;
    let (mut api, (_process, mut redis)) = (LineSocket::connect(address)?, start_redis()?);
    redis.redis(&["SCRIPT", "LOAD", RELEASE], "$40")?;
    let script = redis.line()?;

    let (mut times, mut number) = ([const { Vec::<Duration>::new() }; 3], 0);
    for case in (0..3).cycle().take(3 * BATCHES) {
        for _ in 0..PAIRS_PER_BATCH {
            number += 1;
            let (id, started) = (format!("{number:032}"), Instant::now());
            if case == 0 {
                redis.redis(&["SET", "lock", &id, "NX", "PX", "10000"], "+OK")?;
                redis.redis(&["EVALSHA", &script, "1", "lock", &id], ":1")?;
            } else {
                let name = if case == 1 { "lock" } else { &id };
                api.http("PUT", &id, &format!(r#"{{"name":"{name}"}}"#), "held")?;
                api.http("DELETE", &id, "", "204")?;
            }
            times[case].push(started.elapsed());
        }
    }
    let medians = times.map(|it| median_duration(it).as_secs_f64() * 1e6);
    print_header("| Acquire and release | Median | Ratio |");
    for (title, median) in ["Redis, SET NX", "HTTP, cached", "HTTP, first use"]
        .iter()
        .zip(medians)
    {
        let cells = [
            format!("{median:.1} µs"),
            format!("{:.2}", median / medians[0]),
        ];
        println!("{}", row(title, cells));
    }
    Ok(())
}
