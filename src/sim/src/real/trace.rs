//! The trace of a world: faults, client activity and server logs. Printing must not change the run,
//! so printing allocates nothing, and servers format their logs even if nothing is printed.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use super::system::{output, threads};

static PRINTS: AtomicBool = AtomicBool::new(false);

/// Adds a line to the trace.
macro_rules! trace {
    ($($line:tt)+) => { $crate::real::trace::line(format_args!($($line)+)) };
}

pub(crate) fn begin(prints: bool) {
    PRINTS.store(prints, Ordering::Relaxed);
    // Allocates the stdout buffer up front.
    let _ = io::stdout().flush();
    tracing_subscriber::fmt()
        .without_time()
        .with_target(false)
        .with_ansi(false)
        .with_writer(|| Log)
        .init();
}

pub(crate) fn line(text: std::fmt::Arguments<'_>) {
    if PRINTS.load(Ordering::Relaxed) {
        print(text);
    }
}

/// Prints the time, the server that the line is about, and the line. Allocates nothing.
pub(crate) fn print(text: impl std::fmt::Display) {
    let now = threads::now() as f64 / 1e6;
    let was_captured = output::capture(false);
    match threads::server() {
        Some(server) => println!("{now:>9.3} s  server {}  {text}", server + 1),
        None => println!("{now:>9.3} s            {text}"),
    }
    output::capture(was_captured);
}

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        trace!("{}", String::from_utf8_lossy(bytes).trim_end());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
