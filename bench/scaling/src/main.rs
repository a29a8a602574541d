//! Measures how reads scale with threads, without sockets, and prints a table in Markdown. See
//! `bench/README.md`.

mod reader;
mod server;
mod writer;

use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use clap::Parser;

use crate::reader::{Load, Paths, Reader};
use crate::server::server;

#[global_allocator]
static ALLOCATOR: platform::allocator::Allocator = platform::allocator::Allocator;

/// Measures how reads scale with threads, without sockets.
#[derive(Parser)]
struct Options {
    /// How often each figure is measured.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The length of one measurement.
    #[arg(long, default_value_t = 200)]
    millis: u64,
    /// Measures only the rows whose names contain this text.
    #[arg(long, default_value = "")]
    only: String,
}

struct Round {
    one_thread: Measurement,
    two_threads: Measurement,
    two_servers: Measurement,
}

struct Measurement {
    /// The reads per second of all threads.
    rate: f64,
    write_latencies: Vec<Duration>,
}

fn main() {
    let options = Options::parse();
    let plain = Load {
        batch: 20,
        paths: Paths::Common,
        watch: false,
        has_writer: false,
    };
    let watching = |paths| Load {
        paths,
        watch: true,
        ..plain
    };
    let singly = |load| Load { batch: 1, ..load };
    let with_writer = |load| Load {
        has_writer: true,
        ..load
    };
    println!(
        "| reads | one thread, million a second | two threads / one | two servers / one | two threads / two servers \
         | a write beside two threads, µs: median; p90 |"
    );
    println!("|---|---:|---:|---:|---:|---:|");
    let row = |name: &str, load| {
        if name.contains(&options.only) {
            print_row(name, load, &options);
        }
    };
    row("batches of 20", plain);
    after_other_threads(30, plain, || {
        row("the same on the last two of 32 threads", plain);
    });
    row("batches of one", singly(plain));
    row("batches of 20, beside a writer", with_writer(plain));
    row("watches on common paths", watching(Paths::Common));
    row("watches on distinct paths", watching(Paths::Distinct));
    row("watches on one popular path", watching(Paths::Popular));
    row(
        "watches on one popular path, batches of one",
        singly(watching(Paths::Popular)),
    );
    row(
        "watches on distinct paths, beside a writer",
        with_writer(watching(Paths::Distinct)),
    );
}

/// Calls `measure` while `count` idle threads exist that have served reads, and therefore own
/// metric cells.
fn after_other_threads(count: usize, load: Load, measure: impl FnOnce()) {
    let server = server();
    let barrier = Barrier::new(count + 1);
    thread::scope(|scope| {
        for _ in 0..count {
            scope.spawn(|| {
                Reader::connect(&server, 0, load).read_all(&mut || ());
                barrier.wait();
                barrier.wait();
            });
        }
        barrier.wait();
        measure();
        barrier.wait();
    });
}

fn print_row(name: &str, load: Load, options: &Options) {
    let time = Duration::from_millis(options.millis);
    let round = |_| Round {
        one_thread: measure(1, 1, load, time),
        two_threads: measure(2, 1, load, time),
        two_servers: measure(2, 2, load, time),
    };
    let rounds = Vec::from_iter((0..options.rounds).map(round));
    let median = |figure: fn(&Round) -> f64| {
        let mut figures = Vec::from_iter(rounds.iter().map(figure));
        figures.sort_by(f64::total_cmp);
        figures[figures.len() / 2]
    };
    println!(
        "| {name} | {:.2} | {:.2} | {:.2} | {:.0} % | {} |",
        median(|round| round.one_thread.rate / 1e6),
        median(|round| round.two_threads.rate / round.one_thread.rate),
        median(|round| round.two_servers.rate / round.one_thread.rate),
        median(|round| round.two_threads.rate / round.two_servers.rate * 100.0),
        write_percentiles(&rounds).unwrap_or_default(),
    );
}

fn write_percentiles(rounds: &[Round]) -> Option<String> {
    let all = rounds
        .iter()
        .flat_map(|round| &round.two_threads.write_latencies);
    let mut micros = Vec::from_iter(all.map(Duration::as_micros));
    micros.sort_unstable();
    let at = |percent: usize| micros.get(micros.len() * percent / 100);
    Some(format!("{}; {}", at(50)?, at(90)?))
}

/// Divides the threads among new servers. If the load has a writer, the first thread serves that
/// too.
fn measure(threads: usize, servers: usize, load: Load, time: Duration) -> Measurement {
    let servers = Vec::from_iter((0..servers).map(|_| server()));
    let start = Barrier::new(threads);
    let serve = |thread: usize| {
        let server = &servers[thread % servers.len()];
        let reader = Reader::connect(server, thread, load);
        let read = |after_batch: &mut dyn FnMut()| {
            start.wait();
            reader.rate(time, after_batch)
        };
        if load.has_writer && thread == 0 {
            writer::beside(server, read)
        } else {
            (read(&mut || ()), Vec::new())
        }
    };
    let (rates, latencies): (Vec<f64>, Vec<Vec<Duration>>) = thread::scope(|scope| {
        let threads = Vec::from_iter((0..threads).map(|n| scope.spawn(move || serve(n))));
        threads
            .into_iter()
            .map(|thread| thread.join().expect("all requests succeed"))
            .unzip()
    });
    Measurement {
        rate: rates.iter().sum(),
        write_latencies: latencies.concat(),
    }
}
