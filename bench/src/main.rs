//! `zkload`: the load generator as a separate binary, which builds in seconds. Has neither TLS nor
//! credentials.

use anyhow::Result;
use clap::Parser;
use ferrokeeper_bench::{Load, Server};

#[derive(Parser)]
#[command(name = "zkload", about, version)]
struct Args {
    /// The members of an ensemble, with commas between them: connections go to each in turn
    #[arg(long, default_value = "127.0.0.1:2181", value_delimiter = ',')]
    server: Vec<String>,
    #[command(flatten)]
    load: Load,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let servers = args.server.iter().map(|name| Server::new(name, &[]));
    ferrokeeper_bench::run(&args.load, &servers.collect::<Result<Vec<_>>>()?, false)
}
