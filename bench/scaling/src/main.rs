//! Measures how reads scale with threads, without sockets, and prints a table in Markdown. See `bench/README.md`.

mod reader;

use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use clap::Parser;
use pipeline::Pipeline;

use crate::reader::{Load, Reader, server};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures how reads scale with threads, without sockets.
#[derive(Parser)]
struct Options {
    /// How often each figure is measured.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The length of one measurement.
    #[arg(long, default_value_t = 200)]
    millis: u64,
}

/// The reads per second in one round.
struct Rates {
    one_thread: f64,
    two_threads: f64,
    two_servers: f64,
}

fn main() {
    let options = Options::parse();
    let plain = Load {
        batch: 20,
        watch: false,
    };
    println!(
        "| reads | one thread, million a second | two threads / one | two servers / one | two threads / two servers |"
    );
    println!("|---|---:|---:|---:|---:|");
    print_row("batches of 20", plain, &options);
    after_other_threads(30, plain, || {
        print_row("the same on the last two of 32 threads", plain, &options);
    });
    print_row("batches of one", Load { batch: 1, ..plain }, &options);
    print_row(
        "batches of 20 that set watches",
        Load {
            watch: true,
            ..plain
        },
        &options,
    );
}

/// Calls `measure` while `count` idle threads exist that have served reads, and therefore own metric cells.
fn after_other_threads(count: usize, load: Load, measure: impl FnOnce()) {
    let server = server();
    let barrier = Barrier::new(count + 1);
    thread::scope(|scope| {
        for _ in 0..count {
            scope.spawn(|| {
                Reader::connect(&server, load).read_all();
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
    let round = |_| {
        let first = server();
        let second = server();
        Rates {
            one_thread: rate(&[&first], load, time),
            two_threads: rate(&[&first, &first], load, time),
            two_servers: rate(&[&first, &second], load, time),
        }
    };
    let rounds = Vec::from_iter((0..options.rounds).map(round));
    let median = |figure: fn(&Rates) -> f64| {
        let mut figures = Vec::from_iter(rounds.iter().map(figure));
        figures.sort_by(f64::total_cmp);
        figures[figures.len() / 2]
    };
    println!(
        "| {name} | {:.2} | {:.2} | {:.2} | {:.0} % |",
        median(|rates| rates.one_thread / 1e6),
        median(|rates| rates.two_threads / rates.one_thread),
        median(|rates| rates.two_servers / rates.one_thread),
        median(|rates| rates.two_threads / rates.two_servers * 100.0),
    );
}

/// The total reads per second of one thread for each of `servers`.
fn rate(servers: &[&Pipeline], load: Load, time: Duration) -> f64 {
    let start = Barrier::new(servers.len());
    let read = |server| {
        let reader = Reader::connect(server, load);
        start.wait();
        reader.rate(time)
    };
    thread::scope(|scope| {
        let threads = Vec::from_iter(
            servers
                .iter()
                .map(|server| scope.spawn(move || read(server))),
        );
        threads
            .into_iter()
            .map(|thread| thread.join().expect("all reads succeed"))
            .sum()
    })
}
