//! `zkload`: the load generator as a separate binary, which builds in seconds.

use std::process::ExitCode;

fn main() -> ExitCode {
    ferrokeeper_bench::run("zkload", std::env::args_os().skip(1))
}
